//! Rules for caching responses that are the same for every workload of a fleet, such as access reviews, quotas and
//! autoscalers.

use std::time::Duration;

use futures::FutureExt as _;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use kube::client::Body;

use crate::cluster::cache::ttl_cache::DEFAULT_TTL;

const ACCESS_REVIEWS: &str = "/selfsubjectaccessreviews";

/// Path fragments of resources that are not specific to a workload.
const CACHED_PATHS: &[&str] = &[
    ACCESS_REVIEWS,
    "/horizontalpodautoscalers",
    "/verticalpodautoscalers",
    "/resourcequotas",
    "/limitranges",
    "/api/v1/nodes/",
    "/cluster-autoscaler-status",
];
/// Paths that are cached as lists only, not per object.
const CACHED_LISTS: &[&str] = &[
    "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicies",
    "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicybindings",
];

/// The cache key, or `None` if the request is not cacheable.
pub(crate) fn cache_key(request: &Request<Body>) -> Option<String> {
    let path = request.uri().path();
    if !CACHED_LISTS.contains(&path) && !CACHED_PATHS.iter().any(|part| path.contains(part)) {
        return None;
    }
    // The body is part of the key. It is already buffered.
    let body = request.body().try_clone()?.collect().now_or_never()?.ok()?.to_bytes();
    Some(format!("{} {} {}", request.method(), request.uri(), String::from_utf8_lossy(&body)))
}

/// Access reviews have a long TTL: they are numerous, and a revoked permission fails the request that needs it anyway.
pub(crate) fn ttl(request: &Request<Body>) -> Duration {
    if request.uri().path().contains(ACCESS_REVIEWS) { Duration::from_mins(10) } else { DEFAULT_TTL }
}

/// Clones a cacheable response: a success, a 404 or a 403.
pub(crate) fn clone_cacheable(response: &Response<Body>) -> Option<Response<Body>> {
    if !response.status().is_success() && !matches!(response.status(), StatusCode::NOT_FOUND | StatusCode::FORBIDDEN) {
        return None;
    }
    let mut copy = Response::new(response.body().try_clone()?);
    *copy.status_mut() = response.status();
    *copy.headers_mut() = response.headers().clone();
    Some(copy)
}
