//! Prediction of the pods that a resize would preempt. Since Kubernetes 1.38, the scheduler preempts lower-priority
//! pods for a resize that does not fit, even against their PDBs. A dry run does not show this.

use super::{NodeCapacity, NodePod, PodResize, Shortage, shortages};
use crate::core::base::name_list::name_list;
use crate::core::model::pod::PodView;
use crate::core::model::resources::{Amounts, Resources};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::plan::effective_resources;
use crate::core::record::journal::{PodDisposition, Run};

/// The first minor version in which a resize preempts pods.
pub(crate) const RESIZE_PREEMPTION_SINCE: u32 = 38;

/// The maximum number of victims that a message names.
const MAX_LISTED_VICTIMS: usize = 5;

/// A prediction that pods would be preempted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Preemption {
    /// The victims, as `namespace/name`.
    Victims(Vec<Box<str>>),
    /// The number of high-priority pods that grow on nodes that cannot be read.
    Unknown(usize),
}

impl Preemption {
    pub fn message(&self, workload: &WorkloadRef) -> String {
        match self {
            Self::Victims(pods) => {
                format!(
                    "the scheduler would preempt other pods to resize {workload}: {}",
                    name_list(pods, MAX_LISTED_VICTIMS)
                )
            }
            Self::Unknown(pods) => {
                let verbs = if *pods == 1 { "grows and has" } else { "grow and have" };
                format!(
                    "the scheduler may preempt other pods to resize {workload}: {pods} of its pods {verbs} a raised \
                     priority, and listing the victims requires permission to get nodes and to list pods in all \
                     namespaces"
                )
            }
        }
    }
}

/// `None` if no pod would be preempted.
pub(crate) fn predict_preemption(changes: &[PodResize], nodes: &[NodeCapacity]) -> Option<Preemption> {
    let victims = nodes.iter().flat_map(|node| victims_on_node(changes, node)).collect::<Vec<_>>();
    if !victims.is_empty() {
        return Some(Preemption::Victims(victims));
    }
    // On unreadable nodes, count only resized pods above the default priority. The others can only preempt pods of
    // negative priority, which are meant to be preempted.
    let is_node_known = |pod: &PodResize| nodes.iter().any(|node| node.has_all_pods && pod.is_on(node));
    let unknown = changes.iter().filter(|pod| may_preempt(pod) && !is_node_known(pod)).count();
    (unknown > 0).then_some(Preemption::Unknown(unknown))
}

/// Whether the pod grows and could preempt pods of the default priority.
pub(crate) fn may_preempt(pod: &PodResize) -> bool {
    pod.preempts_below.is_some_and(|priority| priority > 0) && pod.grows()
}

/// The resizes that a rollback of the run would make. `template` is the pod template's `spec.resources`.
pub(crate) fn rollback_changes(run: &Run, pods: &[PodView], template: &Resources) -> Vec<PodResize> {
    let change = |pod: &PodView| {
        let recorded = run.pods.get(&pod.uid).filter(|recorded| recorded.disposition != PodDisposition::Foreign)?;
        let (effective, _) = effective_resources(pod, &recorded.baseline, template);
        let preempts_below = pod.preempts_below;
        Some(PodResize { uid: pod.uid.clone(), node: pod.node.clone(), effective, preempts_below })
    };
    pods.iter().filter_map(change).collect()
}

/// Shortages on the nodes where preemption would not resolve them.
pub(crate) fn unresolved_shortages(changes: &[PodResize], nodes: &[NodeCapacity], can_preempt: bool) -> Vec<Shortage> {
    let preempts = |node: &&NodeCapacity| can_preempt && !victims_on_node(changes, node).is_empty();
    shortages(changes, nodes.iter().filter(|node| !preempts(node)))
}

/// The capacity warnings for a rollback.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RollbackCapacity {
    /// The pods that the scheduler would preempt.
    pub preemption: Option<String>,
    /// Nodes that lack capacity.
    pub shortages: Vec<String>,
}

