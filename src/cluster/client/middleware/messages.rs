//! Inspection and copying of HTTP requests and responses.

use http::header::{CONTENT_TYPE, HeaderMap};
use http::{Method, Request, Response};
use kube::client::Body;
use std::time::Duration;

use crate::cluster::wire::protobuf::{self, PROTOBUF};

/// The method and path, for error messages.
pub(super) fn describe(request: &Request<Body>) -> String {
    format!("{} {}", request.method(), request.uri().path())
}

/// The `Content-Type` header; empty if it is missing or invalid.
pub(super) fn content_type(headers: &HeaderMap) -> &str {
    headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Clones a request, unless its body is a stream.
pub(super) fn clone_request(request: &Request<Body>) -> Option<Request<Body>> {
    let mut copy = Request::new(request.body().try_clone()?);
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.headers_mut() = request.headers().clone();
    *copy.extensions_mut() = request.extensions().clone();
    Some(copy)
}

/// Reads the body of a stream that the server has failed to open, so that its message can be shown.
pub(super) async fn with_error_body(response: Response<Body>) -> Response<Body> {
    if !response.status().is_server_error() {
        return response;
    }

    let (parts, body) = response.into_parts();
    let bytes = tokio::time::timeout(Duration::from_secs(2), body.collect_bytes()).await;
    Response::from_parts(parts, bytes.ok().and_then(Result::ok).unwrap_or_default().into())
}

/// Whether the response is a stream. Streams have no deadline on any client.
pub(crate) fn is_stream(request: &Request<Body>) -> bool {
    let query = request.uri().query().unwrap_or_default();
    query.split('&').any(|pair| matches!(pair.split_once('='), Some(("watch" | "follow", "true" | "1"))))
        || request.headers().contains_key(http::header::UPGRADE)
}

/// Whether the request is an authentication or authorization review. These are not persisted, so they can be retried.
pub(crate) fn is_review(request: &Request<Body>) -> bool {
    let path = request.uri().path();
    request.method() == Method::POST
        && (path.starts_with("/apis/authorization.k8s.io/") || path.starts_with("/apis/authentication.k8s.io/"))
}

/// Whether a JSON or protobuf body is complete rather than truncated.
pub(super) fn is_complete(parts: &http::response::Parts, bytes: &[u8]) -> bool {
    let is_terminated = match content_type(&parts.headers) {
        content_type if content_type.starts_with("application/json") => bytes.trim_ascii_end().ends_with(b"}"),
        content_type if content_type.starts_with(PROTOBUF) => protobuf::has_complete_object(bytes),
        _ => true,
    };
    is_terminated || bytes.is_empty()
}
