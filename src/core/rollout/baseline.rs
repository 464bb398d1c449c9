//! The values to which a selected pod returns, and which of its values are another client's.

use crate::core::model::pod::PodView;
use crate::core::model::pod::stalled_resize::settled_resources;
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::core::record::journal::{RecordedPod, Run};

/// The recorded baseline, with what another client has since given to the values that the run never touched. A stalled
/// resize is cancelled all the same, because it would block the run's own.
pub(crate) fn baseline_of(run: &Run, recorded: &RecordedPod, view: &PodView) -> ContainerResources {
    let mut baseline = (*recorded.baseline).clone();
    for (name, values) in &mut baseline {
        let Some(container) = view.containers.get(name.as_str()) else { continue };
        let current = if is_stalled(run, view) { settled_resources(view, container) } else { container.desired };

        for key in ResourceKey::ALL.into_iter().filter(|key| !touches(run, name, *key)) {
            let is_known = is_baseline_or_target(run, (name, values), key, current.without_zero_limits().get(key));
            if !is_known && !replaces_any_value(run, view) {
                values.set(key, container.desired.get(key));
            }
        }
    }
    baseline
}

/// `--to-run` replaces whatever the pod had at its start.
pub(super) fn replaces_any_value(run: &Run, view: &PodView) -> bool {
    run.started.task.returns_to().is_some() && view.resized_at <= Some(run.at)
}

pub(super) fn is_stalled(run: &Run, view: &PodView) -> bool {
    let was_in_progress = view.resize_in_progress.is_some() && view.resized_at.is_none_or(|at| at <= run.at);
    view.resize_pending.is_some() || was_in_progress
}

pub(super) fn touches(run: &Run, container: &str, key: ResourceKey) -> bool {
    let mut targets = std::iter::once(&run.started.target).chain(&run.superseded_targets);
    targets.any(|target| target.get(container).is_some_and(|values| values.get(key).is_some()))
}

/// Whether the value is the baseline or the target of this or a superseded run.
pub(super) fn is_baseline_or_target(
    run: &Run,
    (name, baseline): (&String, &Resources),
    key: ResourceKey,
    value: Option<u64>,
) -> bool {
    let mut targets =
        std::iter::once(&run.started.target).chain(&run.superseded_targets).filter_map(|target| target.get(name));
    let is_set_by = |target: &Resources| target.get(key) == value || is_defaulted_request(target, key, value);
    value == baseline.get(key) || (value.is_some() && targets.any(is_set_by))
}

/// Whether `current` is a request that equals its limit. The API server defaults a missing request to the limit.
fn is_defaulted_request(resources: &Resources, key: ResourceKey, current: Option<u64>) -> bool {
    match key {
        ResourceKey::RequestsCpu => resources.get(ResourceKey::LimitsCpu) == current,
        ResourceKey::RequestsMemory => resources.get(ResourceKey::LimitsMemory) == current,
        ResourceKey::LimitsCpu | ResourceKey::LimitsMemory => false,
    }
}
