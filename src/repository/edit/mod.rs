//! The search for an edit that gives one workload its values and changes nothing else.

mod flat_keys;
pub(crate) mod generated;
mod helmfile;
mod locations;
mod patches;
mod probe;
mod risks;
pub(crate) mod search;
pub(crate) mod target;
mod templates;
mod verify;
