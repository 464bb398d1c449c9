//! What the metadata and the conditions of a workload say about its progress.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};
use serde_json::Value;

use super::owners::controller;
use crate::cluster::api_time::from_api;
use crate::cluster::wire::partial_pod::Condition;
use crate::cluster::wire::partial_workload::PartialWorkload;
use crate::core::model::workload::progress::{JobState, Progress};
use crate::core::model::workload::{RelatedWorkload, WorkloadKind, WorkloadRef};

pub(super) fn of_metadata(reference: &WorkloadRef, meta: &ObjectMeta) -> Progress {
    let created_at = meta.creation_timestamp.as_ref().map(|time| from_api(time.0));
    let writes = meta.managed_fields.iter().flatten().filter(|entry| writes_spec(entry));
    let cron_job = controller(meta).filter(|owner| owner.kind == "CronJob").map(|owner| RelatedWorkload {
        reference: WorkloadRef { kind: WorkloadKind::CronJob, name: owner.name.clone(), ..reference.clone() },
        uid: owner.uid.clone(),
    });
    Progress {
        created_at,
        changed_at: writes.filter_map(|entry| Some(from_api(entry.time.as_ref()?.0))).max().max(created_at),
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

    let replaces = spec["concurrencyPolicy"] == "Replace" && spec["suspend"] != true;
    let overdue = spec["schedule"]
        .as_str()
        .filter(|_| replaces)
        .and_then(|schedule| third_start_without_success(schedule, progress));
    progress.replaces_unfinished_jobs = overdue.is_some() && overdue <= progress.last_schedule;
}

/// By then, two Jobs have been replaced. Another time zone than UTC can make that one. The count starts again with a
/// change of the spec, which may have ended a suspension.
fn third_start_without_success(schedule: &str, progress: &Progress) -> Option<jiff::Timestamp> {
    let since = progress.last_success.max(progress.changed_at).max(progress.created_at)?;
    let mut starts =
        schedule.parse::<croner::Cron>().ok()?.iter_after(since.to_zoned_datetime(jiff::tz::TimeZone::UTC));
    Some(starts.nth(2)?.timestamp())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[rstest::rstest]
    #[case::twice_replaced("Replace", "@hourly", "09:10", true)]
    #[case::once_replaced("Replace", "0 * * * *", "10:10", false)]
    #[case::uneven_schedule("Replace", "0 1,2,12 * * *", "02:10", false)]
    #[case::another_policy("Allow", "0 * * * *", "01:10", false)]
    fn replaced_jobs_are_counted_by_the_schedule(
        #[case] policy: &str,
        #[case] schedule: &str,
        #[case] success: &str,
        #[case] expected: bool,
    ) {
        let spec = serde_json::json!({"concurrencyPolicy": policy, "schedule": schedule});
        let success = format!("2026-03-01T{success}:00Z");
        let status = serde_json::json!({"lastSuccessfulTime": success, "lastScheduleTime": "2026-03-01T12:00:00Z"});

        let mut progress = Progress::default();
        add_schedule(&mut progress, &serde_json::json!({"spec": spec, "status": status}));
        assert_eq!(progress.replaces_unfinished_jobs, expected);
    }
}
