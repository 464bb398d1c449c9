//! The resize state of a pod, classified from its status and never from the response to the patch.
//!
//! An accepted patch proves only that the spec has changed, and parts of the status can mislead too. For example, an
//! early status can have the new generation together with the old resources. Neither the absence of conditions nor
//! `allocatedResources` proves a resize; only actual resources that equal the target do. The rules follow "Resource
//! States" in KEP-1287, the generations of KEP-5067, and the observed behavior of kubelets.
//!
//! # Classifying a pod
//!
//! The first matching rule gives the state. Only the recommendation's containers count. These are the names of `state` in
//! JSON; text output shows this `Pending` as `InProgress`.
//!
//! | pod status | state | the run |
//! |---|---|---|
//! | terminating, `Succeeded` or `Failed` | Gone | selects a substitute |
//! | the spec differs from the target | Foreign | patches it, or leaves it alone if it already has |
//! | `observedGeneration` is behind | Pending | waits |
//! | `PodResizePending`, reason `Infeasible` | Infeasible | applies `--on-infeasible` |
//! | `PodResizePending`, another reason | Deferred | waits, then applies `--on-deferred` |
//! | `PodResizeInProgress`, reason `Error` | Failed | fails after 10 s, since the kubelet retries |
//! | `PodResizeInProgress`, or a container is not running | InProgress | waits: a stopped container's status only echoes the allocation |
//! | `allocatedResources` and `resources` equal the target | Applied | waits for readiness |
//! | `allocatedResources` differ | Pending, or InProgress if `resources` differ too | waits |
//! | only `resources` differ | InProgress | fails as Diverged after 30 s |
//!
//! A condition older than the pod's generation refers to an earlier resize and is ignored; 1.33 reports no generations.
//! The kubelet reports tiny CPU values as the kernel's minimum, so all requests up to 2m count as equal, as do all
//! limits up to 10m.
//!
//! # DRA claims
//!
//! The kubelet adds the CPU and memory of a pod's DRA claims to its containers' limits (KEP-5517), so the status can
//! exceed the spec. Such a pod has `status.nodeAllocatableResourceClaimStatuses` in 1.37, and
//! `status.extraNodeAllocatableResources` in 1.38. A limit of such a pod counts as applied once the reported limit is
//! at least the spec's, and no resize condition remains.
//!
//! The baseline of such a pod takes its limits from the spec. So if another client's resize of a Burstable pod is
//! pending, a rollback sets the limit which that client asked for. A withdrawn resize returns to the recorded limits.
//! `status` and the analysis use the reported limits. All of this follows the proposal, and was not observed with a
//! real DRA driver.

use std::time::Duration;

use crate::core::model::pod::{ContainerRole, ContainerState, ContainerView, PodView, ResizeCondition};
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};

/// The progress of a pod's resize.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ResizeState {
    /// The kubelet has not observed this generation yet.
    Pending,
    InProgress,
    /// The kubelet retries once the node has capacity.
    Deferred(Box<str>),
    /// The values can never fit on the node.
    Infeasible(Box<str>),
    /// The kubelet failed to apply it and keeps retrying.
    Failed(Box<str>),
    Applied,
    /// The values are allocated and the pod has no resize condition, but the actual values differ. Transient unless it
    /// lasts for `DIVERGENCE_GRACE`.
    Unsettled(String),
    /// Another client changed the spec.
    Foreign(String),
    /// The pod has finished, has failed or is terminating.
    Gone(&'static str),
}

/// How long allocated and actual values may differ without a condition. A stale status is corrected within one kubelet
/// sync (10 s).
pub(crate) const DIVERGENCE_GRACE: Duration = Duration::from_secs(30);

