//! API errors: `Status` objects with the codes, reasons and messages of a real API server.

use std::fmt::Display;

use serde_json::{Value, json};

use super::registry::Kind;

/// An API error.
#[derive(Clone, Debug, PartialEq)]
pub struct StatusError {
    /// HTTP status code.
    pub code: u16,
    /// `reason` of the `Status`, such as `Conflict`.
    pub reason: String,
    pub message: String,
    /// `details`, or null.
    pub details: Value,
    /// The `Retry-After` header, in seconds.
    pub retry_after: Option<u32>,
}

/// One entry of `details.causes` of a 422.
#[derive(serde::Serialize)]
pub(crate) struct Cause {
    pub reason: &'static str,
    pub message: String,
    pub field: String,
}

impl Cause {
    pub(crate) fn forbidden(field: impl Into<String>, detail: &str) -> Self {
        Self { reason: "FieldValueForbidden", message: format!("Forbidden: {detail}"), field: field.into() }
    }

    pub(crate) fn invalid(field: impl Into<String>, value: &str, detail: &str) -> Self {
        Self::invalid_unquoted(field, format_args!("{value:?}"), detail)
    }

    /// For a value that is not a string.
    pub(crate) fn invalid_unquoted(field: impl Into<String>, value: impl Display, detail: &str) -> Self {
        Self { reason: "FieldValueInvalid", message: format!("Invalid value: {value}: {detail}"), field: field.into() }
    }

    pub(crate) fn required(field: impl Into<String>, detail: &str) -> Self {
        let message = if detail.is_empty() { "Required value".to_owned() } else { format!("Required value: {detail}") };
        Self { reason: "FieldValueRequired", message, field: field.into() }
    }
}

impl StatusError {
    /// An error without details.
    pub fn new(code: u16, reason: &str, message: impl Into<String>) -> Self {
        Self { code, reason: reason.to_owned(), message: message.into(), details: Value::Null, retry_after: None }
    }

    /// Sets the `Retry-After` header.
    #[must_use]
    pub fn retry_after(self, seconds: u32) -> Self {
        Self { retry_after: Some(seconds), ..self }
    }

    fn for_object(kind: &Kind, name: &str, code: u16, reason: &str, message: String) -> Self {
        let mut details = json!({"name": name, "kind": kind.plural});
        if !kind.group.is_empty() {
            details["group"] = kind.group.into();
        }
        Self { details, ..Self::new(code, reason, message) }
    }

    pub(crate) fn not_found(kind: &Kind, name: &str) -> Self {
        Self::for_object(kind, name, 404, "NotFound", format!("{} {name:?} not found", kind.id))
    }

    pub(crate) fn already_exists(kind: &Kind, name: &str) -> Self {
        Self::for_object(kind, name, 409, "AlreadyExists", format!("{} {name:?} already exists", kind.id))
    }

    pub(crate) fn conflict(kind: &Kind, name: &str, reason: &str) -> Self {
        let message = format!("Operation cannot be fulfilled on {} {name:?}: {reason}", kind.id);
        Self::for_object(kind, name, 409, "Conflict", message)
    }

    pub(crate) fn modified(kind: &Kind, name: &str) -> Self {
        let reason = "the object has been modified; please apply your changes to the latest version and try again";
        Self::conflict(kind, name, reason)
    }

    pub(crate) fn forbidden(kind: &Kind, name: &str, reason: &str) -> Self {
        let message = if name.is_empty() {
            format!("{} is forbidden: {reason}", kind.id)
        } else {
            format!("{} {name:?} is forbidden: {reason}", kind.id)
        };
        Self::for_object(kind, name, 403, "Forbidden", message)
    }

    pub(crate) fn invalid(group: &str, kind: &str, name: &str, causes: &[Cause]) -> Self {
        let mut lines: Vec<String> = causes.iter().map(|c| format!("{}: {}", c.field, c.message)).collect();
        let detail = if lines.len() == 1 { lines.remove(0) } else { format!("[{}]", lines.join(", ")) };
        let qualified_kind = if group.is_empty() { kind.to_owned() } else { format!("{kind}.{group}") };
        let mut details = json!({"name": name, "kind": kind, "causes": causes});
        if !group.is_empty() {
            details["group"] = group.into();
        }
        Self { details, ..Self::new(422, "Invalid", format!("{qualified_kind} {name:?} is invalid: {detail}")) }
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(400, "BadRequest", message)
    }

    pub(crate) fn no_such_resource() -> Self {
        Self { details: json!({}), ..Self::new(404, "NotFound", "the server could not find the requested resource") }
    }

    pub(crate) fn method_not_allowed() -> Self {
        let message = "the server does not allow this method on the requested resource";
        Self { details: json!({}), ..Self::new(405, "MethodNotAllowed", message) }
    }

    pub(crate) fn expired(requested: u64, oldest: u64) -> Self {
        Self::new(410, "Expired", format!("too old resource version: {requested} ({oldest})"))
    }

    /// Adds a cause without a field, as admission plugins and the eviction API do.
    pub(crate) fn with_cause(mut self, reason: &str, message: Option<&str>) -> Self {
        self.details["causes"] = json!([{"reason": reason}]);
        if let Some(message) = message {
            self.details["causes"][0]["message"] = message.into();
        }
        self
    }

    /// The `Status` response body.
    pub fn body(&self) -> Value {
        let mut body = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": self.message, "reason": self.reason, "code": self.code,
        });
        if self.details.is_object() {
            body["details"] = self.details.clone();
        }
        body
    }
}
