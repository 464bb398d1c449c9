//! What the metadata and the conditions of a workload say about its progress.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};
use serde_json::Value;

use super::owners::controller;
use crate::cluster::wire::partial_pod::Condition;
use crate::cluster::wire::partial_workload::PartialWorkload;
use crate::core::model::workload::progress::{JobState, Progress};
use crate::core::model::workload::{RelatedWorkload, WorkloadKind, WorkloadRef};

pub(super) fn of_metadata(reference: &WorkloadRef, meta: &ObjectMeta) -> Progress {
    let created_at = meta.creation_timestamp.as_ref().map(|time| time.0);
    let writes = meta.managed_fields.iter().flatten().filter(|entry| writes_spec(entry));
    let cron_job = controller(meta).filter(|owner| owner.kind == "CronJob").map(|owner| RelatedWorkload {
        reference: WorkloadRef { kind: WorkloadKind::CronJob, name: owner.name.clone(), ..reference.clone() },
        uid: owner.uid.clone(),
    });
    Progress {
        created_at,
        changed_at: writes.filter_map(|entry| Some(entry.time.as_ref()?.0)).max().max(created_at),
        cron_job,
        ..Progress::default()
    }
}

fn writes_spec(entry: &ManagedFieldsEntry) -> bool {
    entry.fields_v1.as_ref().is_some_and(|fields| fields.0.get("f:spec").is_some())
}

/// From the manifest of a `CronJob`.
pub(super) fn add_schedule(progress: &mut Progress, object: &Value) {
    let spec = &object["spec"];
    progress.last_success = object["status"]["lastSuccessfulTime"].as_str().and_then(|time| time.parse().ok());
    progress.last_schedule = object["status"]["lastScheduleTime"].as_str().and_then(|time| time.parse().ok());
    // With a time of zero, the controller may not see a success either.
    let has_time_to_live = spec["jobTemplate"]["spec"]["ttlSecondsAfterFinished"].as_u64() > Some(0);
    progress.deletes_failed_jobs = spec["failedJobsHistoryLimit"] == 0 || has_time_to_live;
}

pub(super) fn add_conditions(progress: &mut Progress, reference: &WorkloadRef, object: &PartialWorkload) {
    progress.unavailable_since = condition(object, "Available", "False").and_then(|one| one.last_transition_time);
    progress.create_failure = condition(object, "ReplicaFailure", "True")
        .filter(|failure| failure.reason.as_deref() != Some("FailedDelete"))
        .map(|failure| failure.message.as_deref().unwrap_or_default().to_owned());
    progress.job = reference.kind.runs_to_completion().then(|| job_state(reference, object));
}

fn job_state(reference: &WorkloadRef, object: &PartialWorkload) -> JobState {
    if let Some(failure) = condition(object, "Failed", "True") {
        let parts = [&failure.reason, &failure.message].into_iter().flatten().map(|text| &**text);
        let reason = parts.collect::<Vec<_>>().join(": ");
        JobState::Failed { job: reference.name.clone(), at: failure.last_transition_time, reason }
    } else if condition(object, "Complete", "True").is_some() {
        JobState::Succeeded
    } else if object.spec.suspend == Some(true) {
        JobState::Suspended
    } else {
        JobState::Active
    }
}

fn condition<'a>(object: &'a PartialWorkload, kind: &str, status: &str) -> Option<&'a Condition> {
    object.status.as_ref()?.conditions.iter().flatten().find(|one| *one.kind == *kind && *one.status == *status)
}
