//! How important a message is.

use serde::Serialize;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    Info,
    /// Information that is the same for many workloads, so that a command may say it once.
    #[serde(rename = "info")]
    Caveat,
    Warning,
}
