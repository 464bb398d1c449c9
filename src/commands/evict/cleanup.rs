//! Cleanup of `EvictionRequest`s left by crashed processes.

use crate::cli::session::Session;
use crate::cluster::KubeLifecycle;
use crate::cluster::eviction::{Lifecycle as _, TargetPodFilter};
use crate::core::eviction::objects::RequestView;
use crate::core::eviction::selection::orphaned_requests;
use crate::core::eviction::write::Write;
use crate::core::model::pod::Target;

/// Deletes this user's orphaned requests whose pod is gone. Requests for `targets` are left to the eviction itself.
/// Errors are ignored; the next `evict` retries.
pub(super) async fn delete_orphaned_requests(
    session: &Session,
    lifecycle: &KubeLifecycle,
    namespace: &str,
    targets: &[Target],
) {
    let Ok(requests) = lifecycle.requests(namespace).await else { return };
    // With an empty pod list, this yields all of the user's requests. Each one's pod is then looked up.
    for request in orphaned_requests(&requests, &[], &session.process.operator) {
        if !targets.contains(&request.target) && is_pod_gone(lifecycle, namespace, request).await {
            let _ = lifecycle.write(namespace, &Write::delete_request(request)).await;
        }
    }
}

/// Whether no pod has the target's name and UID.
async fn is_pod_gone(lifecycle: &KubeLifecycle, namespace: &str, request: &RequestView) -> bool {
    let filter = TargetPodFilter { labels: String::new(), name: Some(request.target.name.to_string()) };
    let pods = lifecycle.targets(namespace, &filter).await;
    pods.is_ok_and(|pods| pods.iter().all(|pod| pod.target.uid != request.target.uid))
}
