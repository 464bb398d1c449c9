//! Per-pod state, and the choice of pods to select, patch and evict.

pub(crate) mod counts;
pub(crate) mod desired;
pub(crate) mod evictions;
mod patch_order;
pub(crate) mod patches;
pub(crate) mod pod_reconciler;
mod restart_limits;
pub(crate) mod selection;
pub(crate) mod state;
pub(crate) mod throttle;
