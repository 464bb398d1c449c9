//! Warnings about what an eviction loses for good: `emptyDir` data, bare pods and Jobs.

use std::collections::BTreeMap;

use super::session::Session;
use crate::cluster::jobs;
use crate::core::eviction::job::JobView;
use crate::core::eviction::objects::TargetPod;
use crate::render::text;

/// Maximum number of names in a warning.
pub(super) const NAMED: usize = 5;

/// One warning per kind of loss.
pub(super) async fn warnings(session: &Session, pods: &[TargetPod]) -> Vec<String> {
    let running = pods.iter().filter(|pod| pod.ended.is_none()).collect::<Vec<_>>();
    let mut out = sentences(&running);
    let mut of_jobs = BTreeMap::<&str, Vec<&TargetPod>>::new();
    for pod in running {
        if let Some(job) = &pod.job {
            of_jobs.entry(job).or_default().push(pod);
        }
    }
    for (name, pods) in of_jobs {
        match jobs::read(&session.connection.read, &session.connection.namespace, name).await {
            Ok(job) => out.extend(job.and_then(|job| end_of(name, &job, &pods))),
            Err(error) => out.push(format!("Cannot determine whether job/{name} will fail: {error}.")),
        }
    }
    out
}

pub(super) fn names(pods: &[&TargetPod]) -> String {
    text::list(pods.iter().map(|pod| &*pod.target.name), NAMED)
}

fn sentences(pods: &[&TargetPod]) -> Vec<String> {
    let those = |is_meant: fn(&TargetPod) -> bool| {
        let meant = pods.iter().copied().filter(|pod| is_meant(pod)).collect::<Vec<_>>();
        (!meant.is_empty()).then(|| names(&meant))
    };
    let scratch =
        those(|pod| !pod.scratch.is_empty()).map(|names| format!("The data in emptyDir volumes is lost: {names}."));
    let alone = those(|pod| pod.owner_uid.is_none())
        .map(|names| format!("These pods have no controller and will not be recreated: {names}."));
    scratch.into_iter().chain(alone).collect()
}

fn end_of(name: &str, job: &JobView, pods: &[&TargetPod]) -> Option<String> {
    let count = i64::try_from(pods.len()).unwrap_or(i64::MAX);
    job.ends_without(count).then(|| {
        let JobView { bears, failed, .. } = job;
        let so_far = if *failed > 0 { format!(", {failed} failed before") } else { String::new() };
        format!("job/{name} will fail (backoffLimit {bears}{so_far}): {}.", names(pods))
    })
}
