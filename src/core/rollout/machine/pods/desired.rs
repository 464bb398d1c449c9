//! Desired container resources, the patch that reaches them, the restarts that it causes, and detection of changes by
//! other clients.
//!
//! # Rollbacks and superseded runs
//!
//! A change that the last run has not made is recorded as a new run, which begins with its rollback.
//!
//! While the template has the run's values, new pods get them, and a repeated `rollback` resizes those pods too. It
//! spares a pod that has one of the old values again.
//!
//! Pods of a superseded run keep its values until a step selects them, so none shrinks only to grow again. The rest are
//! restored after the last step. A rollback restores the values from before both runs.

use super::state::{PodGoal, TrackedRunPod};
use crate::core::model::pod::pod_health::Restarts;
use crate::core::model::pod::resize;
use crate::core::model::pod::stalled_resize::settled_resources;
use crate::core::model::pod::{PodView, QosClass};
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources, Slot};
use crate::core::preflight::reversibility::can_lower_memory_limit;
use crate::core::record::journal::{KeptValue, RecordedPod, Run};
use crate::core::rollout::baseline::{baseline_of, is_baseline_or_target, is_stalled, replaces_any_value, touches};
use crate::core::rollout::machine::health::reverts::describe_manager;

/// Checks that every value that the run has touched, or that is in its way, comes from the baseline, this run or a
/// superseded run. While a resize is pending or was in progress before the run, or if kapr itself wrote a spec that was
/// never applied, the applied value may satisfy this instead.
pub(crate) fn check_not_foreign(run: &Run, recorded: &RecordedPod, view: &PodView) -> Result<(), String> {
    if replaces_any_value(run, view) {
        return Ok(());
    }

    let may_be_unapplied = is_stalled(run, view) || view.is_resized_by_kapr();
    let with_others = baseline_of(run, recorded, view);
    for (name, baseline) in &*recorded.baseline {
        let Some(container) = view.containers.get(name.as_str()) else {
            return Err(format!("container {name} is not in the pod"));
        };
        let applied = settled_resources(view, container).without_zero_limits();

        // Another client's request may be above a limit that the run sets or restores.
        let old = with_others[name];
        let new = old.overlaid(&run.started.target.get(name).copied().unwrap_or_default());
        let fits = [old, new].iter().all(|values| values.without_zero_limits().request_above_limit().is_none());

        for key in ResourceKey::ALL.into_iter().filter(|key| touches(run, name, *key) || !fits) {
            let current = container.desired.without_zero_limits().get(key);
            let is_ours = |value| is_baseline_or_target(run, (name, baseline), key, value);
            let is_accounted_for = is_ours(current) || (may_be_unapplied && is_ours(applied.get(key)));
            if !is_accounted_for {
                let current_text = current.map_or_else(|| "absent".to_owned(), |value| key.exact(value));
                return Err(format!(
                    "{} set container {name} {key} to {current_text}",
                    describe_manager(view.resized_by.as_deref())
                ));
            }
        }
    }
    Ok(())
}

/// The desired resources of the touched containers. What cannot be undone in place is kept, such as an added key.
pub(crate) fn desired_resources(
    run: &Run,
    recorded: &RecordedPod,
    view: &PodView,
    pod: &TrackedRunPod,
    server_minor: u32,
) -> ContainerResources {
    let container_values = |(name, baseline): (&String, &Resources)| {
        let container = view.containers.get(name.as_str());
        let spec = container.map_or_default(|c| c.desired);
        let target = || run.started.target.get(name).copied().unwrap_or_default();
        let resources = match &pod.goal {
            PodGoal::Unchanged => spec,
            PodGoal::Target => spec.overlaid(baseline).overlaid(&target()),
            PodGoal::Baseline if can_lower_memory_limit(view, name, server_minor) => {
                restored(run, pod, name, &spec, baseline)
            }
            PodGoal::Baseline => with_memory_limit_of(&spec, restored(run, pod, name, &spec, baseline), view.qos),
            // A resize that the kubelet has accepted will complete, even if status does not show all of it yet.
            PodGoal::Current | PodGoal::RestoreAbandoned(_) if resize::is_accepted(view) => spec,
            PodGoal::Current | PodGoal::RestoreAbandoned(_) => {
                let mut applied = container.map_or_default(resize::applied_resources);
                for key in ResourceKey::ALL {
                    // A value that is neither the baseline nor a target is the spec value, rounded by the kubelet.
                    if !is_baseline_or_target(run, (name, baseline), key, applied.get(key)) {
                        applied.set(key, spec.get(key));
                    }
                }
                if container.is_some_and(|container| container.has_claimed_limits) {
                    let targets = std::iter::once(&run.started.target).chain(run.superseded_targets.iter().rev());
                    let resized = targets.filter_map(|target| target.get(name)).map(|target| baseline.overlaid(target));
                    applied = with_limits_before(applied, std::iter::once(*baseline).chain(resized));
                }
                applied
            }
        };
        (name.clone(), resources)
    };
    baseline_of(run, recorded, view).iter().map(container_values).collect()
}

