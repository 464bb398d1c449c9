//! The state of a pod, as reported in events and in the result of a run.

use serde::{Serialize, Serializer};

/// The user-visible state of a pod in a run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub enum PodState {
    /// Selected and recorded, not patched yet.
    Chosen,
    /// Patched; the kubelet has not acknowledged it yet.
    Pending,
    InProgress,
    Deferred,
    Infeasible,
    /// The API server rejected the patch, or the kubelet failed to apply it.
    Failed,
    /// Resized, but has not yet stayed ready for `--min-ready`.
    Applied,
    /// Resized, and has stayed ready for `--min-ready`.
    Ready,
    /// The actual resources differ from those that the kubelet allocated.
    Diverged,
    Gone,
    /// Another client changed its resources, so the run leaves it alone.
    Foreign,
    /// Left without the new values, for example because it stayed Deferred (`--on-deferred=skip`).
    Skipped,
    /// Restarted or crashed beyond what the resize explains.
    Unhealthy,
    /// Observed at its baseline again.
    Restored,
    /// The rollback failed for this pod.
    NotRestored,
}

/// How far the resize of a pod has come. Text output uses these names, and JSON has them as `resize`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub enum ResizeState {
    /// No resize has been requested.
    Pending,
    /// The pod's spec has the target, and its status does not yet.
    InProgress,
    /// Kubernetes reports a pending resize that it will retry.
    Deferred,
    /// Kubernetes cannot apply the resize.
    Infeasible,
    /// Both the spec and the status have the target.
    Applied,
}

impl PodState {
    /// `None` if the state is about something other than the resize, such as the pod's health.
    pub const fn resize(self) -> Option<ResizeState> {
        match self {
            Self::Chosen => Some(ResizeState::Pending),
            Self::Pending | Self::InProgress => Some(ResizeState::InProgress),
            Self::Deferred => Some(ResizeState::Deferred),
            Self::Infeasible => Some(ResizeState::Infeasible),
            Self::Applied | Self::Ready => Some(ResizeState::Applied),
            Self::Failed
            | Self::Diverged
            | Self::Gone
            | Self::Foreign
            | Self::Skipped
            | Self::Unhealthy
            | Self::Restored
            | Self::NotRestored => None,
        }
    }

    /// Writes the fields `state` and `resize` of a pod.
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    pub(crate) fn serialize_with_resize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Fields {
            state: PodState,
            resize: Option<ResizeState>,
        }
        Fields { state: *self, resize: self.resize() }.serialize(serializer)
    }

    /// The state's name in text output. `Chosen` and `Pending` take the name of their [`ResizeState`].
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Chosen => "Pending",
            Self::Pending | Self::InProgress => "InProgress",
            Self::Deferred => "Deferred",
            Self::Infeasible => "Infeasible",
            Self::Failed => "Failed",
            Self::Applied => "Applied",
            Self::Ready => "Ready",
            Self::Diverged => "Diverged",
            Self::Gone => "Gone",
            Self::Foreign => "Foreign",
            Self::Skipped => "Skipped",
            Self::Unhealthy => "Unhealthy",
            Self::Restored => "Restored",
            Self::NotRestored => "NotRestored",
        }
    }

    /// Whether this is a terminal state of a rollback.
    pub const fn is_settled(self) -> bool {
        matches!(self, Self::Restored | Self::NotRestored | Self::Gone | Self::Foreign)
    }
}
