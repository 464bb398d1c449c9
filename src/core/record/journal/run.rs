//! The recorded state of a run, and the effect of each entry on it.

use std::borrow::Borrow;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::JournalError;
use super::compacted::RunSummary;
use super::entry::{Entry, ExclusionReason, Generations, RunStarted, SelectedPod};
use super::pod::{PodDisposition, RecordedPod};
use super::step::{Approval, StepRecord};
use super::takeover::Takeover;
use crate::core::analysis::cpu_limit::Throttling;
use crate::core::analysis::evaluator::evaluators;
use crate::core::analysis::measurement::Measurement;
use crate::core::analysis::state::AnalysisState;
use crate::core::model::pod::PodUid;
use crate::core::model::resources::ContainerResources;
use crate::core::record::journal::adoption::{AdoptionState, Preparation};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::{RunOutcome, StopReason};
use crate::core::record::startup::StartupCheck;

/// The recorded state of a run.
#[derive(Clone, PartialEq, Debug)]
pub struct Run {
    pub started: RunStarted,
    /// When the run started.
    pub at: Timestamp,
    /// The operator (`user@host`) who started it.
    pub by: String,
    /// Changes of operator, in order.
    pub takeovers: Vec<Takeover>,
    pub pods: BTreeMap<PodUid, RecordedPod>,
    /// Targets of superseded runs, which the pods may still have.
    pub superseded_targets: Vec<ContainerResources>,
    pub stage: Stage,
    pub steps: Vec<StepRecord>,
    /// Why the last process stopped, if it recorded that.
    pub stopped: Option<StopReason>,
    /// When the run was last resumed. Timeouts count from here.
    pub resumed: Option<Timestamp>,
    pub last_entry_at: Timestamp,
    /// When the run first ended, if `adopt` or `rollback` has reopened it since.
    pub first_ended: Option<Timestamp>,
    /// The state of the current step's analysis.
    pub analysis: Option<AnalysisState>,
    /// The run's completed or intended change to the pod template.
    pub adoption: Option<AdoptionState>,
    /// An adoption has finished, although a rollback may have undone it since.
    pub was_adopted: bool,
    /// The template's values from before the adoption, if they could not be restored. Otherwise empty.
    pub unrestored_template: ContainerResources,
    /// `None` without `--verify-startup`.
    pub startup: Option<StartupCheck>,
    /// A trial pod of this run, or of the one it superseded, may exist.
    pub has_trial_pod: bool,
    /// Pods preempted for this run, as `namespace/name`.
    pub preempted: Vec<String>,
    /// It was aborted after every step had passed, while its values were being persisted. A summary also has this if the
    /// run was superseded then.
    pub keeps_validation: bool,
    /// The earlier values of the same change that its rollback undoes too.
    pub undone_edits: ContainerResources,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Stage {
    /// This step is next or in progress.
    Stepping {
        step: usize,
    },
    Pausing {
        step: usize,
        since: Timestamp,
    },
    /// The pause is over and the analysis is running.
    Analyzing {
        step: usize,
        since: Timestamp,
    },
    /// Every step passed, and the values are being persisted.
    Persisting {
        since: Timestamp,
    },
    RollingBack {
        cause: Cause,
        since: Timestamp,
        /// The run was aborted: pods keep their applied values.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        #[serde(rename = "keeps")]
        is_abort: bool,
    },
    Ended {
        #[serde(rename = "ending")]
        outcome: RunOutcome,
        at: Timestamp,
        not_restored: Vec<Box<str>>,
    },
}

/// Distinct values with their counts, most frequent first.
pub(crate) fn most_frequent(
    values: impl Iterator<Item = impl Borrow<ContainerResources> + Ord>,
) -> Vec<(ContainerResources, usize)> {
    let mut counts = BTreeMap::<_, usize>::new();
    for value in values {
        *counts.entry(value).or_default() += 1;
    }
    let mut sorted = counts.into_iter().map(|(value, n)| (value.borrow().clone(), n)).collect::<Vec<_>>();
    sorted.sort_by_key(|(_, n)| Reverse(*n));
    sorted
}

impl Run {
    pub(crate) const fn is_rolling_back(&self) -> bool {
        matches!(self.stage, Stage::RollingBack { .. })
    }

