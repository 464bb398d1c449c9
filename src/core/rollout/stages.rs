//! Stage transitions of a running rollout: between steps, into a rollback, and to the end.

use jiff::Timestamp;

use super::analyze;
use super::cause::Cause;
use super::choose::{self, Places};
use super::event::Event;
use super::observation::{Observation, WorkloadSighting};
use super::outcome::{Conclusion, Ending};
use super::persist::{self, Displaced};
use super::pod::{Pod, Stand};
use super::replace;
use super::step::{Out, Rollout, Work};
use super::sum::Sum;
use crate::core::journal::{Entry, Fate, Generations, Stage};
use crate::core::persist::Persist;
use crate::core::pod::PodUid;
use crate::core::startup::StartupCheck;

impl Rollout {
    /// Makes every stage transition that the observation allows.
    pub(super) fn proceed(&mut self, observation: &Observation<'_>, out: &mut Out) {
        // Pod failures no longer count once the run is validated, and a stopping process makes no decisions.
        let evaluates_pods = !self.run.is_rolling_back() && !matches!(self.run.stage, Stage::Persisting { .. });
        if self.is_working() && evaluates_pods {
            let bad = self.sum.bad.as_ref().and_then(|uid| self.pods.get(uid));
            if let WorkloadSighting::Gone(message) = observation.workload {
                self.roll_back(Cause::WorkloadGone { message: message.clone() }, observation, out);
            } else if !observation.displaced.is_empty() && self.spares_others() {
                self.roll_back(Cause::Displaces { pods: observation.displaced.clone() }, observation, out);
            } else if let Some(Stand::Bad(_, cause)) = bad.map(|pod| &pod.stand) {
                self.roll_back((**cause).clone(), observation, out);
            }
        }
        while self.is_working() && self.advance(observation, out) {
            self.sum = Sum::of(&self.pods, &self.run);
        }
    }

    /// Makes one transition, if one is due.
    fn advance(&mut self, observation: &Observation<'_>, out: &mut Out) -> bool {
        // A superseded run may have left the workload paused.
        if matches!(self.run.stage, Stage::Stepping { .. }) && self.run.adoption.is_some() {
            return self.take_template_back(observation, out).unwrap_or_default();
        }
        if let Some(changed) = self.advance_startup(observation, out) {
            return changed;
        }
        match self.run.stage.clone() {
            Stage::Stepping { step } if step >= self.run.started.policy.steps.shares().len() => {
                self.finish(observation, out)
            }
            Stage::Stepping { step } => self.advance_step(step, observation, out),
            Stage::Pausing { step, since } => self.advance_pause(step, since, observation, out),
            Stage::Analyzing { step, .. } => {
                if let Some(changed) = self.refill(step, observation, out) {
                    self.analysis = None;
                    return changed;
                }
                match analyze::advance(self, step, observation, out) {
                    analyze::Next::Wait => false,
                    analyze::Next::Pass => {
                        self.pass(step, observation, out);
                        true
                    }
                    analyze::Next::Fail(cause) => {
                        self.roll_back(cause, observation, out);
                        true
                    }
                    analyze::Next::Hold(stop) => {
                        self.stop(stop, observation);
                        false
                    }
                }
            }
            Stage::Persisting { .. } => self.advance_persisting(observation, out),
            Stage::RollingBack { cause, keeps, .. } => self.advance_rollback(cause, keeps, observation, out),
            Stage::Ended { .. } => false,
        }
    }

    fn advance_step(&mut self, step: usize, observation: &Observation<'_>, out: &mut Out) -> bool {
        if let Some(changed) = self.replace(observation, out) {
            return changed;
        }
        let Some(slots) = self.take(step, observation, out) else { return true };
        if self.sum.eligible() == 0 {
            return self.wait_for_pods(observation, out);
        }
        self.empty = None;
        let is_full = self.sum.touched() >= slots.wanted;
        // A skipped pod frees its slot once it is restored.
        if self.sum.taken == 0 && is_full && self.sum.open == 0 {
            let message = "no pod is left to validate this step: all were skipped or changed by other clients";
            self.roll_back(Cause::NothingLeft { message: message.to_owned() }, observation, out);
            return true;
        }
        let done = is_full && self.sum.ready == self.sum.taken && self.sum.open == 0;
        if done {
            let pods = self.sum.ready;
            self.record(
                out,
                Entry::AtTarget { step, pods, generations: self.generations(observation) },
                observation.now,
            );
            out.events.push(Event::StepAtTarget { step, pods });
        }
        done
    }

