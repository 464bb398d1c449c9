//! A run: from the first recorded intent to the last pod seen at its target, or back at its baseline.
//!
//! `step` takes the rollout by value and returns the next one with the effects, the events and what it waits for; what was seen
//! and what time it is come in the observation. Where one pod stands is decided in `look`; `stages` reads that, and is the one
//! place where a stage changes.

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

pub use result::{stopped, tell_preempted};
pub use step::{Rollout, Step, step};
