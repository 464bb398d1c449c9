//! Answers that hold for every workload: the rights, quotas and autoscalers of a cluster. A fleet asks for each once in a
//! while, and not for each of its workloads.

use std::time::Duration;

use futures::FutureExt as _;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use kube::client::Body;

use super::recent::A_MOMENT;

const RIGHTS: &str = "/selfsubjectaccessreviews";

/// Parts of the paths of what is no workload's own.
const OF_ALL: &[&str] = &[
    RIGHTS,
    "/horizontalpodautoscalers",
    "/verticalpodautoscalers",
    "/resourcequotas",
    "/limitranges",
    "/api/v1/nodes/",
    "/cluster-autoscaler-status",
];
/// Lists, but not the single objects behind them.
const LISTS: &[&str] = &[
    "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicies",
    "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicybindings",
];

/// What is asked; `None`: it is about one workload.
pub(super) fn question(request: &Request<Body>) -> Option<String> {
    let path = request.uri().path();
    if !LISTS.contains(&path) && !OF_ALL.iter().any(|part| path.contains(part)) {
        return None;
    }
    // What the question is may be in its body, which is there already.
    let body = request.body().try_clone()?.collect().now_or_never()?.ok()?.to_bytes();
    Some(format!("{} {} {}", request.method(), request.uri(), String::from_utf8_lossy(&body)))
}

/// Rights are many questions, and one that is taken away shows in the call that needs it.
pub(super) fn holds_for(request: &Request<Body>) -> Duration {
    if request.uri().path().contains(RIGHTS) { Duration::from_mins(10) } else { A_MOMENT }
}

/// What may be told to others: also that something is not there, or may not be read.
pub(super) fn copy(answer: &Response<Body>) -> Option<Response<Body>> {
    if !answer.status().is_success() && !matches!(answer.status(), StatusCode::NOT_FOUND | StatusCode::FORBIDDEN) {
        return None;
    }
    let mut copy = Response::new(answer.body().try_clone()?);
    *copy.status_mut() = answer.status();
    *copy.headers_mut() = answer.headers().clone();
    Some(copy)
}
