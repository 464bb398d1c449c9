//! Changes of a run's operator, and a description of what happened to a run after this process lost its lease.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Entry, Record, Run, Stage};
use crate::core::record::run::outcome::RunOutcome;

/// A different operator resumed the run, or reopened it after it ended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Takeover {
    pub at: Timestamp,
    pub by: String,
}

impl Run {
    /// The operator that last worked on the run.
    pub fn operator(&self) -> &str {
        self.takeovers.last().map_or(&self.by, |last| &last.by)
    }

    /// Records a takeover if a different operator resumes or reopens the run.
    pub(super) fn record_takeover(&mut self, entry: &Entry, at: Timestamp, by: &str) {
        let takes_over = matches!(entry, Entry::Resumed) || (self.is_ended() && entry.reopens_run());
        if takes_over && self.operator() != by {
            self.takeovers.push(Takeover { at, by: by.to_owned() });
        }
    }
}

impl Record {
    /// Adds `Resumed` where a process's first entries need it. Also returns whether they continue an existing run.
    pub(crate) fn with_resumed_entry(&self, entries: Vec<Entry>) -> (Vec<Entry>, bool) {
        let resumed = !entries.iter().any(|entry| matches!(entry, Entry::RunStarted(_)));
        let entries = match self.active() {
            Some(_) if resumed => [vec![Entry::Resumed], entries].concat(),
            // The entries reopen an ended run, so its supersede request is this process's own. `Resumed` clears the
            // request, which would otherwise stop this process's rollback.
            None if resumed && self.supersede_request.is_some() && !entries.is_empty() => {
                [entries, vec![Entry::Resumed]].concat()
            }
            Some(_) | None => entries,
        };
        (entries, resumed)
    }

    /// Describes what other processes did with the run after `known`, this process's last view of it; `None` if the
    /// record shows nothing new.
    pub(crate) fn describe_takeover(&self, known: &Run) -> Option<String> {
        let run = self.run.as_ref()?;
        let time = |at: Timestamp| at.strftime("%Y-%m-%d %H:%M:%SZ").to_string();
        if run.started.run != known.started.run {
            return Some(format!("{} started run {} at {}", run.by, run.started.run, time(run.at)));
        }
        if run.stage == known.stage && run.resumed == known.resumed {
            return None;
        }
        let operator = run.operator();
        match &run.stage {
            Stage::Ended { outcome, at, .. } => Some(match outcome {
                RunOutcome::RolledBack { .. } => format!("{operator} rolled this run back at {}", time(*at)),
                RunOutcome::RollbackIncomplete { .. } => {
                    format!("{operator} rolled this run back at {}, and not every pod could be restored", time(*at))
                }
                RunOutcome::Aborted { by } => format!("{by} aborted this run at {}", time(*at)),
                RunOutcome::ValidatedWithoutPersistence
                | RunOutcome::ValidatedAwaitingPersistence
                | RunOutcome::Persisted => {
                    format!("{operator} finished this run at {}", time(*at))
                }
                RunOutcome::Superseded { by_run } => format!("run {by_run} superseded this one at {}", time(*at)),
            }),
            Stage::RollingBack { since, .. } => {
                Some(format!("{operator} has been rolling this run back since {}", time(*since)))
            }
            Stage::Stepping { .. } | Stage::Pausing { .. } | Stage::Analyzing { .. } | Stage::Persisting { .. } => {
                run.resumed.map(|at| format!("{operator} took this run over at {}", time(at)))
            }
        }
    }
}
