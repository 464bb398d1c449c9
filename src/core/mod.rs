//! The pure core: all decisions, and no I/O.
//!
//! No async, clock, environment, files, randomness or Kubernetes types. Time is an input, and effects are returned as
//! data. The lints below and `tests/it/architecture.rs` enforce this.
#![deny(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::wildcard_enum_match_arm,
    clippy::iter_over_hash_type,
    clippy::print_stdout,
    clippy::print_stderr,
    clippy::unwrap_used
)]

pub mod admission;
pub mod adopt;
pub mod advice;
pub mod analysis;
pub mod backoff;
pub mod before;
pub mod canary;
pub mod consent;
pub mod containers;
pub mod control;
pub mod eligibility;
pub mod eviction;
pub mod evidence;
pub mod exit;
pub mod fleet;
pub mod follow;
pub mod footprint;
pub mod health;
pub mod history;
pub mod journal;
pub mod kept;
pub mod limit_range;
pub mod lock;
pub mod nearest;
pub mod node_scaler;
pub mod node_words;
pub mod objection;
pub mod oom_denials;
pub mod own;
pub mod past;
pub mod persist;
pub mod plan;
pub mod pod;
pub mod policy;
pub mod preemption;
pub mod qos;
pub mod quantity;
pub mod recommendation;
pub mod refusal;
pub mod report;
pub mod resize;
pub mod resources;
pub mod reversibility;
pub mod revision;
pub mod rollout;
pub mod room;
pub mod runtime;
pub mod scaler;
pub mod selection;
pub mod share;
pub mod startup;
pub mod status;
pub mod successors;
pub mod surge;
#[cfg(test)]
pub mod testing;
pub mod time;
mod too_large;
pub mod workload;
