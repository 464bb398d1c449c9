//! Node and quota capacity for a plan. Only the pods that the user may list are counted, so the number of pods that fit
//! a node is an upper bound.

pub(crate) mod allocatable;
pub(crate) mod node_autoscaler;
pub(crate) mod preemption;
mod quota_surge;
pub(crate) mod shared;
pub(crate) mod surge;
pub(crate) mod trial_room;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use jiff::Timestamp;

use self::node_autoscaler::NodeAutoscaler;
use self::preemption::may_preempt;
use crate::core::model::pod::PodUid;
use crate::core::model::pod::resize_errors::format_shortfall;
use crate::core::model::resources::{Amounts, BeforeAfter, ResourceKey, Resources};

/// One pod's resource change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PodResize {
    pub uid: PodUid,
    pub node: Option<Arc<str>>,
    /// The pod's effective requests and limits.
    pub effective: BeforeAfter,
    /// See [`PodView::preempts_below`](crate::core::model::pod::PodView::preempts_below).
    pub preempts_below: Option<i32>,
}

impl PodResize {
    /// Whether a request increases.
    pub fn grows(&self) -> bool {
        ResourceKey::REQUESTS.into_iter().any(|key| self.effective.after.get(key) > self.effective.before.get(key))
    }

    fn is_on(&self, node: &NodeCapacity) -> bool {
        self.node.as_ref() == Some(&node.name)
    }
}

/// How much of a node to read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum NodeDetail {
    /// Its allocatable resources.
    Allocatable,
    /// Its allocatable resources and its pods.
    Pods,
    /// Its allocatable resources, its pods with their PDBs, and its nominated pods. Read for every node, not only the
    /// busiest.
    Preemption,
}

impl NodeDetail {
    pub fn of(changes: &[PodResize], can_preempt: bool) -> Self {
        if can_preempt && changes.iter().any(may_preempt) {
            Self::Preemption
        } else if changes.iter().any(PodResize::grows) {
            Self::Pods
        } else {
            Self::Allocatable
        }
    }

    /// The maximum number of nodes to read. Each costs up to two requests.
    pub(crate) const fn max_nodes(self) -> usize {
        match self {
            Self::Allocatable | Self::Pods => 16,
            Self::Preemption => usize::MAX,
        }
    }
}

/// A node's capacity and pods.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeCapacity {
    pub name: Arc<str>,
    pub allocatable: Amounts,
    /// The visible pods on the node, including the workload's.
    pub pods: Vec<NodePod>,
    /// The pods of all namespaces are visible.
    pub has_all_pods: bool,
    /// The node disables preemption for resizes (`spec.podPreemptionPolicy`).
    pub disables_preemption: bool,
    /// `disruptionsAllowed` of each PodDisruptionBudget.
    pub disruptions_allowed: Vec<i64>,
    /// The autoscaler that manages the node.
    pub autoscaler: Option<NodeAutoscaler>,
}

impl NodeCapacity {
    /// A message if the pod's requests exceed the node's allocatable resources.
    pub(crate) fn exceeds_allocatable(&self, pod: &Resources) -> Option<String> {
        ResourceKey::REQUESTS.into_iter().find_map(|key| {
            let (requested, allocatable) = (pod.get(key)?, self.allocatable.get(key)?);
            (requested > allocatable).then(|| format_shortfall(key, (allocatable, "allocatable"), requested))
        })
    }

    /// Whether its pods request more than 80% of a resource, or are not all known.
    pub(crate) fn may_be_nearly_full(&self) -> bool {
        let used = self.used();
        let is_scarce =
            |key| used.get(key).zip(self.allocatable.get(key)).is_some_and(|(used, all)| used > all / 5 * 4);
        !self.has_all_pods || ResourceKey::REQUESTS.into_iter().any(is_scarce)
    }

    /// The requests of the pods that are bound to it.
    fn used(&self) -> Amounts {
        let bound = self.pods.iter().filter(|node_pod| !node_pod.is_nominated);
        bound.fold(Amounts::default(), |sum, pod| sum.combine(pod.requests, u64::saturating_add))
    }

    /// Whether these total requests fit. An unknown allocatable amount is unlimited.
    fn can_hold(&self, requests: Amounts) -> bool {
        let fits = |key| requests.get(key).unwrap_or(0) <= self.allocatable.get(key).unwrap_or(u64::MAX);
        ResourceKey::REQUESTS.into_iter().all(fits)
    }
}

