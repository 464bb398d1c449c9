//! A parsed API request: method, target, query and headers.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::Value;

use super::error::{Cause, StatusError};
use super::route::Target;
use crate::sandbox::validation::types;

/// A request to a resource.
#[derive(Clone, Debug)]
pub(crate) struct ApiRequest {
    pub method: http::Method,
    pub target: Target,
    pub query: BTreeMap<String, String>,
    pub content_type: String,
    pub accept: String,
    pub user_agent: String,
    pub body: Bytes,
}

impl ApiRequest {
    pub(crate) fn new(request: &http::Request<Bytes>, target: Target) -> Self {
        Self {
            method: request.method().clone(),
            target,
            query: query(request.uri().query().unwrap_or_default()),
            content_type: header(request, &http::header::CONTENT_TYPE),
            accept: header(request, &http::header::ACCEPT),
            user_agent: header(request, &http::header::USER_AGENT),
            body: request.body().clone(),
        }
    }

    /// A query parameter; `None` if it is missing or empty.
    pub(crate) fn param(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str).filter(|v| !v.is_empty())
    }

    /// Whether a boolean query parameter is true.
    pub(crate) fn flag(&self, name: &str) -> bool {
        matches!(self.query.get(name).map(String::as_str), Some("true" | "1"))
    }

    /// The content type without its parameters.
    pub(crate) fn media_type(&self) -> &str {
        self.content_type.split(';').next().unwrap_or_default().trim()
    }

    /// Whether this is a server-side apply.
    pub(crate) fn is_apply(&self) -> bool {
        self.media_type() == "application/apply-patch+yaml"
    }

    pub(crate) fn is_watch(&self) -> bool {
        self.flag("watch")
    }

    /// The RBAC verb.
    pub(crate) fn verb(&self) -> &'static str {
        let has_name = self.target.name.is_some();
        match (self.method.as_str(), has_name) {
            ("GET", _) if self.is_watch() => "watch",
            ("GET", true) => "get",
            ("GET", false) => "list",
            ("POST", _) => "create",
            ("PUT", _) => "update",
            ("PATCH", _) => "patch",
            ("DELETE", true) => "delete",
            ("DELETE", false) => "deletecollection",
            _ => "",
        }
    }

    /// Whether this is a dry run. Values other than `All` are rejected with an error that names `options_kind`, such
    /// as `PatchOptions`.
    pub(crate) fn dry_run(&self, options_kind: &str) -> Result<bool, StatusError> {
        match self.param("dryRun") {
            None => Ok(false),
            Some("All") => Ok(true),
            Some(other) => {
                let message = format!("Unsupported value: [{other:?}]: supported values: \"All\"");
                let cause = Cause { reason: "FieldValueNotSupported", message, field: "dryRun".to_owned() };
                Err(StatusError::invalid("meta.k8s.io", options_kind, "", &[cause]))
            }
        }
    }

    /// The field manager, which defaults to the user agent's name.
    pub(crate) fn manager(&self) -> String {
        let agent = || self.user_agent.split('/').next().unwrap_or_default().to_owned();
        self.param("fieldManager").map_or_else(agent, str::to_owned)
    }

    /// Parses the body as a JSON or YAML object.
    pub(crate) fn object(&self) -> Result<Value, StatusError> {
        if self.content_type.contains("protobuf") {
            return Err(StatusError::new(415, "UnsupportedMediaType", "the sandbox supports only JSON and YAML"));
        }
        self.parse_body().map_err(|reason| {
            StatusError::bad_request(format!("the object provided is unrecognized (must be of type Object): {reason}"))
        })
    }

    fn parse_body(&self) -> Result<Value, Box<dyn std::error::Error>> {
        let body: Value = if self.content_type.contains("yaml") {
            serde_saphyr::from_str(std::str::from_utf8(&self.body)?)?
        } else {
            serde_json::from_slice(&self.body)?
        };
        types::check(&body)?;
        Ok(body)
    }
}

/// A header's value, or an empty string.
pub(crate) fn header(request: &http::Request<Bytes>, name: &http::HeaderName) -> String {
    request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
}

/// The pairs of a query string, percent-decoded.
pub(crate) fn query(text: &str) -> BTreeMap<String, String> {
    text.split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            (decode(key), decode(value))
        })
        .collect()
}

/// Percent-decoding, with `+` as a space.
fn decode(text: &str) -> String {
    percent_encoding::percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_decoded() {
        let query = query("labelSelector=app%3Dweb%2Ctier+in+%28a%29&watch=1&x");
        assert_eq!(query["labelSelector"], "app=web,tier in (a)");
        assert_eq!((query["watch"].as_str(), query["x"].as_str()), ("1", ""));
    }
}