/// The state of the resize to `target`. `target` must have every request and limit of the containers that it names,
/// not only the changed ones.
pub fn classify(view: &PodView, target: &ContainerResources) -> ResizeState {
    if let Some(reason) = view.gone_reason() {
        return ResizeState::Gone(reason);
    }
    if let Some(difference) = spec_difference(view, target) {
        return ResizeState::Foreign(difference);
    }
    // Before 1.34 the kubelet reports no observedGeneration, so only conditions and values are available.
    if view.has_unobserved_spec() {
        return ResizeState::Pending;
    }
    let is_current = |condition: &&ResizeCondition| condition.observed_generation.is_none_or(|g| g >= view.generation);
    if let Some(pending) = view.resize_pending.as_ref().filter(is_current) {
        // Any reason but Infeasible, even an unknown one, may still resolve.
        return if &*pending.reason == "Infeasible" {
            ResizeState::Infeasible(pending.message.clone())
        } else {
            ResizeState::Deferred(pending.message.clone())
        };
    }
    if let Some(progress) = &view.resize_in_progress {
        return if &*progress.reason == "Error" && is_current(&progress) {
            ResizeState::Failed(progress.message.clone())
        } else {
            ResizeState::InProgress
        };
    }
    classify_by_values(view, target)
}

/// The state that the pod's phase, generation and conditions show, without comparing any values.
pub(super) fn classify_by_conditions(view: &PodView) -> ResizeState {
    classify(view, &ContainerResources::new())
}

/// Whether the pod runs with these values, ignoring other pending spec changes.
pub(crate) fn runs_with(view: &PodView, target: &ContainerResources) -> bool {
    classify_by_values(view, target) == ResizeState::Applied
}

/// Whether the kubelet reports these values with no resize outstanding. Unlike [`runs_with`], this accepts a stopped
/// container, which gets them at its next start.
pub(crate) fn kubelet_reports(view: &PodView, target: &ContainerResources) -> bool {
    let reports = |(name, resources): (&String, &Resources)| {
        let container = view.containers.get(name.as_str());
        container.is_some_and(|container| {
            is_allocated(container, resources) && actual_difference(name, container, resources).is_none()
        })
    };
    classify_by_conditions(view) == ResizeState::Applied && target.iter().all(reports)
}

/// Whether the spec has these values, and so does the status of each container that reports any. `values` may be partial.
pub(crate) fn reports_values(view: &PodView, values: &ContainerResources) -> bool {
    values.iter().all(|(name, values)| {
        view.containers.get(name.as_str()).is_some_and(|container| {
            values.changes_from(&container.desired).is_empty()
                && (container.actual.is_none() || actual_difference(name, container, values).is_none())
        })
    })
}

/// Whether `to` raises a memory limit that `from` has.
pub(crate) fn raises_memory_limit(from: &Resources, to: &Resources) -> bool {
    let from = from.without_zero_limits().get(ResourceKey::LimitsMemory);
    from.is_some() && to.get(ResourceKey::LimitsMemory) > from
}

/// The oldest minor version whose kubelet is known to resize the pod-level cgroup for a stopped container.
const RESIZES_STOPPED_SINCE: u32 = 37;

/// The explanation and remedy for [`may_keep_pod_memory_limit`].
pub(crate) const POD_LIMIT_ADVICE: &str = "before Kubernetes 1.37, resizing a stopped container may leave the pod-level cgroup at \
    the old memory limit; to recover, set the values in the pod template and replace the pods";

/// Whether resizing a stopped container may leave the pod's cgroup at the old memory limit, which status does not show.
pub(crate) fn may_keep_pod_memory_limit(view: &PodView, server_minor: u32) -> bool {
    let mut long_running = view.containers.iter().filter(|(_, container)| container.role != ContainerRole::Init);
    // The pod's cgroup is unlimited if any container is.
    server_minor < RESIZES_STOPPED_SINCE && long_running.all(|(_, container)| container.desired.limits.memory.is_some())
}

