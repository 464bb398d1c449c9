//! The part of a pod's changes that is sent now. A requested rollback sends its increases first, because they may end an
//! incident, and its decreases must wait until they are judged.

use std::time::Duration;

use super::patches::restarts_container;
use super::state::{PodProgress, TrackedRunPod};
use crate::core::base::time::ConnectedInstant;
use crate::core::model::pod::PodView;
use crate::core::model::pod::qos::qos_class;
use crate::core::model::resources::ContainerResources;
use crate::core::record::journal::Run;
use crate::core::record::standing::lowered;

/// How long the decreases wait for the kubelet to apply the increases. It applies a spec as a whole or not at all.
const INCREASE_GRACE: Duration = Duration::from_secs(5);

/// Empty if nothing may be sent now.
pub(super) fn next_part(
    run: &Run,
    pod: &TrackedRunPod,
    view: &PodView,
    changes: ContainerResources,
    holds_decreases: bool,
    now: ConnectedInstant,
) -> ContainerResources {
    let is_undo = run.is_undoing_on_request();
    if !is_undo && !holds_decreases {
        return changes;
    }

    let cuts = lowered(&changes, [&view.desired_of(changes.keys())]);
    if cuts.is_empty() {
        return changes;
    }

    let raises: ContainerResources = changes.settings().filter(|value| !cuts.has(value)).collect();
    if is_undo && !raises.is_empty() && can_go_first(view, &raises, &cuts) {
        return raises;
    }

    let is_first_try = matches!(pod.progress, PodProgress::NeedsPatch { tries: 0, .. });
    let is_being_applied = pod.observed.resize_outstanding && view.resize_pending.is_none();
    let is_recent = pod.attempt_started.is_some_and(|since| now.since(since) < INCREASE_GRACE);
    if holds_decreases || (is_first_try && is_being_applied && is_recent) { ContainerResources::new() } else { changes }
}

/// Not if that changes the QoS class, restarts the pod twice, or needs the room that a decrease frees. A pending resize
/// would hold the increases up too.
fn can_go_first(view: &PodView, raises: &ContainerResources, cuts: &ContainerResources) -> bool {
    let containers = view.containers.iter();
    let halfway = containers
        .map(|(name, container)| container.desired.overlaid(&raises.get(&**name).copied().unwrap_or_default()));
    let halfway = halfway.collect::<Vec<_>>();
    let keeps_class = !view.pod_level.is_empty() || qos_class(&halfway) == view.qos;

    let restarts_twice = restarts_container(view, raises) && restarts_container(view, cuts);
    let needs_room = raises.settings().any(|raise| cuts.settings().any(|cut| cut.slot.key == raise.slot.key));
    keeps_class && !restarts_twice && !needs_room && view.resize_pending.is_none()
}
