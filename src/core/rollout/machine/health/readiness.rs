//! Readiness flapping: a resized pod that keeps losing readiness while pods at the old values do not.
//!
//! | the pods that still have the old values | a resized pod fails the step |
//! |---|---|
//! | stayed ready | at its second loss of readiness |
//! | lost readiness once, or none is left | at its third |
//! | include one that lost it twice | never, because the workload flaps anyway |
//!
//! A loss counts only while a container is running, so an unreachable node does not. `resume` restarts the counts. To
//! catch flapping, `--pause` must span two losses.

use crate::core::model::pod::{ContainerState, PodView};
use crate::core::record::run::cause::Cause;
use crate::core::rollout::machine::reconciler::Rollout;
use crate::core::rollout::observation::Observation;

/// The number of readiness losses that counts as flapping. A single loss is tolerated.
const FLAPPING_THRESHOLD: u8 = 2;

/// Transitions from ready to not ready that this process observed. Not recorded: `resume` starts from zero.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ReadinessLosses {
    pub before_resize: u8,
    pub at_target: u8,
}

/// A running container whose readiness probe fails. The pod's Ready condition is not used, because an unreachable node
/// also clears it.
pub(crate) fn unready_container(view: &PodView) -> Option<&str> {
    let mut containers = view.containers.iter();
    let unready =
        containers.find(|(_, container)| matches!(container.state, ContainerState::Running { ready: false, .. }));
    unready.map(|(name, _)| &**name)
}

/// Why the step fails, if a resized pod is flapping.
pub(crate) fn failure(rollout: &Rollout, observation: &Observation<'_>) -> Option<Cause> {
    let counts = &rollout.counts;
    let (losses, uid) = counts.least_stable.as_ref()?;
    // The control group is the pods that are not resized yet. A shared outage may reach a resized pod first, so
    // without a stable control group one more loss is required.
    let is_control_stable = counts.control_losses == 0 && counts.selectable > 0;
    let required_losses = FLAPPING_THRESHOLD + u8::from(!is_control_stable);
    let is_control_flapping = counts.control_losses >= FLAPPING_THRESHOLD;
    if is_control_flapping || *losses < required_losses {
        return None;
    }
    let view = observation.pods.get(uid)?;
    let container = unready_container(view)?.to_owned();
    let comparison = if is_control_stable { ", while untouched pods stayed ready" } else { "" };
    let message = format!("lost readiness {losses} times after the resize{comparison}");
    Some(Cause::Unhealthy { pod: view.name.clone(), container, message, oom_killed: false })
}
