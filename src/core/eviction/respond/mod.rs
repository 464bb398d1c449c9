//! Decision logic and events of `kapr respond`.

pub mod event;
pub mod task;
