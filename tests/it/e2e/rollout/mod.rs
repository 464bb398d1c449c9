//! Rollouts on a real cluster.

mod cluster_changes;
mod faults;
mod interruptions;
mod kinds;
mod restarts;
mod steps;
mod suspension;
mod takeover;
