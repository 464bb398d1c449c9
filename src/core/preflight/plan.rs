//! The plan of a run: each pod's eligibility, the steps, and irreversible changes. The run itself uses the same rules.
//!
//! # Warnings
//!
//! These findings, among others, appear as warnings, in the prompt or on stderr:
//!
//! - a lowered request below what a pod uses now, by the metrics API or by Prometheus;
//! - resizes that would be Deferred (`too full`) or Infeasible (`too large`);
//! - a memory limit below 1.25 times the heap, or at or below the size of memory-backed `emptyDir` volumes;
//! - container restarts, an unknown heap or owner, or an affected autoscaler;
//! - a `ResourceQuota` that has room for a surge pod today, but not afterwards for one with the new values;
//! - no capacity for one more pod afterwards. This honors cordons, taints and `nodeSelector`, but not affinity. It is
//!   skipped for DaemonSets, Jobs and pods that can preempt, and with a node autoscaler or more than 50 nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::capacity::PodResize;
use super::eligibility::{self, Eligible};
use super::reversibility::{IrreversibleChange, can_lower_memory_limit, irreversible_in_container};
use crate::core::model::pod::ineligible::IneligibleReason;
use crate::core::model::pod::stalled_resize::accepted_resources;
use crate::core::model::pod::{ContainerView, PodUid, PodView, pod_level};
use crate::core::model::recommendation::stable_hash;
use crate::core::model::recommendation::steps::Share;
use crate::core::model::resources::{BeforeAfter, ContainerResources, ResourceKey, Resources};
use crate::core::model::workload::{ConflictingController, WorkloadView};
use crate::core::record::journal::UnwellPods;
use crate::core::record::run::pause::ResizeEffect;
use crate::core::record::run::policy::Policy;

/// The plan for one workload.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Plan {
    /// Eligible pods in stable hash order, then ineligible ones by name.
    pub pods: Vec<PodPlan>,
    pub steps: Vec<PlannedStep>,
    pub unwell_pods: UnwellPods,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlannedStep {
    pub share: Share,
    /// The number of pods at target at the end of the step.
    pub pods: usize,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PodPlan {
    pub name: Box<str>,
    pub uid: PodUid,
    pub node: Option<Arc<str>>,
    pub created_at: Option<jiff::Timestamp>,
    /// The target containers' current resources. Shared, because thousands of pods have few distinct values.
    pub before: Arc<ContainerResources>,
    pub eligibility: Result<Eligible, IneligibleReason>,
    /// What the scheduler and quotas count for the pod.
    pub effective: BeforeAfter,
    /// Pod-level resources, if any.
    pub pod_level: Option<Box<BeforeAfter>>,
    /// See [`PodView::preempts_below`].
    pub preempts_below: Option<i32>,
    /// Changes that cannot be rolled back on this pod.
    pub irreversible: Vec<IrreversibleChange>,
    /// The zero-based step that selects the pod.
    pub step: Option<usize>,
}

impl PodPlan {
    /// The result of the eligibility check, if a step selects the pod and its spec does not have the target yet.
    pub(crate) fn to_resize(&self) -> Option<&Eligible> {
        self.eligibility.as_ref().ok().filter(|eligible| self.step.is_some() && !eligible.at_target)
    }
}

/// Checks every pod of the workload and assigns the steps.
pub fn plan<'a>(
    workload: &WorkloadView,
    pods: impl IntoIterator<Item = &'a PodView>,
    target: &ContainerResources,
    policy: &Policy,
    server_minor: u32,
) -> Plan {
    let pods = pods.into_iter().collect::<Vec<_>>();
    let unwell_pods = UnwellPods::of(&pods, target, policy);
    let has_vpa = workload.conflicting_controllers.iter().any(|one| matches!(one, ConflictingController::Vpa { .. }));
    let context = eligibility::EligibilityContext {
        competes_with_vpa: has_vpa
            && !pods.iter().all(|pod| !pod.is_live() || eligibility::only_raises_limits(pod, target)),
        ..eligibility::EligibilityContext::of(workload, policy, unwell_pods, server_minor)
    };
    let mut eligible = Vec::new();
    let mut ineligible = Vec::new();
    let mut interner = ResourcesInterner::default();
    for pod in pods {
        let mut planned = PodPlan {
            name: pod.name.clone(),
            uid: pod.uid.clone(),
            node: pod.node.clone(),
            created_at: pod.created_at,
            before: interner.current_resources(pod, target),
            eligibility: eligibility::check_eligibility(pod, target, &context),
            effective: BeforeAfter::default(),
            pod_level: None,
            preempts_below: pod.preempts_below,
            irreversible: Vec::new(),
            step: None,
        };
        if let Ok(checked) = &mut planned.eligibility {
            checked.changes = interner.intern(Arc::clone(&checked.changes));
            (planned.effective, planned.pod_level) = effective_resources(pod, &checked.changes, &workload.pod_level);
            planned.irreversible = irreversible_changes(pod, &planned.before, target, server_minor);
            eligible.push(planned);
        } else {
            ineligible.push(planned);
        }
    }
    let safe_steps = policy.steps.with_safe_first_step(eligible.len());
    let shares = safe_steps.shares().iter();
    let steps = shares.map(|share| PlannedStep { share: *share, pods: share.of(eligible.len()) }).collect::<Vec<_>>();
    eligible.sort_by_cached_key(|pod| stable_hash::stable_hash_key(&workload.uid, &pod.uid));
    for (index, pod) in eligible.iter_mut().enumerate() {
        pod.step = steps.iter().position(|step| index < step.pods);
    }
    ineligible.sort_by(|a, b| a.name.cmp(&b.name));
    eligible.extend(ineligible);
    Plan { pods: eligible, steps, unwell_pods }
}

