//! Pod health during a run: readiness flapping, reverted resizes, OOM recovery and the recheck before persisting.

pub(crate) mod raise;
pub(crate) mod readiness;
pub(crate) mod recheck;
pub(crate) mod recovery;
pub(crate) mod rescue;
pub(crate) mod reverts;
mod shared_failure;
pub(crate) mod stability;
pub(crate) mod unwell;
