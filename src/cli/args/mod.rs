//! Flags and arguments that several commands share.

pub(crate) mod analysis;
pub(crate) mod candidates;
pub(crate) mod control;
pub(crate) mod examples;
pub(crate) mod fleet;
pub(crate) mod formats;
pub(crate) mod git;
pub mod global;
pub(crate) mod pod;
pub(crate) mod policy;
pub(crate) mod prices;
pub(crate) mod prometheus;
pub(crate) mod recommendation;
pub(crate) mod repeated;
pub(crate) mod resources;
pub(crate) mod rollout;
pub(crate) mod selection;
pub(crate) mod selector;
pub(crate) mod values_path;
pub(crate) mod workload;