/// The pod's effective resources, and its pod-level resources if it has any, before and after the changes.
/// `template` has the template's pod-level resources.
pub(super) fn effective_resources(
    pod: &PodView,
    changes: &ContainerResources,
    template: &Resources,
) -> (BeforeAfter, Option<Box<BeforeAfter>>) {
    let after = |name: &str, container: &ContainerView| match changes.get(name) {
        Some(changes) => container.desired.overlaid(changes),
        None => container.desired,
    };
    let before = pod_level::effective(pod, template, |_, container| accepted_resources(pod, container));
    let pod_level_change = (!pod.pod_level.is_empty())
        .then(|| BeforeAfter { before: pod.pod_level, after: pod_level::after_resize(pod, template, after) });
    (BeforeAfter { before, after: pod_level::effective(pod, template, after) }, pod_level_change.map(Box::new))
}

/// Deduplicates container resources, so that pods with the same values share one allocation.
#[derive(Default)]
struct ResourcesInterner {
    interned: BTreeSet<Arc<ContainerResources>>,
    /// The previous pod's resources, which most pods share.
    last: Option<Arc<ContainerResources>>,
}

impl ResourcesInterner {
    /// The pod's current resources for the target containers.
    fn current_resources(&mut self, pod: &PodView, target: &ContainerResources) -> Arc<ContainerResources> {
        let is_same = |last: &&Arc<ContainerResources>| {
            let desired = |name: &String| pod.containers.get(name.as_str()).map(|view| accepted_resources(pod, view));
            target.keys().all(|name| desired(name) == last.get(name).copied())
        };
        let same = self.last.as_ref().filter(is_same).map(Arc::clone);
        let before = same.unwrap_or_else(|| self.intern(Arc::new(pod.accepted_of(target.keys()))));
        self.last = Some(Arc::clone(&before));
        before
    }

    fn intern(&mut self, resources: Arc<ContainerResources>) -> Arc<ContainerResources> {
        if let Some(same) = self.interned.get(&resources) {
            return Arc::clone(same);
        }
        self.interned.insert(Arc::clone(&resources));
        resources
    }
}

