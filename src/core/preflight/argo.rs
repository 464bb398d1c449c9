//! Preflight and status rules that apply only to Argo Rollouts.

use super::error::PreflightError;
use super::ineligible::PodWarning;
use super::plan::Plan;
use crate::core::journal::Record;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::persist::Persist;
use crate::core::rollout::types::observation::{Observation, ObservedWorkload};
use crate::core::rollout::types::outcome::RunOutcome;

/// Refuses a run during an update: the stable pods are about to be replaced, and Argo Rollouts is analyzing the canary.
pub fn update_in_progress(workload: &WorkloadRef, plan: &Plan) -> Option<PreflightError> {
    if workload.kind != WorkloadKind::Rollout {
        return None;
    }
    let older = plan.eligible().filter(|(_, pod)| pod.warnings.contains(&PodWarning::OlderTemplate)).count();
    let message = format!("{workload} is in the middle of an update: its stable pods have an older template");
    (older > 0).then(|| {
        PreflightError::new(message)
            .hint(format!("let it finish, or undo it, first: {}", get_rollout_command(workload)))
    })
}

/// The admission policies of `--persist` match only built-in kinds.
pub fn unsupported_persistence(workload: &WorkloadRef, persist: Persist) -> Option<PreflightError> {
    let is_by_policy = match persist {
        Persist::None | Persist::Adopt => false,
        Persist::AdmissionOnNextPodTemplateChange | Persist::Pods => true,
    };
    let message = format!("--persist={} does not support Argo Rollouts such as {workload}", persist.name());
    (is_by_policy && workload.kind == WorkloadKind::Rollout).then(|| {
        PreflightError::new(message).hint("--persist=adopt puts the values into its template, and no pod is replaced")
    })
}

/// The `collisionCount` that repairs a Rollout after an adoption by an earlier version. After a rollback the hash is correct again.
pub fn stale_hash(observation: &Observation<'_>, record: &Record) -> Option<i64> {
    let ObservedWorkload::Present(workload) = observation.workload else { return None };
    workload
        .stale_hash
        .filter(|_| record.summaries(observation.now).iter().any(|run| run.outcome == RunOutcome::Persisted))
}

/// The command that sets `status.collisionCount`.
pub fn repair_command(workload: &WorkloadRef, count: i64) -> String {
    format!(
        r#"kubectl patch rollouts.argoproj.io {} -n {} --subresource=status --type=merge -p '{{"status":{{"collisionCount":{count}}}}}'"#,
        workload.name, workload.namespace
    )
}

/// The command that shows the Rollout's progress.
pub fn get_rollout_command(workload: &WorkloadRef) -> String {
    format!("kubectl argo rollouts get rollout {} -n {}", workload.name, workload.namespace)
}
