//! The decision to start, resume or supersede a run, made from the record alone.

use super::journal::{Denial, Record, Run, Stage};
use super::revision::Revision;

#[derive(Clone, PartialEq, Debug)]
pub enum Admission<'a> {
    /// No run is active.
    Fresh,
    /// The same revision is active: resume it.
    Continue(&'a Run),
    /// Another revision is active: supersede it.
    Supersede(&'a Run),
    /// The revision failed on this workload.
    Denied(&'a Denial),
}

/// The active revision is resumed even while it rolls back, because its denial is only written when the run ends.
pub fn admit<'a>(record: &'a Record, revision: &Revision) -> Admission<'a> {
    match record.active() {
        Some(run) if run.started.revision == *revision => Admission::Continue(run),
        active => match (record.denial(revision), active) {
            (Some(denial), _) => Admission::Denied(denial),
            (None, Some(run)) => Admission::Supersede(run),
            (None, None) => Admission::Fresh,
        },
    }
}

/// Whether the run is active, or ended with pods still at its values.
pub fn can_roll_back(run: &Run) -> bool {
    use super::rollout::outcome::Ending;
    match &run.stage {
        Stage::Stepping { .. }
        | Stage::Pausing { .. }
        | Stage::Analyzing { .. }
        | Stage::Persisting { .. }
        | Stage::RollingBack { .. } => true,
        Stage::Ended { ending, .. } => match ending {
            Ending::ValidatedWithoutPersistence
            | Ending::ValidatedAwaitingPersistence
            | Ending::RollbackIncomplete { .. }
            | Ending::Aborted { .. } => true,
            // If something other than `adopt` changed the template, new pods would get the values again.
            Ending::Persisted => run.adoption.is_some(),
            Ending::RolledBack { .. } | Ending::Superseded { .. } => false,
        },
    }
}
