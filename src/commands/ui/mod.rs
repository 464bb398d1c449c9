//! Terminal interaction: output, prompts, progress and signals.

pub mod confirm;
pub mod printer;
pub mod progress;
pub mod screen;
pub mod signals;
pub mod terminal;
