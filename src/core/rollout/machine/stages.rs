//! Stage transitions of a running rollout: between steps, and to the end. `rollback.rs` has those of a rollback.

use std::time::Duration;

use jiff::Timestamp;

use super::analysis;
use super::cpu_guard::CpuVerdict;
use super::guard::Checkpoint;
use super::persist;
use super::pods::counts::PodCounts;
use super::pods::evictions;
use super::pods::selection::{self, StepSlots};
use super::pods::state::{PodProgress, TrackedRunPod};
use super::progress::Progress;
use super::reconciler::{PendingOutput, ProcessState, Rollout};
use crate::core::analysis::verdict::clear_harm::ClearHarm;
use crate::core::model::pod::PodUid;
use crate::core::model::pod::pod_health::cannot_start;
use crate::core::record::journal::{Entry, Generations, PodDisposition, Stage};
use crate::core::record::persist::Persist;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use crate::core::record::run::pause::Pause;
use crate::core::rollout::event::Event;
use crate::core::rollout::observation::{Observation, ObservedWorkload};

/// By default, Kubernetes evicts a pod from a node that has not been ready for this long.
const UNREADY_NODE_TOLERATION: Duration = Duration::from_mins(5);

/// How long a pod that could not start before the run gets to use the room that a cut has freed.
const STUCK_POD_GRACE: Duration = Duration::from_secs(20);

impl Rollout {
    /// Makes every stage transition that the observation allows.
    pub(super) fn advance_stages(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) {
        // Pod failures no longer count once the run is validated, and a stopping process makes no decisions.
        let evaluates_pods = !self.run.is_rolling_back() && !matches!(self.run.stage, Stage::Persisting { .. });
        if self.is_running() && evaluates_pods {
            let failed_pod = self.counts.failed.as_ref().and_then(|uid| self.pods.get(uid));
            if let ObservedWorkload::Gone(message) = observation.workload {
                self.roll_back(Cause::WorkloadGone { message: message.clone() }, observation, out);
            } else if !observation.preempted.is_empty() && self.forbids_preemption() {
                self.roll_back(Cause::Preempted { pods: observation.preempted.clone() }, observation, out);
            } else if let Some(PodProgress::Failed(_, cause)) = failed_pod.map(|pod| &pod.progress) {
                self.roll_back((**cause).clone(), observation, out);
            } else if let Some(cause) = self.early_failure(observation, out) {
                self.fail_analysis(cause, observation, out);
            } else {
                self.watch_for_hazards(observation, out);
            }
        }

        while self.is_running() && self.advance(observation, out) == Progress::Changed {
            self.counts = PodCounts::of(&self.pods, &self.run);
        }
        self.start_early_check(observation, out);
        self.start_preview(observation, out);
    }

