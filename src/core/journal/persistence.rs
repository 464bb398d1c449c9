//! Persistence state in the record, which outlives the run that created it.

use jiff::Timestamp;

use super::Record;
use super::compacted::{Persistence, RunSummary};
use super::entry::{Entry, RunStarted};
use super::run::Stage;
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::core::model::revision::Revision;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::persist::{Persist, PersistRequest};
use crate::core::rollout::types::outcome::RunOutcome;

impl Persistence {
    pub(super) fn begun(run: &RunStarted, since: Timestamp) -> Self {
        Self { run: run.run, revision: run.revision.clone(), mode: run.policy.persist, since, persisted: None }
    }

    /// Whether the values are not in the pod template yet.
    pub const fn is_pending(&self) -> bool {
        self.persisted.is_none()
    }
}

impl Record {
    /// The `Persisted` entry to write if the workload's template now has a validated revision, regardless of who
    /// installed the policy.
    pub fn persisted_entry(&self, workload: &WorkloadView) -> Option<Entry> {
        let carries = workload.revision_annotation.as_deref()?;
        // An active run records its own state.
        if self.active().is_some() {
            return None;
        }
        let run = self.finished().find(|(run, _)| run.revision.short() == carries)?;
        let has = |(name, wanted): (&String, &Resources)| {
            workload.template.get(name).is_some_and(|block| wanted.changes_from(block).is_empty())
        };
        let (started, ending) = run;
        (may_be_persisted(ending) && started.target.iter().all(has))
            .then(|| Entry::Persisted { revision: started.revision.clone() })
    }

    /// Finished runs, newest first.
    fn finished(&self) -> impl Iterator<Item = (&RunStarted, &RunOutcome)> {
        let last = self.run.as_ref().and_then(|run| match &run.stage {
            Stage::Ended { outcome, .. } => Some((&run.started, outcome)),
            Stage::Stepping { .. }
            | Stage::Pausing { .. }
            | Stage::Analyzing { .. }
            | Stage::Persisting { .. }
            | Stage::RollingBack { .. } => None,
        });
        last.into_iter().chain(self.compacted.runs.iter().rev().map(|run| (&run.started, &run.outcome)))
    }

    /// The values that finished runs may have left on pods, with their run numbers, newest first.
    pub fn left_on_pods(&self) -> Vec<(u32, ContainerResources)> {
        let leaves = |ending: &RunOutcome| match ending {
            RunOutcome::ValidatedWithoutPersistence
            | RunOutcome::ValidatedAwaitingPersistence
            | RunOutcome::Persisted
            | RunOutcome::Aborted { .. } => true,
            RunOutcome::RolledBack { .. } | RunOutcome::RollbackIncomplete { .. } | RunOutcome::Superseded { .. } => {
                false
            }
        };
        self.finished().filter(|(_, ending)| leaves(ending)).map(|(run, _)| (run.run, run.target.clone())).collect()
    }

    /// The aborted run that set one of these values, unless another run has validated it.
    pub fn unvalidated_run(&self, values: &ContainerResources) -> Option<u32> {
        let of = |block: &ContainerResources, name: &String, key: ResourceKey| {
            block.get(name).and_then(|block| block.get(key))
        };
        let brought_by = |name: &String, key: ResourceKey, value: u64| {
            let names = |target: &ContainerResources| of(target, name, key) == Some(value);
            if self.finished().any(|(run, ending)| ending.is_validated() && names(&run.target)) {
                return None;
            }
            let brought = |run: &&RunSummary| {
                let changed = run.baselines.iter().any(|(before, _)| of(before, name, key) != Some(value));
                matches!(run.outcome, RunOutcome::Aborted { .. }) && names(&run.started.target) && changed
            };
            self.compacted.runs.iter().rev().find(brought).map(|run| run.started.run)
        };
        values.iter().find_map(|(name, block)| block.present().find_map(|(key, value)| brought_by(name, key, value)))
    }

