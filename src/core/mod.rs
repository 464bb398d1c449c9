//! The pure core: all decisions, and no I/O.
//!
//! No async, clock, environment, files, randomness or Kubernetes types. Time is an input, and effects are returned as
//! data. The lints below and `tests/it/architecture.rs` enforce this.
//!
//! Read it from the bottom up: `base`, `model`, `analysis`, `record`, `preflight`, `eviction`, `rollout`, `status`,
//! `recommend`, `review`. A group imports only those before it.
#![deny(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::wildcard_enum_match_arm,
    clippy::iter_over_hash_type,
    clippy::print_stdout,
    clippy::print_stderr,
    clippy::unwrap_used
)]

pub mod analysis;
pub mod base;
pub mod eviction;
pub mod model;
pub mod preflight;
pub(crate) mod recommend;
pub mod record;
pub(crate) mod review;
pub mod rollout;
pub mod status;
#[cfg(test)]
pub(crate) mod testing;
