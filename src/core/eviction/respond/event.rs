//! Events of `kapr respond`. Each is self-contained.

use serde::Serialize;

use crate::core::base::level::Level;
use crate::core::model::pod::Target;

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "kind", rename_all_fields = "camelCase")]
pub(crate) enum Event {
    Listening {
        responder: Box<str>,
        context: Option<String>,
        /// `None` for all namespaces.
        namespace: Option<String>,
        /// Label selector of the pods; empty for all.
        selector: String,
    },
    #[serde(rename = "Turn")]
    Task(Box<ResponderTaskEvent>),
    Notice {
        level: Level,
        message: String,
    },
    /// The last event.
    Result(ResponderTotals),
}

/// A state change of one responder task.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ResponderTaskEvent {
    pub namespace: Box<str>,
    pub target: Target,
    /// Name of the Eviction.
    pub eviction: Box<str>,
    pub state: ResponderTaskState,
    pub message: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub(crate) enum ResponderTaskState {
    #[serde(rename = "Begun")]
    Started,
    /// A line of hook output.
    Working,
    /// Waiting to retry.
    #[serde(rename = "Resting")]
    Retrying,
    Done,
    /// The hook was stopped: the responder is no longer active, or the process is shutting down.
    Stopped,
}

/// Totals at exit.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ResponderTotals {
    pub done: usize,
    pub stopped: usize,
    /// `NAMESPACE/NAME` of the pods for which this responder is still active, with no process serving them.
    #[serde(rename = "left")]
    pub unfinished: Vec<String>,
    pub exit_code: u8,
}
