//! The record of a workload: an append-only journal, and the state replayed from it.
//!
//! kapr can be killed at any point of a run, and another process must then be able to finish or undo that run. Entries
//! are therefore written ahead of the actions that they describe, and resuming a run is a replay. For example, `taken`
//! stores the old values of a step's pods before any of them is patched, so after a crash the record covers every pod
//! that may have been touched. `store/` does the I/O.
//!
//! # Stages
//!
//! The stage of a run is not stored. It is derived by replaying the entries, which this table lists by their stored
//! names:
//!
//! | entry | written when | stage afterwards |
//! |---|---|---|
//! | `runStarted` | a run starts | Stepping |
//! | `taken` | pods are selected, with their baselines and restart counts | Stepping, or still `RollingBack` |
//! | `atTarget` | the step is full, its pods are Ready, and skipped pods are restored | Pausing |
//! | `analyzing`, `looked` | the pause has elapsed; a measurement has arrived | Analyzing |
//! | `approved` | `resume` grants a pending approval; the pause and analysis checks then repeat | Pausing |
//! | `passed` | the pause or the analysis has passed | Stepping, next step |
//! | `leftAlone` | a pod is skipped, evicted, or changed by another client | unchanged |
//! | `persisting`, `adopt` | the values are to be kept by a policy, or in the template | Persisting |
//! | `adopting`, `templateRestored` | a template change is planned, with the old values and strategy; it has been reverted | unchanged |
//! | `startup` | the startup check enters a phase | Persisting if the run had ended, otherwise unchanged |
//! | `trialPodRequested`, `trialPodDeleted` | a trial pod may exist from now on; it is gone | unchanged |
//! | `persisted` | a command sees that a policy has written the template | Ended |
//! | `persistenceCleared`, `persistenceRestored` | a dry run confirms that a policy is removed, or reinstalled | unchanged |
//! | `rollbackStarted`, `denied` | the run fails, or on `rollback` or `abort` | `RollingBack` |
//! | `stopped` | a signal, timeout, takeover, lost permission or inconclusive analysis, with no patch request in flight | unchanged |
//! | `stopped` with `AwaitingApproval` | with `--pause manual` or after throttling, in place of `passed` until the step is approved | Pausing |
//! | `resumed` | a process resumes the run; clears takeover requests | unchanged |
//! | `reconfirmed` | a person confirms a run again, after someone has raised a value in the template | unchanged |
//! | `forced` | `adopt --force` overrides a hazard | unchanged |
//! | `valuesKept` | a rollback finds that lowering a value is dangerous, before it lowers any | unchanged |
//! | `queriesCorrected` | a repeated `rollout` has other custom queries of the same names | unchanged |
//! | `wish` | another process asks the lease holder to make way for its revision | unchanged |
//! | `allowed` | `allow` removes a revision from the deny-list | unchanged |
//! | `ended` | the run has an outcome; in a rollback, once no lost patch can still apply | Ended |

pub mod adoption;
mod compacted;
mod decreases;
mod entry;
mod format;
mod generations;
mod judgement;
mod persistence;
mod pod;
mod queries;
mod rescue;
mod run;
mod settings;
mod snapshot;
mod startup;
mod step;
mod takeover;
mod task;

use std::collections::BTreeMap;

use jiff::Timestamp;

pub use self::compacted::{Acceptance, CompactedHistory, Denial, Persistence};
pub(crate) use self::compacted::{RunSummary, outcome_name};
pub use decreases::{Confirmed, KeptValue};
pub use entry::{Append, Entry, Reference, RunStarted};
pub(crate) use entry::{ExclusionReason, FLAGS_ORIGIN, GIT_ORIGIN, Generations, SelectedPod};
pub use judgement::{Harm, Judgement, Nature, Override};
pub use pod::PodDisposition;
pub(crate) use pod::RecordedPod;
pub use rescue::{OomKill, Pace, Rescue, UnwellPods};
pub(crate) use run::most_frequent;
pub use run::{Run, Stage};
pub(crate) use step::{Approval, StepRecord};
pub(crate) use takeover::Takeover;
pub use task::RunTask;

