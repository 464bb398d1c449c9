//! What a run does next, and how it has ended.
//!
//! Start with [`machine`], which turns an [`observation`] into effects and events. Before it, [`intent`] and [`control`]
//! record what a command asks for, and [`fleet`] schedules many workloads. [`adopt`] takes the values into the template.
//! After it, [`final_check`] gives the [`outcome`]. [`undo`] says how a change is taken back.

pub(crate) mod adopt;
mod baseline;
pub(crate) mod command_outcome;
pub(crate) mod control;
pub(crate) mod effect;
pub(crate) mod event;
pub(crate) mod final_check;
pub(crate) mod fleet;
pub(crate) mod intent;
pub mod machine;
pub mod observation;
pub(crate) mod outcome;
pub(crate) mod run_result;
pub(crate) mod undo;
pub(crate) mod wait_reason;
