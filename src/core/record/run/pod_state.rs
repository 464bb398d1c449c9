//! The state of a pod, as reported in events and in the result of a run.

use serde::Serialize;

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

impl PodState {
    /// Whether this is a terminal state of a rollback.
    pub const fn is_settled(self) -> bool {
        matches!(self, Self::Restored | Self::NotRestored | Self::Gone | Self::Foreign)
    }
}
