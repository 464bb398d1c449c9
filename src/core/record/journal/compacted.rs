//! The compacted part of a record: summaries of finished runs, the deny-list and the persistence state.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::RETAINED_RUNS;
use super::entry::RunStarted;
use super::snapshot::RunSnapshot;
use super::step::StepRecord;
use super::takeover::Takeover;
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::{ContainerResources, Setting, Slot};
use crate::core::model::symptom::Symptom;
use crate::core::record::persist::Persist;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::runs_with_validated_values;
use crate::core::record::standing::timeline::ValueTimelines;
use crate::core::record::startup::StartupCheck;

/// The summary of a finished run.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RunSummary {
    pub started: RunStarted,
    /// When the run started.
    pub at: Timestamp,
    /// Who started it.
    pub by: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub takeovers: Vec<Takeover>,
    pub ended: Timestamp,
    /// When the run first ended, if `adopt` or `rollback` reopened it later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_ended: Option<Timestamp>,
    #[serde(rename = "ending")]
    pub outcome: RunOutcome,
    /// The names of pods that a rollback did not restore.
    pub not_restored: Vec<Box<str>>,
    pub steps: Vec<StepRecord>,
    /// Distinct baselines and how many pods had each.
    #[serde(rename = "before")]
    pub baselines: Vec<(ContainerResources, usize)>,
    /// Pods preempted for this run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub preempted: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub startup: Option<StartupCheck>,
    /// See [`Run::keeps_validation`](super::Run::keeps_validation).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_validation: bool,
    /// See [`Run::undone_edits`](super::Run::undone_edits).
    #[serde(default, skip_serializing_if = "ContainerResources::is_empty")]
    pub undone_edits: ContainerResources,
}

impl RunSummary {
    /// Without those that have passed at once, because they added no pod.
    pub(crate) fn nonempty_steps(&self) -> impl Iterator<Item = &StepRecord> {
        let mut covered = 0;
        self.steps.iter().filter(move |step| {
            let adds_pods = step.pods > covered;
            covered = covered.max(step.pods);
            adds_pods || step.passed.is_none() || !step.measurements.is_empty()
        })
    }

    /// Whether every step has passed, and nothing has undone that.
    pub(crate) const fn is_validated(&self) -> bool {
        self.keeps_validation || self.outcome.is_validated()
    }

    /// Whether a user has rolled it back, or may have reverted its values in git.
    pub(crate) fn may_be_withdrawn(&self) -> bool {
        self.is_validated() || matches!(self.outcome.cause(), Some(Cause::Requested { .. }))
    }

    /// Whether the pods keep its values after its end.
    pub(crate) const fn leaves_values(&self) -> bool {
        self.outcome.is_validated() || matches!(self.outcome, RunOutcome::Aborted { .. })
    }

    /// Whether the template had this amount before it, and still had it afterwards.
    pub(crate) fn has_left_in_template(&self, slot: &Slot, amount: u64) -> bool {
        // A template that had the target of a failed run needs its undo.
        let is_unpersisted_rollout = self.started.task.is_rollout() && self.outcome != RunOutcome::Persisted;
        let has_other_target = self.started.target.amount(slot) != Some(amount);
        let leaves_template =
            self.outcome == RunOutcome::ValidatedWithoutPersistence || is_unpersisted_rollout && has_other_target;
        leaves_template && self.started.template.given(slot) == Some(amount)
    }

    /// What its pods had before it. The template stands in if it has selected none.
    pub(crate) fn values_before(&self) -> impl Iterator<Item = &ContainerResources> {
        let stand_in = self.started.task.before().unwrap_or(&self.started.template);
        let template = self.baselines.is_empty().then_some(stand_in);
        self.baselines.iter().map(|(baseline, _)| baseline).chain(template)
    }

    /// Whether its values were in force as a whole, so that they may have been committed.
    pub(crate) fn has_passed(&self) -> bool {
        self.validated_at().is_some() || self.started.task.before().is_some()
    }

    /// Whether a user has rolled it back after it had passed.
    pub(crate) fn is_taken_back(&self) -> bool {
        self.has_passed() && matches!(self.outcome.cause(), Some(Cause::Requested { .. }))
    }

    /// When the last step passed, if it did.
    pub(crate) fn validated_at(&self) -> Option<Timestamp> {
        let step_count = self.started.policy.steps.shares().len();
        self.steps.iter().find(|step| step.step + 1 == step_count)?.passed
    }

    pub(crate) fn has_measured(&self, evaluator: &str) -> bool {
        self.steps.iter().flat_map(|step| &step.measurements).any(|measurement| measurement.evaluator == evaluator)
    }
}

