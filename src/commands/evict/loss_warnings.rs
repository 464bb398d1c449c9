//! Warnings about losses that do not keep a pod: `emptyDir` data, downtime, and responders that do not run.

use std::collections::BTreeSet;

use super::verdicts::FactReader;
use crate::cluster::resources::quotas::quotas;
use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::selection::last_ready_pods;
use crate::render::term::text;

/// Maximum number of names in a warning.
pub(super) const MAX_NAMES: usize = 5;

/// One warning per kind of loss.
pub(super) fn warnings(pods: &[TargetPod], last_ready: &[&TargetPod]) -> Vec<String> {
    let (mirrors, running): (Vec<_>, Vec<_>) =
        pods.iter().filter(|pod| pod.terminated.is_none()).partition(|pod| pod.is_mirror);
    let with_data = running.into_iter().filter(|pod| !pod.empty_dirs.is_empty()).collect::<Vec<_>>();

    let mut out = Vec::new();
    if !with_data.is_empty() {
        out.push(format!("The data in emptyDir volumes is lost: {}.", format_pod_names(&with_data)));
    }
    if !mirrors.is_empty() {
        out.push(format!("Static pods cannot be evicted: {}.", format_pod_names(&mirrors)));
    }
    if !last_ready.is_empty() {
        out.push(format!(
            "Evicting a single replica, or all ready ones at once, causes downtime: {}.",
            text::list(last_ready.iter().map(|pod| &*pod.target.name), last_ready.len())
        ));
    }
    out
}

/// Counts pods rather than replicas, which covers every kind of owner and needs no further permission.
pub(super) async fn causing_downtime<'a>(
    reader: &FactReader<'_>,
    pods: &'a [TargetPod],
    max_unavailable: usize,
) -> Vec<&'a TargetPod> {
    if last_ready_pods(pods, pods, max_unavailable).is_empty() {
        return Vec::new();
    }
    // Without the list, no other pod is known to serve.
    let all = reader.pods().await;
    last_ready_pods(pods, if all.is_empty() { pods } else { all }, max_unavailable)
}

/// For pods that are to surge, and that are evicted if their replacement cannot be created.
pub(super) async fn downtime_by_quota(
    reader: &FactReader<'_>,
    moved: &[TargetPod],
    max_unavailable: usize,
) -> Option<String> {
    if quotas(&reader.connection.read, reader.namespace).await.is_some_and(|quotas| quotas.is_empty()) {
        return None;
    }
    let pods = causing_downtime(reader, moved, max_unavailable).await;
    let names = text::list(pods.iter().map(|pod| &*pod.target.name), pods.len());
    (!pods.is_empty()).then(|| format!("If a quota has no room for an extra pod, these have downtime: {names}."))
}

/// For API mode.
pub(super) fn skipped_responders(pods: &[TargetPod]) -> Option<String> {
    let names = pods.iter().flat_map(|pod| &pod.responders).map(|responder| &*responder.name).collect::<BTreeSet<_>>();
    (!names.is_empty()).then(|| format!("These responders do not run in api mode: {}.", text::list(names, MAX_NAMES)))
}

pub(super) fn format_pod_names(pods: &[&TargetPod]) -> String {
    text::list(pods.iter().map(|pod| &*pod.target.name), MAX_NAMES)
}
