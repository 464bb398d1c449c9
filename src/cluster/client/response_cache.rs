//! Rules for caching responses that are the same for every workload of a fleet, such as access reviews, quotas and
//! autoscalers.

use std::time::Duration;

use futures::FutureExt as _;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use kube::client::Body;

use super::request_path::resource_path;
use crate::cluster::cache::ttl_cache::DEFAULT_TTL;

const ACCESS_REVIEWS: &str = "selfsubjectaccessreviews";

/// Whether the response for this path is the same for every workload.
fn is_shared(path: &str) -> bool {
    let is_namespace = path.strip_prefix("/api/v1/namespaces/").is_some_and(|name| !name.contains('/'));
    is_namespace
        || matches!(
            resource_path(path)[..],
            [
                ACCESS_REVIEWS
                    | "horizontalpodautoscalers"
                    | "verticalpodautoscalers"
                    | "resourcequotas"
                    | "limitranges",
                ..
            ] | ["mutatingadmissionpolicies" | "mutatingadmissionpolicybindings" | "scaledobjects"]
                | ["nodes", _]
                | ["configmaps", "cluster-autoscaler-status"]
        )
}

/// The cache key, or `None` if the request is not cacheable.
pub(crate) fn cache_key(request: &Request<Body>) -> Option<String> {
    if !is_shared(request.uri().path()) {
        return None;
    }
    request_key(request)
}

/// Equal for requests that get the same answer. `None` if the body is a stream.
pub(super) fn request_key(request: &Request<Body>) -> Option<String> {
    let format = request.headers().get(http::header::ACCEPT);
    let body = request.body().try_clone()?.collect().now_or_never()?.ok()?.to_bytes();
    Some(format!("{} {} {format:?} {}", request.method(), request.uri(), String::from_utf8_lossy(&body)))
}

/// Access reviews have a long TTL: they are numerous, and a revoked permission fails the request that needs it anyway.
pub(crate) fn ttl(request: &Request<Body>) -> Duration {
    if resource_path(request.uri().path()) == [ACCESS_REVIEWS] { Duration::from_mins(10) } else { DEFAULT_TTL }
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

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::is_shared;

    #[rstest]
    #[case("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", true)]
    #[case("/api/v1/namespaces/shop/limitranges", true)]
    #[case("/api/v1/namespaces/shop", true)]
    #[case("/api/v1/nodes/a", true)]
    #[case("/api/v1/namespaces/kube-system/configmaps/cluster-autoscaler-status", true)]
    #[case("/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicies", true)]
    #[case("/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicies/kapr-web", false)]
    #[case("/api/v1/namespaces/limitranges/pods/web-0", false)]
    #[case("/apis/apps/v1/namespaces/shop/deployments/resourcequotas-exporter", false)]
    fn only_shared_resources_are_cached(#[case] path: &str, #[case] want: bool) {
        assert_eq!(is_shared(path), want);
    }
}