    /// Whether an inconclusive analysis has left the run to the user.
    pub(crate) const fn is_inconclusive(&self) -> bool {
        matches!((&self.stage, &self.stopped), (Stage::Analyzing { .. }, Some(StopReason::Inconclusive { .. })))
    }

    pub const fn is_ended(&self) -> bool {
        matches!(self.stage, Stage::Ended { .. })
    }

    pub(crate) const fn may_hold_workload(&self) -> bool {
        !self.is_ended() && matches!(self.adoption, Some(AdoptionState::InProgress(_)))
    }

    pub(crate) fn preparation(&self) -> Option<&Preparation> {
        self.adoption.as_ref()?.preparation()
    }

    /// Whether it holds its workload, or is about to.
    pub(crate) const fn is_adopting(&self) -> bool {
        let is_requested = matches!(self.adoption, Some(AdoptionState::Requested { until: Some(_) }));
        self.may_hold_workload() || (is_requested && !self.is_ended())
    }

    /// Whether an abort has stopped only a later startup check, of values that were adopted before it.
    pub(crate) const fn keeps_adoption(&self) -> bool {
        self.keeps_validation && self.has_finished_adoption()
    }

    pub(super) const fn has_finished_adoption(&self) -> bool {
        matches!(self.adoption, Some(AdoptionState::Finished(_)))
    }

    /// How the run ended, if it has.
    pub(crate) const fn outcome(&self) -> Option<&RunOutcome> {
        if let Stage::Ended { outcome, .. } = &self.stage { Some(outcome) } else { None }
    }

    /// Whether every step has passed, and nothing has undone that.
    pub(crate) fn is_validated(&self) -> bool {
        self.keeps_validation
            || matches!(self.stage, Stage::Persisting { .. })
            || self.outcome().is_some_and(RunOutcome::is_validated)
    }

    /// The index of the policy's last step.
    pub(crate) fn last_step(&self) -> usize {
        self.started.policy.steps.shares().len() - 1
    }

    /// Distinct baselines of the pods, most frequent first.
    pub fn baselines(&self) -> Vec<(ContainerResources, usize)> {
        most_frequent(self.pods.values().map(|recorded| &*recorded.baseline))
    }

    /// Like [`Self::baselines`], without the counts.
    pub(crate) fn distinct_baselines(&self) -> Vec<ContainerResources> {
        if self.pods.is_empty() {
            return Vec::from_iter(self.started.task.before().cloned());
        }
        self.baselines().into_iter().map(|(baseline, _)| baseline).collect()
    }

    /// The run's summary. An unfinished run is summarized as superseded at `at` by run number `by_run`.
    pub fn summary(&self, by_run: u32, at: Timestamp) -> RunSummary {
        let (outcome, ended, not_restored) = if let Stage::Ended { outcome, at, not_restored } = &self.stage {
            (outcome.clone(), *at, not_restored.clone())
        } else {
            (RunOutcome::Superseded { by_run }, at, Vec::new())
        };
        RunSummary {
            started: self.started.compacted(),
            at: self.at,
            by: self.by.clone(),
            takeovers: self.takeovers.clone(),
            ended,
            first_ended: self.first_ended,
            outcome,
            not_restored,
            steps: self.steps.iter().map(StepRecord::compacted).collect(),
            baselines: self.baselines(),
            startup: self.startup.clone(),
            preempted: self.preempted.clone(),
            undone_edits: self.undone_edits.clone(),
            keeps_validation: self.keeps_validation || matches!(self.stage, Stage::Persisting { .. }),
        }
    }

