//! The Job controller. A deleted pod counts as a failure against `backoffLimit`.

use serde_json::{Value, json};

use super::pods::{create_pod, generate_pod_name};
use super::{count_or, write_status};
use crate::sandbox::apiserver::registry::JOBS;
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::object::{find_condition, is_deleting, name_of, uid_of};
use crate::sandbox::state::SandboxState;

const CONTROLLER_UID: &str = "batch.kubernetes.io/controller-uid";
const DEFAULT_BACKOFF_LIMIT: usize = 6;

pub(super) fn sync(state: &mut SandboxState, key: &Key) {
    let Some(job) = state.get(&JOBS, key).filter(|job| !is_deleting(job)) else { return };
    if job["spec"]["selector"].is_null() {
        state.update(&JOBS, key, generate_selector);
        return;
    }
    if find_condition(&job, "Failed").is_some() {
        return;
    }
    let alive = state.pod_counts(&job).alive;
    let lost_since_last_sync = count_or(&job["status"]["active"], 0).saturating_sub(alive);
    let failed = count_or(&job["status"]["failed"], 0) + lost_since_last_sync;
    let mut status = json!({"startTime": job["metadata"]["creationTimestamp"]});
    if failed > count_or(&job["spec"]["backoffLimit"], DEFAULT_BACKOFF_LIMIT) {
        status["conditions"] = json!([{"type": "Failed", "status": "True", "reason": "BackoffLimitExceeded",
            "message": "Job has reached the specified backoff limit", "lastTransitionTime": state.clock.timestamp()}]);
    } else {
        for _ in alive..count_or(&job["spec"]["parallelism"], 1) {
            let name = generate_pod_name(state, &job);
            // A rejected pod is retried on the next sync.
            let _ = create_pod(state, &JOBS, &job, &name, |_| {});
        }
        status["active"] = state.pod_counts(&job).alive.into();
    }
    if failed > 0 {
        status["failed"] = failed.into();
    }
    write_status(state, &JOBS, key, status);
}

/// Generates the selector and labels, as the API server does for a new Job.
fn generate_selector(job: &mut Value) {
    let (name, uid) = (name_of(job).to_owned(), uid_of(job).to_owned());
    job["spec"]["selector"] = json!({"matchLabels": {CONTROLLER_UID: uid}});
    let labels = &mut job["spec"]["template"]["metadata"]["labels"];
    labels[CONTROLLER_UID] = uid.into();
    labels["batch.kubernetes.io/job-name"] = name.into();
}
