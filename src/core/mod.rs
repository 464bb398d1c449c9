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

pub mod adopt;
pub mod analysis;
pub(crate) mod backoff;
pub mod control;
pub(crate) mod did_you_mean;
pub(crate) mod digest;
pub mod eviction;
pub mod evidence;
pub mod exit;
pub mod final_check;
pub mod fleet;
pub mod followup;
pub mod intent;
pub mod journal;
pub mod lease;
pub mod level;
pub mod model;
pub(crate) mod name_list;
pub mod outcome;
pub mod persist;
pub mod preflight;
pub(crate) mod quote;
pub(crate) mod recommend;
pub(crate) mod report;
pub mod respond;
pub mod review;
pub mod rollout;
pub mod run;
pub mod standing;
pub mod startup;
pub mod status;
pub mod suggestion;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod time;
pub(crate) mod url;
pub mod usage;
