//! Text output of analysis measurements.

pub(crate) mod measurement;
pub(crate) mod timeline;
