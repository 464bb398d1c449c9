//! Decision logic for graceful eviction (`lifecycle.k8s.io`).
//!
//! [`controller`] implements the evictionrequest-controller, [`evictor`] the imperative evictor and [`requester`] the
//! requester. Each maps the observed state to the next write. See docs/internals/state-machine.md.

pub mod availability;
pub mod budget;
pub mod cache;
pub mod conditions;
pub mod controller;
pub mod event;
pub mod evictor;
pub mod in_memory;
pub mod job;
pub mod metadata;
pub mod mode;
pub mod objects;
pub mod order;
pub mod outcome;
pub mod replacements;
pub mod requester;
pub mod selection;
pub mod status;
pub mod write;

#[cfg(test)]
mod tests;
