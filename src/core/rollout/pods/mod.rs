//! Per-pod state, and the choice of pods to select, patch and evict.

pub mod counts;
pub mod desired;
pub mod evictions;
pub mod patches;
pub mod pod_reconciler;
pub mod selection;
pub mod state;
pub mod throttle;
