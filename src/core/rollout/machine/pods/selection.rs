//! Pod selection for a step, and the baselines recorded before any pod is patched.
//!
//! A step's share is a hard limit on the number of touched pods, whatever happened to earlier ones. A deleted pod frees
//! its slot for another pod; a step that keeps losing pods fails the run.
//!
//! A resized pod occupies its slot until it is deleted or back at its old values, even if another client has changed
//! it. A step below 100% replaces lost pods with others, but only as many as it covers: a step of two pods survives two
//! losses, and the third ends the run. Pods that a template rollout or a scale-down removes do not count as losses.
//!
//! Pods created during a run join the current step or, during a pause, the next. After the last step they are resized
//! without a pause. If that step covers all pods, the run waits up to `--resize-timeout` for pods that are starting or
//! have a startup CPU boost, and lists those that it could not resize (exit code 8).

use std::collections::BTreeMap;

use super::counts::PodCounts;
use super::state::{PodProgress, SpecMatches, TrackedRunPod};
use crate::core::model::pod::pod_health;
use crate::core::model::pod::stalled_resize::settled_resources;
use crate::core::model::pod::{ContainerView, PodUid, PodView, QosClass};
use crate::core::model::recommendation::stable_hash::stable_order;
use crate::core::model::recommendation::steps::Share;
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::core::record::evidence::restarting::crash_looping_containers;
use crate::core::record::journal::{Entry, PodDisposition, Run, SelectedPod};
use crate::core::record::run::pause::ResizeEffect;
use crate::core::rollout::machine::reconciler::Rollout;
use crate::core::rollout::observation::Observation;

/// The pod slots of a step.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StepSlots {
    /// Pods to have touched by the end of the step, including earlier steps.
    pub desired: usize,
    /// Pods to select now.
    pub missing: usize,
    /// The step has lost more pods than it may substitute.
    pub too_many_lost: bool,
}

impl StepSlots {
    pub(crate) fn of(run: &Run, step: usize, counts: &PodCounts) -> Self {
        let eligible = counts.eligible();
        let desired = counts.slots(share(run, step));
        // Lost pods are tolerated if the step covers all pods, because stopping would protect none, and after a
        // scale-down, which explains their removal.
        let tolerates_losses = desired == eligible || eligible + counts.reverted < run.started.eligible;
        let too_many_lost = !tolerates_losses && counts.lost > desired;
        Self { desired, missing: desired.saturating_sub(counts.touched()), too_many_lost }
    }
}

/// The step's cumulative share of the pods. A step beyond the last has the last one's share.
pub(crate) fn share(run: &Run, step: usize) -> Share {
    let shares = run.started.policy.steps.shares();
    shares.get(step).or(shares.last()).copied().unwrap_or(Share::Percent(100))
}

/// Whether the last step covers every pod, including pods created later.
pub(crate) fn covers_all_pods(run: &Run, counts: &PodCounts) -> bool {
    let last_share = share(run, run.last_step());
    // The share must also cover one more pod than exist now.
    last_share.of(counts.eligible() + 1) > counts.eligible()
}

/// The next pods to select: replacements of evicted pods, then pods touched by a superseded run (those with a
/// pending restart first), then pods of the newest template, each in stable hash order.
/// This disrupts the fewest pods and is the same on every machine.
pub(crate) fn pods_to_select(run: &Run, pods: &BTreeMap<PodUid, TrackedRunPod>, count: usize) -> Vec<PodUid> {
    let eligible = pods.iter().filter(|(_, pod)| pod.progress == PodProgress::Eligible).map(|(uid, _)| uid);
    let mut order = stable_order(&run.started.workload_uid, eligible);
    let has_evicted = run.pods.values().any(|recorded| recorded.disposition == PodDisposition::Evicted);
    order.sort_by_key(|uid| {
        let pod = &pods[uid];
        // `false` sorts first.
        (
            has_evicted && pod.observed.spec != SpecMatches::Target,
            pod.disposition != Some(PodDisposition::Superseded),
            !pod.observed.restart_pending,
            pod.observed.old_template,
        )
    });
    order.truncate(count);
    order
}

impl Rollout {
    /// The entry that selects these pods, with their current values as the baselines. `desired` is the step's pod count.
    pub(crate) fn selection_entry(
        &self,
        step: usize,
        desired: usize,
        uids: &[PodUid],
        observation: &Observation<'_>,
    ) -> Entry {
        let run = &self.run;
        let selected = uids.iter().filter_map(|uid| observation.pods.get(uid));
        let mut entry = entry_with_baselines(step, desired, selected.map(|view| (view, baseline(run, view))));
        if let Entry::PodsSelected { pods, baselines, .. } = &mut entry {
            for pod in pods {
                let view = &observation.pods[&pod.uid];
                // What only a superseded run has changed returns to the baseline.
                let goal = baselines[pod.baseline].settings().chain(run.started.target.settings()).collect();
                pod.effect = ResizeEffect::on(view, &goal);
                pod.was_unwell = !run.started.unwell_pods.are_skipped() && !view.is_ready();
                pod.crash_looping = crash_looping_containers(&self.history.runs, view, observation.now);
                // Creation times are in whole seconds.
                pod.is_late = view.created_at.is_some_and(|at| at.as_second() > run.at.as_second());
            }
        }
        entry
    }
}

