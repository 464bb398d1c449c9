//! A run's adoption stage: `--persist=adopt` writes the validated values into the template, and a rollback or abort
//! removes them. One task is in flight at a time, and its plan is recorded before any write.

mod new_pods;

use std::collections::BTreeMap;

pub(super) use self::new_pods::NewPods;
use super::pods::selection;
use super::progress::Progress;
use super::reconciler::{PendingOutput, ProcessState, Rollout};
use crate::core::base::level::Level;
use crate::core::base::time::ConnectedInstant;
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, ResourceKey, contains_values};
use crate::core::model::suggestion::{Hint, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::adoption::{Adoption, AdoptionState};
use crate::core::record::journal::{Entry, ExclusionReason, Stage};
use crate::core::record::persist::ResourceBlock;
use crate::core::record::run::outcome::{RunOutcome, StopReason};
use crate::core::record::startup::{StartupCheck, StartupMode};
use crate::core::rollout::adopt::{AdoptionOutcome, AdoptionRequest, AdoptionTask};
use crate::core::rollout::event::Event;
use crate::core::rollout::observation::{Observation, ObservedWorkload};

/// Adoption state that is kept in memory only.
#[derive(Clone, PartialEq, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts for the result")]
pub(super) struct AdoptionProgress {
    /// The adoption has failed, and the template is being restored.
    pub has_failed: bool,
    /// A stop that is deferred until the workload is released.
    pub deferred_stop: Option<StopReason>,
    /// A manifest that came now would replace pods, so nothing may invite a sync yet.
    pub is_deploy_blocked: bool,
    /// When the template got the values.
    pub adopted_at: Option<ConnectedInstant>,
    pub new_pods: NewPods,
    /// Some pods were created during the adoption and lack the values.
    pub has_outdated_pods: bool,
    /// The pods are replaced, or may be, because the hold ended early.
    pub has_lost_pods: bool,
    /// The startup check has replaced a pod, or the controller replaces one that was not prepared.
    pub has_replaced_pod: bool,
    /// The run has a pending admission policy, which applies again if the adoption fails.
    pub has_pending_policy: bool,
    /// A rollback has begun in this reconcile. The engine removes that policy before the next one, if the run is open.
    pub awaits_policy_removal: bool,
    /// The template has its old values again.
    pub is_restored: bool,
    /// The resources that this process has written to the template.
    pub written: ContainerResources,
}

impl Rollout {
    /// Advances the adoption after the last step.
    pub(super) fn adopt(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> Progress {
        self.adopting.is_deploy_blocked = observation.is_deploy_blocked;
        if self.adopting.new_pods.are_restoring() {
            return self.finish_giving_up(observation, out);
        }
        if let Some(since) = self.adopting.adopted_at {
            return self.resize_pods_created_during_hold(since, observation, out);
        }
        if self.process == ProcessState::Running && matches!(self.run.adoption, Some(AdoptionState::Requested { .. })) {
            let progress = self.resize_new_pods(observation, out);
            if progress.blocks() {
                return progress;
            }
        }
        self.adopting.has_failed |=
            matches!(&self.run.adoption, Some(AdoptionState::InProgress(adoption)) if adoption.is_undo);
        let is_undoing = self.adopting.has_failed;
        let Some(response) = self.poll_adoption_task(is_undoing, observation, out) else { return Progress::Waiting };
        match response {
            AdoptionOutcome::Planned(adoption) => return self.begin_adoption(adoption, observation, out),
            AdoptionOutcome::Stuck(message) if is_undoing => {
                self.stop(StopReason::Refused { message }, observation);
                return Progress::Waiting;
            }
            AdoptionOutcome::Stuck(message) => return self.fail_adoption(&message, out),
            AdoptionOutcome::ManifestNotApplied => {
                self.adopting.deferred_stop.get_or_insert(StopReason::TimedOut);
                return self.fail_adoption("no manifest with these values was applied", out);
            }
            AdoptionOutcome::Refused(message) => out.warn(not_persisted_warning(message)),
            AdoptionOutcome::Released { why, .. } => out.warn(forced_release_warning(&self.workload, &why)),
            AdoptionOutcome::Done | AdoptionOutcome::NormalRollout { .. } if is_undoing => {}
            AdoptionOutcome::NothingToUndo => {}
            AdoptionOutcome::Done => {
                if self.adopting.written.is_empty() {
                    self.report_adoption_caveats(observation, out);
                    self.detect_replaced_pods(observation, out);
                }
                self.track_written_values();
                // A policy that stays suspended for the startup check applies again if the adoption is undone.
                if !(self.is_provisional() && self.has_suspended_policies()) {
                    self.clear_pending_policy(out);
                }
                self.adopting.adopted_at = Some(observation.connected_now);
                return Progress::Changed;
            }
            AdoptionOutcome::NormalRollout { why, has_desired_values, is_hold_lost } => {
                self.adopting.has_lost_pods = is_hold_lost;
                out.warn(format!("{why}: a normal rollout replaces the pods"));
                if has_desired_values {
                    self.clear_pending_policy(out);
                    self.end(RunOutcome::Persisted, out);
                    return Progress::Changed;
                }
            }
        }
        self.give_up_adoption(observation, out)
    }

    fn begin_adoption(
        &mut self,
        plan: Box<Adoption>,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Progress {
        let progress = self.guard_plan(&plan, observation, out);
        if progress.blocks() {
            return progress;
        }
        self.record(out, Entry::Adopting(plan));
        Progress::Changed
    }

    /// Reports how an adoption differs from a normal template change.
    fn report_adoption_caveats(&self, observation: &Observation<'_>, out: &mut PendingOutput) {
        let Some(AdoptionState::InProgress(adoption)) = &self.run.adoption else { return };
        let adds_keys = adoption.desired.iter().any(|(name, desired)| {
            adoption
                .previous
                .get(name)
                .is_some_and(|previous| !desired.values().added_to(&previous.values()).is_empty())
        });
        if adoption.desired == adoption.previous {
            return;
        }

        let is_direct = adoption.manifest_deadline.is_none();
        let mut report = |level, message: &str| out.events.push(Event::Notice { level, message: message.into() });
        if self.workload.kind.has_replica_sets() {
            let message =
                "no revision was created, so `rollout undo` would return to the previous deploy, not to the old values";
            report(Level::Caveat, message);
        }
        if is_direct {
            let concerns_owner = observation.workload.view().is_some_and(|view| view.is_applied_server_side);
            let level = if concerns_owner { Level::Info } else { Level::Caveat };
            report(level, "a later server-side apply that changes these values will need --force-conflicts");
        }
        if is_direct && adds_keys {
            report(
                Level::Caveat,
                "the template has new resource fields, which applying the old manifest does not remove",
            );
        }
    }

    /// Whether the startup check may still undo the adoption.
    fn is_provisional(&self) -> bool {
        self.run.startup == Some(StartupCheck::Pending { mode: StartupMode::Replace })
    }

    const fn has_suspended_policies(&self) -> bool {
        matches!(&self.run.adoption, Some(AdoptionState::InProgress(adoption)) if !adoption.policies.is_empty())
    }

    /// Records that the run's pending policy no longer applies.
    fn clear_pending_policy(&mut self, out: &mut PendingOutput) {
        if std::mem::take(&mut self.adopting.has_pending_policy) {
            out.entries.push(Entry::PersistenceCleared);
        }
    }

    /// Ends the run after its replacement pod has started. An adoption that has kept policies suspended for the check is
    /// carried out once more, which only removes them.
    pub(super) fn confirm_adoption(&mut self, out: &mut PendingOutput) {
        self.adopting.has_replaced_pod = true;
        if self.has_suspended_policies() {
            self.adopting.adopted_at = None;
        } else {
            self.end(RunOutcome::Persisted, out);
        }
    }

    fn fail_adoption(&mut self, message: &str, out: &mut PendingOutput) -> Progress {
        out.warn(not_persisted_warning(message));
        self.adopting.has_failed = true;
        Progress::Changed
    }

    /// What the rollback takes back of a finished adoption.
    fn part_to_undo(&self, adoption: Adoption) -> Adoption {
        self.undo_plan().apply_to_adoption(adoption)
    }

    /// Restores the template before the pods, so that new pods do not get the values again.
    pub(super) fn restore_template(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> Progress {
        let Some(state) = self.run.adoption.clone() else { return Progress::Continue };
        let (AdoptionState::InProgress(adoption) | AdoptionState::Finished(adoption)) = state else {
            self.end_undo(None, out);
            return Progress::Changed;
        };
        let is_finished = matches!(&self.run.adoption, Some(AdoptionState::Finished(_)));
        let to_undo = self.part_to_undo(adoption.clone());
        let spares_values = !self.run.started.kept.is_empty() || to_undo != adoption;
        if is_finished && spares_values && to_undo.previous == adoption.desired {
            self.end_undo(None, out);
            return Progress::Changed;
        }

        let is_undoing = true;
        let Some(response) = self.poll_adoption_task(is_undoing, observation, out) else { return Progress::Waiting };
        // kapr restores only a template that it patched itself, never one that another tool applied.
        let patched_by_kapr = Some(&adoption).filter(|adoption| adoption.manifest_deadline.is_none());
        // In the result of an undo, `has_desired_values` means that the template has its old values again.
        if let AdoptionOutcome::NormalRollout { why, is_hold_lost: true, .. } = &response {
            out.warn(format!("{why}: a normal rollout replaces the pods"));
            self.adopting.has_lost_pods = true;
        }
        match response {
            AdoptionOutcome::Planned(adoption) => self.record(out, Entry::Adopting(adoption)),
            AdoptionOutcome::Stuck(message) => {
                self.stop(StopReason::Refused { message }, observation);
                return Progress::Waiting;
            }
            AdoptionOutcome::Done | AdoptionOutcome::NormalRollout { has_desired_values: true, .. } => {
                self.track_written_values();
                self.end_undo(None, out);
                self.adopting.is_restored |= patched_by_kapr.is_some();
                out.info(undo_notice(&self.workload, patched_by_kapr.is_some(), !self.run.started.kept.is_empty()));
                self.roll_back_new_pods(&adoption, observation, out);
            }
            // A stopping process does not retry failed requests, so it leaves the undo to the next process.
            AdoptionOutcome::Released { has_desired_values: false, .. } if self.adopting.deferred_stop.is_some() => {}
            AdoptionOutcome::Released { why, has_desired_values } => {
                out.warn(forced_release_warning(&self.workload, &why));
                self.adopting.has_lost_pods = true;
                if has_desired_values {
                    self.track_written_values();
                }
                self.end_undo(patched_by_kapr.filter(|_| !has_desired_values), out);
            }
            AdoptionOutcome::NothingToUndo | AdoptionOutcome::ManifestNotApplied => {
                self.end_undo(None, out);
            }
            AdoptionOutcome::NormalRollout { why, .. } => {
                out.warn(format!("the template was not restored: {why}"));
                self.end_undo(patched_by_kapr, out);
            }
            AdoptionOutcome::Refused(message) => {
                // The result says what to do about a template that comes from a manifest.
                let is_ours = observation.workload.managed_by().is_none();
                if is_ours {
                    out.warn(hint!["the template is unchanged: ", message]);
                }
                self.end_undo(is_ours.then_some(&adoption), out);
            }
        }
        if let Some(stop) = self.adopting.deferred_stop.take() {
            self.stop(stop, observation);
        }
        Progress::Changed
    }

    /// Records the end of the undo. `remaining` is the adoption if its values are still in the template.
    fn end_undo(&mut self, remaining: Option<&Adoption>, out: &mut PendingOutput) {
        let old = remaining.map(|adoption| if adoption.is_undo { &adoption.desired } else { &adoption.previous });
        let unrestored = old.map_or_default(block_values);
        self.record(out, Entry::TemplateRestored { unrestored });
    }

    fn track_written_values(&mut self) {
        if let Some(AdoptionState::InProgress(adoption)) = &self.run.adoption {
            self.adopting.written = block_values(&adoption.desired);
        }
    }

    /// Requests the next adoption task. Returns `None` until its result arrives.
    fn poll_adoption_task(
        &mut self,
        is_undoing: bool,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Option<AdoptionOutcome> {
        // A response is handled once. Another request of the same reconcile must wait for its own.
        if let Some(response) = observation.adoption.as_ref().filter(|_| !out.has_handled_adoption) {
            (self.process, out.has_handled_adoption) = (ProcessState::Running, true);
            if let Some(message) = &response.policy_error {
                out.warn(message.clone());
                self.clear_pending_policy(out);
            }
            return Some(response.outcome.clone());
        }
        if self.process == ProcessState::Running {
            self.process = ProcessState::AwaitingPersistence;
            let task = match self.run.adoption.clone() {
                None => AdoptionTask::Plan { manifest_deadline: None },
                Some(AdoptionState::Requested { until }) => AdoptionTask::Plan { manifest_deadline: until },
                Some(AdoptionState::Finished(adoption)) => AdoptionTask::PlanUndo(self.part_to_undo(adoption)),
                Some(AdoptionState::InProgress(adoption)) if is_undoing => {
                    let template = observation.workload.view().map_or_default(|view| view.template.clone());
                    let undo = adoption.clone().undo_sparing(&self.run.started.kept, &template);
                    if undo != adoption {
                        self.process = ProcessState::Running;
                        return Some(AdoptionOutcome::Planned(Box::new(undo)));
                    }
                    AdoptionTask::Perform(adoption)
                }
                Some(AdoptionState::InProgress(adoption)) => AdoptionTask::Perform(adoption),
            };
            out.adopt_request = Some(self.adoption_request(task, observation));
        }
        None
    }

    fn adoption_request(&self, task: AdoptionTask, observation: &Observation<'_>) -> AdoptionRequest {
        let started = &self.run.started;
        AdoptionRequest {
            workload: self.workload.clone(),
            uid: started.workload_uid.clone(),
            task,
            values: self.values_for_template(observation),
            is_withdrawn: !matches!(self.run.stage, Stage::Persisting { .. }),
            is_provisional: self.is_provisional(),
        }
    }

    /// Restores pods that were created from the adopted template, which the run has not tracked so far. `undo` is the
    /// reversed adoption, so `undo.previous` has the adopted values.
    ///
    /// A rollback restores all such pods. An abort only records them, so that a later rollback finds them. A
    /// superseding run restores only the unready ones, because its steps select only ready pods.
    fn roll_back_new_pods(&mut self, undo: &Adoption, observation: &Observation<'_>, out: &mut PendingOutput) {
        let is_rollback = self.run.is_rolling_back();
        let ObservedWorkload::Present(workload) = observation.workload else { return };
        let superseding_step = if let Stage::Stepping { step } = self.run.stage { Some(step) } else { None };
        if !is_rollback && superseding_step.is_none() {
            return;
        }
        let adopted = block_values(&undo.previous);
        let values = if is_rollback { &self.run.started.target } else { &adopted };
        let new_pods = observation.pods.values().filter(|pod| {
            let is_new = !self.run.pods.contains_key(&pod.uid) && workload.has_replica(pod);
            let is_unready =
                !pod.is_ready() && values_without_adoption(pod, undo) != pod.desired_of(undo.desired.keys());
            is_new && contains_values(&pod.desired_of(values.keys()), values) && (is_rollback || is_unready)
        });
        let pods = new_pods.collect::<Vec<_>>();
        if pods.is_empty() {
            return;
        }
        let uids = pods.iter().map(|pod| pod.uid.clone()).collect::<Vec<_>>();
        let step = superseding_step.unwrap_or(self.run.last_step());
        let baselines = pods.into_iter().map(|pod| (pod, values_without_adoption(pod, undo)));
        self.record(out, selection::entry_with_baselines(step, uids.len(), baselines));
        if !is_rollback {
            self.record(out, Entry::PodsExcluded { why: ExclusionReason::Skipped, pods: uids.clone() });
        }
        self.reconcile_pods(uids.into_iter().collect(), observation, out);
    }
}

/// The parsed values of a template's `resources` blocks.
pub(super) fn block_values(blocks: &BTreeMap<String, ResourceBlock>) -> ContainerResources {
    blocks.iter().map(|(name, block)| (name.clone(), block.values())).collect()
}

/// The values that the pod would have if its template had never been adopted. `undo` is the reversed adoption.
fn values_without_adoption(pod: &PodView, undo: &Adoption) -> ContainerResources {
    let mut baseline = pod.desired_of(undo.desired.keys());
    for (name, resources) in &mut baseline {
        let (old, new) =
            (undo.desired[name].values().with_implied_requests(), undo.previous[name].values().with_implied_requests());
        for key in ResourceKey::ALL.into_iter().filter(|key| old.get(*key) != new.get(*key)) {
            resources.set(key, old.get(key));
        }
    }
    baseline
}

fn undo_notice(workload: &WorkloadRef, is_template_restored: bool, keeps_values: bool) -> String {
    if is_template_restored && keeps_values {
        format!("the template of {workload} is back at its old values, except for those that stay")
    } else if is_template_restored {
        format!(
            "the template of {workload} is back at its old values. If the manifest has the new values, \
             revert it: applying it would replace the pods"
        )
    } else {
        format!("{workload} is released")
    }
}

fn forced_release_warning(workload: &WorkloadRef, why: &str) -> String {
    format!("{workload} was released before its template was restored, so its pods may be replaced: {why}")
}

fn not_persisted_warning(message: impl Into<Hint>) -> Hint {
    hint!["the values are not persisted: ", message.into()]
}
