//! The process and its user. `session` builds on `ui`, that on `args`, and all on `environment`.

pub mod args;
pub mod environment;
pub(crate) mod session;
pub(crate) mod ui;
