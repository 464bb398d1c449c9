//! The search for an edit that gives one workload its values and changes nothing else.

pub(crate) mod changes;
mod copies;
mod custom;
pub(super) mod documents;
mod flat_keys;
pub(crate) mod forecast;
pub(crate) mod generated;
mod helmfile;
pub(crate) mod hooks;
mod locations;
mod order;
mod patches;
mod probe;
mod risks;
pub(crate) mod search;
pub(crate) mod take_out;
pub(crate) mod target;
mod templates;
mod verify;
mod write;
