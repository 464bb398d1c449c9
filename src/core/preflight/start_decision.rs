//! Decisions made from the record alone: whether to start, resume or supersede a run, and whether it can roll back.

use super::error::PreflightError;
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::{Denial, Entry, Record, Run, RunStarted, Stage};
use crate::core::record::run::outcome::RunOutcome;

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum StartDecision<'a> {
    /// No run is active.
    Start,
    /// The same revision is active: resume it.
    Resume(&'a Run),
    /// Another revision is active: supersede it.
    Supersede(&'a Run),
    /// The revision failed on this workload.
    Denied(&'a Denial),
}

/// The active revision is resumed even while it rolls back, although it may already be denied: the rollback must finish.
pub(crate) fn decide_start<'a>(record: &'a Record, revision: &Revision) -> StartDecision<'a> {
    match record.active() {
        Some(run) if run.started.revision == *revision => StartDecision::Resume(run),
        active => match (record.denial(revision), active) {
            (Some(denial), _) => StartDecision::Denied(denial),
            (None, Some(run)) => StartDecision::Supersede(run),
            (None, None) => StartDecision::Start,
        },
    }
}

/// The first entries to write. Decided under the lease, because the record may have changed since preflight.
pub fn first_entries(
    record: &Record,
    workload: &WorkloadRef,
    start: &RunStarted,
) -> Result<Vec<Entry>, PreflightError> {
    let supersedes = match decide_start(record, &start.revision) {
        StartDecision::Resume(run) => {
            let corrected = run.corrected_queries(&start.policy.analysis);
            return Ok(Vec::from_iter(corrected.map(|queries| Entry::QueriesCorrected { queries })));
        }
        StartDecision::Denied(denial) => return Err(denied_error(denial, workload, &start.revision, &start.target)),
        StartDecision::Supersede(run) => Some(run.started.run),
        StartDecision::Start => None,
    };
    let keeps_superseded = supersedes.is_some() && record.unpassed().is_none();
    let started = RunStarted { run: record.next_run_number(), supersedes, keeps_superseded, ..start.clone() };
    Ok(vec![Entry::RunStarted(Box::new(started))])
}

pub(super) fn denied_error(
    denial: &Denial,
    workload: &WorkloadRef,
    revision: &Revision,
    target: &ContainerResources,
) -> PreflightError {
    let denial = Box::new(Denial { target: target.clone(), ..denial.clone() });
    PreflightError::Denied { workload: workload.clone(), revision: revision.clone(), denial }
}

/// Whether the run is active, or ended with pods still at its values.
pub(crate) fn can_roll_back(run: &Run) -> bool {
    match &run.stage {
        Stage::Stepping { .. }
        | Stage::Pausing { .. }
        | Stage::Analyzing { .. }
        | Stage::Persisting { .. }
        | Stage::RollingBack { .. } => true,
        Stage::Ended { outcome, .. } => match outcome {
            RunOutcome::ValidatedWithoutPersistence
            | RunOutcome::ValidatedAwaitingPersistence
            | RunOutcome::RollbackIncomplete { .. }
            | RunOutcome::Aborted { .. } => true,
            // Only an adoption can be reverted. If anything else changed the template, new pods would keep the values.
            RunOutcome::Persisted => run.adoption.is_some(),
            RunOutcome::RolledBack { .. } | RunOutcome::Superseded { .. } => false,
        },
    }
}
