//! Rollouts on a real cluster.

pub mod cluster_changes;
pub mod faults;
pub mod interruptions;
pub mod kinds;
pub mod restarts;
pub mod steps;
pub mod suspension;
pub mod takeover;