    /// Selects pods for the step's free slots and reconciles them at once, so that their patches follow the entry.
    /// Returns `None` after starting a rollback because the step lost too many pods.
    fn take(&mut self, step: usize, observation: &Observation<'_>, out: &mut Out) -> Option<Places> {
        let share = choose::share(&self.run, step);
        let slots = Places::of(&self.run, step, &self.sum);
        if slots.missing == 0 {
            return Some(slots);
        }
        if slots.keeps_losing {
            let message = format!("{} pods were lost before this step could validate the change", self.sum.lost);
            self.roll_back(Cause::NothingLeft { message }, observation, out);
            return None;
        }
        let uids = choose::next(&self.run, &self.pods, slots.missing);
        if !uids.is_empty() {
            let eligible = self.sum.eligible();
            let (entry, pods) = choose::taken(&self.run, step, slots.wanted, &uids, observation.pods);
            self.record(out, entry, observation.now);
            out.events.push(Event::StepStarted { step, share, wanted: slots.wanted, eligible, pods });
            self.look_at(uids.into_iter().collect(), observation, out);
        }
        Some(slots)
    }

    /// The generations that let a resumed run verify that these pods are unchanged.
    fn generations(&self, observation: &Observation<'_>) -> Generations {
        let taken = self.pods.iter().filter(|(_, pod)| matches!(pod.fate, Some(Fate::Taken { .. })) && !pod.is_gone());
        let of = |(uid, _): (&PodUid, &Pod)| Some((uid.clone(), observation.pods.get(uid)?.generation));
        Generations::of(&taken.filter_map(of).collect::<Vec<_>>())
    }

    /// The pause ends when its time is up and every pod of the step is ready. A step has no pause if it added no pods,
    /// or if it passed earlier and only picked up new pods.
    fn advance_pause(&mut self, step: usize, since: Timestamp, observation: &Observation<'_>, out: &mut Out) -> bool {
        if let Some(changed) = self.refill(step, observation, out) {
            return changed;
        }
        let pause_start = self.stage_since(since, observation);
        let has_passed = self.run.steps.iter().any(|record| record.step == step && record.passed.is_some());
        let is_over = out.limits.over(pause_start, self.run.started.policy.pause);
        let is_empty = !self.run.intents.values().any(|intent| intent.fate == Fate::Taken { step });
        let over = has_passed || is_empty || is_over;
        if !over || self.sum.ready < self.sum.taken {
            return false;
        }
        if has_passed || is_empty || !self.run.started.policy.analysis.is_on() {
            self.pass(step, observation, out);
        } else {
            self.record(out, Entry::Analyzing { step }, observation.now);
            self.analysis = None;
            out.events.push(analyze::started(&self.run, step));
        }
        true
    }

    fn pass(&mut self, step: usize, observation: &Observation<'_>, out: &mut Out) {
        self.record(out, Entry::Passed { step }, observation.now);
        let share = choose::share(&self.run, step);
        out.events.push(Event::StepPassed { step, share, pods: self.sum.taken });
    }

    /// Selects substitutes for pods that a step lost after reaching its target, which restarts the step. Returns `None`
    /// if there is nothing to do.
    fn refill(&mut self, step: usize, observation: &Observation<'_>, out: &mut Out) -> Option<bool> {
        if let Some(changed) = self.replace(observation, out) {
            return Some(changed);
        }
        let had = self.run.steps.iter().find(|record| record.step == step).map_or(0, |record| record.pods);
        if self.sum.taken < had && self.take(step, observation, out).is_none() {
            return Some(true);
        }
        if matches!(self.run.stage, Stage::Stepping { .. }) {
            return Some(true);
        }
        if self.sum.taken == 0 {
            return Some(self.wait_for_pods(observation, out));
        }
        self.empty = None;
        None
    }

