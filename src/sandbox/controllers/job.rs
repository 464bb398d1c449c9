//! The Job controller. A deleted pod counts as a failure against `backoffLimit`.

use serde_json::{Value, json};

use super::{create_pod, free_pod_name, name_of, number, write_status};
use crate::sandbox::apiserver::registry::JOBS;
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::state::{SandboxState, condition, is_deleting};

const CONTROLLER_UID: &str = "batch.kubernetes.io/controller-uid";

pub(super) fn sync(state: &mut SandboxState, key: &Key) {
    let Some(job) = state.get(&JOBS, key).filter(|job| !is_deleting(job)) else { return };
    let uid = job["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
    if job["spec"]["selector"].is_null() {
        state.update(&JOBS, key, |job| generate_selector(job, &uid));
        return;
    }
    if condition(&job, "Failed").is_some() {
        return;
    }
    let alive = state.pod_counts(&uid).alive;
    let deleted = number(&job["status"]["active"], 0).saturating_sub(alive);
    let failed = number(&job["status"]["failed"], 0) + deleted;
    let mut status = json!({"startTime": job["metadata"]["creationTimestamp"]});
    if failed > number(&job["spec"]["backoffLimit"], 6) {
        status["conditions"] = json!([{"type": "Failed", "status": "True", "reason": "BackoffLimitExceeded",
            "message": "Job has reached the specified backoff limit", "lastTransitionTime": state.clock.stamp()}]);
    } else {
        for _ in alive..number(&job["spec"]["parallelism"], 1) {
            let name = free_pod_name(state, &job);
            // A rejected pod is retried on the next sync.
            let _ = create_pod(state, &JOBS, &job, &name, |_| {});
        }
        status["active"] = state.pod_counts(&uid).alive.into();
    }
    if failed > 0 {
        status["failed"] = failed.into();
    }
    write_status(state, &JOBS, key, status);
}

/// Generates the selector and labels, as the API server does for a new Job.
fn generate_selector(job: &mut Value, uid: &str) {
    job["spec"]["selector"] = json!({"matchLabels": {CONTROLLER_UID: uid}});
    let name = name_of(job).to_owned();
    let labels = &mut job["spec"]["template"]["metadata"]["labels"];
    labels[CONTROLLER_UID] = uid.into();
    labels["batch.kubernetes.io/job-name"] = name.into();
}
