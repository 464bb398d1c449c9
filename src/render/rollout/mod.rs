//! Output of a run: the live view, plain lines and the summary.

pub(crate) mod analysis;
pub(crate) mod caveats;
pub(crate) mod change;
pub(crate) mod checks;
pub(crate) mod layout;
pub(crate) mod plain;
pub(crate) mod progress_bar;
pub(crate) mod shown_steps;
pub(crate) mod state_style;
pub(crate) mod summary;
pub(crate) mod view_model;
pub(crate) mod waits;
pub(crate) mod wording;
pub(crate) mod workload_event;
