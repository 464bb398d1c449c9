//! Persistence state in the record, which outlives the run that created it.

use jiff::Timestamp;

use super::Record;
use super::compacted::{Persistence, RunSummary};
use super::entry::{Entry, RunStarted};
use super::run::Stage;
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::record::persist::{Persist, PersistRequest};
use crate::core::record::run::outcome::RunOutcome;

impl Persistence {
    pub(super) fn pending(run: &RunStarted, since: Timestamp) -> Self {
        Self { run: run.run, revision: run.revision.clone(), mode: run.policy.persist, since, persisted: None }
    }

    /// Whether the values are not in the pod template yet.
    pub(crate) const fn is_pending(&self) -> bool {
        self.persisted.is_none()
    }
}

impl Record {
    /// The `Persisted` entry to write if the template now has a validated run's revision annotation and values. The
    /// admission policy that set them need not have been installed by kapr.
    pub(crate) fn persisted_entry(&self, workload: &WorkloadView) -> Option<Entry> {
        let annotated_revision = workload.revision_annotation.as_deref()?;
        // An active run records its own state.
        if self.active().is_some() {
            return None;
        }
        let (started, outcome) = self.finished().find(|(run, _)| run.revision.short() == annotated_revision)?;
        (may_be_persisted(outcome) && workload.template.gives_all(&started.template_target()))
            .then(|| Entry::Persisted { revision: started.revision.clone() })
    }

    /// With that entry, for a command that writes nothing. `None` if there is none.
    pub(crate) fn seen_persisted(&self, workload: &WorkloadView, now: Timestamp) -> Option<Self> {
        let Some(Entry::Persisted { revision }) = self.persisted_entry(workload) else { return None };
        let mut record = self.clone();
        record.apply_persisted(&revision, now);
        Some(record)
    }

    /// The persistence whose values are not in the pod template yet.
    pub(crate) fn pending_persistence(&self) -> Option<&Persistence> {
        self.compacted.persistence.as_ref().filter(|persistence| persistence.is_pending())
    }

    /// Finished runs, newest first.
    fn finished(&self) -> impl Iterator<Item = (&RunStarted, &RunOutcome)> {
        let last = self.run.as_ref().and_then(|run| Some((&run.started, run.outcome()?)));
        last.into_iter().chain(self.compacted.runs.iter().rev().map(|run| (&run.started, &run.outcome)))
    }

    /// The values that an admission policy sets on new pods, overriding the template.
    pub(crate) fn new_pod_overrides(&self) -> Option<&ContainerResources> {
        let persistence = self.pending_persistence().filter(|persistence| persistence.mode == Persist::Pods)?;
        self.finished().find(|(run, _)| run.run == persistence.run).map(|(run, _)| &run.target)
    }

    pub(super) fn apply_persisted(&mut self, revision: &Revision, at: Timestamp) {
        let Some(run) = self.finished().find(|(run, _)| run.revision == *revision).map(|(run, _)| run.clone()) else {
            return;
        };
        let persistence = self.compacted.persistence.take().filter(|persistence| persistence.run == run.run);
        let mut persistence = persistence.unwrap_or_else(|| Persistence::pending(&run, at));
        persistence.persisted.get_or_insert(at);
        self.compacted.persistence = Some(persistence);
        self.update_outcome(run.run, &RunOutcome::Persisted);
    }

    pub(super) fn apply_persistence_cleared(&mut self) {
        if let Some(persistence) = self.compacted.persistence.take().filter(Persistence::is_pending) {
            if self.is_of_earlier_run(&persistence) {
                self.compacted.removed_persistence = Some(persistence.clone());
            }
            self.update_outcome(persistence.run, &RunOutcome::ValidatedWithoutPersistence);
        }
    }

    pub(super) fn apply_persistence_restored(&mut self) {
        if let Some(persistence) = self.compacted.removed_persistence.take() {
            self.update_outcome(persistence.run, &RunOutcome::ValidatedAwaitingPersistence);
            self.compacted.persistence = Some(persistence);
        }
    }

    /// Whether a run is active and this persistence belongs to an earlier run that was validated, not superseded.
    fn is_of_earlier_run(&self, persistence: &Persistence) -> bool {
        let is_validated = |run: &RunSummary| run.started.run == persistence.run && run.outcome.is_validated();
        self.active().is_some() && self.compacted.runs.iter().any(is_validated)
    }

    /// Whether the active run must remove pending admission policies before it continues.
    pub(crate) fn must_clear_policies(&self) -> bool {
        let (Some(run), Some(persistence)) = (self.active(), self.pending_persistence()) else { return false };
        match run.stage {
            // A policy would modify the template. An adoption only suspends the run's own policy.
            Stage::Persisting { .. } => run.adoption.is_some() && self.is_of_earlier_run(persistence),
            // A rollback keeps the policy of an earlier validated run.
            Stage::RollingBack { .. } => !self.is_of_earlier_run(persistence),
            Stage::Stepping { .. } | Stage::Pausing { .. } | Stage::Analyzing { .. } => true,
            Stage::Ended { .. } => false,
        }
    }

    /// The request that reinstalls an earlier run's admission policy if the current run is rolled back.
    pub(crate) fn earlier_persist_request(&self, workload: &WorkloadRef) -> Option<PersistRequest> {
        let earlier = self.pending_persistence().filter(|persistence| self.is_of_earlier_run(persistence));
        let persistence = self.compacted.removed_persistence.as_ref().or(earlier)?;
        let run = self.compacted.runs.iter().find(|run| run.started.run == persistence.run)?;
        let mut undone = self.run.iter().flat_map(|current| current.undone_edits.settings());
        if undone.any(|value| run.started.target.has(&value)) {
            return None;
        }

        let baselines = run.baselines.iter().map(|(baseline, _)| baseline.clone()).collect::<Vec<_>>();
        Some(PersistRequest {
            mode: persistence.mode,
            ..PersistRequest::of(workload, &run.started, &run.by, &baselines)
        })
    }

    /// Sets the outcome of run number `run`, if it is validated and not persisted yet.
    fn update_outcome(&mut self, run: u32, new_outcome: &RunOutcome) {
        let change = |outcome: &mut RunOutcome| {
            if may_be_persisted(outcome) {
                outcome.clone_from(new_outcome);
            }
        };
        if let Some(last) = self.run.as_mut().filter(|last| last.started.run == run)
            && let Stage::Ended { outcome, .. } = &mut last.stage
        {
            change(outcome);
        }
        self.compacted
            .runs
            .iter_mut()
            .filter(|summary| summary.started.run == run)
            .for_each(|summary| change(&mut summary.outcome));
    }
}

/// Whether the run is validated and may still be persisted.
fn may_be_persisted(outcome: &RunOutcome) -> bool {
    matches!(outcome, RunOutcome::ValidatedWithoutPersistence | RunOutcome::ValidatedAwaitingPersistence)
}

#[cfg(test)]
mod tests;