/// A denied revision, with the run and the cause that denied it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Denial {
    pub run: u32,
    pub at: Timestamp,
    pub by: String,
    pub cause: Cause,
    pub target: ContainerResources,
}

/// `allow` has accepted the symptoms of a value.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Acceptance {
    pub slot: Slot,
    pub amount: u64,
    pub at: Timestamp,
    /// `None` for every kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symptom: Option<Symptom>,
}

/// The compacted history of a record, stored as one value next to the entries.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CompactedHistory {
    /// Oldest first: those that have last validated a value, and the last `RETAINED_RUNS`.
    pub runs: Vec<RunSummary>,
    /// What the runs before the last `RETAINED_RUNS` say about each value.
    #[serde(default, skip_serializing_if = "ValueTimelines::is_empty")]
    pub timelines: ValueTimelines,
    /// By full revision hash.
    pub denied: BTreeMap<String, Denial>,
    /// The runs whose values `allow` has lifted, although they were rolled back by hand or reverted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub allowed_runs: BTreeSet<u32>,
    /// For each of those, the amounts that were in force at that time.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub allowed_amounts: BTreeMap<u32, ContainerResources>,
    /// The cuts by releases whose holds `allow` has lifted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub allowed_releases: BTreeSet<Revision>,
    /// The last one of each value and kind of symptom, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accepted: Vec<Acceptance>,
    /// The run whose values admission policies persist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persistence: Option<Persistence>,
    /// The pending persistence that the last run removed. Rolling that run back restores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "displaced")]
    pub removed_persistence: Option<Persistence>,
    /// A snapshot of the last run, finished or not, whose entries were compacted. Set only in stored form: replay takes
    /// it and starts from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "unfinished")]
    pub last_run: Option<Box<RunSnapshot>>,
}

/// The admission policies that may be active. Recorded before any is created.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Persistence {
    pub run: u32,
    pub revision: Revision,
    pub mode: Persist,
    pub since: Timestamp,
    /// When the pod template was first observed with the values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persisted: Option<Timestamp>,
}

impl CompactedHistory {
    /// No `symptoms` stand for every kind. Other kinds that were accepted for the same amounts remain so.
    pub(super) fn accept(&mut self, values: &ContainerResources, symptoms: &[Symptom], at: Timestamp) {
        let kinds = if symptoms.is_empty() { vec![None] } else { symptoms.iter().copied().map(Some).collect() };
        for Setting { slot, amount } in values.settings() {
            let is_replaced = |earlier: &Acceptance| {
                earlier.amount != amount || symptoms.is_empty() || kinds.contains(&earlier.symptom)
            };
            self.accepted.retain(|earlier| earlier.slot != slot || !is_replaced(earlier));
            self.accepted.extend(kinds.iter().map(|&symptom| Acceptance { slot: slot.clone(), amount, at, symptom }));
        }
    }

    /// Folds the oldest runs beyond `RETAINED_RUNS` into the timelines, and drops them unless their values may stand.
    pub(super) fn trim(&mut self) {
        let validating = runs_with_validated_values(&self.runs);
        let denied_runs = self.denied.values().map(|denial| denial.run).collect();
        let recent = self.runs.split_off(self.runs.len().saturating_sub(RETAINED_RUNS));
        for run in &mut self.runs {
            self.timelines.compact(run, &denied_runs);
            for measurement in run.steps.iter_mut().flat_map(|step| &mut step.measurements) {
                measurement.pods.clear();
            }
        }
        self.runs.retain(|run| validating.contains(&run.started.run));
        self.runs.extend(recent);
        let mut known = self.runs.iter().map(|run| run.started.run).collect::<BTreeSet<_>>();
        known.extend(self.timelines.runs().map(|run| run.number));
        self.allowed_runs.retain(|run| known.contains(run));
        self.allowed_amounts.retain(|run, _| known.contains(run));
    }
}

/// The outcome's name, as in the record.
pub(crate) const fn outcome_name(outcome: &RunOutcome) -> &'static str {
    match outcome {
        RunOutcome::ValidatedWithoutPersistence => "ValidatedWithoutPersistence",
        RunOutcome::ValidatedAwaitingPersistence => "ValidatedAwaitingPersistence",
        RunOutcome::Persisted => "Persisted",
        RunOutcome::RolledBack { .. } => "RolledBack",
        RunOutcome::RollbackIncomplete { .. } => "RollbackIncomplete",
        RunOutcome::Aborted { .. } => "Aborted",
        RunOutcome::Superseded { .. } => "Superseded",
    }
}
