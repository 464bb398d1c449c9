//! Warnings about losses from an eviction: `emptyDir` data, pods without a controller, downtime, and failed Jobs.
//!
//! The prompt names pods with `cluster-autoscaler.kubernetes.io/safe-to-evict: "false"` or
//! `karpenter.sh/do-not-disrupt`. Neither annotation stops the eviction.
//!
//! The warning about a failed Job cannot predict the Job's `podFailurePolicy` rules for exit codes.

use std::collections::{BTreeMap, BTreeSet};

use super::verdicts::FactReader;
use crate::cli::session::Session;
use crate::cluster::resources::jobs;
use crate::cluster::resources::quotas::quotas;
use crate::core::eviction::job::JobView;
use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::selection::last_ready_pods;
use crate::render::term::text;

/// Maximum number of names in a warning.
pub(super) const MAX_NAMES: usize = 5;

/// One warning per kind of loss.
pub(super) async fn warnings(
    session: &Session,
    namespace: &str,
    pods: &[TargetPod],
    last_ready: &[&TargetPod],
) -> Vec<String> {
    let (mirrors, running): (Vec<_>, Vec<_>) =
        pods.iter().filter(|pod| pod.terminated.is_none()).partition(|pod| pod.is_mirror);
    let mut out = empty_dir_and_bare_pod_warnings(&running);
    out.extend(protection_warnings(&running));
    if !mirrors.is_empty() {
        out.push(format!("Static pods cannot be evicted: {}.", format_pod_names(&mirrors)));
    }
    if !last_ready.is_empty() {
        out.push(format!(
            "Evicting a single replica, or all ready ones at once, causes downtime: {}.",
            text::list(last_ready.iter().map(|pod| &*pod.target.name), last_ready.len())
        ));
    }
    let mut pods_by_job = BTreeMap::<&str, Vec<&TargetPod>>::new();
    for pod in running {
        if let Some(job) = &pod.job {
            pods_by_job.entry(job).or_default().push(pod);
        }
    }
    for (name, pods) in pods_by_job {
        match jobs::read(&session.connection.read, namespace, name).await {
            Ok(job) => out.extend(job.and_then(|job| job_failure_warning(name, &job, &pods))),
            Err(error) => out.push(format!("Cannot determine whether job/{name} will fail: {error}.")),
        }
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
    last_ready_pods(pods, reader.pods().await, max_unavailable)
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

fn empty_dir_and_bare_pod_warnings(pods: &[&TargetPod]) -> Vec<String> {
    let names_where = |predicate: fn(&TargetPod) -> bool| {
        let matching = pods.iter().copied().filter(|pod| predicate(pod)).collect::<Vec<_>>();
        (!matching.is_empty()).then(|| format_pod_names(&matching))
    };
    let empty_dir_warning = names_where(|pod| !pod.empty_dirs.is_empty())
        .map(|names| format!("The data in emptyDir volumes is lost: {names}."));
    let bare_pod_warning = names_where(TargetPod::is_bare)
        .map(|names| format!("These pods have no controller and will not be recreated: {names}."));
    empty_dir_warning.into_iter().chain(bare_pod_warning).collect()
}

fn protection_warnings(pods: &[&TargetPod]) -> Vec<String> {
    let annotations = pods.iter().flat_map(|pod| &pod.protections).collect::<BTreeSet<_>>();
    let warning = |annotation: &String| {
        let protected = pods.iter().copied().filter(|pod| pod.protections.contains(annotation)).collect::<Vec<_>>();
        format!("These pods ask not to be evicted ({}): {}.", text::sanitize(annotation), format_pod_names(&protected))
    };
    annotations.into_iter().map(warning).collect()
}

fn job_failure_warning(name: &str, job: &JobView, pods: &[&TargetPod]) -> Option<String> {
    let count = i64::try_from(pods.len()).unwrap_or(i64::MAX);
    job.fails_if_evicting(count).then(|| {
        if job.fails_on_disruption {
            return format!(
                "job/{name} will fail (its podFailurePolicy has a FailJob rule for disruptions): {}.",
                format_pod_names(pods)
            );
        }
        let JobView { backoff_limit, failed, .. } = job;
        let so_far = if *failed > 0 { format!(", {failed} failed before") } else { String::new() };
        format!("job/{name} will fail (backoffLimit {backoff_limit}{so_far}): {}.", format_pod_names(pods))
    })
}
