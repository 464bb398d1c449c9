//! Request and operation errors, and one-line messages for kube's errors. The commands add hints.
//!
//! A `kube::Error` is not shown as is: it repeats the same text three times in its source chain, and presents a proxy's
//! error page as the server's response.

use std::error::Error;
use std::time::Duration;

use kube::client::AuthError;

/// A request that got no usable response. Wrapped in [`kube::Error::Service`]; see [`request_error`].
/// `request` is the method and path, such as `GET /version`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// No connection: the request was not sent.
    #[error("cannot reach the API server {server}: {reason}")]
    Unreachable { server: String, reason: String },
    /// A 401 or 403 right after an API server restart. The request had no effect.
    #[error("the API server {server} has just restarted and is not authorizing requests yet")]
    Restarting { server: String },
    /// No response in time: the request may have been applied.
    #[error("the API server {server} did not answer {request} within {}", humantime::format_duration(*after))]
    Timeout { server: String, request: String, after: Duration },
    /// The connection broke: the request may have been applied.
    #[error("the connection to the API server {server} broke during {request}: {reason}")]
    ConnectionLost { server: String, request: String, reason: String },
    /// An intermediary responded instead of the API server. `status_text` is empty or starts with a space.
    #[error(
        "{server} answered {request} with a web page (HTTP {status}{status_text}): a proxy or login page intercepted the request"
    )]
    WebPage { server: String, request: String, status: u16, status_text: String },
    /// An intermediary responded, or the address is not an API server.
    #[error(
        "{server} answered {request} with a redirect (HTTP {status}): a login page intercepted the request, or this is not an API server"
    )]
    Redirect { server: String, request: String, status: u16 },
    /// The credential refresh failed: the request was not sent.
    #[error("cannot refresh credentials: {reason}")]
    Credentials { reason: String },
}

/// A failed API operation as text, for layers that must not name kube's types.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot {operation}: {reason}")]
pub struct OperationError {
    /// A verb and its object: `read the server version`.
    pub operation: String,
    pub reason: String,
}

impl OperationError {
    /// Formats a client error as the reason.
    pub fn new(operation: impl Into<String>, error: &kube::Error) -> Self {
        Self { operation: operation.into(), reason: format_error(error) }
    }
}

impl RequestError {
    /// Whether the request may have been applied. If so, the caller must read the object before retrying.
    pub fn may_have_applied(&self) -> bool {
        match self {
            Self::Timeout { .. } | Self::ConnectionLost { .. } => true,
            // A load balancer also answers with an error page after it has forwarded the request.
            Self::WebPage { status, .. } => *status >= 500,
            Self::Unreachable { .. } | Self::Restarting { .. } | Self::Redirect { .. } | Self::Credentials { .. } => {
                false
            }
        }
    }
}

/// The [`RequestError`] inside a client error, if any.
pub fn request_error(error: &kube::Error) -> Option<&RequestError> {
    match error {
        kube::Error::Service(inner) => inner.downcast_ref(),
        _ => None,
    }
}

/// Whether the server responded with a 401 or a 403.
pub(super) fn is_auth_error(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.is_forbidden() || status.code == 401)
}

/// Formats a client error as one line. An API error keeps the server's message.
pub fn format_error(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status_message(status),
        kube::Error::Service(inner) => format_chain(inner.as_ref()),
        kube::Error::SerdeError(inner) => {
            format!("cannot decode the API server's response ({})", one_line(&inner.to_string()))
        }
        kube::Error::FromUtf8(_) => "the API server's response is not valid UTF-8".to_owned(),
        kube::Error::Auth(inner) => format_auth_error(inner),
        other => other.source().map_or_else(|| one_line(&other.to_string()), format_chain),
    }
}

fn status_message(status: &kube::core::Status) -> String {
    if status.code == 401 && (status.message.is_empty() || status.message == "Unauthorized") {
        "the API server does not accept the credentials (Unauthorized)".to_owned()
    } else if !status.message.is_empty() {
        one_line(&status.message)
    } else if !status.reason.is_empty() {
        format!("{} (HTTP {})", one_line(&status.reason), status.code)
    } else {
        format!("HTTP {}", status.code)
    }
}

