//! Pod health during a run: readiness flapping, reverted resizes, OOM recovery and the recheck before persisting.
//!
//! # Lost nodes
//!
//! A pod on a deleted node counts as gone once Kubernetes removes it, about a minute later.
//!
//! A pod on a node that is not ready is left out until the node returns. It denies nothing, and is no evidence for a
//! pass.
//!
//! - If it is the only canary pod, the run waits for the node or for a replacement. After `--resize-timeout` and five
//!   more minutes, it is rolled back.
//! - If the run is validated and the pod lacks the values, it is `Skipped`, and the exit code is 8.
//! - A rollback of the pod is incomplete.

pub(crate) mod raise;
pub(crate) mod readiness;
pub(crate) mod recheck;
pub(crate) mod recovery;
pub(crate) mod rescue;
pub(crate) mod reverts;
mod shared_failure;
pub(crate) mod stability;
pub(crate) mod unwell;