/// The baseline, with the amounts of `spec` that the rollback keeps. A pod may get an increase that the template cannot.
fn restored(run: &Run, pod: &TrackedRunPod, container: &str, spec: &Resources, baseline: &Resources) -> Resources {
    let mut values = spec.overlaid(baseline);
    for KeptValue { slot, .. } in run.started.kept.iter().filter(|kept| kept.slot.container == container) {
        let old = values.get(slot.key).filter(|_| !pod.skips_kept_increases);
        values.set(slot.key, old.max(spec.get(slot.key)));
    }
    values
}

/// Keeps a higher memory limit of `spec`, and with it the request of a Guaranteed pod, whose class cannot change.
fn with_memory_limit_of(spec: &Resources, mut restored: Resources, qos: QosClass) -> Resources {
    let request = (qos == QosClass::Guaranteed).then_some(ResourceKey::RequestsMemory);
    for key in request.into_iter().chain([ResourceKey::LimitsMemory]) {
        restored.set(key, restored.get(key).max(spec.get(key)));
    }
    restored
}

/// With DRA claims, status does not show the limits from before a pending resize. Takes those of the first `recorded`
/// values that have the applied requests, so the result is the same once the withdrawal is in the spec.
fn with_limits_before(applied: Resources, mut recorded: impl Iterator<Item = Resources>) -> Resources {
    recorded
        .find(|values| applied.overlaid(values).requests == applied.requests)
        .map_or(applied, |values| applied.overlaid(&values))
}

/// The keys to patch so that the spec matches the desired resources.
pub(crate) fn changes(desired: ContainerResources, view: &PodView) -> ContainerResources {
    let container_changes = |(name, resources): (String, Resources)| {
        let spec = view.containers.get(name.as_str())?.desired;
        Some((name, resources.changes_from(&spec))).filter(|(_, changes)| !changes.is_empty())
    };
    desired.into_iter().filter_map(container_changes).collect()
}

/// Describes the values that a completed restore has had to keep.
pub(crate) fn kept_values(run: &Run, recorded: &RecordedPod, view: &PodView) -> Option<String> {
    let mut out = Vec::new();
    let mut on_purpose = Vec::new();
    for (name, resources) in &baseline_of(run, recorded, view) {
        let spec =
            view.containers.get(name.as_str()).map_or_else(Resources::default, |c| c.desired.without_zero_limits());
        for (key, value) in spec.changes_from(resources).present() {
            if run.started.keeps(&Slot { container: name.clone(), key }) {
                on_purpose.push(format!("container {name} keeps {key} {}", key.exact(value)));
                continue;
            }
            let why =
                if resources.get(key).is_some() { "cannot be lowered" } else { "was added and cannot be removed" };
            out.push(format!("container {name} {key} {} {why} in place", key.exact(value)));
        }
    }
    if !out.is_empty() && on_purpose.is_empty() {
        out.push("replace the pod".to_owned());
    }
    out.extend(on_purpose);
    (!out.is_empty()).then(|| out.join("; "))
}

/// Whether resizing between the baseline and the target restarts a container.
pub(crate) fn causes_restart(run: &Run, recorded: &RecordedPod, view: &PodView) -> bool {
    restarting_containers(run, recorded, view).next().is_some()
}

/// The restarts that `resizePolicy` explains: one for this run, and one for each superseded run whose resize may still
/// be applied.
pub(crate) fn expected_restarts(run: &Run, recorded: &RecordedPod, view: &PodView) -> Restarts {
    let mut expected = Restarts::new();
    for name in restarting_containers(run, recorded, view) {
        *expected.entry(name.into()).or_default() += 1;
    }
    expected
}

/// The containers that restart, once per run that restarts them.
fn restarting_containers<'a>(
    run: &'a Run,
    recorded: &'a RecordedPod,
    view: &'a PodView,
) -> impl Iterator<Item = &'a str> {
    let targets = std::iter::once(&run.started.target).chain(&run.superseded_targets).flatten();
    let restarts = move |(name, resources): &(&String, &Resources)| {
        let before = recorded.baseline.get(*name).copied().unwrap_or_default();
        view.containers.get(name.as_str()).is_some_and(|c| c.restarts_for(&resources.changes_from(&before)))
    };
    targets.filter(restarts).map(|(name, _)| name.as_str())
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::parse_resources;

    #[rstest]
    #[case::pending_increase("1Gi", "8Gi", "2Gi")]
    #[case::withdrawn("1Gi", "2Gi", "2Gi")]
    #[case::pending_rollback("4Gi", "2Gi", "8Gi")]
    fn a_withdrawal_restores_the_limit_that_claims_hide(
        #[case] request: &str,
        #[case] spec: &str,
        #[case] limit: &str,
    ) {
        let memory = |request, limit| parse_resources(&format!("requests.memory={request},limits.memory={limit}"));
        let recorded = [memory("1Gi", "2Gi"), memory("4Gi", "8Gi")];
        assert_eq!(with_limits_before(memory(request, spec), recorded.into_iter()), memory(request, limit));
    }
}
