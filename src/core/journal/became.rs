//! A description of what happened to a run after this process lost its lease.

use jiff::Timestamp;

use super::{Record, Run, Stage};
use crate::core::rollout::outcome::Ending;

impl Record {
    /// Describes what other processes did with the run since `known`; `None` if the record shows nothing new.
    pub fn became_of(&self, known: &Run) -> Option<String> {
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
            Stage::Ended { ending, at, .. } => Some(match ending {
                Ending::RolledBack { .. } => format!("{operator} rolled this run back at {}", time(*at)),
                Ending::RollbackIncomplete { .. } => {
                    format!("{operator} rolled this run back at {}, and not every pod could be restored", time(*at))
                }
                Ending::Aborted { by } => format!("{by} aborted this run at {}", time(*at)),
                Ending::ValidatedWithoutPersistence | Ending::ValidatedAwaitingPersistence | Ending::Persisted => {
                    format!("{operator} finished this run at {}", time(*at))
                }
                Ending::Superseded { by_run } => format!("run {by_run} superseded this one at {}", time(*at)),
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
