//! The types of a run that every feature shares: its settings, and the inputs and outputs of its state machine.

pub mod cause;
pub mod outcome;
pub mod pod_state;
pub mod policy;
