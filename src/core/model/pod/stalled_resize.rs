//! A resize that does not complete, whether kapr or another client has requested it.

use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

use super::resize::{ResizeState, applied_resources, classify_by_conditions};
use super::{ContainerView, PodView, QosClass};
use crate::core::base::time::elapsed;
use crate::core::model::resources::{ContainerResources, Resources};

/// A resize without an error is stuck after this time.
const MAX_IN_PROGRESS: Duration = Duration::from_mins(5);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub enum Stall {
    Infeasible,
    Deferred,
    Stuck,
}

pub(crate) struct StalledResize {
    pub stall: Stall,
    /// The kubelet's. It may be empty.
    pub message: Box<str>,
}

impl StalledResize {
    pub(crate) fn of(pod: &PodView, now: Timestamp) -> Option<Self> {
        match classify_by_conditions(pod) {
            ResizeState::Infeasible(message) => Some(Self { stall: Stall::Infeasible, message }),
            ResizeState::Deferred(message) => Some(Self { stall: Stall::Deferred, message }),
            ResizeState::Failed(message) => Some(Self { stall: Stall::Stuck, message }),
            ResizeState::InProgress => {
                let condition = pod.resize_in_progress.as_ref()?;
                let is_overdue = elapsed(condition.since?, now) >= MAX_IN_PROGRESS;
                is_overdue.then(|| Self { stall: Stall::Stuck, message: condition.message.clone() })
            }
            ResizeState::Pending
            | ResizeState::Applied
            | ResizeState::Unsettled(_)
            | ResizeState::Foreign(_)
            | ResizeState::Gone(_) => None,
        }
    }
}

/// What the container has or is about to get. The direction of a change is judged from this, because a resize that is
/// Deferred or Infeasible has never taken effect.
pub(crate) fn accepted_resources(pod: &PodView, container: &ContainerView) -> Resources {
    if pod.resize_pending.is_some() { settled_resources(pod, container) } else { container.desired }
}

impl PodView {
    /// See [`accepted_resources`]. Missing containers are omitted.
    pub(crate) fn accepted_of<'a>(&self, names: impl IntoIterator<Item = &'a String>) -> ContainerResources {
        let present = names.into_iter().filter_map(|name| Some((name, self.containers.get(name.as_str())?)));
        present.map(|(name, container)| (name.clone(), accepted_resources(self, container))).collect()
    }
}

/// What the container has apart from an unfinished resize. The kubelet allocates a lower request before it finds that it
/// cannot lower the limit, and a Guaranteed pod must keep the two equal.
pub(crate) fn settled_resources(pod: &PodView, container: &ContainerView) -> Resources {
    let mut applied = applied_resources(container);
    let is_guaranteed = pod.qos == QosClass::Guaranteed && container.desired.requests == container.desired.limits;
    if is_guaranteed && pod.resize_in_progress.is_some() {
        applied.requests = applied.limits;
    }
    applied
}

/// The values that take the pod's unfinished resize back.
pub(crate) fn cancelling_values(pod: &PodView) -> ContainerResources {
    let changes = pod.containers.iter().map(|(name, container)| {
        (name.to_string(), settled_resources(pod, container).changes_from(&container.desired))
    });
    changes.filter(|(_, values)| !values.is_empty()).collect()
}
