//! The states that a pod passes through during its eviction.

use serde::Serialize;

/// The state of a pod's eviction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub(crate) enum PodState {
    /// Waiting for other pods to be evicted first.
    Queued,
    /// With `--surge`, waiting for its replacement.
    Replacing,
    /// Requested, with no active responder yet.
    Requested,
    /// One of the pod's own responders is active.
    Responding,
    /// The evictor is active.
    Evicting,
    /// The API server rejects the eviction for now.
    Blocked,
    /// The pod is being deleted.
    Terminating,
    /// Withdrawn; waiting for the active responder to be canceled.
    Withdrawing,
    /// The pod has terminated or is gone.
    Evicted,
    /// The eviction was withdrawn or refused.
    Stays,
}