/// The irreversible changes on a pod whose current resources are `before`. Containers that `before` lacks are skipped,
/// because the eligibility check rejects them.
pub(crate) fn irreversible_changes(
    pod: &PodView,
    before: &ContainerResources,
    target: &ContainerResources,
    server_minor: u32,
) -> Vec<IrreversibleChange> {
    let mut changes = Vec::new();
    for (name, desired) in target {
        let Some(before) = before.get(name) else { continue };
        changes.extend(irreversible_in_container(
            name,
            before,
            desired,
            can_lower_memory_limit(pod, name, server_minor),
        ));
    }
    changes
}

impl Plan {
    pub fn eligible(&self) -> impl Iterator<Item = (&PodPlan, &Eligible)> {
        self.pods.iter().filter_map(|pod| pod.eligibility.as_ref().ok().map(|eligible| (pod, eligible)))
    }

    pub(crate) fn ineligible(&self) -> impl Iterator<Item = (&PodPlan, &IneligibleReason)> {
        self.pods.iter().filter_map(|pod| pod.eligibility.as_ref().err().map(|reason| (pod, reason)))
    }

    /// The effective resources of each selected pod before and after the resize, for the capacity checks.
    pub(crate) fn pod_resizes(&self) -> Vec<PodResize> {
        let selected = self.eligible().map(|(pod, _)| pod).filter(|pod| pod.step.is_some());
        let change = |pod: &PodPlan| PodResize {
            uid: pod.uid.clone(),
            node: pod.node.clone(),
            effective: pod.effective,
            preempts_below: pod.preempts_below,
        };
        selected.map(change).collect()
    }

    /// The number of selected pods whose spec does not have the target yet.
    pub(crate) fn to_resize_count(&self) -> usize {
        self.pods.iter().filter_map(PodPlan::to_resize).count()
    }

    /// The number of selected pods that have the target in their spec but not in their status.
    pub fn pending(&self) -> usize {
        self.eligible().filter(|(pod, eligible)| eligible.is_pending && pod.step.is_some()).count()
    }

    /// Whether a selected pod lacks the target in its spec or its status.
    pub(crate) fn has_changes(&self) -> bool {
        self.to_resize_count() + self.pending() > 0
    }

    /// The number of eligible pods that need no change.
    pub(crate) fn at_target(&self) -> usize {
        self.eligible().count() - self.to_resize_count() - self.pending() - self.unselected()
    }

    /// The number of eligible pods that lack the target in their spec or status and that no step selects.
    pub(crate) fn unselected(&self) -> usize {
        self.eligible()
            .filter(|(pod, eligible)| pod.step.is_none() && (!eligible.at_target || eligible.is_pending))
            .count()
    }

    /// The steps that add a pod.
    pub(crate) fn nonempty_steps(&self) -> impl Iterator<Item = &PlannedStep> {
        let mut covered = 0;
        self.steps.iter().filter(move |step| {
            let adds_pods = step.pods > covered;
            covered = covered.max(step.pods);
            adds_pods
        })
    }

    /// The minimum duration of the run. A step that adds no pod takes no time.
    pub(crate) fn min_duration(&self, policy: &Policy) -> Duration {
        let mut effects = BTreeMap::<usize, ResizeEffect>::new();
        for (pod, eligible) in self.eligible() {
            let Some(step) = pod.step else { continue };
            let effect = effects.entry(step).or_insert(eligible.effect);
            *effect = eligible.effect.max(*effect);
        }
        policy.min_duration(&effects.into_values().collect::<Vec<_>>())
    }

    pub(crate) fn changes(&self, key: ResourceKey) -> bool {
        self.eligible().any(|(_, eligible)| eligible.changes.settings().any(|change| change.slot.key == key))
    }

