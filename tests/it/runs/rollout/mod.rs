//! Rollouts: steps and approvals, and their behavior under faults, crashes, takeovers and cluster changes.

pub mod approval;
pub mod basic;
pub mod busy;
pub mod cluster_changes;
pub mod crashes;
pub mod faults;
pub mod fencing;
pub mod final_check;
pub mod supersede;
