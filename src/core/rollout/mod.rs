//! The rollout state machine, from the first selected pod until every pod is at its target or back at its baseline.
//!
//! `step` takes the rollout and an observation, and returns the next rollout with its effects, events and current wait.
//! `look.rs` reconciles a single pod; `stages.rs` makes the stage transitions.

mod adopt;
mod analyze;
pub mod cause;
mod choose;
pub mod effect;
pub mod event;
#[cfg(test)]
mod laws;
mod look;
pub mod observation;
pub mod outcome;
mod pace;
mod persist;
mod pod;
mod readiness;
mod recheck;
mod recovery;
mod replace;
mod result;
mod reverts;
mod send;
mod stability;
mod stages;
mod startup;
mod step;
mod sum;
pub mod survey;
mod values;
mod wait;
pub mod waiting;

pub use result::{add_preempted, stopped_result};
pub use step::{ReconcileOutput, Rollout, reconcile};