/// A pod on a node, in any namespace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodePod {
    pub uid: PodUid,
    /// `namespace/name`.
    pub name: Box<str>,
    pub priority: i32,
    /// The requests that the scheduler counts.
    pub requests: Amounts,
    pub started_at: Option<Timestamp>,
    /// Indices into [`NodeCapacity::disruptions_allowed`].
    pub pdb_indexes: Vec<usize>,
    /// Nominated for the node after a preemption, but not bound yet.
    pub is_nominated: bool,
}

/// A `ResourceQuota` that applies to the pods.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuotaUsage {
    pub name: Box<str>,
    pub hard: Resources,
    pub used: Resources,
}

/// A node or quota that lacks the capacity to resize every pod.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Shortage {
    scope: ShortageScope,
    /// How many of `pods` fit.
    fits: usize,
    pods: usize,
    key: ResourceKey,
    /// The sum of the increases.
    requested: u64,
    /// The unused capacity, including what the decreases free.
    left: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum ShortageScope {
    /// The node may have pods that are not visible.
    Node(Arc<str>),
    Quota(Box<str>),
}

impl Shortage {
    /// The name of its quota, and the amount at which that would have room.
    pub(crate) fn sufficient_quota(&self, quotas: &[QuotaUsage]) -> Option<(&str, Resources)> {
        let ShortageScope::Quota(name) = &self.scope else { return None };
        let used = quotas.iter().find(|quota| quota.name == *name)?.used.get(self.key)?;
        let mut hard = Resources::default();
        hard.set(self.key, Some(used.saturating_add(self.requested)));
        Some((name, hard))
    }

    /// The number of pods that would be Deferred. A quota rejects pods instead.
    pub const fn deferred(&self) -> usize {
        match self.scope {
            ShortageScope::Node(_) => self.pods - self.fits,
            ShortageScope::Quota(_) => 0,
        }
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { scope, fits, pods, key, requested, left } = self;
        let (requested, left) = in_one_unit(*key, *requested, *left);
        let (scope, at_most) = match scope {
            ShortageScope::Node(name) => (format!("node {name}"), "at most "),
            ShortageScope::Quota(name) => (format!("ResourceQuota {name}"), ""),
        };
        if *pods == 1 {
            return write!(
                f,
                "{scope} has no capacity for 1 pod that needs {requested} more of {key}: it has {left} left"
            );
        }
        let fitting = if *fits == 0 { "none".to_owned() } else { format!("{at_most}{fits}") };
        write!(
            f,
            "{scope} has capacity for {fitting} of {pods} pods: together they need {requested} more of {key}, and it has {left} left"
        )
    }
}

/// Formats two amounts for comparison: `3000m` and `1400m`, not `3` and `1400m`.
fn in_one_unit(key: ResourceKey, requested: u64, left: u64) -> (String, String) {
    const CORE: u64 = 1000;
    const MEBIBYTE: u64 = 1 << 20;
    const GIBIBYTE: u64 = 1 << 30;
    // An amount that needs more than four digits in `m` or `Mi` is shown in its usual unit.
    let max_in_small_unit = 9999 * if key.is_cpu() { 1 } else { MEBIBYTE };
    if requested.max(left) > max_in_small_unit {
        return key.display_pair(requested, left);
    }
    let is_whole = |unit: u64| requested.is_multiple_of(unit) && left.is_multiple_of(unit);
    let (requested_shown, left_shown) = if key.is_cpu() && !is_whole(CORE) {
        (format!("{requested}m"), format!("{left}m"))
    } else if !key.is_cpu() && requested >= MEBIBYTE && !is_whole(GIBIBYTE) {
        (format!("{}Mi", requested.div_ceil(MEBIBYTE)), format!("{}Mi", left / MEBIBYTE))
    } else {
        (key.display(requested), key.display(left))
    };
    (requested_shown, if left == 0 { key.display(0) } else { left_shown })
}

/// The scarcest resource of each node that lacks capacity.
fn shortages<'a>(changes: &[PodResize], nodes: impl IntoIterator<Item = &'a NodeCapacity>) -> Vec<Shortage> {
    let node_shortage = |node: &NodeCapacity| {
        let on_node = changes.iter().filter(|pod| pod.is_on(node)).collect::<Vec<_>>();
        let used = node.used();
        let resources = |requests: Amounts| Resources { requests, limits: Amounts::default() };
        scarcest(&ShortageScope::Node(node.name.clone()), &on_node, resources(node.allocatable), resources(used))
    };
    nodes.into_iter().filter_map(node_shortage).collect()
}

