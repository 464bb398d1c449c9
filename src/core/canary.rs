//! Preflight and status rules that apply only to Argo Rollouts.

use super::journal::Record;
use super::objection::Objection;
use super::persist::Persist;
use super::plan::Plan;
use super::refusal::Concern;
use super::rollout::observation::{Observation, WorkloadSighting};
use super::rollout::outcome::Ending;
use super::workload::{WorkloadKind, WorkloadRef};

/// Refuses a run during an update: the stable pods are about to be replaced, and Argo Rollouts is analyzing the canary.
pub fn unfinished(workload: &WorkloadRef, plan: &Plan) -> Option<Objection> {
    if workload.kind != WorkloadKind::Rollout {
        return None;
    }
    let older = plan.eligible().filter(|(_, pod)| pod.concerns.contains(&Concern::OlderTemplate)).count();
    let sentence = format!("{workload} is in the middle of an update: its stable pods have an older template");
    (older > 0).then(|| Objection::new(sentence).hint(format!("let it finish, or undo it, first: {}", look(workload))))
}

/// The admission policies of `--persist` match only built-in kinds.
pub fn without_policy(workload: &WorkloadRef, persist: Persist) -> Option<Objection> {
    let is_by_policy = match persist {
        Persist::None | Persist::Adopt => false,
        Persist::AdmissionOnNextPodTemplateChange | Persist::Pods => true,
    };
    let sentence = format!("--persist={} does not support Argo Rollouts such as {workload}", persist.name());
    (is_by_policy && workload.kind == WorkloadKind::Rollout).then(|| {
        Objection::new(sentence).hint("--persist=adopt puts the values into its template, and no pod is replaced")
    })
}

/// The `collisionCount` that repairs a Rollout after an adoption by an earlier version. After a rollback the hash is correct again.
pub fn stale_hash(observation: &Observation<'_>, record: &Record) -> Option<i64> {
    let WorkloadSighting::Present(workload) = observation.workload else { return None };
    workload.stale_hash.filter(|_| record.summaries(observation.now).iter().any(|run| run.ending == Ending::Persisted))
}

/// The command that sets `status.collisionCount`.
pub fn repair_command(workload: &WorkloadRef, count: i64) -> String {
    format!(
        r#"kubectl patch rollouts.argoproj.io {} -n {} --subresource=status --type=merge -p '{{"status":{{"collisionCount":{count}}}}}'"#,
        workload.name, workload.namespace
    )
}

/// The command that shows the Rollout's progress.
pub fn look(workload: &WorkloadRef) -> String {
    format!("kubectl argo rollouts get rollout {} -n {}", workload.name, workload.namespace)
}