    /// Applies one entry. The state machine uses this too, so a resumed run cannot differ from an uninterrupted one.
    pub fn apply(&mut self, entry: Entry, at: Timestamp) -> Result<(), JournalError> {
        let run = self.started.run;
        let illegal = |entry: &Entry| JournalError::Inconsistent {
            entry: entry.name(),
            state: format!("in run {run} after it ended"),
        };
        if self.is_ended() && !entry.reopens_run() {
            return Err(illegal(&entry));
        }
        self.check_step(&entry)?;
        match entry {
            Entry::PodsSelected { step, baselines, pods, .. } => self.select_pods(step, &baselines, pods, at)?,
            Entry::AtTarget { step, pods, generations, has_unwell_pods } => {
                self.started.note_unwell_pods(has_unwell_pods);
                self.enter(Stage::Pausing { step, since: at });
                self.settle(&generations, at);
                let record = self.step_record(step, at);
                (record.at_target, record.pods) = (Some(at), pods);
            }
            Entry::Analyzing { step } => {
                self.stage = Stage::Analyzing { step, since: at };
                self.analysis = Some(AnalysisState::new(at));
            }
            Entry::Measured { step, measurements } => self.add_measurements(step, measurements, at),
            Entry::Approved { step, by } => self.step_record(step, at).approval = Some(Approval::Granted { by }),
            Entry::Passed { step, throttling } => self.pass_step(step, throttling, at),
            Entry::PodsExcluded { why, pods } => self.exclude_pods(why, pods),
            Entry::OomKilled { kills } => self.add_oom_kills(kills),
            Entry::Persisting => self.enter(Stage::Persisting { since: at }),
            Entry::Adopt { until, allow_unhealthy } => self.request_adoption(until, allow_unhealthy, at),
            Entry::Startup { check, gap } => self.set_startup(check, gap, at),
            Entry::StartupSkipped { gap } => self.skip_startup(gap),
            Entry::TrialPodRequested => self.has_trial_pod = true,
            Entry::TrialPodDeleted => self.has_trial_pod = false,
            Entry::Adopting(adoption) => self.adoption = Some(AdoptionState::InProgress(*adoption)),
            Entry::TemplateRestored { unrestored } => (self.adoption, self.unrestored_template) = (None, unrestored),
            Entry::RollbackStarted { cause, is_abort } => self.start_rollback(cause, is_abort, at),
            Entry::EditsUndone(replaced) => self.undo_edits(replaced),
            Entry::Reconfirmed { template } => self.confirm_template(template, at),
            Entry::Forced { overrides } => self.started.judgement.overrides.extend(overrides),
            Entry::ValuesKept { values } => self.started.kept.extend(values),
            Entry::QueriesCorrected { queries } => self.correct_queries(queries),
            Entry::Resumed => self.resume(at),
            Entry::Stopped(reason) => self.stop(reason, at),
            Entry::Ended { ending, not_restored, preempted } => self.end(ending, not_restored, preempted, at),
            // `Record` applies these itself.
            entry @ (Entry::RunStarted(_)
            | Entry::Denied { .. }
            | Entry::Accepted { .. }
            | Entry::Allowed { .. }
            | Entry::Persisted { .. }
            | Entry::PersistenceCleared
            | Entry::PersistenceRestored
            | Entry::SupersedeRequested { .. }) => {
                return Err(illegal(&entry));
            }
        }
        Ok(())
    }

    fn pass_step(&mut self, step: usize, throttling: Option<Box<Throttling>>, at: Timestamp) {
        self.enter(Stage::Stepping { step: step + 1 });
        if let Some(record) = self.steps.iter_mut().find(|record| record.step == step) {
            record.passed = Some(at);
            record.throttling = throttling.or(record.throttling.take());
        }
    }

    fn start_rollback(&mut self, cause: Cause, is_abort: bool, at: Timestamp) {
        self.keeps_validation = is_abort && matches!(self.stage, Stage::Persisting { .. });
        // A repeated rollback judges its decreases again.
        self.started.kept.clear();
        self.enter(Stage::RollingBack { cause, since: at, is_abort });
    }

    fn resume(&mut self, at: Timestamp) {
        self.stopped = None;
        self.resumed = Some(at);
        self.clamp_times(at);
        if let Some(analysis) = &mut self.analysis {
            analysis.resumed(at);
        }
    }

