//! Which subcommand (verb) to run next on a workload.

use crate::core::model::resources::contains_values;
use crate::core::model::suggestion::keeping::{MERGE_BRANCH, bypasses_operator, persist_subcommand};
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::record::evidence::recheck::objecting;
use crate::core::record::journal::{Record, Run, Stage};
use crate::core::record::lease::LeaseHolder;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::{LapseReason, Standing, Todo};
use crate::core::rollout::final_check::FinalCheck;
use crate::core::rollout::undo::Undo;

/// Admission's recorded objection to the values that are left to keep. The last of their runs has asked about all.
pub(crate) fn admission_objection(record: &Record, standing: &Standing) -> Option<String> {
    if standing.todo != Todo::Keep {
        return None;
    }
    let last_run = *standing.validated.keys().next_back()?;
    record.summary_of(last_run)?.started.not_admitted
}

/// The subcommands to suggest, most likely first. `rollout` is for the values to accept, or else those that stand.
pub(crate) fn next_subcommands(
    workload: &WorkloadView,
    record: &Record,
    holder: &LeaseHolder,
    standing: &Standing,
    check: &FinalCheck,
    undo: &Undo,
) -> Vec<&'static str> {
    let Some(run) = &record.run else { return Vec::new() };
    let (reference, managed_by) = (&workload.reference, workload.managed_by);
    if is_undo_next(undo, standing, check) {
        // A pod that does not fit may do so later.
        let retry = undo.eviction().filter(|_| !undo.subcommands().contains(&"rollback")).map(|_| "rollback");
        return undo.subcommands().into_iter().chain([retry.unwrap_or("history")]).collect();
    }

    let remaining = undo.subcommands();
    let undo = undo.can_roll_back().then_some("rollback");
    let is_rolled_back = matches!(run.outcome(), Some(RunOutcome::RolledBack { .. }));
    let mut subcommands = match (run.outcome(), &standing.todo) {
        (None, _) => recorded_subcommands(reference, managed_by, run, holder),
        // A rollback would lower the limit again.
        _ if !check.crashed().is_empty() && objecting(check.crashed()).is_empty() => vec!["history"],
        _ if check.has_unhealthy_pods() => undo.into_iter().chain(["history"]).collect(),
        _ if check.evicting_run() == Some(run.started.run) => undo.into_iter().chain(["history"]).collect(),
        // It names the old value.
        _ if check.evicting_run().is_some() && run.started.policy.analysis.prometheus.is_configured() => {
            vec!["status --verify", "history"]
        }
        _ if check.evicting_run().is_some() => vec!["history"],
        (Some(RunOutcome::RollbackIncomplete { .. }), Todo::Nothing) if check.problems().is_empty() => vec!["history"],
        _ if !run.is_validated() && !is_rolled_back => recorded_subcommands(reference, managed_by, run, holder),
        _ if admission_objection(record, standing).is_some() => undo.into_iter().chain(["history"]).collect(),
        // `adopt` gives a pod only the values of the last run.
        (Some(RunOutcome::ValidatedWithoutPersistence | RunOutcome::Persisted), Todo::Restore | Todo::Keep)
            if !contains_values(&run.started.target, &standing.lacking) =>
        {
            vec!["rollout", "history"]
        }
        (_, Todo::Restore) => [remaining, vec!["history"]].concat(),
        // A stale manifest reverts values by accident.
        (Some(RunOutcome::Persisted), Todo::Accept(_))
            if standing.last_lapse().is_some_and(|lapse| lapse.reason == LapseReason::Reverted) =>
        {
            vec!["rollout", persist_subcommand(reference, managed_by), "history"]
        }
        (_, Todo::Accept(_)) => vec!["rollout", "history"],
        (Some(RunOutcome::ValidatedAwaitingPersistence), _) => recorded_subcommands(reference, managed_by, run, holder),
        (_, Todo::Keep) if run.started.is_from_git() && run.is_validated() => {
            vec![MERGE_BRANCH, undo.unwrap_or("history")]
        }
        (_, Todo::Keep) => {
            let deploy = (managed_by.is_some() && reference.kind.rolls_out_template()).then_some("adopt");
            [persist_subcommand(reference, managed_by)]
                .into_iter()
                .chain(deploy)
                .chain([undo.unwrap_or("history")])
                .collect()
        }
        (_, Todo::Nothing) if check.has_other_values() => vec!["rollout", "history"],
        // The tool has deployed the values, so there is nothing to commit.
        (Some(RunOutcome::ValidatedWithoutPersistence), Todo::Nothing)
            if managed_by.is_some() || run.started.is_from_git() =>
        {
            vec!["history", "rollback"]
        }
        (_, Todo::Nothing) => recorded_subcommands(reference, managed_by, run, holder),
    };
    subcommands.retain(|subcommand| workload.owner().is_none() || !bypasses_operator(subcommand, ""));
    subcommands.retain(|subcommand| *subcommand != "rollback" || undo.is_some());
    subcommands
}

/// Whether finishing an undo comes first. After a later rollout, the template gets its values with the restored ones.
pub(super) fn is_undo_next(undo: &Undo, standing: &Standing, check: &FinalCheck) -> bool {
    !undo.steps.is_empty() && (standing.is_undoing || standing.restored.is_none() || check.keeps_values())
}

/// The subcommands that the record alone suggests.
pub(crate) fn recorded_subcommands(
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
            RunOutcome::ValidatedWithoutPersistence if !run.started.can_be_kept() => &["rollback", "history"],
            RunOutcome::ValidatedWithoutPersistence if run.started.is_from_git() => &[MERGE_BRANCH, "rollback"],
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