/// The scarcest resource of each quota that the changes would exceed.
pub(crate) fn over_quota(changes: &[PodResize], quotas: &[QuotaUsage]) -> Vec<Shortage> {
    let pods = changes.iter().collect::<Vec<_>>();
    let quota_shortage =
        |quota: &QuotaUsage| scarcest(&ShortageScope::Quota(quota.name.clone()), &pods, quota.hard, quota.used);
    quotas.iter().filter_map(quota_shortage).collect()
}

/// A warning that decreased requests free capacity that a rollback needs again. `None` if no request decreases.
pub(crate) fn rollback_capacity_warning(changes: &[PodResize], can_preempt: bool) -> Option<String> {
    let released = |pod: &PodResize, key: ResourceKey| {
        let amount = |resources: &Resources| resources.get(key).unwrap_or(0);
        amount(&pod.effective.before).saturating_sub(amount(&pod.effective.after))
    };
    let total_released = |key: ResourceKey| changes.iter().map(|pod| released(pod, key)).fold(0, u64::saturating_add);
    let keys = ResourceKey::REQUESTS.into_iter().filter(|key| total_released(*key) > 0).collect::<Vec<_>>();
    let pods = changes.iter().filter(|pod| keys.iter().any(|key| released(pod, *key) > 0)).collect::<Vec<_>>();
    let nodes = pods.iter().filter_map(|pod| pod.node.as_deref()).collect::<BTreeSet<_>>();
    let location = match (nodes.len(), nodes.first()) {
        (1, Some(node)) => format!("node {node}"),
        (count, _) => format!("{count} nodes"),
    };
    let amounts = keys.iter().map(|key| format!("{} of {key}", key.display(total_released(*key)))).collect::<Vec<_>>();
    let preempts = can_preempt && pods.iter().any(|pod| pod.preempts_below.is_some_and(|priority| priority > 0));
    let consequence = if preempts { "preempts them or is Deferred" } else { "is Deferred" };
    let amounts = amounts.join(" and ");
    (!keys.is_empty()).then(|| {
        format!("{location}: the resize frees {amounts}; if other pods take that capacity, a rollback {consequence}")
    })
}

