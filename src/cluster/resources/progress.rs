//! What the metadata and the conditions of a workload say about its progress.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::owners::controller;
use crate::cluster::wire::partial_pod::Condition;
use crate::cluster::wire::partial_workload::PartialWorkload;
use crate::core::model::progress::{JobState, Progress};
use crate::core::model::workload::{RelatedWorkload, WorkloadKind, WorkloadRef};

pub(super) fn of_metadata(reference: &WorkloadRef, meta: &ObjectMeta) -> Progress {
    let created_at = meta.creation_timestamp.as_ref().map(|time| time.0);
    let writes = meta.managed_fields.iter().flatten().filter(|entry| entry.subresource.as_deref() != Some("status"));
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
