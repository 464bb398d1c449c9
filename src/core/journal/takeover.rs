//! A description of what happened to a run after this process lost its lease.

use jiff::Timestamp;

use super::{Record, Run, Stage};
use crate::core::rollout::types::outcome::RunOutcome;

impl Record {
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
