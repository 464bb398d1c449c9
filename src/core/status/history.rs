//! The runs of a record, as `history` and `report` show them.

use jiff::{SignedDuration, Timestamp};

use super::state_name;
use crate::core::model::resources::restrict_to_keys;
use crate::core::record::journal::{Record, Run, RunStarted, RunSummary, RunTask, outcome_name};
use crate::core::record::lease::LeaseHolder;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::timeline::Author;
use crate::core::record::standing::timeline::retained::changes_no_pod;

/// A finished or active run.
#[derive(Clone, PartialEq, Debug)]
pub struct HistoryEntry {
    pub summary: RunSummary,
    /// `None` for an active run. `summary.outcome` is then a placeholder: use `state` instead.
    pub ended: Option<Timestamp>,
    /// See [`state_name`].
    pub state: &'static str,
    /// Set if the run has only taken restored values into the template: what had made the change that it undoes.
    pub finishes_undo_of: Option<Author>,
}

/// Every run of the record, oldest first.
pub fn history_entries(record: &Record, holder: &LeaseHolder, now: Timestamp) -> Vec<HistoryEntry> {
    let earlier = record.compacted.runs.iter().map(|summary| HistoryEntry {
        ended: Some(summary.ended),
        state: outcome_name(&summary.outcome),
        summary: summary.clone(),
        finishes_undo_of: None,
    });
    let last = record.run.as_ref().map(|run: &Run| {
        let summary = run.summary(record.next_run_number(), now);
        let ended = run.is_ended().then_some(summary.ended);
        HistoryEntry { ended, state: state_name(run, holder), summary, finishes_undo_of: None }
    });

    let mut entries = earlier.chain(last).collect::<Vec<_>>();
    for index in 0..entries.len() {
        entries[index].finishes_undo_of = undone_change(&entries[index].summary.started, &entries[..index]);
    }
    entries
}

/// The author of the rolled-back values that this adoption has replaced in the template.
fn undone_change(adoption: &RunStarted, earlier: &[HistoryEntry]) -> Option<Author> {
    let replaced = restrict_to_keys(&adoption.template, &adoption.target);
    let replaced = replaced.settings().filter(|value| adoption.task.is_adoption() && !adoption.target.has(value));
    let replaced = replaced.collect::<Vec<_>>();

    let undone = earlier.iter().rfind(|entry| {
        let RunSummary { started, undone_edits, .. } = &entry.summary;
        entry.cause().is_some() && replaced.iter().any(|value| started.target.has(value) || undone_edits.has(value))
    })?;
    Some(undone.undone_author().unwrap_or(Author::Run(undone.summary.started.run)))
}

impl HistoryEntry {
    /// Set if the run was recorded only to roll back a change: what had made that change. Its own user has only undone it.
    pub(crate) fn undone_author(&self) -> Option<Author> {
        let RunTask::Undo { of_run, .. } = self.summary.started.task else { return None };
        Some(of_run.map_or(Author::Release, Author::Run))
    }

    pub(crate) fn is_finished_undo(&self) -> bool {
        self.finishes_undo_of.is_some() && self.ended.is_some() && self.summary.outcome == RunOutcome::Persisted
    }

    /// The number of pods that the run selected.
    pub fn pods(&self) -> usize {
        self.summary.baselines.iter().fold(0, |sum, (_, pods)| sum.saturating_add(*pods))
    }

    /// When the run ended, not counting a later `adopt` or `rollback`.
    pub(crate) fn first_ended(&self) -> Option<Timestamp> {
        self.summary.first_ended.or(self.ended)
    }

    pub fn duration(&self, now: Timestamp) -> SignedDuration {
        self.first_ended().unwrap_or(now).duration_since(self.summary.at)
    }

    pub(crate) fn is_rolled_back_after_validation(&self) -> bool {
        self.cause().is_some() && self.summary.validated_at().is_some()
    }

    /// Why a finished run was rolled back.
    pub fn cause(&self) -> Option<&Cause> {
        self.ended.and_then(|_| self.summary.outcome.cause())
    }
}

/// The run before the last one that has changed the values, or zero. `None` unless the last run has just done so.
pub(crate) fn run_to_return_to(record: &Record) -> Option<u32> {
    let runs = record.all_runs();
    let last = runs.last().filter(|last| last.leaves_values() && last.started.task.is_rollout())?;
    let is_settled = record.active().is_none() && record.pending_persistence().is_none();
    let earlier = runs.iter().rfind(|run| run.leaves_values() && run.started.target != last.started.target);
    (is_settled && !changes_no_pod(last)).then(|| earlier.map_or(0, |run| run.started.run))
}