impl RollbackCapacity {
    pub(crate) fn new(
        workload: &WorkloadRef,
        changes: &[PodResize],
        nodes: &[NodeCapacity],
        can_preempt: bool,
    ) -> Self {
        let preemption = if can_preempt { predict_preemption(changes, nodes) } else { None };
        Self {
            preemption: preemption.map(|preemption| preemption.message(workload)),
            shortages: unresolved_shortages(changes, nodes, can_preempt).iter().map(ToString::to_string).collect(),
        }
    }
}

/// Simulates the resizes on this node in order, and returns the victims.
fn victims_on_node(changes: &[PodResize], node: &NodeCapacity) -> Vec<Box<str>> {
    let mut node_pods = node.pods.clone();
    let mut victims = Vec::new();
    for pod in changes.iter().filter(|pod| pod.is_on(node)) {
        let Some(index) = node_pods.iter().position(|node_pod| node_pod.uid == pod.uid) else { continue };
        let mut resized = node_pods.remove(index);
        // The scheduler also counts the pod overhead, which a resize does not change.
        let overhead = resized.requests.combine(pod.effective.before.requests, u64::saturating_sub);
        let requested = overhead.combine(pod.effective.after.requests, u64::saturating_add);
        if let Some(preempted) = select_victims(node, &mut node_pods, pod.preempts_below, requested) {
            resized.requests = requested;
            victims.extend(preempted);
        }
        node_pods.push(resized);
    }
    victims
}

/// Removes the victims that let `requested` fit from `node_pods`, and returns their names. `None` if it cannot fit, in
/// which case no pod is preempted.
fn select_victims(
    node: &NodeCapacity,
    node_pods: &mut Vec<NodePod>,
    preempts_below: Option<i32>,
    requested: Amounts,
) -> Option<Vec<Box<str>>> {
    let add = |sum: Amounts, node_pod: &NodePod| sum.combine(node_pod.requests, u64::saturating_add);
    // A nominated pod takes up capacity only if its priority is at least that of the resized pod.
    let is_counted = |node_pod: &&NodePod| {
        !node_pod.is_nominated || preempts_below.is_none_or(|priority| node_pod.priority >= priority)
    };
    if node.can_hold(node_pods.iter().filter(is_counted).fold(requested, add)) {
        return Some(Vec::new());
    }
    let resized_priority = preempts_below.filter(|_| !node.disables_preemption)?;
    let is_lower = |node_pod: &NodePod| node_pod.priority < resized_priority && !node_pod.is_nominated;
    let (lower, remaining): (Vec<_>, Vec<_>) = node_pods.iter().cloned().partition(is_lower);
    let mut total = remaining.iter().filter(is_counted).fold(requested, add);
    if !node.can_hold(total) {
        return None;
    }
    // Like the scheduler: remove all lower-priority pods, then add back those that fit.
    *node_pods = remaining;
    let (mut reprieved, mut victims) = (Vec::new(), Vec::new());
    for node_pod in reprieve_order(node, lower) {
        if node.can_hold(add(total, &node_pod)) {
            total = add(total, &node_pod);
            reprieved.push(node_pod);
        } else {
            victims.push(node_pod);
        }
    }
    // The scheduler's order is undefined for pods of equal priority and start time.
    let is_tied = |one: &NodePod, other: &NodePod| (one.priority, one.started_at) == (other.priority, other.started_at);
    let names = victims.into_iter().map(|node_pod| {
        let is_ambiguous =
            reprieved.iter().any(|other| is_tied(other, &node_pod) && other.pdb_indexes == node_pod.pdb_indexes);
        if is_ambiguous { format!("{} (or another pod of the same age)", node_pod.name).into() } else { node_pod.name }
    });
    let names = names.collect();
    node_pods.extend(reprieved);
    Some(names)
}