    /// Makes one transition, if one is due.
    fn advance(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> Progress {
        // An adoption during the steps belongs to a superseded run, which may have left the workload paused.
        if matches!(self.run.stage, Stage::Stepping { .. }) && self.run.adoption.is_some() {
            return self.restore_template(observation, out);
        }
        let progress = self.guard_first_patches(observation, out);
        if progress.blocks() {
            return progress;
        }

        let progress = self.advance_startup(observation, out);
        if progress.blocks() {
            return progress;
        }
        match self.run.stage.clone() {
            Stage::Stepping { step } if step > self.run.last_step() => self.finish_steps(observation, out),
            Stage::Stepping { step } => self.advance_step(step, observation, out),
            Stage::Pausing { step, since } => self.advance_pause(step, since, observation, out),
            Stage::Analyzing { step, .. } => {
                let progress = self.substitute_lost_pods(step, observation, out);
                if progress.blocks() {
                    self.analysis = None;
                    return progress;
                }
                if self.skips_analysis() {
                    self.pass_if_approved(step, observation, out);
                    return Progress::Changed;
                }
                match analysis::advance(self, step, observation, out) {
                    analysis::AnalysisStep::Wait => Progress::Waiting,
                    analysis::AnalysisStep::Pass => {
                        self.pass_if_approved(step, observation, out);
                        Progress::Changed
                    }
                    analysis::AnalysisStep::Fail(cause) => {
                        self.fail_analysis(cause, observation, out);
                        Progress::Changed
                    }
                    analysis::AnalysisStep::Stop(stop) => {
                        self.stop(stop, observation);
                        Progress::Waiting
                    }
                }
            }
            Stage::Persisting { .. } => self.advance_persisting(observation, out),
            Stage::RollingBack { cause, is_abort, .. } => self.advance_rollback(cause, is_abort, observation, out),
            Stage::Ended { .. } => Progress::Waiting,
        }
    }

    fn advance_step(&mut self, step: usize, observation: &Observation<'_>, out: &mut PendingOutput) -> Progress {
        let progress = self.await_replacements(observation, out);
        if progress.blocks() {
            return progress;
        }
        let slots = StepSlots::of(&self.run, step, &self.counts);
        let progress = self.select_pods(step, &slots, observation, out);
        if progress.blocks() {
            return progress;
        }
        if self.skip_hopeless_restarts(observation, out).blocks() {
            return Progress::Changed;
        }
        let has_only_unreachable_pods = self.counts.selected == 0 && self.counts.unreachable > 0;
        if self.counts.eligible() == 0 || has_only_unreachable_pods {
            return self.wait_for_pods(observation, out);
        }
        self.no_pods_since = None;
        let all_slots_taken = self.counts.touched() >= slots.desired;
        // A skipped pod frees its slot once it is restored.
        if self.counts.selected == 0 && all_slots_taken && self.counts.restoring == 0 {
            let message = "no pod is left to validate this step: all were skipped or changed by other clients";
            self.roll_back(Cause::NoPodsLeft { message: message.to_owned() }, observation, out);
            return Progress::Changed;
        }
        let is_at_target = all_slots_taken && self.counts.ready == self.counts.selected && self.counts.restoring == 0;
        if is_at_target {
            let pods = self.counts.ready;
            let has_unwell_pods = !self.uncured_pods().is_empty();
            self.record(
                out,
                Entry::AtTarget { step, pods, has_unwell_pods, generations: self.generations(observation) },
            );
            if !self.has_only_unwell_pods() {
                out.events.push(Event::StepAtTarget { step, pods: pods.saturating_sub(self.counts.uncured) });
            }
        }
        Progress::changed_if(is_at_target)
    }

    /// Selects pods for the step's free slots and reconciles them at once, so that their patches follow the entry.
    /// Rolls the run back if the step has lost too many pods.
    fn select_pods(
        &mut self,
        step: usize,
        slots: &StepSlots,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Progress {
        if slots.missing == 0 {
            return Progress::Continue;
        }
        if slots.too_many_lost {
            let message = format!("{} pods were lost before this step could validate the change", self.counts.lost);
            self.roll_back(Cause::NoPodsLeft { message }, observation, out);
            return Progress::Changed;
        }

        let uids = selection::pods_to_select(&self.run, &self.pods, slots.missing);
        if uids.is_empty() {
            return Progress::Continue;
        }
        let progress = self.guard(Checkpoint::Step, observation, out);
        if progress.blocks() {
            return progress;
        }

        let eligible = self.counts.eligible();
        let entry = self.selection_entry(step, slots.desired, &uids, observation);
        self.record(out, entry);
        let share = selection::share(&self.run, step);
        let pods = uids.iter().filter_map(|uid| Some(observation.pods.get(uid)?.name.clone())).collect();
        out.events.push(Event::StepStarted { step, share, wanted: slots.desired, eligible, pods });
        self.reconcile_pods(uids.into_iter().collect(), observation, out);
        Progress::Continue
    }

    /// The generations that let a resumed run verify that these pods are unchanged.
    fn generations(&self, observation: &Observation<'_>) -> Generations {
        let selected = self.pods.iter().filter(|(_, pod)| pod.is_selected_and_present());
        let generation_of =
            |(uid, _): (&PodUid, &TrackedRunPod)| Some((uid.clone(), observation.pods.get(uid)?.generation));
        Generations::of(&selected.filter_map(generation_of).collect::<Vec<_>>())
    }

    /// The pause ends when its time is up and every pod of the step is ready. A step has no pause if it added no pods,
    /// or if it passed earlier and only picked up new pods.
    fn advance_pause(
        &mut self,
        step: usize,
        since: Timestamp,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Progress {
        let progress = self.substitute_lost_pods(step, observation, out);
        if progress.blocks() {
            return progress;
        }
        let pause_start = self.stage_since(since, observation);
        let has_passed = self.run.steps.iter().any(|record| record.step == step && record.passed.is_some());
        let has_elapsed = self.run.is_approved(step) || out.deadlines.has_elapsed(pause_start, self.pause_after(step));
        let skips_pause = has_passed || !(self.has_added_pods(step) || self.owes_analysis(step));
        let is_over = skips_pause || has_elapsed;
        if !is_over || self.counts.ready < self.counts.selected {
            return Progress::Waiting;
        }

        if !skips_pause && self.run.awaited_approval().is_none() {
            match self.guard_cpu_limit(pause_start, observation, out) {
                CpuVerdict::Awaited => return Progress::Waiting,
                CpuVerdict::AtLimit(cause) => {
                    self.roll_back(cause, observation, out);
                    return Progress::Changed;
                }
                CpuVerdict::Clear => {}
            }
        }

        if self.run.awaited_approval().is_some() {
            self.stop(StopReason::AwaitingApproval { step, throttling: None }, observation);
        } else if skips_pause {
            self.pass_step(step, out);
        } else if self.skips_analysis() || !self.is_analyzed(step) {
            self.pass_if_approved(step, observation, out);
        } else {
            self.record(out, Entry::Analyzing { step });
            self.analysis = None;
            out.events.push(analysis::started_event(&self.run, step));
        }
        Progress::Changed
    }

    /// With `--pause manual`, stops before more pods are resized. An approved step returns to its pause, so its pods
    /// and metrics are checked again however long the approval took.
    fn pass_if_approved(&mut self, step: usize, observation: &Observation<'_>, out: &mut PendingOutput) {
        let is_manual = self.run.started.policy.pause == Pause::Manual;
        let needs_approval = is_manual && self.later_step_adds_pods(step) && !self.run.is_approved(step);
        if needs_approval {
            self.stop(StopReason::AwaitingApproval { step, throttling: None }, observation);
        } else {
            self.pass_step(step, out);
        }
    }

    fn pass_step(&mut self, step: usize, out: &mut PendingOutput) {
        self.clear_harm = ClearHarm::default();
        self.record(out, Entry::Passed { step, throttling: None });
        let share = selection::share(&self.run, step);
        if !self.has_only_unwell_pods() {
            out.events.push(Event::StepPassed { step, share, pods: self.counts.selected });
        }
    }

    /// The steps then go on for the sake of unwell pods, and show nothing about the values.
    const fn has_only_unwell_pods(&self) -> bool {
        self.counts.spared > 0 || (self.counts.uncured > 0 && self.counts.uncured == self.counts.selected)
    }

    /// Selects substitutes for pods that a step lost after reaching its target. Selecting a pod restarts the step.
    fn substitute_lost_pods(
        &mut self,
        step: usize,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Progress {
        let progress = self.await_replacements(observation, out);
        if progress.blocks() {
            return progress;
        }
        let recorded_pods = self.run.steps.iter().find(|record| record.step == step).map_or(0, |record| record.pods);
        if self.counts.selected < recorded_pods {
            let progress = self.select_pods(step, &StepSlots::of(&self.run, step, &self.counts), observation, out);
            if progress.blocks() {
                return progress;
            }
        }
        if matches!(self.run.stage, Stage::Stepping { .. }) {
            // A substitute was selected.
            return Progress::Changed;
        }
        if self.counts.selected == 0 {
            return self.wait_for_pods(observation, out);
        }
        self.no_pods_since = None;
        Progress::Continue
    }

    /// Blocks the step until evicted pods have ready replacements.
    fn await_replacements(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> Progress {
        let Some(awaited) = evictions::awaited_eviction(&self.run, &self.pods, observation) else {
            // Every evicted pod is replaced. If a replacement disappears later, its timeout starts then.
            self.restart_replacement_timeouts(observation);
            return Progress::Continue;
        };
        let timed_out = out.deadlines.has_elapsed(awaited.since, self.run.started.policy.deferred_timeout);
        if timed_out {
            let cause = awaited.timeout_cause(&self.run, &self.pods, observation.connected_now);
            self.roll_back(cause, observation, out);
        }
        Progress::changed_if(timed_out)
    }

    pub(super) fn restart_replacement_timeouts(&mut self, observation: &Observation<'_>) {
        if self.run.started.policy.evicts() {
            let evicted = self.pods.values_mut().filter(|pod| pod.disposition == Some(PodDisposition::Evicted));
            evicted.filter(|pod| pod.is_gone()).for_each(|pod| pod.since = observation.connected_now);
        }
    }

    pub(super) const fn no_pods_timeout(&self) -> Duration {
        let until_eviction = if self.awaits_unreachable_pods { UNREADY_NODE_TOLERATION } else { Duration::ZERO };
        self.run.started.policy.resize_timeout.saturating_add(until_eviction)
    }

    /// Waits for an eligible pod, as during a Recreate rollout. Fails the run after `--resize-timeout`.
    fn wait_for_pods(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> Progress {
        let is_starting = self.counts.temporarily_ineligible > 0;
        if !is_starting && observation.pods.values().any(|pod| self.run.raised_by_hand(pod).is_some()) {
            let message = "no pod is left to validate this step: another client has raised their values".to_owned();
            self.roll_back(Cause::NoPodsLeft { message }, observation, out);
            return Progress::Changed;
        }

        if self.counts.spared > 0 {
            let message = "the healthy pods keep their values, because a pod with these values is down".to_owned();
            self.roll_back(Cause::NoPodsLeft { message }, observation, out);
            return Progress::Changed;
        }

        let is_unreachable = self.counts.unreachable > 0;
        // Once the unreachable pods are evicted, their replacements get the whole timeout.
        if std::mem::replace(&mut self.awaits_unreachable_pods, is_unreachable) != is_unreachable {
            self.no_pods_since = None;
        }
        let since = *self.no_pods_since.get_or_insert(observation.connected_now);
        let timed_out = out.deadlines.has_elapsed(since, self.no_pods_timeout());
        if timed_out {
            let message = if is_unreachable { "the node of every resized pod is not ready" } else { "" };
            self.roll_back(Cause::NoPodsLeft { message: message.to_owned() }, observation, out);
        }
        Progress::changed_if(timed_out)
    }

    /// After the last step, resizes any pods that were created in the meantime and waits for pods that are starting.
    /// Ineligible pods are listed in the result.
    fn finish_steps(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> Progress {
        let last = self.run.last_step();
        let slots = StepSlots::of(&self.run, last, &self.counts);
        if slots.missing > 0 && self.counts.selectable > 0 {
            let progress = self.select_pods(last, &slots, observation, out);
            return if progress.blocks() { progress } else { Progress::Changed };
        }
        // A starting pod is awaited only if the last step would include it.
        let covers_all = selection::covers_all_pods(&self.run, &self.counts);
        if self.counts.restoring > 0 || (covers_all && self.awaits_starting_pod(observation, out)) {
            return Progress::Waiting;
        }
        let progress = self.guard(Checkpoint::AfterSteps, observation, out);
        if progress.blocks() {
            return progress;
        }

        let has_helped_none =
            self.counts.uncured > 0 && !self.counts.has_healthy && !self.run.started.policy.allow_unhealthy;
        let is_unproven = has_helped_none || self.counts.spared > 0;
        match if is_unproven { Persist::None } else { self.run.started.policy.persist } {
            Persist::None => self.end(RunOutcome::ValidatedWithoutPersistence, out),
            Persist::Adopt => {
                let allow_unhealthy = self.run.started.policy.allow_unhealthy;
                self.record(out, Entry::Adopt { until: None, allow_unhealthy });
            }
            Persist::AdmissionOnNextPodTemplateChange | Persist::Pods => {
                self.record(out, Entry::Persisting);
            }
        }
        Progress::Changed
    }

    fn awaits_starting_pod(&self, observation: &Observation<'_>, out: &mut PendingOutput) -> bool {
        let timeout = self.run.started.policy.resize_timeout;
        self.pods.iter().any(|(uid, pod)| {
            if !matches!(pod.progress, PodProgress::Ineligible { temporary: true }) || pod.observed.is_node_unready {
                return false;
            }
            let was_stuck = observation
                .pods
                .get(uid)
                .is_some_and(|view| cannot_start(view) && view.created_at <= Some(self.run.at));
            !out.deadlines.has_elapsed(pod.since, if was_stuck { timeout.min(STUCK_POD_GRACE) } else { timeout })
        })
    }

    pub(super) fn end(&mut self, ending: RunOutcome, out: &mut PendingOutput) {
        self.end_with_unrestored(ending, Vec::new(), out);
    }

    pub(super) fn end_with_unrestored(
        &mut self,
        ending: RunOutcome,
        not_restored: Vec<Box<str>>,
        out: &mut PendingOutput,
    ) {
        self.record(out, Entry::Ended { ending: ending.clone(), not_restored, preempted: Vec::new() });
        self.process = ProcessState::Finished(Conclusion::Ended(ending));
    }

    /// Rechecks the pods, requests persistence once, and ends with the response.
    fn advance_persisting(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> Progress {
        let progress = self.recheck_health(observation, out);
        if progress.blocks() {
            return progress;
        }
        if let ObservedWorkload::Gone(_) = observation.workload {
            self.end(RunOutcome::ValidatedWithoutPersistence, out);
            return Progress::Changed;
        }
        let progress = self.guard_persisting(observation, out);
        if progress.blocks() {
            return progress;
        }
        if self.run.adoption.is_some() {
            return self.adopt(observation, out);
        }
        let Some(persist_outcome) = &observation.persist_outcome else {
            if self.process == ProcessState::Running {
                self.process = ProcessState::AwaitingPersistence;
                out.persist_request = Some(persist::request(self, observation));
            }
            return Progress::Waiting;
        };
        let (ending, entry, notice) = persist::outcome(self, persist_outcome);
        self.end(ending, out);
        out.entries.extend(entry);
        out.events.extend(notice);
        Progress::Changed
    }
}
