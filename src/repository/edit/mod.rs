//! The search for an edit that gives one workload its values and changes nothing else.

pub(crate) mod generated;
mod locations;
mod probe;
pub(crate) mod search;
mod templates;
mod verify;