/// The shortage of the resource for which the fewest pods fit, if any pod does not fit.
fn scarcest(scope: &ShortageScope, pods: &[&PodResize], total: Resources, used: Resources) -> Option<Shortage> {
    let shortage_of = |key: ResourceKey| {
        let amount = |resources: &Resources| resources.get(key).unwrap_or(0);
        let amounts = pods.iter().map(|pod| (amount(&pod.effective.before), amount(&pod.effective.after)));
        let amounts = amounts.collect::<Vec<_>>();
        // Capacity that some pods free is available to the others.
        let decreases = amounts.iter().map(|(before, after)| before.saturating_sub(*after)).sum::<u64>();
        let left = total.get(key)?.saturating_add(decreases).saturating_sub(amount(&used));
        let increases = amounts.iter().map(|(before, after)| after.saturating_sub(*before));
        let mut increases = increases.filter(|increase| *increase > 0).collect::<Vec<_>>();
        // Smallest first, so that as many pods as possible fit.
        increases.sort_unstable();
        let requested = increases.iter().fold(0_u64, |sum, increase| sum.saturating_add(*increase));
        let mut cumulative = 0_u64;
        let fitting = increases.iter().take_while(|increase| {
            cumulative = cumulative.saturating_add(**increase);
            cumulative <= left
        });
        let not_fitting = increases.len() - fitting.count();
        let (fits, pods, scope) = (pods.len() - not_fitting, pods.len(), scope.clone());
        (not_fitting > 0).then_some(Shortage { scope, fits, pods, key, requested, left })
    };
    ResourceKey::ALL.into_iter().filter_map(shortage_of).min_by_key(|shortage| shortage.fits)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::model::pod::{PodUid, PodView};
    use crate::core::preflight::plan::{Plan, plan};
    use crate::core::record::run::policy::Policy;
    use crate::core::testing::{self, parse_resources};

    const SERVER_MINOR: u32 = 37;

    #[rstest]
    #[case("requests.cpu=2,requests.memory=1Gi", None)]
    #[case("requests.cpu=2500m,requests.memory=3Gi", Some("2 CPU allocatable, 2500m requested"))]
    #[case("requests.memory=3Gi", Some("2Gi memory allocatable, 3Gi requested"))]
    fn requests_above_allocatable_are_reported(#[case] pod: &str, #[case] want: Option<&str>) {
        let node = NodeCapacity {
            allocatable: parse_resources("requests.cpu=2,requests.memory=2Gi").requests,
            ..NodeCapacity::default()
        };
        assert_eq!(node.exceeds_allocatable(&parse_resources(pod)).as_deref(), want);
    }

    #[rstest]
    #[case("requests.cpu=2", "requests.cpu=1100m", "requests.cpu=120m", None)]
    #[case(
        "requests.cpu=2",
        "requests.cpu=1100m",
        "requests.cpu=500m",
        Some(
            "node n1 has capacity for at most 1 of 5 pods: \
        together they need 2400m more of requests.cpu, and it has 900m left"
        )
    )]
    #[case(
        "requests.cpu=2,requests.memory=1Gi",
        "requests.cpu=1,requests.memory=1Gi",
        "requests.cpu=500m,requests.memory=1Gi",
        Some(
            "node n1 has capacity for none of 5 pods: together they need 4800Mi more of requests.memory, and it has 0 left"
        )
    )]
    #[case(
        "requests.cpu=2",
        "requests.cpu=600m",
        "requests.cpu=620m",
        Some(
            "node n1 has capacity for at most 2 of 5 pods: \
        together they need 3000m more of requests.cpu, and it has 1400m left"
        )
    )]
    #[case("requests.cpu=2", "requests.cpu=3", "requests.cpu=10m", None)]
    fn a_node_shortage_names_the_scarcest_resource(
        #[case] allocatable: &str,
        #[case] used: &str,
        #[case] target: &str,
        #[case] want: Option<&str>,
    ) {
        let pods = pods([[("app", "requests.cpu=20m,requests.memory=64Mi")]; 5]);
        let target = testing::containers(&[("app", target)]);
        let plan = plan(&testing::workload(""), &pods, &target, &Policy::default(), SERVER_MINOR);
        let found = shortages(&plan.pod_resizes(), &[node(allocatable, used)]);
        let messages = found.iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(messages, want.into_iter().collect::<Vec<_>>());
    }

    #[rstest]
    #[case::from_one_container_to_another("requests.cpu=50m", "requests.cpu=250m", None)]
    #[case::total_increases(
        "requests.cpu=300m",
        "requests.cpu=150m",
        Some("none of 2 pods: together they need 300m more")
    )]
    fn containers_of_a_pod_count_together(#[case] app: &str, #[case] sidecar: &str, #[case] want: Option<&str>) {
        let pods = pods([[("app", "requests.cpu=250m"), ("sidecar", "requests.cpu=50m")]; 2]);
        assert_shortage(&pods, &[("app", app), ("sidecar", sidecar)], "requests.cpu=600m", want);
    }

    /// On a full node, one pod shrinks from 400m to 200m and the others grow from 100m to 200m.
    #[rstest]
    #[case::enough_for_both(3, None)]
    #[case::enough_for_two_of_three(
        4,
        Some("at most 3 of 4 pods: together they need 300m more of requests.cpu, and it has 200m left")
    )]
    fn decreases_free_capacity(#[case] count: usize, #[case] want: Option<&str>) {
        let pods =
            pods((0..count).map(|at| [("app", if at == 0 { "requests.cpu=400m" } else { "requests.cpu=100m" })]));
        let allocatable = format!("requests.cpu={}m", 300 + 100 * count);
        assert_shortage(&pods, &[("app", "requests.cpu=200m")], &allocatable, want);
    }

    #[test]
    fn the_message_for_one_pod_is_singular() {
        let want = "node n1 has no capacity for 1 pod that needs 100m more of requests.cpu: it has 0 left";
        let pods = pods([[("app", "requests.cpu=100m")]]);
        assert_shortage(&pods, &[("app", "requests.cpu=200m")], "requests.cpu=100m", Some(want));
    }

    fn pods<const N: usize>(list: impl IntoIterator<Item = [(&'static str, &'static str); N]>) -> Vec<PodView> {
        let named_pod = |(index, containers): (usize, [(&str, &str); N])| {
            let uid = PodUid::new(&format!("pod-{index}"));
            PodView { uid, ..testing::pod(&containers) }
        };
        list.into_iter().enumerate().map(named_pod).collect()
    }

    /// Checks the message for a full node, whose pods request all of `allocatable`.
    fn assert_shortage(pods: &[PodView], target: &[(&str, &str)], allocatable: &str, want: Option<&str>) {
        let plan = plan(&testing::workload(""), pods, &testing::containers(target), &Policy::default(), SERVER_MINOR);
        let output = shortages(&plan.pod_resizes(), &[node(allocatable, allocatable)]);
        let output = output.iter().map(ToString::to_string).collect::<String>();
        assert!(want.map_or(output.is_empty(), |want| output.contains(want)), "{output}");
    }

    /// A node with one pod that stands for all of its pods and requests `used`.
    fn node(allocatable: &str, used: &str) -> NodeCapacity {
        let requests = parse_resources(used).requests;
        let node_pod = NodePod {
            uid: PodUid::new("all"),
            name: "shop/all".into(),
            priority: 0,
            requests,
            started_at: None,
            pdb_indexes: Vec::new(),
            is_nominated: false,
        };
        NodeCapacity {
            name: "n1".into(),
            allocatable: parse_resources(allocatable).requests,
            pods: vec![node_pod],
            ..NodeCapacity::default()
        }
    }

    fn plan_of_five_pods(target: &str) -> Plan {
        let pods = pods([[("app", "requests.cpu=20m")]; 5]);
        let target = testing::containers(&[("app", target)]);
        plan(&testing::workload("requests.cpu=20m"), &pods, &target, &Policy::default(), SERVER_MINOR)
    }

    #[rstest]
    #[case::capacity_for_two_of_five(
        "requests.cpu=40m",
        "requests.cpu=150m",
        "ResourceQuota team has capacity for 2 of 5 pods: together they need 100m more of requests.cpu, and it has 50m left"
    )]
    #[case::no_capacity_for_a_surge_pod(
        "requests.cpu=30m",
        "requests.cpu=160m",
        "ResourceQuota team will have 10m of requests.cpu left, but a new pod needs 30m: a rolling update would stall"
    )]
    #[case::capacity_only_for_an_old_pod(
        "requests.cpu=30m",
        "requests.cpu=175m",
        "ResourceQuota team will have 25m of requests.cpu left, but a new pod needs 30m: a rolling update would stall"
    )]
    #[case::enough_capacity("requests.cpu=30m", "requests.cpu=200m", "")]
    #[case::quota_on_another_resource("requests.cpu=40m", "limits.memory=1Gi", "")]
    fn a_quota_counts_all_pods(#[case] target: &str, #[case] hard: &str, #[case] want: &str) {
        let plan = plan_of_five_pods(target);
        let quotas = [QuotaUsage {
            name: "team".into(),
            hard: parse_resources(hard),
            used: parse_resources("requests.cpu=100m"),
        }];
        let messages = over_quota(&plan.pod_resizes(), &quotas).iter().map(ToString::to_string).collect::<Vec<_>>();
        let surge_pod = BeforeAfter { before: parse_resources("requests.cpu=20m"), after: parse_resources(target) };
        let surge = quota_surge::warnings(&plan.pod_resizes(), &quotas, &surge_pod);
        assert_eq!([messages, surge].concat().join("; "), want);
    }

    #[rstest]
    #[case::decrease("requests.cpu=10m", Some(0), true, Some("is Deferred"))]
    #[case::decrease_with_high_priority("requests.cpu=10m", Some(9), true, Some("preempts them or is Deferred"))]
    #[case::before_1_38("requests.cpu=10m", Some(9), false, Some("is Deferred"))]
    #[case::increase("requests.cpu=30m", Some(9), true, None)]
    fn a_decrease_warns_about_rollback_capacity(
        #[case] target: &str,
        #[case] preempts_below: Option<i32>,
        #[case] can_preempt: bool,
        #[case] want: Option<&str>,
    ) {
        let changes = plan_of_five_pods(target).pod_resizes();
        let changes = changes.into_iter().map(|change| PodResize { preempts_below, ..change }).collect::<Vec<_>>();
        let prefix = "node n1: the resize frees 50m of requests.cpu; if other pods take that capacity, a rollback ";
        assert_eq!(rollback_capacity_warning(&changes, can_preempt), want.map(|suffix| format!("{prefix}{suffix}")));
    }
}