    /// Whether no limit changes, and no container restarts.
    pub(crate) fn changes_only_requests(&self) -> bool {
        self.eligible().all(|(_, eligible)| {
            eligible.restarts.is_empty() && eligible.changes.settings().all(|change| !change.slot.key.is_limit())
        })
    }

    pub(crate) fn effect(&self) -> ResizeEffect {
        ResizeEffect::of_all(self.eligible().map(|(_, eligible)| eligible.effect))
    }

    /// Whether the first step that changes a pod leaves another one as it is.
    pub(crate) fn has_control_group(&self) -> bool {
        self.steps.iter().find(|step| step.pods > 0).is_some_and(|first| first.pods < self.eligible().count())
    }

    /// The distinct changes that cannot be rolled back in place.
    pub(crate) fn irreversible_changes(&self) -> BTreeSet<&IrreversibleChange> {
        self.pods.iter().flat_map(|pod| &pod.irreversible).collect()
    }

    /// The nodes with the most pods to resize. One full node is enough to stall a run.
    pub(crate) fn busiest_nodes(&self, limit: usize) -> Vec<Arc<str>> {
        let mut pods_per_node = BTreeMap::<_, usize>::new();
        for pod in self.pods.iter().filter(|pod| pod.to_resize().is_some()) {
            *pods_per_node.entry(pod.node.clone()).or_default() += 1;
        }
        let mut nodes = pods_per_node.into_iter().filter_map(|(name, pods)| Some((pods, name?))).collect::<Vec<_>>();
        nodes.sort_by(|a, b| b.cmp(a));
        nodes.into_iter().take(limit).map(|(_, name)| name).collect()
    }

    /// The indices of the pods to resize, grouped by identical resources and changes. One dry run covers a group.
    pub(crate) fn shapes(&self) -> Vec<Vec<usize>> {
        let mut shapes = BTreeMap::<_, Vec<usize>>::new();
        for (index, pod) in self.pods.iter().enumerate() {
            if let Some(eligible) = pod.to_resize() {
                shapes.entry((&pod.before, &eligible.changes, &pod.pod_level)).or_default().push(index);
            }
        }
        shapes.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing;

    /// In seconds. Each step takes `min_ready` (10), plus the longer of the pause and any analysis window (330).
    #[rstest]
    #[case::pauses_alone("", 60, 140)]
    #[case::the_window_is_longer("cpu-throttling", 60, 680)]
    #[case::the_pause_is_longer("cpu-throttling", 600, 1220)]
    fn the_minimum_duration_of_two_steps(#[case] evaluator: &str, #[case] pause: u64, #[case] want: u64) {
        let mut policy =
            Policy { steps: "1,100%".parse().unwrap(), pause: Duration::from_secs(pause).into(), ..Policy::default() };
        policy.analysis.evaluators.extend(evaluator.parse());
        let pods =
            ["a", "b"].map(|uid| PodView { uid: PodUid::new(uid), ..testing::pod(&[("app", "requests.cpu=20m")]) });
        let target = testing::containers(&[("app", "requests.cpu=25m")]);
        let server_minor = 37;
        let plan = plan(&testing::workload(""), &pods, &target, &policy, server_minor);
        assert_eq!(plan.min_duration(&policy), Duration::from_secs(want));
    }

    #[test]
    fn a_pending_resize_in_no_step_is_not_at_target() {
        let policy = Policy { steps: "1".parse().unwrap(), ..Policy::default() };
        let pods = ["a", "b"].map(|uid| {
            let mut pod = PodView { uid: PodUid::new(uid), ..testing::pod(&[("app", "requests.cpu=25m")]) };
            pod.containers.get_mut("app").unwrap().actual = Some(testing::parse_resources("requests.cpu=20m"));
            pod
        });
        let target = testing::containers(&[("app", "requests.cpu=25m")]);
        let server_minor = 37;
        let plan = plan(&testing::workload(""), &pods, &target, &policy, server_minor);
        assert_eq!((plan.at_target(), plan.pending(), plan.unselected()), (0, 1, 1));
    }
}
