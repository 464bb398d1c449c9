//! The memory limit that a running container started with. A runtime sizes its heap from that limit, and no API field
//! keeps it.

use jiff::Timestamp;
use serde_json::Value;

use super::environment::text;
use crate::core::base::json::items;
use crate::core::model::pod::PodView;
use crate::core::model::resources::quantity::Bytes;
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::model::workload::WorkloadView;
use crate::core::record::journal::RunSummary;

/// The memory limit in a container's spec. A limit of 0 means no limit.
pub(super) fn limit_of(container: &Value) -> Option<u64> {
    let limit = Bytes::parse(text(&container["resources"]["limits"]["memory"])).ok()?.get();
    Some(limit).filter(|limit| *limit > 0)
}

/// The memory limit that the container started with. If the pod was resized since, the limit comes from the record or
/// the template, and is `None` if neither is reliable. `runs` is oldest first.
pub(super) fn limit_at_start(
    pod: &PodView,
    manifest: &Value,
    container: &Value,
    workload: &WorkloadView,
    runs: &[RunSummary],
) -> Option<u64> {
    let (name, current) = (text(&container["name"]), limit_of(container));
    let resizes = items(&manifest["metadata"]["managedFields"]).filter(|entry| entry["subresource"] == "resize");
    let resized_at = resizes.map(|entry| text(&entry["time"])).max();
    let pod_status = &manifest["status"];
    let mut statuses = items(&pod_status["containerStatuses"]).chain(items(&pod_status["initContainerStatuses"]));
    let status = statuses.find(|status| status["name"] == name);
    let started_at = status.map_or("", |status| text(&status["state"]["running"]["startedAt"]));
    // Both are RFC 3339 in UTC, so they compare as strings.
    if resized_at.is_none_or(|resized_at| resized_at < started_at) {
        return current;
    }
    let started = started_at.parse::<Timestamp>().ok()?.as_second();
    let is_first_start = status.is_some_and(|status| status["restartCount"] == 0);
    let limit = |values: &ContainerResources| values.get(name)?.get(ResourceKey::LimitsMemory);
    let mut later_runs = runs.iter().filter(|run| last_resize(run) >= started && limit(&run.started.target).is_some());

    if changed_only_by_runs(pod, runs) {
        let Some(first) = later_runs.clone().next() else { return current };
        let baseline = first.baselines.first().and_then(|(values, _)| limit(values));
        let is_uniform = first.baselines.iter().all(|(values, _)| limit(values) == baseline);
        let run_start = first.at.as_second();
        // A restart in the run's first second may have been caused by the run.
        let started_before_run = if is_first_start { started <= run_start } else { started < run_start };
        if is_uniform && started_before_run {
            return baseline;
        }
    }
    // `adopt` changes the template without changing the pods' hash, so the template's limit is unreliable if a later
    // run set it.
    let template_limit = limit(&workload.template);
    let has_all_later_runs = runs.first().is_none_or(|run| run.started.run == 1 || run.at.as_second() < started);
    let template_is_unchanged = workload.revision_annotation.is_none()
        && workload.current_template().matches(pod)
        && has_all_later_runs
        && later_runs.all(|run| limit(&run.started.target) != template_limit);
    template_limit.filter(|_| is_first_start && template_is_unchanged)
}

/// The last second in which the run may have resized a pod: when it ended or, if it was validated and not rolled back,
/// when its last step passed.
fn last_resize(run: &RunSummary) -> i64 {
    run.validated_at().filter(|_| run.outcome.cause().is_none()).unwrap_or(run.ended).as_second()
}

/// Whether the recorded runs account for the pod's generation: 1 at creation, plus 1 per run and 1 per rollback.
fn changed_only_by_runs(pod: &PodView, runs: &[RunSummary]) -> bool {
    let created = pod.created_at.map_or(i64::MIN, Timestamp::as_second);
    let runs_since_creation = runs.iter().filter(|run| last_resize(run) >= created);
    let patches = runs_since_creation.map(|run| 1 + i64::from(run.outcome.cause().is_some())).sum::<i64>();
    patches > 0 && pod.generation <= 1 + patches
}
