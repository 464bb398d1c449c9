//! Flags and arguments that several commands share.

pub(crate) mod analysis;
mod command_line;
pub(crate) mod fleet;
pub(crate) mod formats;
pub mod global;
pub(crate) mod pod;
pub(crate) mod policy;
pub(crate) mod prices;
pub(crate) mod prometheus;
pub(crate) mod recommendation;
pub(crate) mod repeated;
pub(crate) mod resources;
pub(crate) mod rollout;
pub(crate) mod selector;
pub(crate) mod workload;
