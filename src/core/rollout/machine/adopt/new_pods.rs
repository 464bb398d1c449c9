//! The pods that an adoption resizes, because they were created after the run's steps. They may be of a later release,
//! so they go through the steps again, and return to their baselines if the adoption fails.

use std::time::Duration;

use super::{block_values, not_persisted_warning};
use crate::core::base::name_list::name_list;
use crate::core::base::time::ConnectedInstant;
use crate::core::model::pod::{PodUid, PodView};
use crate::core::model::resources::contains_values;
use crate::core::model::suggestion::{command, hint};
use crate::core::record::journal::adoption::AdoptionState;
use crate::core::record::journal::{Entry, ExclusionReason, PodDisposition, Stage};
use crate::core::record::persist::Persist;
use crate::core::record::run::outcome::{RunOutcome, StopReason};
use crate::core::record::run::pause::ResizeEffect;
use crate::core::record::standing::{Lapse, LapseReason, raised};
use crate::core::rollout::machine::health::readiness;
use crate::core::rollout::machine::persist::restore_removed_policy;
use crate::core::rollout::machine::pods::selection;
use crate::core::rollout::machine::pods::state::{PodProgress, SpecMatches, TrackedRunPod};
use crate::core::rollout::machine::progress::Progress;
use crate::core::rollout::machine::reconciler::{PendingOutput, Rollout};
use crate::core::rollout::observation::{Observation, ObservedWorkload};

/// How long a stop waits for the new pods to be restored. After that, the run stays open for `resume`.
const RESTORE_GRACE: Duration = Duration::from_secs(20);

const MAX_NAMES: usize = 10;

/// How far the new pods are. A resumed adoption starts with the step that its recorded pods make up.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(in crate::core::rollout::machine) enum NewPods {
    #[default]
    Unchecked,
    Step {
        since: ConnectedInstant,
        /// Since when all resized pods have been ready.
        pause_since: Option<ConnectedInstant>,
        /// The step includes every pod. Those that are created later are resized after the hold.
        is_last: bool,
    },
    Passed,
    /// The adoption has failed, and the run ends once they are restored.
    Restoring {
        since: ConnectedInstant,
    },
}

impl NewPods {
    pub(in crate::core::rollout::machine) const fn are_restoring(self) -> bool {
        matches!(self, Self::Restoring { .. })
    }
}

