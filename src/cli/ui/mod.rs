//! Terminal interaction: output, prompts, progress and signals.

pub(crate) mod confirm;
pub(crate) mod printer;
pub(crate) mod progress;
pub(crate) mod screen;
pub(crate) mod signals;
pub(crate) mod streams;
pub(crate) mod terminal;
