//! Decision logic for graceful eviction (`lifecycle.k8s.io`).
//!
//! `controller` implements the evictionrequest-controller, `evictor` the imperative evictor and `requester` the
//! requester. Each maps the observed state to the next write. See docs/internals/state-machine.md.
//!
//! Start with `requester`. [`respond`] is the other side: it decides when a responder runs its hook.
//!
//! | role | writes |
//! |---|---|
//! | requester | creates the `EvictionRequest`, withdraws it on a stop, and deletes it when the pod is gone or the withdrawal is acknowledged (5 s at most) |
//! | controller | creates the `Eviction` `pod-N-POD`, owned by its requests; ends one responder and activates the next in one write; copies conditions to the requests |
//! | evictor | as the last responder, calls the eviction subresource with retries, and reports in its entry |
//!
//! Responders are ordered by descending priority, then by domain from the top level, then by key. Every update has a
//! UID precondition. The driver's also have a resourceVersion, and use the field managers
//! `kapr-evictionrequest-controller` and `kapr-imperative-evictor`. `respond` applies only its own entry, and never
//! forces conflicts.

pub(crate) mod availability;
pub(crate) mod budget;
pub(crate) mod cache;
pub(crate) mod command;
pub mod conditions;
pub(crate) mod controller;
pub(crate) mod danger;
pub(crate) mod event;
pub(crate) mod evictor;
pub(crate) mod in_memory;
pub(crate) mod job;
pub(crate) mod metadata;
pub(crate) mod mode;
pub mod objects;
pub(crate) mod off_target;
pub(crate) mod order;
pub(crate) mod outcome;
pub(crate) mod owner;
pub(crate) mod pending;
pub(crate) mod places;
pub(crate) mod pod_state;
pub(crate) mod replacements;
pub(crate) mod requester;
pub mod respond;
pub(crate) mod responder_failure;
pub(crate) mod room;
pub(crate) mod selection;
pub(crate) mod status;
pub(crate) mod surge;
pub(crate) mod verdict;
pub(crate) mod write;

#[cfg(test)]
mod tests;