    fn stop(&mut self, reason: StopReason, at: Timestamp) {
        if let StopReason::AwaitingApproval { step, throttling } = &reason {
            self.enter(Stage::Pausing { step: *step, since: at });
            let record = self.step_record(*step, at);
            record.approval = Some(Approval::Pending);
            record.throttling = throttling.clone().or(record.throttling.take());
        }
        self.stopped = Some(reason);
    }

    /// Whether the template got the values from a manifest that `adopt` waited for, so there is nothing to commit.
    pub(crate) const fn is_adopted_from_manifest(&self) -> bool {
        match &self.adoption {
            Some(AdoptionState::InProgress(adoption) | AdoptionState::Finished(adoption)) => {
                adoption.manifest_deadline.is_some()
            }
            Some(AdoptionState::Requested { .. }) | None => false,
        }
    }

    /// The step after which the run waits for approval, if it does.
    pub(crate) fn awaited_approval(&self) -> Option<usize> {
        let Stage::Pausing { step, .. } = self.stage else { return None };
        self.steps
            .iter()
            .any(|record| record.step == step && record.approval == Some(Approval::Pending))
            .then_some(step)
    }

    fn request_adoption(&mut self, until: Option<Timestamp>, allow_unhealthy: bool, at: Timestamp) {
        if let Stage::Ended { not_restored, .. } = &self.stage {
            // A new `adopt` command inherits neither the unfinished check of an earlier one, nor the pods that it restored.
            self.startup.take_if(|check| *check != StartupCheck::Passed);
            self.pods.retain(|_, pod| !pod.was_restored_by_adoption() || not_restored.contains(&pod.name));
            self.pods.values_mut().for_each(|pod| pod.is_from_adoption = false);
        }
        self.enter(Stage::Persisting { since: at });
        self.adoption = Some(AdoptionState::Requested { until });
        self.unrestored_template.clear();
        // The preflight of the adoption has asked admission again.
        self.started.not_admitted = None;
        self.started.policy.allow_unhealthy = allow_unhealthy;
    }

    /// The pods whose eviction the run may have requested.
    pub(crate) fn eviction_targets(&self) -> Vec<PodUid> {
        let evicted = self.pods.iter().filter(|(_, pod)| pod.disposition == PodDisposition::Evicted);
        let replaced =
            if let Some(StartupCheck::Replacing(replacement)) = &self.startup { Some(&replacement.uid) } else { None };
        evicted.map(|(uid, _)| uid).chain(replaced).cloned().collect()
    }

    /// Records the state of the startup check, reopening the run if it has ended.
    fn end(&mut self, outcome: RunOutcome, not_restored: Vec<Box<str>>, preempted: Vec<String>, at: Timestamp) {
        self.stage = Stage::Ended { outcome, at, not_restored };
        self.adoption = self.adoption.take().and_then(AdoptionState::at_run_end);
        self.was_adopted |= self.adoption.is_some();
        // A reopened run reports the same preempted pods again until their Events expire, so remove duplicates.
        self.preempted.retain(|pod| !preempted.contains(pod));
        self.preempted.extend(preempted);
    }

    /// Changes the stage and discards the step's analysis. Leaving `Ended` records when the run first ended.
    pub(super) fn enter(&mut self, stage: Stage) {
        if let Stage::Ended { at, .. } = self.stage {
            self.first_ended.get_or_insert(at);
        }
        (self.stage, self.analysis) = (stage, None);
    }

    fn exclude_pods(&mut self, why: ExclusionReason, pods: Vec<PodUid>) {
        let disposition = match why {
            ExclusionReason::Foreign => PodDisposition::Foreign,
            ExclusionReason::Skipped => PodDisposition::Skipped,
            ExclusionReason::Evicted => PodDisposition::Evicted,
        };
        for uid in pods {
            self.pods.entry(uid).and_modify(|recorded| recorded.disposition = disposition);
        }
    }

