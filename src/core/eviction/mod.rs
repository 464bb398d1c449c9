//! Decision logic for graceful eviction (`lifecycle.k8s.io`).
//!
//! `controller` implements the evictionrequest-controller, `evictor` the imperative evictor and `requester` the
//! requester. Each maps the observed state to the next write. See docs/internals/state-machine.md.
//!
//! Start with `requester`. [`respond`] is the other side: it decides when a responder runs its hook.

pub(crate) mod availability;
pub mod budget;
pub(crate) mod cache;
pub mod conditions;
pub(crate) mod controller;
pub mod event;
pub mod evictor;
pub(crate) mod in_memory;
pub(crate) mod job;
pub(crate) mod metadata;
pub mod mode;
pub mod objects;
pub mod off_target;
pub(crate) mod order;
pub mod outcome;
pub mod owner;
pub(crate) mod pending;
pub mod pod_state;
pub(crate) mod replacements;
pub(crate) mod requester;
pub mod respond;
pub(crate) mod selection;
pub(crate) mod status;
pub mod surge;
pub mod write;

#[cfg(test)]
mod tests;
