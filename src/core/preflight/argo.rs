//! Preflight and status rules that apply only to Argo Rollouts.

use jiff::Timestamp;

use super::error::PreflightError;
use super::plan::Plan;
use crate::core::model::pod::ineligible::PodWarning;
use crate::core::model::suggestion::{Program, Suggestion};
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::record::journal::Record;
use crate::core::record::persist::Persist;
use crate::core::record::run::outcome::RunOutcome;

/// Refuses a run during an update: the stable pods are about to be replaced, and Argo Rollouts is analyzing the canary.
pub(crate) fn update_in_progress(workload: &WorkloadRef, plan: &Plan) -> Option<PreflightError> {
    let is_updating = workload.kind.is_argo_rollout()
        && plan.eligible().any(|(_, pod)| pod.warnings.contains(&PodWarning::OlderTemplate));
    is_updating.then(|| PreflightError::ArgoUpdateInProgress(workload.clone()))
}

/// The admission policies of `--persist` match only built-in kinds.
pub(crate) fn unsupported_persistence(workload: &WorkloadRef, persist: Persist) -> Option<PreflightError> {
    let uses_policies = matches!(persist, Persist::AdmissionOnNextPodTemplateChange | Persist::Pods);
    (uses_policies && !workload.kind.is_built_in())
        .then(|| PreflightError::ArgoPersistUnsupported { workload: workload.clone(), mode: persist })
}

/// The `collisionCount` that repairs a Rollout's stale pod template hash, left by an adoption with an earlier kapr
/// version. `None` unless a run is persisted: rolling an adoption back makes the hash correct again.
pub(crate) fn required_collision_count(
    workload: Option<&WorkloadView>,
    record: &Record,
    now: Timestamp,
) -> Option<i64> {
    workload?
        .required_collision_count
        .filter(|_| record.summaries(now).iter().any(|run| run.outcome == RunOutcome::Persisted))
}

/// The command that sets `status.collisionCount`.
pub(crate) fn repair_command(workload: &WorkloadRef, count: i64) -> Suggestion {
    let flags = format!(r#" --subresource=status --type=merge -p '{{"status":{{"collisionCount":{count}}}}}'"#);
    Suggestion::kubectl("patch")
        .operand("rollouts.argoproj.io")
        .operand(&workload.name)
        .in_namespace(&workload.namespace)
        .with_flags(&flags)
}

/// The command that shows the Rollout's progress.
pub(crate) fn get_rollout_command(workload: &WorkloadRef) -> Suggestion {
    Suggestion::of(Program::ArgoRollouts, "get rollout").operand(&workload.name).in_namespace(&workload.namespace)
}