/// Formats an error from a credential plugin or token source.
pub(crate) fn format_auth_error(error: &AuthError) -> String {
    match error {
        AuthError::AuthExecRun { cmd, out } => {
            let detail = String::from_utf8_lossy(&out.stderr);
            let last = detail.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("no output");
            // Its arguments may hold a secret.
            let program = cmd.split_whitespace().next().unwrap_or_default();
            format!("credential plugin \"{program}\" failed ({}): {}", out.status, one_line(last))
        }
        AuthError::AuthExecStart(source) => format!("the credential plugin cannot be started: {source}"),
        AuthError::ReadTokenFile(source, path) => format!("token file {} cannot be read: {source}", path.display()),
        other => format_chain(other),
    }
}

/// Formats an error and its sources, omitting repeated text.
pub(crate) fn format_chain(error: &(dyn Error + 'static)) -> String {
    let mut text = one_line(&error.to_string());
    let mut next = error.source();
    while let Some(cause) = next {
        let detail = one_line(&cause.to_string());
        if !text.contains(&detail) {
            text = format!("{text}: {detail}");
        }
        next = cause.source();
    }
    text
}

/// Formats only the root cause. The outer layers of a connection error add nothing.
pub(super) fn root_cause(error: &(dyn Error + 'static)) -> String {
    let mut last = error;
    while let Some(cause) = last.source() {
        last = cause;
    }
    if let Some(cause) = super::client::tls::likely_cause(last) {
        // The braces hold algorithm identifiers as bytes.
        return format!("{}; {cause}", last.to_string().split(" {").next().unwrap_or_default());
    }
    match last.downcast_ref::<std::io::Error>().and_then(std::io::Error::raw_os_error) {
        // "Connection refused (os error 111)" becomes "connection refused".
        Some(_) => lowercase_first(last.to_string().split(" (os error").next().unwrap_or_default()),
        None => one_line(&last.to_string()),
    }
}

fn lowercase_first(text: &str) -> String {
    let mut characters = text.chars();
    characters.next().map_or_else(String::new, |first| first.to_lowercase().chain(characters).collect())
}

/// Maximum length of server text in a message. A proxy's page can be megabytes.
const MAX_MESSAGE_LEN: usize = 400;

/// Sanitizes server text for the terminal: one truncated line, without control characters.
pub(crate) fn one_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len().min(MAX_MESSAGE_LEN));
    let words = text.split(|character: char| character.is_whitespace() || character.is_control());
    for word in words.filter(|word| !word.is_empty()) {
        if !line.is_empty() {
            line.push(' ');
        }
        line.push_str(word);
        if line.len() > MAX_MESSAGE_LEN {
            line.truncate(line.floor_char_boundary(MAX_MESSAGE_LEN));
            line.push('…');
            break;
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use kube::core::Status;
    use rstest::rstest;

    use super::*;

    fn api_error(message: &str, reason: &str, code: u16) -> kube::Error {
        kube::Error::Api(Box::new(Status::failure(message, reason).with_code(code)))
    }

    #[rstest]
    #[case::server_message(api_error("pods \"web-0\" not found", "NotFound", 404), "pods \"web-0\" not found")]
    #[case::no_message(api_error("", "Forbidden", 403), "Forbidden (HTTP 403)")]
    #[case::only_a_code(api_error("", "", 500), "HTTP 500")]
    #[case::control_characters(api_error("a\u{1b}[2J\r\nb", "x", 400), "a [2J b")]
    fn formats_api_errors(#[case] error: kube::Error, #[case] expected: &str) {
        assert_eq!(format_error(&error), expected);
    }

    #[test]
    fn long_messages_are_truncated() {
        let text = format_error(&api_error(&"word ".repeat(10_000), "x", 502));
        assert!(text.len() < 420 && text.ends_with('…'), "{text}");
    }

    #[test]
    fn a_chain_omits_repeated_causes() {
        let inner = std::io::Error::other("no route");
        let outer = kube::Error::ReadEvents(inner);
        assert_eq!(format_chain(&outer), "Error reading events stream: no route");
        assert_eq!(format_error(&outer), "no route");
    }
}
