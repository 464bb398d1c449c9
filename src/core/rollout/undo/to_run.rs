//! `rollback --to-run N`: all changes since a run, as one change to undo.

use jiff::Timestamp;

use super::start::{SelectedRollback, start_run};
use super::{Change, Obstacle, UndoProgress};
use crate::core::model::resources::{Setting, Slot};
use crate::core::record::journal::Record;
use crate::core::record::standing::timeline::{Author, ChangedValue};
use crate::core::record::standing::undo_plan::Row;
use crate::core::record::standing::{UndoPlan, WorkloadFacts, is_on_pod};
use crate::core::rollout::control::ControlError;
use crate::core::rollout::final_check::rollback::with_current_pods;

/// The values to which `--to-run` returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Destination {
    After(u32),
    /// For `--to-run 0`: the oldest run that the record still has.
    Before(u32),
}

impl Destination {
    pub(crate) fn of(number: u32, record: &Record) -> Self {
        let oldest = record.all_runs().first().map_or(1, |run| run.started.run);
        if number == 0 { Self::Before(oldest) } else { Self::After(number) }
    }
}

pub(crate) struct ReturnToRun<'a> {
    /// Zero for the time before the first recorded run.
    pub number: u32,
    pub facts: &'a WorkloadFacts<'a>,
    pub now: Timestamp,
}

impl ReturnToRun<'_> {
    pub(crate) fn select(&self) -> Result<SelectedRollback, ControlError> {
        let Self { number, facts, now } = *self;
        let record = facts.record;
        let runs = record.all_runs();
        let last = runs.last().ok_or(ControlError::NoRun)?.started.run;
        let Some(run) = runs.iter().find(|run| number == 0 || run.started.run == number) else {
            return Err(ControlError::UnknownRun {
                run: number,
                recorded: runs.iter().map(|run| run.started.run).collect(),
            });
        };
        if record.active().is_some() || record.pending_persistence().is_some() {
            return Err(ControlError::NotSettled { run: last, has_policy: record.active().is_none() });
        }

        let plan = UndoPlan::since_run(number, run, facts);
        let values = plan.rows().filter_map(|(slot, row)| changed_value(slot, row, facts)).collect();
        let by = if number == last { Author::Release } else { Author::Run(last) };
        let change = Change { by, since: None, values, run: None, progress: UndoProgress::NotBegun };
        let added = change.added_values();
        if change.new_values().is_empty() && added.is_empty() {
            return Err(ControlError::AlreadyAt(Destination::of(number, record)));
        }
        if change.new_values().is_empty() {
            return Err(ControlError::Blocked(Box::new(Obstacle::Irreversible { by, added })));
        }

        let SelectedRollback { run, intent } = start_run(&change, Some(number), facts, now)?;
        Ok(SelectedRollback { run: with_current_pods(&run, facts), intent: intent.leaving(added) })
    }

    /// Adds to the error of a repeated rollback the way to undo the last run that stands. A rollback never goes there by
    /// itself, because CI retries it.
    pub(crate) fn with_earlier_run(error: ControlError, facts: &WorkloadFacts<'_>, now: Timestamp) -> ControlError {
        let is_repeated = matches!(error, ControlError::RolledBack { .. } | ControlError::Undone);
        let Some(&run) = facts.standing().validated.keys().max().filter(|_| is_repeated) else { return error };

        let mut runs = facts.record.all_runs();
        // Any other run has only taken values into the template, such as those that an undo has restored.
        if !runs.iter().any(|one| one.started.run == run && one.started.task.is_rollout()) {
            return error;
        }

        runs.retain(|one| one.started.run < run && (one.leaves_values() || one.started.task.before().is_some()));
        let to_run = runs.iter().map(|one| one.started.run).max().unwrap_or(0);
        let would_work = ReturnToRun { number: to_run, facts, now }.select().is_ok();
        if would_work { ControlError::EarlierRunStands { run, to_run } } else { error }
    }
}

/// A run records one amount as the replaced one. That of a pod comes first, because the run has the template's anyway.
fn changed_value(slot: &Slot, row: &Row, facts: &WorkloadFacts<'_>) -> Option<ChangedValue> {
    let tried = row.tried.iter().map(|amount| Setting { slot: slot.clone(), amount: *amount });
    let new = tried.min_by_key(|value| !facts.replicas.iter().any(|pod| is_on_pod(pod, value)))?;
    Some(ChangedValue { new, old: row.old, is_repeated: false })
}
