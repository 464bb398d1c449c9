//! The request log and fault injection. An interceptor sees each request before and after it is handled, and can fail,
//! delay or drop the request or its response.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::error::StatusError;

/// When the interceptor is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Before the request is handled.
    Before,
    /// After the request's writes are stored, and before the response with this status is sent.
    After(u16),
}

/// A logged request.
#[derive(Clone, Debug)]
pub struct LoggedRequest {
    /// Sequence number, starting at 1.
    pub number: u64,
    /// HTTP method.
    pub method: String,
    /// Path without the query.
    pub path: String,
    /// The percent-encoded query.
    pub query: String,
    /// `User-Agent`.
    pub user_agent: String,
    pub body: Bytes,
    /// The handler's response status, before any injected fault. It is 0 until the request has been handled.
    pub status: u16,
}

impl LoggedRequest {
    /// Whether the request opens a watch.
    pub fn is_watch(&self) -> bool {
        self.query.split('&').any(|pair| matches!(pair, "watch=true" | "watch=1"))
    }

    /// Whether the request is a write, excluding access reviews and dry runs.
    pub fn is_write(&self) -> bool {
        self.method != "GET" && !self.path.ends_with("accessreviews") && !self.query.contains("dryRun=All")
    }
}

/// The fault to inject into a request.
#[derive(Clone, Debug)]
pub enum Fault {
    None,
    /// Delay the request or response.
    Delay(Duration),
    /// Return this error instead.
    Error(StatusError),
    /// Truncate the response body. Applies only in [`Phase::After`], and not to watches.
    Truncate,
    /// End a watch after this time. Applies only in [`Phase::After`], and only to watches.
    End(Duration, WatchEnd),
    /// Drop the connection without a response.
    Drop,
    /// Never respond.
    Hang,
}

/// How an injected fault ends a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchEnd {
    /// The stream closes cleanly.
    Closed,
    /// The stream closes in the middle of an event.
    HalfLine,
    /// With a 410 `Expired` error event.
    Expired,
}

/// A callback for each request and phase.
pub(crate) type Interceptor = Arc<dyn Fn(Phase, &LoggedRequest) -> Fault + Send + Sync>;

/// An interceptor dropped the connection.
#[derive(Debug, thiserror::Error)]
#[error("connection reset by the sandbox")]
pub struct ConnectionLost;