use self::snapshot::RunSnapshot;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::workload::WorkloadView;
use crate::core::model::workload::template_revision::{self, TemplateRevision};
use crate::core::record::standing::timeline::HoldCause;

use super::run::cause::Cause;
use super::run::outcome::RunOutcome;
use super::run::policy::Policy;
use super::startup::StartupCheck;
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::ContainerResources;

/// The newest record format that this version reads; newer ones are rejected. Each append uses the oldest format that
/// can represent it.
pub const SCHEMA: u32 = 15;

/// The number of finished runs that the record retains.
pub(crate) const RETAINED_RUNS: usize = 10;

/// A workload's record, replayed from its entries.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Record {
    pub compacted: CompactedHistory,
    /// The last run, finished or not. It is compacted when the next one starts.
    pub run: Option<Run>,
    /// A request to supersede the run: the new revision, and the operator (`user@host`) who requested it.
    pub supersede_request: Option<(Revision, String)>,
    /// The stored record contains passwords or tokens from an earlier version. They are redacted on load and removed by
    /// the next full rewrite.
    pub had_secrets: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum JournalError {
    #[error("the record was written by a newer kubectl-kapr (schema {0}, this one reads {SCHEMA}): use that version")]
    NewerSchema(u32),
    #[error("the record is inconsistent: entry {entry:?} appears {state}")]
    Inconsistent { entry: &'static str, state: String },
}

impl Record {
    /// Whether a run of exactly these values is denied.
    pub(crate) fn denies(&self, values: &ContainerResources) -> bool {
        self.compacted.denied.values().any(|denial| denial.target == *values)
    }

    /// Replays appends in the order they were written.
    pub fn replay(
        mut compacted: CompactedHistory,
        appends: impl IntoIterator<Item = Append>,
    ) -> Result<Self, JournalError> {
        let run = compacted.last_run.take().map(|snapshot| snapshot.into_run()).transpose()?;
        let record = Self { compacted, run, supersede_request: None, had_secrets: false };
        let mut record = appends.into_iter().try_fold(record, Self::append)?;
        record.redact_secrets();
        Ok(record)
    }

    fn redact_secrets(&mut self) {
        let compacted = self.compacted.runs.iter_mut().map(|run| &mut run.started);
        for started in compacted.chain(self.run.as_mut().map(|run| &mut run.started)) {
            let policy = started.policy.for_record();
            self.had_secrets |= policy != started.policy;
            started.policy = policy;
        }
    }

    /// Applies one more write.
    pub fn append(mut self, append: Append) -> Result<Self, JournalError> {
        if append.schema > SCHEMA {
            return Err(JournalError::NewerSchema(append.schema));
        }
        for entry in append.entries {
            self = self.apply_entry(entry, append.at, &append.by)?;
        }
        if let Some(run) = &mut self.run {
            run.last_entry_at = append.at;
        }
        Ok(self)
    }

    /// The unfinished run, if there is one.
    pub fn active(&self) -> Option<&Run> {
        self.run.as_ref().filter(|run| !run.is_ended())
    }

    /// The unfinished run, unless it has passed and is only being persisted. A run that supersedes it takes its values back.
    pub(crate) fn unpassed(&self) -> Option<&Run> {
        self.active().filter(|run| !run.has_passed())
    }

    /// The last validated run that the record still retains. `core::record::standing` tells whether its values still stand.
    pub fn validated(&self) -> Option<&RunStarted> {
        let last = self.run.as_ref().filter(|run| run.is_validated()).map(|run| &run.started);
        last.or_else(|| self.compacted.runs.iter().rfind(|run| run.is_validated()).map(|run| &run.started))
    }

    /// Every run in the record, oldest first. An unfinished run is summarized as of `now`.
    pub fn summaries(&self, now: Timestamp) -> Vec<RunSummary> {
        let last = self.run.as_ref().map(|run| run.summary(self.next_run_number(), now));
        self.compacted.runs.iter().cloned().chain(last).collect()
    }

    /// Like [`Self::summaries`], for callers that do not need the end of an unfinished run.
    pub(crate) fn all_runs(&self) -> Vec<RunSummary> {
        self.summaries(self.run.as_ref().map_or(Timestamp::UNIX_EPOCH, |run| run.last_entry_at))
    }

    pub(crate) fn summary_of(&self, run: u32) -> Option<RunSummary> {
        self.all_runs().into_iter().rfind(|summary| summary.started.run == run)
    }

    /// Whether any run has or requests a startup check, or any revision was denied by one.
    fn has_startup_check(&self) -> bool {
        self.policies().any(|policy| policy.verify_startup.is_some())
            || self.run.as_ref().is_some_and(|run| run.startup.is_some())
            || self.compacted.runs.iter().any(|run| run.startup.is_some())
            || self.compacted.denied.values().any(|denial| matches!(denial.cause, Cause::StartupFailed(_)))
    }

    /// Whether the stored timelines have the hold of one, or may get it when the next run starts.
    fn has_overruled_proposals(&self) -> bool {
        let mut holds = self.compacted.timelines.iter().flat_map(|timeline| &timeline.holds);
        holds.any(|hold| hold.cause == HoldCause::OverruledProposal)
            || self.compacted.runs.iter().any(|run| !run.started.overruled.is_empty())
    }

    /// Whether a hazard has ended a run, or has limited its rollback.
    fn has_hazards(&self) -> bool {
        let is_hazard = |cause: Option<&Cause>| matches!(cause, Some(Cause::UnsafeDecrease { .. }));
        let of_last_run = self.run.as_ref().is_some_and(|run| {
            let cause = if let Stage::RollingBack { cause, .. } = &run.stage {
                Some(cause)
            } else {
                run.outcome().and_then(RunOutcome::cause)
            };
            is_hazard(cause) || !run.started.kept.is_empty()
        });
        of_last_run
            || self.compacted.runs.iter().any(|run| is_hazard(run.outcome.cause()) || !run.started.kept.is_empty())
    }

    fn has_judged_runs(&self) -> bool {
        let compacted = self.compacted.runs.iter().map(|run| &run.started);
        compacted.chain(self.run.as_ref().map(|run| &run.started)).any(RunStarted::needs_judging_reader)
    }

    fn has_undone_edits(&self) -> bool {
        self.run.as_ref().is_some_and(|run| !run.undone_edits.is_empty())
            || self.compacted.runs.iter().any(|run| !run.undone_edits.is_empty())
    }

    /// The workload's revisions for the next run to record.
    pub(crate) fn new_revisions_of(&self, workload: &WorkloadView) -> Vec<TemplateRevision> {
        let revisions = workload.revisions.as_deref().unwrap_or_default();
        let first = self.run.as_ref().and_then(|run| run.started.template_revisions.last());
        template_revision::to_record(revisions, first.map(|revision| revision.number))
    }

    /// The start of a next run that has no preflight and no steps.
    pub(crate) fn start_of(
        &self,
        task: RunTask,
        workload: &WorkloadView,
        values: &Recommendation,
        origin: String,
    ) -> RunStarted {
        let target = values.containers().clone();
        let mut template = workload.template.clone();
        template.retain(|name, _| target.contains_key(name));

        RunStarted {
            run: self.next_run_number(),
            task,
            revision: Revision::of(values),
            workload_uid: workload.uid.clone(),
            target,
            template,
            template_revisions: self.new_revisions_of(workload),
            policy: Policy::default(),
            eligible: usize::try_from(workload.replicas).unwrap_or(usize::MAX),
            reason: None,
            origin,
            supersedes: None,
            reference: None,
            metrics: None,
            not_checked: Vec::new(),
            history: Vec::new(),
            has_pod_level_resources: !workload.pod_level.is_empty(),
            restarting: [].into(),
            crash_looping: [].into(),
            rescue: None,
            overruled: [].into(),
            not_admitted: None,
            limits_fit_usage: false,
            confirmed: None,
            judgement: Judgement::default(),
            keeps_superseded: false,
            kept: Vec::new(),
            replaced_queries: Vec::new(),
            contested_nodes: [].into(),
            resized_by_hand: ContainerResources::new(),
            unwell_pods: UnwellPods::Skipped,
            job: None,
            known_rollback: None,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }

    /// The last run that a person has rolled back.
    pub(crate) fn last_requested_rollback(&self) -> Option<RunSummary> {
        self.all_runs().into_iter().rfind(|run| matches!(run.outcome.cause(), Some(Cause::Requested { .. })))
    }

    /// The policies of all runs.
    fn policies(&self) -> impl Iterator<Item = &Policy> {
        let compacted = self.compacted.runs.iter().map(|run| &run.started.policy);
        compacted.chain(self.run.as_ref().map(|run| &run.started.policy))
    }

    pub(crate) fn next_run_number(&self) -> u32 {
        let last = self.compacted.runs.iter().map(|run| run.started.run).max().unwrap_or(0);
        self.run.as_ref().map_or(last, |run| run.started.run.max(last)).saturating_add(1)
    }

    pub fn denial(&self, revision: &Revision) -> Option<&Denial> {
        self.compacted.denied.get(revision.full())
    }

    /// The history that run `next_run` starts from if it supersedes nothing: the last run is reduced to its summary.
    pub fn compact(&self, next_run: u32, at: Timestamp) -> CompactedHistory {
        let mut compacted = self.compacted.clone();
        compacted.runs.extend(self.run.as_ref().map(|run| run.summary(next_run, at)));
        compacted.trim();
        compacted
    }

    /// The whole record as one value, including its run. A superseding run starts from it, and a deleted record is
    /// rewritten from it.
    pub(crate) fn snapshot(&self) -> CompactedHistory {
        CompactedHistory {
            last_run: self.run.as_ref().map(|run| Box::new(RunSnapshot::of(run))),
            ..self.compacted.clone()
        }
    }

    fn apply_entry(mut self, entry: Entry, at: Timestamp, by: &str) -> Result<Self, JournalError> {
        match entry {
            Entry::RunStarted(started) => return self.start(*started, at, by),
            Entry::Denied { revision, cause } => {
                // Run numbers start at 1, so 0 means that the record has no run.
                let (run, target) = self
                    .run
                    .as_ref()
                    .map_or((0, ContainerResources::new()), |run| (run.started.run, run.started.target.clone()));
                let denial = Denial { run, at, by: by.to_owned(), cause, target };
                self.compacted.denied.insert(revision.full().to_owned(), denial);
            }
            Entry::Allowed { revision, amounts } => self.apply_allowed(&revision, amounts.as_ref()),
            Entry::Accepted { values, symptoms } => self.compacted.accept(&values, &symptoms, at),
            Entry::SupersedeRequested { revision } => self.supersede_request = Some((revision, by.to_owned())),
            Entry::Persisted { revision } => self.apply_persisted(&revision, at),
            Entry::PersistenceCleared => self.apply_persistence_cleared(),
            Entry::PersistenceRestored => self.apply_persistence_restored(),
            entry @ (Entry::PodsSelected { .. }
            | Entry::AtTarget { .. }
            | Entry::Analyzing { .. }
            | Entry::Measured { .. }
            | Entry::Approved { .. }
            | Entry::Passed { .. }
            | Entry::Persisting
            | Entry::Adopt { .. }
            | Entry::Adopting(_)
            | Entry::TemplateRestored { .. }
            | Entry::Startup { .. }
            | Entry::StartupSkipped { .. }
            | Entry::TrialPodRequested
            | Entry::TrialPodDeleted
            | Entry::OomKilled { .. }
            | Entry::PodsExcluded { .. }
            | Entry::RollbackStarted { .. }
            | Entry::EditsUndone(_)
            | Entry::Reconfirmed { .. }
            | Entry::Forced { .. }
            | Entry::ValuesKept { .. }
            | Entry::QueriesCorrected { .. }
            | Entry::Resumed
            | Entry::Stopped(_)
            | Entry::Ended { .. }) => {
                let Some(run) = &mut self.run else {
                    return Err(JournalError::Inconsistent { entry: entry.name(), state: "before any run".to_owned() });
                };
                if matches!(entry, Entry::Resumed | Entry::Stopped(_) | Entry::Ended { .. }) {
                    self.supersede_request = None;
                }
                let ends_awaiting_persistence =
                    matches!(&entry, Entry::Ended { ending: RunOutcome::ValidatedAwaitingPersistence, .. });
                let lacks_persistence = ends_awaiting_persistence && self.compacted.persistence.is_none();
                if matches!(entry, Entry::Persisting) || lacks_persistence {
                    self.compacted.persistence = Some(Persistence::pending(&run.started, at));
                }
                run.record_takeover(&entry, at, by);
                run.apply(entry, at)?;
            }
        }
        Ok(self)
    }

    fn apply_allowed(&mut self, revision: &Revision, amounts: Option<&ContainerResources>) {
        let was_denied = self.compacted.denied.remove(revision.full()).is_some();
        let retained = self.all_runs().into_iter().filter(|run| run.started.revision == *revision);
        let retained = retained.filter(|run| run.may_be_withdrawn() || run.leaves_values());
        let mut runs = retained.map(|run| run.started.run).collect::<Vec<_>>();
        // `rollback --from git` allows the values as it begins.
        let is_being_undone =
            |run: &&Run| matches!(run.stage, Stage::RollingBack { cause: Cause::Requested { .. }, .. });
        runs.extend(
            self.run
                .iter()
                .filter(is_being_undone)
                .filter(|run| run.started.revision == *revision)
                .map(|run| run.started.run),
        );
        runs.extend(self.compacted.timelines.runs().filter(|run| run.revision == *revision).map(|run| run.number));
        if runs.is_empty() && !was_denied {
            self.compacted.allowed_releases.insert(revision.clone());
        }
        for run in runs {
            self.compacted.allowed_runs.insert(run);
            self.compacted.allowed_amounts.extend(amounts.map(|amounts| (run, amounts.clone())));
        }
    }

    /// Applies `RunStarted`: compacts the last run and, if it is superseded, inherits its adoption, to release the hold.
    /// Unless that run has passed, the new one also inherits its pods and targets.
    fn start(mut self, started: RunStarted, at: Timestamp, by: &str) -> Result<Self, JournalError> {
        let mut pods = BTreeMap::new();
        let (mut superseded_targets, mut adoption) = (Vec::new(), None);
        let has_trial_pod = self.run.as_ref().is_some_and(|old| old.has_trial_pod);
        // A superseding run keeps `removed_persistence`, because it rolls back to the state before both runs.
        if started.supersedes.is_none() {
            self.compacted.removed_persistence = None;
        }
        if let Some(old) = self.run.take() {
            if !old.is_ended() && started.supersedes != Some(old.started.run) {
                let state = format!("while run {} was not finished", old.started.run);
                return Err(JournalError::Inconsistent { entry: "runStarted", state });
            }
            let mut summary = old.summary(started.run, at);
            if started.supersedes == Some(old.started.run) {
                adoption.clone_from(&old.adoption);
            }
            if started.keeps_superseded {
                summary.outcome = old.outcome_if_kept();
            } else if started.supersedes == Some(old.started.run) {
                superseded_targets.clone_from(&old.superseded_targets);
                superseded_targets.push(old.started.target.clone());
                // The new run evaluates foreign pods afresh, like any other pod.
                pods.clone_from(&old.pods);
                pods.retain(|_, recorded| recorded.disposition != PodDisposition::Foreign);
                for recorded in pods.values_mut() {
                    (recorded.disposition, recorded.is_from_adoption) = (PodDisposition::Superseded, false);
                    let replaced = recorded.keep_increases(&started.resized_by_hand);
                    if !replaced.is_empty() && !superseded_targets.contains(&replaced) {
                        superseded_targets.push(replaced);
                    }
                }
            }
            self.compacted.runs.push(summary);
            self.compacted.trim();
        }
        self.supersede_request = None;
        self.run = Some(Run {
            startup: started.policy.verify_startup.map(|mode| StartupCheck::Pending { mode }),
            has_trial_pod,
            was_adopted: false,
            unrestored_template: ContainerResources::new(),
            started,
            at,
            by: by.to_owned(),
            takeovers: Vec::new(),
            pods,
            superseded_targets,
            stage: Stage::Stepping { step: 0 },
            steps: Vec::new(),
            stopped: None,
            resumed: None,
            last_entry_at: at,
            first_ended: None,
            analysis: None,
            adoption,
            preempted: Vec::new(),
            keeps_validation: false,
            undone_edits: ContainerResources::new(),
        });
        Ok(self)
    }
}

#[cfg(test)]
mod tests;