    /// Blocks the step until evicted pods have ready replacements. Returns `None` if no eviction is pending.
    fn replace(&mut self, observation: &Observation<'_>, out: &mut Out) -> Option<bool> {
        match replace::look(&self.run, &self.pods, observation, &mut out.limits) {
            replace::Leaving::None => {
                // All are replaced. If a replacement disappears later, its timeout starts then.
                if self.run.started.policy.evicts() {
                    let evicted = self.pods.values_mut().filter(|pod| pod.fate == Some(Fate::Evicted) && pod.is_gone());
                    evicted.for_each(|pod| pod.since = observation.steady);
                }
                None
            }
            replace::Leaving::On => Some(false),
            replace::Leaving::Late(cause) => {
                self.roll_back(cause, observation, out);
                Some(true)
            }
        }
    }

    /// Waits for an eligible pod, as during a Recreate rollout. Fails the run after `--resize-timeout`.
    fn wait_for_pods(&mut self, observation: &Observation<'_>, out: &mut Out) -> bool {
        let since = *self.empty.get_or_insert(observation.steady);
        let over = out.limits.over(since, self.run.started.policy.resize_timeout);
        if over {
            self.roll_back(Cause::NothingLeft { message: String::new() }, observation, out);
        }
        over
    }

    /// After the last step, resizes pods created since and waits for pods that are starting. Ineligible pods are listed
    /// in the result.
    fn finish(&mut self, observation: &Observation<'_>, out: &mut Out) -> bool {
        let last = self.run.started.policy.steps.shares().len() - 1;
        let slots = Places::of(&self.run, last, &self.sum);
        if slots.missing > 0 && self.sum.free > 0 {
            return self.take(last, observation, out).is_some();
        }
        let timeout = self.run.started.policy.resize_timeout;
        let starting = |pod: &&Pod| matches!(pod.stand, Stand::Barred { soon: true });
        let mut waits = self.pods.values().filter(starting).filter(|_| choose::takes_all(&self.run, &self.sum));
        if self.sum.open > 0 || waits.any(|pod| !out.limits.over(pod.since, timeout)) {
            return false;
        }
        match self.run.started.policy.persist {
            Persist::None => self.end(Ending::ValidatedWithoutPersistence, observation.now, out),
            Persist::Adopt => {
                let allow_unhealthy = self.run.started.policy.allow_unhealthy;
                self.record(out, Entry::Adopt { until: None, allow_unhealthy }, observation.now);
            }
            Persist::AdmissionOnNextPodTemplateChange | Persist::Pods => {
                self.record(out, Entry::Persisting, observation.now);
            }
        }
        true
    }

    pub(super) fn roll_back(&mut self, cause: Cause, observation: &Observation<'_>, out: &mut Out) {
        let pods = self.run.intents.values().filter(|intent| intent.fate != Fate::Foreign).count();
        self.record(out, Entry::RollbackStarted { cause: cause.clone(), keeps: false }, observation.now);
        // Deny the revision now, regardless of how the rollback ends.
        // A failed replacement pod is the exception: the rollback first shows whether it starts with the old values.
        if cause.denies() && !matches!(self.run.startup, Some(StartupCheck::Replacing(_))) {
            let revision = self.run.started.revision.clone();
            out.entries.push(Entry::Denied { revision, cause: cause.clone() });
        }
        out.events.push(Event::RollbackStarted { cause, pods });
        self.turn(observation, out);
    }

    /// Reconciles every selected pod after the run's goal has changed.
    fn turn(&mut self, observation: &Observation<'_>, out: &mut Out) {
        self.startup.reset_phase();
        if observation.blind.is_none() {
            return self.look_at(self.run.intents.keys().cloned().collect(), observation, out);
        }
        self.sum.until = Some(observation.steady);
        self.pods.values_mut().for_each(|pod| pod.until = Some(observation.steady));
    }