/// The entry that selects these pods. Each distinct baseline is stored once.
pub(crate) fn entry_with_baselines<'a>(
    step: usize,
    desired: usize,
    selected: impl Iterator<Item = (&'a PodView, ContainerResources)>,
) -> Entry {
    let (mut baselines, mut pods) = (Vec::new(), Vec::new());
    let mut indexes = BTreeMap::<ContainerResources, usize>::new();
    for (view, baseline) in selected {
        let index = *indexes.entry(baseline).or_insert_with_key(|baseline| {
            baselines.push(baseline.clone());
            baselines.len() - 1
        });
        let restarts = pod_health::restart_counts(view);
        pods.push(SelectedPod {
            uid: view.uid.clone(),
            name: view.name.clone(),
            baseline: index,
            restarts,
            is_late: false,
            was_unwell: false,
            crash_looping: [].into(),
            effect: ResizeEffect::MayHarm,
        });
    }
    Entry::PodsSelected { step, wanted: desired, baselines, pods }
}

/// The container's effective resources. A CPU decrease in the spec counts as applied, because it always succeeds unless
/// the whole resize is pending. This keeps a startup boost that was just reverted out of the baseline.
fn effective_resources(view: &PodView, container: &ContainerView) -> Resources {
    let mut applied = settled_resources(view, container);
    for key in [ResourceKey::RequestsCpu, ResourceKey::LimitsCpu] {
        let requested = container.desired.get(key);
        if view.resize_pending.is_none() && requested.is_some() && requested < applied.get(key) {
            applied.set(key, requested);
        }
    }
    // The spec's limit of a pending resize, next to the allocated request, would be another QoS class.
    let is_guaranteed = view.qos == QosClass::Guaranteed && container.desired.limits == container.desired.requests;
    if container.has_claimed_limits && is_guaranteed && view.resize_pending.is_some() {
        applied.limits = applied.requests;
    }
    applied.without_zero_limits()
}

/// The pod's resources before this run, excluding values that were requested but never applied. A pod of a superseded
/// run keeps that run's baseline, extended by the containers that only this run changes.
fn baseline(run: &Run, view: &PodView) -> ContainerResources {
    let container_baseline =
        |name: &String| Some((name.clone(), effective_resources(view, view.containers.get(name.as_str())?)));
    let mut baseline = run.started.target.keys().filter_map(container_baseline).collect::<ContainerResources>();
    if let Some(earlier) = run.pods.get(&view.uid) {
        baseline.extend(earlier.baseline.iter().map(|(name, resources)| (name.clone(), *resources)));
    }
    baseline
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::model::pod::ResizeCondition;
    use crate::core::testing::{parse_resources, pod};

    fn deferred() -> ResizeCondition {
        ResizeCondition { reason: "Deferred".into(), message: "".into(), observed_generation: None, since: None }
    }

    /// `effective` is the CPU request in the status, and `spec` the one in the spec.
    #[rstest]
    #[case::startup_boost_reverted("500m", "100m", false, "100m")]
    #[case::whole_resize_pending("500m", "100m", true, "500m")]
    #[case::increase_not_applied("100m", "500m", false, "100m")]
    fn baseline_is_the_effective_cpu(
        #[case] effective: &str,
        #[case] spec: &str,
        #[case] is_pending: bool,
        #[case] expected: &str,
    ) {
        let [effective, spec, expected] =
            [effective, spec, expected].map(|cpu| parse_resources(&format!("requests.cpu={cpu}")));
        let mut pod = pod(&[("app", "")]);
        pod.resize_pending = is_pending.then(deferred);
        let container = pod.containers.get_mut("app").unwrap();
        (container.desired, container.allocated, container.actual) = (spec, Some(effective.requests), Some(effective));
        let container = &pod.containers["app"];
        assert_eq!(effective_resources(&pod, container), expected);
    }

    #[test]
    fn the_baseline_of_a_guaranteed_pod_with_claims_is_guaranteed() {
        let mut pod = pod(&[("app", "requests.memory=8Gi,limits.memory=8Gi")]);
        (pod.qos, pod.resize_pending) = (QosClass::Guaranteed, Some(deferred()));
        let container = pod.containers.get_mut("app").unwrap();
        let actual = parse_resources("requests.memory=1Gi,limits.memory=3Gi");
        (container.has_claimed_limits, container.allocated, container.actual) =
            (true, Some(actual.requests), Some(actual));
        let expected = parse_resources("requests.memory=1Gi,limits.memory=1Gi");
        assert_eq!(effective_resources(&pod, &pod.containers["app"]), expected);
    }
}