/// Whether the kubelet has accepted the whole spec and reports no error.
pub fn is_accepted(view: &PodView) -> bool {
    let state = classify_by_conditions(view);
    matches!(state, ResizeState::InProgress | ResizeState::Unsettled(_) | ResizeState::Applied)
}

/// Whether status still reports a pending resize that the spec no longer asks for.
pub(crate) fn shows_withdrawn_resize(view: &PodView) -> bool {
    view.resize_pending.is_some()
        && view.containers.values().all(|container| applied_resources(container) == container.desired)
}

/// The container's applied resources. Each key keeps its spec value, unless status reports only other values: then
/// the allocated value is used, or else the actual one.
pub(crate) fn applied_resources(container: &ContainerView) -> Resources {
    let mut applied = container.desired;
    for (key, desired) in container.desired.present() {
        let allocated = container.allocated.filter(|_| !key.is_limit()).and_then(|amounts| amounts.get(key));
        // A limit that includes DRA claims was never in a spec.
        let actual = container.actual.filter(|_| !(container.has_claimed_limits && key.is_limit()));
        let actual = actual.and_then(|actual| actual.get(key));
        // The kubelet rounds fractional bytes up.
        let matches_desired = |value: &u64| {
            let rounded = container.fractions.of(key) && Some(*value) == desired.checked_add(1);
            rounded || equal_for_kernel(key, desired, Some(*value))
        };
        let mut reported = allocated.into_iter().chain(actual);
        let first_reported = reported.clone().next();
        if first_reported.is_some() && !reported.any(|value| matches_desired(&value)) {
            applied.set(key, first_reported);
        }
    }
    applied
}

/// Describes the first spec value that differs from `target`.
pub(crate) fn spec_difference(view: &PodView, target: &ContainerResources) -> Option<String> {
    for (name, resources) in target {
        let Some(container) = view.containers.get(name.as_str()) else {
            return Some(format!("container {name} is not in the pod"));
        };
        for key in ResourceKey::ALL {
            let (in_spec, in_target) = (container.desired.get(key), resources.get(key));
            if in_spec != in_target {
                let (in_spec, in_target) = (exact_or_absent(key, in_spec), exact_or_absent(key, in_target));
                return Some(format!("container {name} {key} is {in_spec}, not {in_target}"));
            }
        }
    }
    None
}

/// Classifies by values alone, when no condition applies.
fn classify_by_values(view: &PodView, target: &ContainerResources) -> ResizeState {
    let mut all_allocated = true;
    let mut difference = None;
    for (name, resources) in target {
        let Some(container) = view.containers.get(name.as_str()) else { return ResizeState::Pending };
        // The status of a stopped container only echoes the allocation, which proves nothing.
        if !matches!(container.state, ContainerState::Running { .. }) {
            return ResizeState::InProgress;
        }
        all_allocated &= is_allocated(container, resources);
        difference = difference.or_else(|| actual_difference(name, container, resources));
    }
    match difference {
        None if all_allocated => ResizeState::Applied,
        None => ResizeState::Pending,
        Some(text) if all_allocated => ResizeState::Unsettled(text),
        Some(_) => ResizeState::InProgress,
    }
}

/// Whether `allocatedResources` has the target's requests. Also true if the kubelet does not report that field.
fn is_allocated(container: &ContainerView, target: &Resources) -> bool {
    let Some(allocated) = container.allocated else { return true };
    ResourceKey::REQUESTS.into_iter().all(|key| target.get(key).is_none() || target.get(key) == allocated.get(key))
}

fn actual_difference(name: &str, container: &ContainerView, target: &Resources) -> Option<String> {
    let Some(actual) = container.actual else { return Some(format!("container {name} reports no resources")) };
    let (key, desired) = target
        .present()
        .find(|(key, desired)| !equal_for_kernel(*key, *desired, container.actual_without_claims(*key)))?;
    Some(format!(
        "container {name} {key} is {}, expected {}",
        exact_or_absent(key, actual.get(key)),
        key.exact(desired)
    ))
}