    /// Ends the run and leaves the pods as they are. Pending resizes are cancelled first, because they reserve node
    /// capacity and might be applied much later.
    pub(super) fn abort(&mut self, by: &str, observation: &Observation<'_>, out: &mut Out) {
        self.turn(observation, out);
        let has_pending_resize = |pod: &Pod| {
            let is_moving = matches!(pod.stand, Stand::Sent { .. } | Stand::Moving(_) | Stand::Bad(..));
            is_moving || pod.fate.is_some() && pod.seen.busy
        };
        let has_to_restore = self.run.adoption.is_some()
            || self.run.has_trial_pod
            || self.displaced.as_ref().is_some_and(Displaced::is_due);
        if observation.blind.is_none() && !has_to_restore && !self.pods.values().any(has_pending_resize) {
            self.pods.values_mut().filter(|pod| pod.fate.is_some()).for_each(Pod::stay);
            return self.end(Ending::Aborted { by: by.to_owned() }, observation.now, out);
        }
        let cause = Cause::Asked { by: by.to_owned() };
        self.record(out, Entry::RollbackStarted { cause, keeps: true }, observation.now);
        self.turn(observation, out);
    }

    fn advance_rollback(&mut self, cause: Cause, keeps: bool, observation: &Observation<'_>, out: &mut Out) -> bool {
        if let Some(changed) = self.take_template_back(observation, out) {
            return changed;
        }
        let is_policy_restored = persist::is_restored(self, observation, out);
        if let Some(changed) = self.restore_replacement(&cause, keeps, observation, out) {
            return changed;
        }
        if !is_policy_restored || self.sum.open > 0 || !keeps && !self.has_successors(observation, out) {
            return false;
        }
        let kept = self.pods.iter().filter(|(_, pod)| matches!(pod.stand, Stand::Kept(_)));
        let not_restored = kept.map(|(uid, _)| self.run.intents[uid].name.clone()).collect::<Vec<_>>();
        let (ending, not_restored) = if let Cause::Asked { by } = &cause
            && keeps
        {
            (Ending::Aborted { by: by.clone() }, Vec::new())
        } else if not_restored.is_empty() {
            (Ending::RolledBack { cause }, not_restored)
        } else {
            (Ending::RollbackIncomplete { cause }, not_restored)
        };
        self.record(out, Entry::Ended { ending: ending.clone(), not_restored, preempted: Vec::new() }, observation.now);
        self.work = Work::Over(Conclusion::Ended(ending));
        true
    }

    /// Whether the wait for replacements of evicted pods is over. On timeout, the last evicted pod is marked
    /// `NotRestored`.
    fn has_successors(&mut self, observation: &Observation<'_>, out: &mut Out) -> bool {
        let Some(waited) = replace::waited(&self.run, &self.pods, observation) else { return true };
        let (uid, is_late) =
            (waited.uid.clone(), out.limits.over(waited.since, self.run.started.policy.deferred_timeout));
        if let Some(pod) = self.pods.get_mut(&uid).filter(|_| is_late) {
            pod.stand = Stand::Kept("it was evicted, and no replacement is ready".into());
        }
        is_late
    }

    pub(super) fn end(&mut self, ending: Ending, now: Timestamp, out: &mut Out) {
        self.record(out, Entry::Ended { ending: ending.clone(), not_restored: Vec::new(), preempted: Vec::new() }, now);
        self.work = Work::Over(Conclusion::Ended(ending));
    }

    /// Rechecks the pods, requests persistence once, and ends with the response.
    fn advance_persisting(&mut self, observation: &Observation<'_>, out: &mut Out) -> bool {
        if self.refuse_unhealthy(observation, out) {
            return true;
        }
        if self.run.adoption.is_some() {
            return self.adopt(observation, out);
        }
        if let WorkloadSighting::Gone(_) = observation.workload {
            self.end(Ending::ValidatedWithoutPersistence, observation.now, out);
            return true;
        }
        let Some(kept) = &observation.kept else {
            if self.work == Work::On {
                self.work = Work::Ordered;
                out.order = Some(persist::order(self, observation));
            }
            return false;
        };
        let (ending, entry, notices) = persist::outcome(self, kept);
        self.end(ending, observation.now, out);
        out.entries.extend(entry);
        out.events.extend(notices);
        true
    }
}
