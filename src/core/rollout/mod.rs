//! What a run does next, and how it has ended.
//!
//! Start with [`machine`], which turns an [`observation`] into effects and events. Before it, [`intent`] and [`control`]
//! record what a command asks for, and [`fleet`] schedules many workloads. [`adopt`] takes the values into the template.
//! After it, [`final_check`] gives the [`outcome`]. [`undo`] says how a change is taken back.

pub mod adopt;
pub(crate) mod command_outcome;
pub mod control;
pub(crate) mod effect;
pub mod event;
pub mod final_check;
pub mod fleet;
pub mod intent;
pub mod machine;
pub mod observation;
pub mod outcome;
pub mod run_result;
pub mod undo;
pub mod wait_reason;
