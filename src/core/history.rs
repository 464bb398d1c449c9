//! The runs of a record, as `history` and `report` show them.

use jiff::{SignedDuration, Timestamp};

use super::journal::{Record, Run, RunSummary};
use super::rollout::cause::Cause;
use super::status::{Operator, ending_word, state_word};

/// A finished or active run.
#[derive(Clone, PartialEq, Debug)]
pub struct Chapter {
    pub summary: RunSummary,
    /// `None` for an active run. Its summary's outcome is then a placeholder, and `state` applies.
    pub ended: Option<Timestamp>,
    pub state: &'static str,
}

/// Every run of the record, oldest first.
pub fn chapters(record: &Record, operator: &Operator, now: Timestamp) -> Vec<Chapter> {
    let finished = record.folded.runs.iter().map(|summary| Chapter {
        ended: Some(summary.ended),
        state: ending_word(&summary.ending),
        summary: summary.clone(),
    });
    let last = record.run.as_ref().map(|run: &Run| {
        let summary = run.summary(record.next_run_number(), now);
        Chapter { ended: run.is_ended().then_some(summary.ended), state: state_word(run, operator), summary }
    });
    finished.chain(last).collect()
}

impl Chapter {
    /// The number of pods that the run selected.
    pub fn pods(&self) -> usize {
        self.summary.before.iter().fold(0, |all, (_, pods)| all.saturating_add(*pods))
    }

    pub fn duration(&self, now: Timestamp) -> SignedDuration {
        self.ended.unwrap_or(now).duration_since(self.summary.at)
    }

    /// Whether every step had passed before the run was rolled back.
    pub fn was_proven(&self) -> bool {
        self.cause().is_some() && self.summary.validated_at().is_some()
    }

    /// Why a finished run was rolled back.
    pub fn cause(&self) -> Option<&Cause> {
        self.ended.and_then(|_| self.summary.ending.cause())
    }
}
