//! The types of a run that every feature shares: its settings, and the inputs and outputs of its state machine.

pub mod cause;
pub(crate) mod effect;
pub mod event;
pub mod observation;
pub mod outcome;
pub mod pod_state;
pub mod policy;
pub mod result;
pub mod wait_reason;
