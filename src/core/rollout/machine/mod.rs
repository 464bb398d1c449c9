//! The rollout state machine, from the first selected pod until every pod is at its target or back at its baseline.
//!
//! `reconcile` takes the rollout and an observation, and returns the next rollout with its effects, events and current
//! wait. `pods/pod_reconciler` reconciles a single pod; `stages.rs` makes the stage transitions.
//!
//! - A pod is reconciled on its own (`pods/pod_reconciler/`), when it changes or reaches the deadline that its last
//!   reconcile returned.
//! - Pod counts are derived from the pods' states and never stored.
//! - The stage changes only through a recorded entry, so resuming is folding the same entries.
//! - Pod and step timeouts count only the time during which the API server was reachable (`core/base/time.rs`).

mod adopt;
mod analysis;
mod analyzed_steps;
mod cpu_guard;
mod current_wait;
mod early_check;
mod figures;
mod guard;
pub(crate) mod health;
pub(crate) mod inspection;
mod output;
pub(crate) mod persist;
pub(crate) mod pods;
mod progress;
#[cfg(test)]
mod properties;
mod reconciler;
mod result;
mod rollback;
mod stages;
mod standing;
mod startup;

pub(crate) use self::guard::FACTS_LIFETIME;
pub(crate) use self::reconciler::ReconcileOutput;
pub use self::reconciler::{Rollout, reconcile};
pub(crate) use result::{add_preempted, stopped_result};
