//! Decision logic for graceful eviction (`lifecycle.k8s.io`).
//!
//! [`controller`] implements the evictionrequest-controller, [`evictor`] the imperative evictor and [`case`] the
//! requester. Each maps the observed state to the next write. docs/eviction.md lists the transitions.

pub mod case;
pub mod choice;
pub mod conditions;
pub mod controller;
pub mod crowd;
pub mod duty;
pub mod duty_event;
pub mod event;
pub mod evictor;
pub mod frame;
pub mod job;
pub mod objects;
pub mod order;
pub mod outcome;
pub mod seen;
pub mod standing;
pub mod unstored;
pub mod write;

#[cfg(test)]
mod tests;
