//! What a command gives to its connections: its identity, and the means to report to it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;

use crate::cluster::failure_log::FailureLog;

/// A callback in [`Hooks`].
pub type Hook<T> = Arc<dyn Fn(&T) + Send + Sync>;

/// The command's identity in the audit log, and its callbacks.
#[derive(Clone, Default)]
pub struct Invocation {
    /// The `Kubectl-Command` header, such as `kubectl kapr rollout`.
    pub command: String,
    /// The `Kubectl-Session` header, which is unique to this process.
    pub session: String,
    pub hooks: Hooks,
}

/// Callbacks that report warnings, requests and plugin runs. They may be called from any task and must not block.
#[derive(Clone, Default)]
pub struct Hooks {
    /// Called once for each distinct `Warning` header.
    pub warning: Option<Hook<str>>,
    /// Called for each request, for `-v=6`.
    pub request: Option<Hook<RequestTrace>>,
    /// Called when a credential plugin starts (true) and exits (false).
    pub plugin: Option<Hook<bool>>,
    pub failures: FailureLog,
}

/// One request as `-v=6` shows it: no headers, no bodies.
#[derive(Clone, Debug)]
pub struct RequestTrace {
    pub method: String,
    pub url: String,
    /// `None` if there was no response.
    pub status: Option<StatusCode>,
    pub latency: Duration,
}

impl fmt::Display for RequestTrace {
    /// kubectl's format: `GET https://host/path 200 OK in 12 milliseconds`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let status = self.status.map_or_else(|| "no response".to_owned(), |status| status.to_string());
        write!(f, "{} {} {status} in {} milliseconds", self.method, self.url, self.latency.as_millis())
    }
}
