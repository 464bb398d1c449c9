//! Inputs and outputs of the rollout state machine.

pub mod cause;
pub(crate) mod effect;
pub mod event;
pub mod observation;
pub mod outcome;
mod pod_state;
pub mod wait_reason;