    /// The values that an admission policy sets on new pods, overriding the template.
    pub fn new_pod_overrides(&self) -> Option<&ContainerResources> {
        let known =
            self.compacted.persistence.as_ref().filter(|known| known.is_pending() && known.mode == Persist::Pods)?;
        self.finished().find(|(run, _)| run.run == known.run).map(|(run, _)| &run.target)
    }

    pub(super) fn apply_persisted(&mut self, revision: &Revision, at: Timestamp) {
        let Some(run) = self.finished().find(|(run, _)| run.revision == *revision).map(|(run, _)| run.clone()) else {
            return;
        };
        let known = self.compacted.persistence.take().filter(|known| known.run == run.run);
        let mut known = known.unwrap_or_else(|| Persistence::begun(&run, at));
        known.persisted.get_or_insert(at);
        self.compacted.persistence = Some(known);
        self.update_outcome(run.run, &RunOutcome::Persisted);
    }

    pub(super) fn apply_cleared(&mut self) {
        if let Some(known) = self.compacted.persistence.take().filter(Persistence::is_pending) {
            if self.is_of_earlier_run(&known) {
                self.compacted.removed_persistence = Some(known.clone());
            }
            self.update_outcome(known.run, &RunOutcome::ValidatedWithoutPersistence);
        }
    }

    pub(super) fn apply_restored(&mut self) {
        if let Some(known) = self.compacted.removed_persistence.take() {
            self.update_outcome(known.run, &RunOutcome::ValidatedAwaitingPersistence);
            self.compacted.persistence = Some(known);
        }
    }

    /// Whether this persistence belongs to a validated run before the active one. A superseded run never qualifies.
    fn is_of_earlier_run(&self, known: &Persistence) -> bool {
        let was_kept = |run: &RunSummary| run.started.run == known.run && run.outcome.is_validated();
        self.active().is_some() && self.compacted.runs.iter().any(was_kept)
    }

    /// Whether the active run must remove pending policies before it continues. `undoes` is set if a rollback follows.
    pub fn must_clear_policies(&self, undoes: bool) -> bool {
        let waiting = self.compacted.persistence.as_ref().filter(|known| known.is_pending());
        let (Some(run), Some(known)) = (self.active(), waiting) else { return false };
        match run.stage {
            // A policy would modify the template concurrently with the adoption.
            Stage::Persisting { .. } => undoes || run.adoption.is_some(),
            Stage::RollingBack { .. } => !self.is_of_earlier_run(known),
            Stage::Stepping { .. } | Stage::Pausing { .. } | Stage::Analyzing { .. } => !undoes,
            Stage::Ended { .. } => false,
        }
    }

    /// The request that reinstalls an earlier run's policy if the current run is rolled back.
    pub fn earlier_persist_request(&self, workload: &WorkloadRef) -> Option<PersistRequest> {
        let waits = |known: &&Persistence| known.is_pending() && self.is_of_earlier_run(known);
        let known =
            self.compacted.removed_persistence.as_ref().or(self.compacted.persistence.as_ref().filter(waits))?;
        let run = self.compacted.runs.iter().find(|run| run.started.run == known.run)?;
        let before = run.baselines.iter().map(|(block, _)| block.clone()).collect::<Vec<_>>();
        Some(PersistRequest { mode: known.mode, ..PersistRequest::of(workload, &run.started, &run.by, &before) })
    }

    /// Updates the outcome of a validated run when its persistence state changes.
    fn update_outcome(&mut self, run: u32, now: &RunOutcome) {
        let change = |outcome: &mut RunOutcome| {
            if may_be_persisted(outcome) {
                outcome.clone_from(now);
            }
        };
        if let Some(last) = self.run.as_mut().filter(|last| last.started.run == run)
            && let Stage::Ended { outcome, .. } = &mut last.stage
        {
            change(outcome);
        }
        self.compacted.runs.iter_mut().filter(|one| one.started.run == run).for_each(|one| change(&mut one.outcome));
    }
}

/// Whether the run is validated and may still be persisted.
fn may_be_persisted(ending: &RunOutcome) -> bool {
    matches!(ending, RunOutcome::ValidatedWithoutPersistence | RunOutcome::ValidatedAwaitingPersistence)
}

#[cfg(test)]
mod tests;
