//! Rollouts under faults, crashes, takeovers and cluster changes.

mod basic;
mod busy;
mod cluster_changes;
mod crashes;
mod faults;
mod fencing;
mod supersede;
