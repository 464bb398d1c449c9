//! The types of a run that every feature shares: its settings, and how it can end.

pub mod cause;
pub mod outcome;
pub(crate) mod pause;
pub(crate) mod pod_state;
pub mod policy;
