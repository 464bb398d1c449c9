//! Which subcommand (verb) to run next on a workload.

use super::LeaseHolder;
use crate::core::journal::{Run, Stage};
use crate::core::model::managed_by::ManagedBy;
use crate::core::model::workload::WorkloadRef;
use crate::core::run::outcome::RunOutcome;

/// The subcommand that persists values which exist only on the running pods.
pub(crate) const fn persist_subcommand(workload: &WorkloadRef, managed_by: Option<ManagedBy>) -> &'static str {
    let kind = workload.kind;
    match managed_by {
        None if kind.rolls_out_template() => "adopt",
        // A workload with an immutable template is recreated from its manifest.
        Some(_) if kind.rolls_out_template() || kind.has_immutable_template() => "commit",
        Some(_) | None => "export",
    }
}

/// Whether the subcommand with these flags writes values where an operator would overwrite them, or not read them.
pub(crate) fn bypasses_operator(subcommand: &str, flags: &str) -> bool {
    matches!(subcommand, "adopt" | "commit") || flags.contains("--persist=adopt")
}

/// What to do in place of such a subcommand.
pub(crate) fn owner_advice(owner: &str) -> String {
    format!("to keep the values, set them in {owner}, which controls the template")
}

/// The subcommands to suggest, most likely first. `managed_by` is the tool that manages the manifest, if known.
pub(crate) fn next_subcommands(
    workload: &WorkloadRef,
    managed_by: Option<ManagedBy>,
    run: &Run,
    holder: &LeaseHolder,
) -> Vec<&'static str> {
    if !run.is_ended() && holder.may_be_alive() {
        return vec!["status -w"];
    }
    let subcommands: &[&str] = match &run.stage {
        Stage::Ended { outcome, .. } => match outcome {
            RunOutcome::ValidatedWithoutPersistence => &[persist_subcommand(workload, managed_by), "rollback"],
            RunOutcome::RollbackIncomplete { .. } => &["rollback"],
            RunOutcome::ValidatedAwaitingPersistence => &["persist status", "rollback"],
            RunOutcome::Persisted => match &run.adoption {
                None => &["persist status"],
                Some(_) if run.is_adopted_from_manifest() => &["history", "rollback"],
                Some(_) => &["commit", "rollback"],
            },
            RunOutcome::Aborted { .. } => &["rollback", "history"],
            RunOutcome::RolledBack { .. } | RunOutcome::Superseded { .. } => &["history"],
        },
        Stage::RollingBack { .. } => &["resume"],
        Stage::Analyzing { .. } if run.is_inconclusive() => &["rollback", "resume", "abort"],
        Stage::Stepping { .. } | Stage::Pausing { .. } | Stage::Analyzing { .. } | Stage::Persisting { .. } => {
            &["resume", "rollback", "abort"]
        }
    };
    subcommands.to_vec()
}