/// The order in which the scheduler tries to spare pods. Those whose preemption would violate a PodDisruptionBudget
/// come first. Within each group, the highest priority comes first, then the oldest pod.
fn reprieve_order(node: &NodeCapacity, mut node_pods: Vec<NodePod>) -> Vec<NodePod> {
    node_pods.sort_by(|a, b| b.priority.cmp(&a.priority).then(a.started_at.cmp(&b.started_at)));
    let mut disruptions_allowed = node.disruptions_allowed.clone();
    let (mut violating, others): (Vec<_>, Vec<_>) = node_pods.into_iter().partition(|node_pod| {
        let mut violates_pdb = false;
        for pdb_index in &node_pod.pdb_indexes {
            let Some(remaining) = disruptions_allowed.get_mut(*pdb_index) else { continue };
            *remaining -= 1;
            violates_pdb |= *remaining < 0;
        }
        violates_pdb
    });
    violating.extend(others);
    violating
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::model::pod::PodUid;
    use crate::core::preflight::plan::plan;
    use crate::core::record::journal::{Append, CompactedHistory, Entry, Record, SCHEMA, SelectedPod};
    use crate::core::record::run::pause::ResizeEffect;
    use crate::core::record::run::policy::Policy;
    use crate::core::testing::{self, parse_resources};

    fn node_pod(name: &str, priority: i32, requests: &str, age_seconds: i64) -> NodePod {
        let started_at = Some(jiff::Timestamp::from_second(1000 - age_seconds).unwrap());
        NodePod {
            uid: PodUid::new(name),
            name: format!("pay/{name}").into(),
            priority,
            requests: parse_resources(requests).requests,
            started_at,
            pdb_indexes: Vec::new(),
            is_nominated: false,
        }
    }

    /// `high-0` and `high-1` grow from 150m to `cpu` on a node with 2 CPU.
    fn predict(
        cpu: &str,
        priority: Option<i32>,
        others: &[NodePod],
        edit_node: impl Fn(&mut NodeCapacity),
    ) -> Option<Preemption> {
        let pods = ["high-0", "high-1"].map(|name| PodView {
            uid: PodUid::new(name),
            preempts_below: priority,
            ..testing::pod(&[("app", "requests.cpu=150m")])
        });
        let target = testing::containers(&[("app", &format!("requests.cpu={cpu}"))]);
        let plan = plan(&testing::workload(""), &pods, &target, &Policy::default(), RESIZE_PREEMPTION_SINCE);
        let own_pods = ["high-0", "high-1"].map(|name| node_pod(name, priority.unwrap_or(0), "requests.cpu=150m", 0));
        let node_pods = own_pods.into_iter().chain(others.iter().cloned()).collect();
        let allocatable = parse_resources("requests.cpu=2,requests.memory=1Gi").requests;
        let mut node = NodeCapacity {
            name: "n1".into(),
            allocatable,
            pods: node_pods,
            has_all_pods: true,
            ..NodeCapacity::default()
        };
        edit_node(&mut node);
        predict_preemption(&plan.pod_resizes(), &[node])
    }

    /// The node also has `low-0` and the younger `low-1`, with 700m each.
    #[rstest]
    #[case::enough_capacity("200m", Some(10), &[0, 0], "")]
    #[case::one_victim_for_two_resizes("600m", Some(10), &[0, 0], "pay/low-1")]
    #[case::two_victims("950m", Some(10), &[0, 0], "pay/low-0 pay/low-1")]
    #[case::lowest_priority_first("600m", Some(10), &[1, 2], "pay/low-0")]
    #[case::equal_priority("600m", Some(0), &[0, 0], "")]
    #[case::preemption_policy_never("600m", None, &[0, 0], "")]
    #[case::larger_than_the_node("3", Some(10), &[0, 0], "")]
    #[case::preemption_would_not_help("1900m", Some(10), &[20, 0], "")]
    fn victim_selection(
        #[case] cpu: &str,
        #[case] priority: Option<i32>,
        #[case] other_priorities: &[i32],
        #[case] want: &str,
    ) {
        let others = other_priorities.iter().zip([("low-0", 9), ("low-1", 1)]);
        let others = others.map(|(priority, (name, age))| node_pod(name, *priority, "requests.cpu=700m", age));
        let mut predicted = match predict(cpu, priority, &others.collect::<Vec<_>>(), |_| {}) {
            None => Vec::new(),
            Some(Preemption::Victims(names)) => names,
            Some(Preemption::Unknown(pods)) => {
                panic!("unknown prediction for {pods} pods, although the node is readable")
            }
        };
        predicted.sort();
        assert_eq!(predicted.join(" "), want);
    }

    #[rstest]
    #[case::default_priority(Some(0), None)]
    #[case::high_priority(Some(10), Some(Preemption::Unknown(2)))]
    #[case::preemption_policy_never(None, None)]
    fn unreadable_nodes(#[case] priority: Option<i32>, #[case] want: Option<Preemption>) {
        assert_eq!(predict("600m", priority, &[], |node| node.has_all_pods = false), want);
    }

    #[rstest]
    #[case(1, "1 of its pods grows and has a raised priority")]
    #[case(2, "2 of its pods grow and have a raised priority")]
    fn the_verbs_agree_with_the_pod_count(#[case] pods: usize, #[case] want: &str) {
        let message = Preemption::Unknown(pods).message(&testing::workload("").reference);
        assert!(message.contains(want), "{message}");
    }

    #[test]
    fn a_node_can_disable_preemption() {
        let others = [node_pod("low", 0, "requests.cpu=1400m", 0)];
        assert_eq!(predict("600m", Some(10), &others, |node| node.disables_preemption = true), None);
    }

    /// Two pods of equal priority. The younger one has a PodDisruptionBudget.
    #[rstest]
    #[case::no_disruption_allowed(0, "pay/low-0")]
    #[case::one_disruption_allowed(1, "pay/low-1")]
    fn pods_with_a_disruption_budget_are_preempted_last(#[case] allowed: i64, #[case] want: &str) {
        let mut others = [("low-0", 9), ("low-1", 1)].map(|(name, age)| node_pod(name, 0, "requests.cpu=700m", age));
        others[1].pdb_indexes = vec![0];
        let predicted = predict("600m", Some(10), &others, |node| node.disruptions_allowed = vec![allowed]);
        assert_eq!(predicted, Some(Preemption::Victims(vec![want.into()])));
    }

    #[test]
    fn a_tie_is_reported() {
        let others = ["low-0", "low-1"].map(|name| node_pod(name, 0, "requests.cpu=700m", 0));
        assert_eq!(
            predict("600m", Some(10), &others, |_| {}),
            Some(Preemption::Victims(vec!["pay/low-1 (or another pod of the same age)".into()]))
        );
    }

    #[rstest]
    #[case::equal_priority(10, "pay/low")]
    #[case::lower_priority(9, "")]
    fn a_nominated_pod_counts_unless_its_priority_is_lower(#[case] priority: i32, #[case] want: &str) {
        let nominated = NodePod { is_nominated: true, ..node_pod("next", priority, "requests.cpu=700m", 0) };
        let others = [node_pod("low", 0, "requests.cpu=700m", 0), nominated];
        let predicted = predict("600m", Some(10), &others, |_| {});
        assert_eq!(predicted, if want.is_empty() { None } else { Some(Preemption::Victims(vec![want.into()])) });
    }

    #[test]
    fn a_rollback_grows_pods_again() {
        let pod = PodView {
            preempts_below: Some(10),
            ..testing::pod(&[("app", "requests.cpu=50m"), ("log", "requests.cpu=5m")])
        };
        let baselines = vec![testing::containers(&[("app", "requests.cpu=400m")])];
        let restarts = std::collections::BTreeMap::new();
        let selected = SelectedPod {
            uid: pod.uid.clone(),
            name: pod.name.clone(),
            baseline: 0,
            restarts,
            is_late: false,
            was_unwell: false,
            crash_looping: [].into(),
            effect: ResizeEffect::MayHarm,
        };
        let started = Entry::RunStarted(Box::new(testing::run_started()));
        let entries = vec![started, Entry::PodsSelected { step: 0, wanted: 1, baselines, pods: vec![selected] }];
        let append = Append { schema: SCHEMA, at: jiff::Timestamp::UNIX_EPOCH, by: "ann@desk".into(), entries };
        let run = Record::replay(CompactedHistory::default(), [append]).unwrap().run.unwrap();
        let unrelated = PodView { uid: PodUid::new("other"), ..pod.clone() };
        let changes = rollback_changes(&run, &[pod, unrelated], &Resources::default());
        let sums = changes.iter().map(|change| (change.effective.before, change.effective.after)).collect::<Vec<_>>();
        assert_eq!(sums, [(parse_resources("requests.cpu=55m"), parse_resources("requests.cpu=405m"))]);
        assert!(may_preempt(&changes[0]));
    }
}
