//! The runs of a record, as `history` and `report` show them.

use jiff::{SignedDuration, Timestamp};

use super::state_name;
use crate::core::record::journal::{Record, Run, RunSummary, outcome_name};
use crate::core::record::lease::LeaseHolder;
use crate::core::record::run::cause::Cause;

/// A finished or active run.
#[derive(Clone, PartialEq, Debug)]
pub struct HistoryEntry {
    pub summary: RunSummary,
    /// `None` for an active run. `summary.outcome` is then a placeholder: use `state` instead.
    pub ended: Option<Timestamp>,
    /// See [`state_name`].
    pub state: &'static str,
}

/// Every run of the record, oldest first.
pub fn history_entries(record: &Record, holder: &LeaseHolder, now: Timestamp) -> Vec<HistoryEntry> {
    let earlier = record.compacted.runs.iter().map(|summary| HistoryEntry {
        ended: Some(summary.ended),
        state: outcome_name(&summary.outcome),
        summary: summary.clone(),
    });
    let last = record.run.as_ref().map(|run: &Run| {
        let summary = run.summary(record.next_run_number(), now);
        HistoryEntry { ended: run.is_ended().then_some(summary.ended), state: state_name(run, holder), summary }
    });
    earlier.chain(last).collect()
}

impl HistoryEntry {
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