impl Rollout {
    /// Resizes the new pods step by step, before the workload is held.
    pub(super) fn resize_new_pods(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> Progress {
        let now = observation.connected_now;
        let (since, pause_since, is_last) = match self.adopting.new_pods {
            NewPods::Passed | NewPods::Restoring { .. } => return Progress::Continue,
            NewPods::Unchecked => (now, None, false),
            NewPods::Step { since, pause_since, is_last } => (since, pause_since, is_last),
        };
        if self.adopting.deferred_stop.is_some() {
            return self.give_up_adoption(observation, out);
        }
        if let Some(message) = self.overtaken(observation).or_else(|| self.new_pod_failure(since, observation, out)) {
            out.warn(not_persisted_warning(&message));
            return self.give_up_adoption(observation, out);
        }
        let resized = self.adoption_pods().filter(|(_, pod)| pod.is_selected_and_present()).count();
        let are_ready = self.adoption_pods().all(|(_, pod)| !pod.is_selected_and_present() || is_ready_at_target(pod));
        let pause_since = are_ready.then(|| pause_since.unwrap_or(now));
        let pause = if resized > 0 { self.pause_after_new_pods() } else { Duration::ZERO };
        if !pause_since.is_some_and(|since| out.deadlines.has_elapsed(since, pause)) {
            self.adopting.new_pods = NewPods::Step { since, pause_since, is_last };
            return Progress::Waiting;
        }
        let outdated = if is_last { Vec::new() } else { self.outdated_pods() };
        if outdated.is_empty() {
            self.adopting.new_pods = NewPods::Passed;
            if self.adoption_pods().next().is_some() {
                self.restart_hold_timeout(observation, out);
            }
            return Progress::Changed;
        }
        let total = resized + outdated.len();
        let shares = self.run.started.policy.steps.shares().iter().map(|share| share.of(total));
        let count = shares.filter(|count| *count > resized).min().unwrap_or(total).min(total);
        out.info(format!("resizing pods that were created since the run: {count} of {total}"));
        self.select_new_pods(&outdated[..count - resized], observation, out);
        self.adopting.new_pods = NewPods::Step { since: now, pause_since: None, is_last: count == total };
        Progress::Changed
    }

    /// As in the steps, a rollout does not pause again for pods that it picks up at its end.
    pub(in crate::core::rollout::machine) fn pause_after_new_pods(&self) -> Duration {
        if !self.is_adopt_command() {
            return Duration::ZERO;
        }

        let effect = ResizeEffect::of_all(self.adoption_pods().map(|(uid, _)| self.run.pods[uid].effect));
        let policy = &self.run.started.policy;
        if policy.pauses_once { Duration::ZERO } else { policy.pause.after(effect, false) }
    }

    /// Whether the process restores the new pods before it stops for this reason.
    pub(in crate::core::rollout::machine) fn restores_before_stop(
        &self,
        reason: &StopReason,
        out: &mut PendingOutput,
    ) -> bool {
        match self.adopting.new_pods {
            _ if !self.is_running() => false,
            NewPods::Step { .. } => {
                self.is_adopt_command() && matches!(reason, StopReason::Interrupted { .. } | StopReason::TimedOut)
            }
            NewPods::Restoring { since } => !out.deadlines.has_elapsed(since, RESTORE_GRACE),
            NewPods::Unchecked | NewPods::Passed => false,
        }
    }

    /// Whether `adopt` started this adoption, and not `--persist=adopt`, whose purpose includes resizing the pods.
    fn is_adopt_command(&self) -> bool {
        self.run.first_ended.is_some() || self.run.started.policy.persist != Persist::Adopt
    }

    /// Repeats the check of the preflight, because a prompt or a `resume` may have let a release through.
    fn overtaken(&self, observation: &Observation<'_>) -> Option<String> {
        let standing =
            self.run.first_ended.map(|_| self.standing(&RunOutcome::ValidatedWithoutPersistence, observation))?;
        let is_overtaken =
            |lapse: &&Lapse| lapse.run == self.run.started.run && matches!(lapse.reason, LapseReason::Overtaken(_));
        standing.lapsed.values().find(is_overtaken).map(ToString::to_string)
    }

    /// Why the step that began at `since` fails, if it does.
    fn new_pod_failure(
        &self,
        since: ConnectedInstant,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Option<String> {
        let timed_out = out.deadlines.has_elapsed(since, self.run.started.policy.resize_timeout);
        let failure = self.adoption_pods().find_map(|(uid, pod)| {
            let is_excluded = matches!(pod.disposition, Some(PodDisposition::Skipped | PodDisposition::Evicted));
            let is_overdue = timed_out && matches!(pod.progress, PodProgress::NeedsPatch { .. });
            if let PodProgress::Failed(_, cause) = &pod.progress {
                Some(cause.to_string())
            } else {
                (!pod.is_gone() && (is_excluded || is_overdue))
                    .then(|| format!("pod {} could not be resized", self.run.pods[uid].name))
            }
        });
        let is_new = |name: &str| self.adoption_pods().any(|(uid, _)| *self.run.pods[uid].name == *name);
        let flapping = || readiness::failure(self, observation).filter(|cause| cause.pod().is_some_and(is_new));
        // Each deleted pod is substituted, which could otherwise go on forever.
        let lost = self.adoption_pods().filter(|(_, pod)| pod.is_gone()).count();
        let losses = (lost > self.counts.eligible().max(self.run.started.eligible))
            .then(|| format!("{lost} pods were lost before they could validate the values"));
        let failure = failure.or_else(|| flapping().map(|cause| cause.to_string())).or(losses)?;
        Some(format!("they failed on pods that were created since the run: {failure}"))
    }

    pub(in crate::core::rollout::machine) fn has_kept_pods(&self) -> bool {
        let adopting = &self.adopting;
        let has_restarted_pods = self.adoption_pods().any(|(_, pod)| pod.needs_restart);
        let has_lost_pods = adopting.has_lost_pods || self.has_successors();
        adopting.adopted_at.is_some() && !has_lost_pods && !adopting.has_replaced_pod && !has_restarted_pods
    }

    /// Whether pods have gone and others have come, as after a deploy during the canary. A scale-down brings none.
    fn has_successors(&self) -> bool {
        let mut present = self.pods.iter().filter(|(_, pod)| !pod.is_gone());
        let has_new_pod = present.any(|(uid, _)| self.run.pods.get(uid).is_none_or(|recorded| recorded.is_late));
        has_new_pod && self.pods.values().any(TrackedRunPod::is_gone)
    }

    /// The pods that this adoption has selected.
    fn adoption_pods(&self) -> impl Iterator<Item = (&PodUid, &TrackedRunPod)> {
        let recorded = self.run.pods.iter().filter(|(_, recorded)| recorded.is_from_adoption);
        recorded.filter_map(|(uid, _)| self.pods.get_key_value(uid))
    }

    /// The eligible pods that lack the values, in the order of selection.
    fn outdated_pods(&self) -> Vec<PodUid> {
        let mut uids = selection::pods_to_select(&self.run, &self.pods, usize::MAX);
        uids.retain(|uid| self.pods[uid].observed.spec != SpecMatches::Target && !self.run.started.task.is_stuck(uid));
        uids
    }

    /// Adds the pods to the run's last step.
    fn select_new_pods(&mut self, uids: &[PodUid], observation: &Observation<'_>, out: &mut PendingOutput) {
        if !uids.is_empty() {
            let entry = self.selection_entry(self.run.last_step(), uids.len(), uids, observation);
            self.record(out, entry);
            self.reconcile_pods(uids.iter().cloned().collect(), observation, out);
        }
    }

    /// Returns the pods to their baselines. That also cancels their resizes, which a kubelet could apply much later.
    fn restore_pods(&mut self, pods: Vec<PodUid>, observation: &Observation<'_>, out: &mut PendingOutput) {
        if !pods.is_empty() {
            self.record(out, Entry::PodsExcluded { why: ExclusionReason::Skipped, pods: pods.clone() });
            self.reconcile_pods(pods.into_iter().collect(), observation, out);
        }
    }

    /// Begins to end a failed adoption, whose workload is not held: restores the pods that it has resized, unless
    /// that would lower them.
    pub(in crate::core::rollout::machine) fn give_up_adoption(
        &mut self,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Progress {
        let restores_all = self.is_adopt_command();
        let pods = self.adoption_pods().filter(|(_, pod)| pod.is_selected_and_present());
        let pods = pods.filter(|(_, pod)| restores_all || !is_ready_at_target(pod));
        let pods = pods.filter(|(uid, pod)| !self.needs_its_raise(uid, pod)).map(|(uid, _)| uid.clone());
        self.restore_pods(pods.collect(), observation, out);
        (self.adopting.new_pods, self.adopting.has_failed) =
            (NewPods::Restoring { since: observation.connected_now }, true);
        Progress::Changed
    }

    /// Whether the pod has got a higher value than it had. A resize that has failed is cancelled all the same.
    fn needs_its_raise(&self, uid: &PodUid, pod: &TrackedRunPod) -> bool {
        let is_raised = !raised(&self.run.started.target, [&*self.run.pods[uid].baseline]).is_empty();
        is_raised && matches!(pod.progress, PodProgress::AtTarget { .. })
    }

    /// Ends the run of a failed adoption once everything is restored.
    pub(super) fn finish_giving_up(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> Progress {
        // After a rollback, `adopt` records a run without steps, and so removes the pending policy of an earlier one.
        let has_own_run = self.run.steps.iter().all(|step| step.passed.is_none());
        let is_policy_restored = !has_own_run || restore_removed_policy(self, observation, out);
        if !is_policy_restored || self.counts.restoring > 0 {
            return Progress::Waiting;
        }
        let (mut restored, mut not_restored) = (Vec::new(), Vec::new());
        for (uid, pod) in self.adoption_pods() {
            let name = &self.run.pods[uid].name;
            if let PodProgress::NotRestored(why) = &pod.progress {
                out.warn(format!("pod {name} was not restored: {why}"));
                not_restored.push(name.clone());
            } else if pod.progress == PodProgress::Restored {
                restored.push(uid);
            }
        }
        if !restored.is_empty() {
            out.info(format!("restored the pods that were resized for the adoption: {}", restored.len()));
        }
        self.report_kept_raises(out);
        self.end_with_unrestored(self.outcome_without_adoption(), not_restored, out);
        Progress::Changed
    }

    /// Names the pods that a failed `adopt` has resized, and that [`Self::give_up_adoption`] has left as they are.
    fn report_kept_raises(&self, out: &mut PendingOutput) {
        let kept = self.adoption_pods().filter(|(_, pod)| pod.is_selected_and_present());
        let mut names = kept.map(|(uid, _)| &self.run.pods[uid].name).collect::<Vec<_>>();
        if names.is_empty() || !self.is_adopt_command() {
            return;
        }

        names.sort();
        let names = name_list(names, MAX_NAMES);
        out.warn(format!("these pods stay resized, because restoring them would lower a value: {names}"));
    }

    /// How a validated run ends if its values do not reach the template.
    pub(in crate::core::rollout::machine) const fn outcome_without_adoption(&self) -> RunOutcome {
        if self.adopting.has_pending_policy {
            RunOutcome::ValidatedAwaitingPersistence
        } else {
            RunOutcome::ValidatedWithoutPersistence
        }
    }

    /// Detects a lost hold whose rollout was over before the adoption looked again. The workload then seems adopted, but
    /// all of its pods were created from the new template.
    pub(super) fn detect_replaced_pods(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) {
        let (Stage::Persisting { since }, Some(AdoptionState::InProgress(adoption))) =
            (&self.run.stage, &self.run.adoption)
        else {
            return;
        };
        let values = block_values(&adoption.desired);
        let is_replacement = |pod: &PodView| {
            !self.run.pods.contains_key(&pod.uid)
                && pod.created_at.is_some_and(|at| at.as_second() >= since.as_second())
                && contains_values(&pod.desired_of(values.keys()), &values)
        };
        let mut pods = observation.pods.values().filter(|pod| pod.is_live()).peekable();
        // The only pod of a StatefulSet is gone before its replacement is created.
        let wants_pods = matches!(observation.workload, ObservedWorkload::Present(workload) if workload.replicas > 0);
        if adoption.desired != adoption.previous && (wants_pods || pods.peek().is_some()) && pods.all(is_replacement) {
            out.warn(
                "every pod was replaced during the adoption; an applied manifest may have ended the hold".to_owned(),
            );
            self.adopting.has_lost_pods = true;
        } else if let Some(preparation) = &adoption.preparation {
            let live = observation.pods.values().filter(|pod| pod.is_live());
            let kept =
                live.filter(|pod| pod.template_hash.as_deref() == Some(&preparation.hash) && !is_replacement(pod));
            let wanted = observation.workload.view().map_or(0, |workload| workload.replicas);
            let others = wanted.saturating_sub(kept.count() as u64);
            if others > 0 {
                out.warn(format!(
                    "{others} of its {wanted} nodes had no prepared pod, so a rolling update replaces any pod there"
                ));
                self.adopting.has_replaced_pod = true;
            }
        }
    }

    /// Resizes the pods that the old template created during the hold, which ended at `since`. They are of the release
    /// that the other pods run, so they need no steps. Restores those that fail, and names all that lack the values.
    pub(super) fn resize_pods_created_during_hold(
        &mut self,
        since: ConnectedInstant,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Progress {
        self.select_new_pods(&self.outdated_pods(), observation, out);
        let timed_out = out.deadlines.has_elapsed(since, self.run.started.policy.resize_timeout);
        let mut failed = Vec::new();
        for (uid, pod) in self.adoption_pods().filter(|(_, pod)| pod.is_selected_and_present()) {
            if let PodProgress::Failed(_, cause) = &pod.progress {
                out.warn(format!("the template has the values, but a pod is restored: {cause}"));
                failed.push(uid.clone());
            } else if timed_out && matches!(pod.progress, PodProgress::NeedsPatch { .. }) {
                failed.push(uid.clone());
            }
        }
        self.restore_pods(failed, observation, out);
        let is_settling =
            self.adoption_pods().any(|(_, pod)| pod.is_selected_and_present() && !is_ready_at_target(pod));
        let task = &self.run.started.task;
        let is_starting = self.pods.iter().any(|(uid, pod)| is_starting_outdated(pod) && !task.is_stuck(uid));
        if is_settling || self.counts.restoring > 0 || (!timed_out && is_starting) {
            return Progress::Waiting;
        }
        let target = self.template_target(observation);
        let outdated = self.pods.iter().filter(|(_, pod)| lacks_values(pod));
        let outdated = outdated.filter_map(|(uid, _)| observation.pods.get(uid));
        let outdated = outdated.filter(|pod| self.run.raised_by_hand(pod).is_none());
        // An injected container of a new pod never has the values.
        let outdated =
            outdated.filter(|pod| !contains_values(&pod.desired_of(target.keys()), &target)).collect::<Vec<_>>();
        for pod in &outdated {
            if task.is_stuck(&pod.uid) {
                out.warn(format!("pod {} was not restored, and keeps its values until it is replaced", pod.name));
                continue;
            }
            let is_new = pod.created_at.is_some_and(|created| created.as_second() >= self.run.at.as_second());
            let origin = if is_new { "was created during the adoption" } else { "could not be resized" };
            let remedy = command("evict --off-target", &self.workload);
            out.warn(hint![format!("pod {} {origin} and does not have the values; to replace it: ", pod.name), remedy]);
        }
        self.adopting.has_outdated_pods = !outdated.is_empty();
        self.finish_adoption(observation, out);
        Progress::Changed
    }
}

/// Whether the pod has the values, and has been ready for `--min-ready`.
const fn is_ready_at_target(pod: &TrackedRunPod) -> bool {
    matches!(pod.progress, PodProgress::AtTarget { awaiting_ready_since: None, .. })
}

/// Whether the pod can be resized as soon as it runs.
fn is_starting_outdated(pod: &TrackedRunPod) -> bool {
    pod.progress == PodProgress::Ineligible { temporary: true } && pod.observed.spec != SpecMatches::Target
}

/// Whether the pod lacks the values, unless the result already lists it as foreign, skipped or gone.
fn lacks_values(pod: &TrackedRunPod) -> bool {
    let is_reported =
        matches!(pod.disposition, Some(PodDisposition::Foreign | PodDisposition::Skipped)) || pod.is_gone();
    !is_reported && pod.observed.spec != SpecMatches::Target
}
