//! Decision logic and events of `kapr respond`.

pub(crate) mod event;
pub mod task;