fn exact_or_absent(key: ResourceKey, value: Option<u64>) -> String {
    value.map_or_else(|| "absent".to_owned(), |value| key.exact(value))
}

/// Whether the values are equal, or both at most the kernel's minimum, which the kubelet reports in place of a lower
/// value: 2 shares (2m) for a CPU request, and 1 ms per 100 ms period (10m) for a CPU limit.
fn equal_for_kernel(key: ResourceKey, desired: u64, actual: Option<u64>) -> bool {
    let Some(actual) = actual else { return false };
    let floor = match key {
        ResourceKey::RequestsCpu => 2,
        ResourceKey::LimitsCpu => 10,
        ResourceKey::RequestsMemory | ResourceKey::LimitsMemory => 0,
    };
    desired == actual || (desired <= floor && actual <= floor)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::model::pod::PodPhase;
    use crate::core::model::pod::ResizeCondition;
    use crate::core::model::resources::Amounts;
    use crate::core::model::resources::quantity::Millicores;
    use crate::core::testing::{containers, parse_resources, pod};

    const TARGET: &[(&str, &str)] = &[("app", "requests.cpu=200m,limits.memory=1Gi")];

    fn condition(reason: &str, generation: Option<i64>) -> ResizeCondition {
        ResizeCondition { reason: reason.into(), message: "text".into(), observed_generation: generation, since: None }
    }

    /// Classifies a pod whose spec has the target at generation 5, after applying `change`.
    fn state_with(change: impl Fn(&mut PodView)) -> ResizeState {
        let mut view = pod(TARGET);
        (view.generation, view.observed_generation) = (5, Some(5));
        change(&mut view);
        classify(&view, &containers(TARGET))
    }

    #[test]
    fn a_running_pod_with_the_target_values_is_applied() {
        assert_eq!(state_with(|_| {}), ResizeState::Applied);
    }

    #[test]
    fn an_older_observed_generation_is_pending() {
        assert_eq!(state_with(|view| view.observed_generation = Some(4)), ResizeState::Pending);
    }

    #[test]
    fn without_observed_generation_the_values_decide() {
        assert_eq!(state_with(|view| view.observed_generation = None), ResizeState::Applied);
    }

    #[rstest]
    #[case("Deferred", Some(5), ResizeState::Deferred("text".into()))]
    #[case("Deferred", None, ResizeState::Deferred("text".into()))]
    #[case("Infeasible", Some(5), ResizeState::Infeasible("text".into()))]
    // An unknown reason may still resolve.
    #[case("OutOfcpu", Some(5), ResizeState::Deferred("text".into()))]
    // A condition from an older generation is ignored.
    #[case("Infeasible", Some(4), ResizeState::Applied)]
    fn a_pending_condition_is_classified_by_its_reason(
        #[case] reason: &str,
        #[case] generation: Option<i64>,
        #[case] want: ResizeState,
    ) {
        assert_eq!(state_with(|view| view.resize_pending = Some(condition(reason, generation))), want);
    }

    #[rstest]
    #[case("", Some(5), ResizeState::InProgress)]
    #[case("Error", Some(5), ResizeState::Failed("text".into()))]
    // An error message may be stale until the kubelet has processed the new generation.
    #[case("Error", Some(4), ResizeState::InProgress)]
    fn an_in_progress_condition_is_classified_by_its_reason(
        #[case] reason: &str,
        #[case] generation: Option<i64>,
        #[case] want: ResizeState,
    ) {
        assert_eq!(state_with(|view| view.resize_in_progress = Some(condition(reason, generation))), want);
    }

    #[test]
    fn allocated_is_not_applied_until_the_runtime_reports_it() {
        let stale = |view: &mut PodView| {
            view.containers.get_mut("app").unwrap().actual =
                Some(parse_resources("requests.cpu=100m,limits.memory=1Gi"));
        };
        assert_eq!(
            state_with(stale),
            ResizeState::Unsettled("container app requests.cpu is 100m, expected 200m".into())
        );
    }

    #[test]
    fn applied_resources_come_from_status() {
        let mut view = pod(&[("app", "requests.cpu=400m,limits.cpu=5m,limits.memory=1Gi")]);
        let container = view.containers.get_mut("app").unwrap();
        container.allocated = Some(Amounts { cpu: Some(Millicores::new(50)), memory: None });
        // 10m is how the kubelet reports a limit of 5m.
        container.actual = Some(parse_resources("requests.cpu=50m,limits.cpu=10m,limits.memory=2Gi"));
        assert_eq!(applied_resources(container), parse_resources("requests.cpu=50m,limits.cpu=5m,limits.memory=2Gi"));
    }

    #[test]
    fn a_limit_that_includes_dra_claims_is_no_baseline() {
        let mut view = pod(&[("app", "limits.memory=1Gi")]);
        let container = view.containers.get_mut("app").unwrap();
        (container.has_claimed_limits, container.actual) = (true, Some(parse_resources("limits.memory=6Gi")));
        assert_eq!(applied_resources(container), parse_resources("limits.memory=1Gi"));
    }

    #[test]
    fn a_fraction_of_a_byte_is_reported_as_a_whole_one() {
        let mut view = pod(&[("app", "limits.memory=64Mi")]);
        let container = view.containers.get_mut("app").unwrap();
        container.fractions.limits = true;
        container.actual = Some(parse_resources("limits.memory=67108865"));
        assert_eq!(applied_resources(container), parse_resources("limits.memory=64Mi"));
    }

    #[test]
    fn an_unallocated_request_is_pending() {
        let state = state_with(|view| {
            let container = view.containers.get_mut("app").unwrap();
            container.allocated = Some(Amounts { cpu: Some(Millicores::new(100)), memory: None });
        });
        assert_eq!(state, ResizeState::Pending);
    }

    #[test]
    fn a_stopped_container_is_in_progress() {
        let state = state_with(|view| {
            view.containers.get_mut("app").unwrap().state = ContainerState::Waiting { reason: "".into() };
        });
        assert_eq!(state, ResizeState::InProgress);
    }

    #[test]
    fn other_values_in_the_spec_are_foreign() {
        let state =
            state_with(|view| view.containers.get_mut("app").unwrap().desired = parse_resources("requests.cpu=300m"));
        assert_eq!(state, ResizeState::Foreign("container app requests.cpu is 300m, not 200m".into()));
    }

    #[rstest]
    #[case(PodPhase::Succeeded, false, "the pod has finished")]
    #[case(PodPhase::Failed, false, "the pod has failed")]
    #[case(PodPhase::Running, true, "the pod is terminating")]
    fn an_ended_pod_is_gone(#[case] phase: PodPhase, #[case] terminating: bool, #[case] reason: &'static str) {
        let state = state_with(|view| (view.phase, view.terminating) = (phase, terminating));
        assert_eq!(state, ResizeState::Gone(reason));
    }

    #[rstest]
    #[case(ResourceKey::RequestsCpu, 1, Some(2), true)]
    #[case(ResourceKey::RequestsCpu, 3, Some(2), false)]
    #[case(ResourceKey::LimitsCpu, 5, Some(10), true)]
    #[case(ResourceKey::LimitsCpu, 11, Some(10), false)]
    #[case(ResourceKey::LimitsMemory, 1, Some(2), false)]
    #[case(ResourceKey::RequestsCpu, 1, None, false)]
    fn values_below_the_kernel_minimum_are_equal(
        #[case] key: ResourceKey,
        #[case] desired: u64,
        #[case] actual: Option<u64>,
        #[case] equal: bool,
    ) {
        assert_eq!(equal_for_kernel(key, desired, actual), equal);
    }
}
