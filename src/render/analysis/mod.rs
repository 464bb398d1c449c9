//! Text output of analysis measurements.

pub mod measurement;
pub mod samples;