    fn add_measurements(&mut self, step: usize, measurements: Vec<Measurement>, at: Timestamp) {
        self.step_record(step, at).measurements.extend(measurements.iter().cloned());
        let policy = &self.started.policy.analysis;
        if let Some(analysis) = &mut self.analysis {
            analysis.apply_round(policy, &evaluators(policy), measurements);
        }
    }

    /// Rejects an entry for a step that the run does not have.
    fn check_step(&self, entry: &Entry) -> Result<(), JournalError> {
        let steps = self.started.policy.steps.shares().len();
        if let Entry::PodsSelected { step, .. }
        | Entry::AtTarget { step, .. }
        | Entry::Analyzing { step }
        | Entry::Measured { step, .. }
        | Entry::Approved { step, .. }
        | Entry::Stopped(StopReason::AwaitingApproval { step, .. })
        | Entry::Passed { step, .. } = entry
            && *step >= steps
        {
            let state = format!("for step index {step}, but the run's step count is {steps}");
            return Err(JournalError::Inconsistent { entry: entry.name(), state });
        }
        Ok(())
    }

    /// Clamps recorded start times to `at`. Times follow the API server's clock, but the previous process's
    /// estimate of that clock may have been ahead.
    fn clamp_times(&mut self, at: Timestamp) {
        match &mut self.stage {
            Stage::Pausing { since, .. }
            | Stage::Analyzing { since, .. }
            | Stage::Persisting { since }
            | Stage::RollingBack { since, .. } => {
                *since = at.min(*since);
            }
            Stage::Stepping { .. } | Stage::Ended { .. } => {}
        }
        for (settled, _) in self.pods.values_mut().filter_map(|recorded| recorded.ready_at_target.as_mut()) {
            *settled = at.min(*settled);
        }
    }

    /// Sets `ready_at_target` of every selected pod to `at` and its generation. A pod whose generation is unchanged
    /// keeps its earlier time. Does nothing if `generations` is empty.
    fn settle(&mut self, generations: &Generations, at: Timestamp) {
        if *generations == Generations::default() {
            return;
        }
        for (uid, recorded) in self.pods.iter_mut().filter(|(_, pod)| pod.disposition.is_selected()) {
            let generation = generations.get(uid);
            if recorded.ready_at_target.is_none_or(|(_, settled_generation)| settled_generation != generation) {
                recorded.ready_at_target = Some((at, generation));
            }
        }
    }

    fn select_pods(
        &mut self,
        step: usize,
        baselines: &[ContainerResources],
        pods: Vec<SelectedPod>,
        at: Timestamp,
    ) -> Result<(), JournalError> {
        self.stopped = None;
        self.analysis = None;
        // Pods can also be selected during persistence or a rollback, which changes no stage or finished step.
        let is_from_adoption = matches!(self.stage, Stage::Persisting { .. });
        let is_after_steps = is_from_adoption || self.is_rolling_back();
        if !is_after_steps {
            self.stage = Stage::Stepping { step };
        }
        let record = self.step_record(step, at);
        if !is_after_steps || record.at_target.is_none() {
            record.pods = record.pods.saturating_add(pods.len());
        }
        // An approval covers the pods that the step had at the time, not their substitutes.
        if record.passed.is_none() {
            record.approval = None;
        }
        let baselines = baselines.iter().cloned().map(Arc::new).collect::<Vec<_>>();
        for pod in pods {
            let baseline = baselines.get(pod.baseline).cloned().ok_or_else(|| JournalError::Inconsistent {
                entry: "taken",
                state: format!("with no baseline for pod {}", pod.name),
            })?;
            let disposition = PodDisposition::Selected { step };
            let is_late = is_after_steps || pod.is_late;
            let SelectedPod { uid, name, restarts, was_unwell, crash_looping, effect, .. } = pod;
            let recorded = RecordedPod {
                name,
                baseline,
                restarts,
                disposition,
                ready_at_target: None,
                is_from_adoption,
                is_late,
                was_unwell,
                crash_looping,
                effect,
            };
            self.pods.insert(uid, recorded);
        }
        Ok(())
    }
}
