//! The stage in which a run is rolled back or aborted: its start, and what it waits for until it ends.

use std::time::Duration;

use super::guard::Checkpoint;
use super::health::raise;
use super::persist;
use super::pods::evictions;
use super::pods::selection;
use super::pods::state::{PodProgress, TrackedRunPod};
use super::progress::Progress;
use super::reconciler::{PendingOutput, Rollout};
use crate::core::model::pod::{PodUid, PodView};
use crate::core::preflight::hazards::was_killed_since;
use crate::core::record::evidence::problem::NamedPod;
use crate::core::record::journal::{Entry, Stage};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::startup::StartupCheck;
use crate::core::rollout::control::{lowered_by_rollback, resized_pods};
use crate::core::rollout::event::Event;
use crate::core::rollout::final_check::rollback::AffectedPods;
use crate::core::rollout::observation::{Observation, ObservedWorkload};
use crate::core::rollout::undo::stuck_deploy::StuckDeploy;

impl Rollout {
    pub(super) fn roll_back(&mut self, cause: Cause, observation: &Observation<'_>, out: &mut PendingOutput) {
        let cause = self.shared_failure(&cause, observation).unwrap_or(cause);
        let cause = raise::unrelated_crash(&self.run, &cause, observation).unwrap_or(cause);
        let pods = resized_pods(&self.run);
        self.record(out, Entry::RollbackStarted { cause: cause.clone(), is_abort: false });
        // Deny the revision now, regardless of how the rollback ends.
        // The exception is a failed replacement pod: the rollback must first show that it starts with the old values.
        if cause.denies_revision() && !matches!(self.run.startup, Some(StartupCheck::Replacing(_))) {
            let revision = self.run.started.revision.clone();
            out.entries.push(Entry::Denied { revision, cause: cause.clone() });
        }
        out.events.push(Event::RollbackStarted { cause, pods });
        // A replacement may need capacity that only the rollback frees.
        self.restart_replacement_timeouts(observation);
        self.reconcile_new_goal(observation, out);
    }

    /// Reconciles every selected pod after the run's goal has changed.
    fn reconcile_new_goal(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) {
        self.startup.reset_phase();
        if observation.outage.is_none() {
            return self.reconcile_pods(self.run.pods.keys().cloned().collect(), observation, out);
        }
        // Make every pod due, so that it is reconciled as soon as the connection is back.
        self.counts.deadline = Some(observation.connected_now);
        self.pods.values_mut().for_each(|pod| pod.deadline = Some(observation.connected_now));
    }

    pub(super) fn advance_rollback(
        &mut self,
        cause: Cause,
        is_abort: bool,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Progress {
        let has_just_begun = out.entries.iter().any(|entry| matches!(entry, Entry::RollbackStarted { .. }));
        self.adopting.awaits_policy_removal = has_just_begun && self.adopting.has_pending_policy;

        let progress = self.guard_undo(observation, out);
        if progress.blocks() {
            return progress;
        }

        let is_automatic = !matches!(cause, Cause::Requested { .. });
        let awaits_hazards = is_automatic && self.name_rollback_hazards(observation, out).blocks();

        let keeps_adoption = self.run.keeps_adoption();
        let progress = if keeps_adoption { Progress::Continue } else { self.restore_template(observation, out) };
        if progress.blocks() {
            return progress;
        }
        if !is_abort {
            persist::roll_back_mutated_pods(self, observation, out);
        }
        let is_policy_restored = keeps_adoption || persist::restore_removed_policy(self, observation, out);
        let progress = self.restore_replacement(&cause, is_abort, observation, out);
        if progress.blocks() {
            return progress;
        }
        if !is_abort && matches!(cause, Cause::Requested { .. }) {
            self.roll_back_inheriting_pods(observation, out);
        }
        if !is_policy_restored || self.adopting.awaits_policy_removal || self.counts.restoring > 0 {
            return Progress::Waiting;
        }
        // An abort does not wait for the replacements of evicted pods.
        if !is_abort && !self.finish_replacement_wait(observation, out) {
            return Progress::Waiting;
        }
        if awaits_hazards || self.awaits_lowered_pods(observation, out) {
            return Progress::Waiting;
        }
        let Some(cause) = self.final_cause(cause, observation, out) else { return Progress::Waiting };
        let failed_pods = self.pods.iter().filter(|(_, pod)| matches!(pod.progress, PodProgress::NotRestored(_)));
        let not_restored = failed_pods.map(|(uid, _)| self.run.pods[uid].name.clone()).collect::<Vec<_>>();
        let (ending, not_restored) = if let Cause::Requested { by } = &cause
            && is_abort
        {
            (RunOutcome::Aborted { by: by.clone() }, Vec::new())
        } else if not_restored.is_empty() && self.run.started.kept.is_empty() {
            (RunOutcome::RolledBack { cause }, not_restored)
        } else {
            (RunOutcome::RollbackIncomplete { cause }, not_restored)
        };
        self.end_with_unrestored(ending, not_restored, out);
        Progress::Changed
    }

    fn guard_undo(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> Progress {
        if !self.run.is_undoing_on_request() {
            return Progress::Continue;
        }

        self.note_unready_pods(observation);
        let progress = self.guard(Checkpoint::Undo, observation, out);
        // The increases of newer pods need not wait either.
        if progress == Progress::Waiting {
            self.roll_back_inheriting_pods(observation, out);
        }
        progress
    }

    /// Notes the pods whose trouble is older than a requested rollback. Only the process that began it has seen them.
    fn note_unready_pods(&mut self, observation: &Observation<'_>) {
        let Stage::RollingBack { since, .. } = self.run.stage else { return };
        let is_resumed = self.run.resumed > Some(since);

        self.unready_before_rollback.get_or_insert_with(|| {
            let unready = observation.pods.values().filter(|pod| !pod.is_ready());
            let older = unready.filter(|pod| !is_resumed || pod.unready_since <= Some(since));
            older.map(|pod| pod.uid.clone()).collect()
        });
    }

    fn restored_pods(&self, were_ready: bool) -> impl Iterator<Item = (&PodUid, &TrackedRunPod)> {
        let unready = self.unready_before_rollback.as_ref();
        let restored = self.pods.iter().filter(|(_, pod)| pod.progress == PodProgress::Restored);
        restored.filter(move |(uid, _)| unready.is_none_or(|unready| !unready.contains(uid)) == were_ready)
    }

    /// The restored pods that were ready when the rollback began.
    pub(super) fn watched_pods(&self) -> impl Iterator<Item = (&PodUid, &TrackedRunPod)> {
        self.restored_pods(true)
    }

    /// Gives the pods time to show whether they can run with the values that a requested rollback has lowered.
    fn awaits_lowered_pods(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> bool {
        let Some(write) = self.guard.as_ref().and_then(|guard| guard.undo.as_ref()) else { return false };
        if write.lowered_in_place.is_empty() && !self.was_lowered_by_earlier_process() {
            return false;
        }

        let since = *self.restored_at.get_or_insert(observation.connected_now);
        self.watched_pods().next().is_some() && !out.deadlines.has_elapsed(since, self.watch_time())
    }

    /// A pod that the rollback restarts may need longer to become ready.
    pub(super) fn watch_time(&self) -> Duration {
        let policy = &self.run.started.policy;
        let is_starting = self.watched_pods().any(|(_, pod)| pod.needs_restart && !pod.observed.ready);
        if is_starting { policy.min_ready.max(policy.resize_timeout) } else { policy.min_ready }
    }

    /// The pods no longer show what an interrupted rollback has lowered.
    fn was_lowered_by_earlier_process(&self) -> bool {
        let is_resumed = matches!(self.run.stage, Stage::RollingBack { since, .. } if self.run.resumed > Some(since));
        is_resumed && lowered_by_rollback(&self.run).settings().any(|value| !self.run.started.keeps(&value.slot))
    }

    /// The watched pods that are not ready with the lower values, or were OOM-killed with them, by name.
    pub(super) fn unready_after_rollback(&self, observation: &Observation<'_>) -> Vec<NamedPod> {
        let Some(restored_at) = self.restored_at.map(|at| observation.wall_time(at)) else { return Vec::new() };
        // Status has its times in whole seconds.
        let since = restored_at.checked_sub(Duration::from_secs(1)).ok();

        let pods = self.watched_pods().filter_map(|(uid, _)| observation.pods.get(uid));
        by_name(pods.filter(|pod| !pod.is_node_unready && (!pod.is_ready() || was_killed_since(pod, since))))
    }

    /// The pods that a rollback with lower values has not watched.
    pub(super) fn unwatched_pods(&self, observation: &Observation<'_>) -> Vec<NamedPod> {
        let pods = self.restored_pods(false).filter_map(|(uid, _)| observation.pods.get(uid));
        by_name(pods.filter(|_| self.restored_at.is_some()))
    }

    /// Extends a requested rollback to the pods that were created from a pod template with the run's values.
    fn roll_back_inheriting_pods(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) {
        let ObservedWorkload::Present(workload) = observation.workload else { return };
        // Making the plan is not free, so the selected pods are examined only once.
        let is_first_pass = !std::mem::replace(&mut self.has_examined_baselines, true);
        let candidates = self.pods.iter().filter(|(_, pod)| is_first_pass || pod.disposition.is_none());
        let mut candidates = candidates.filter_map(|(uid, _)| observation.pods.get(uid)).peekable();
        if candidates.peek().is_none() {
            return;
        }
        let plan = &self.undo_plan();
        let mut pods = AffectedPods::of(&self.run, workload, plan).inheriting_pods(candidates);
        if !pods.is_empty()
            && let Some(deploy) = StuckDeploy::of_rollback(&self.run, plan, workload, observation.pods.values())
        {
            pods.retain(|(pod, _)| !deploy.spares(pod));
        }
        if !pods.is_empty() {
            let uids = pods.iter().map(|(pod, _)| pod.uid.clone()).collect();
            self.record(out, selection::entry_with_baselines(self.run.last_step(), pods.len(), pods.into_iter()));
            self.reconcile_pods(uids, observation, out);
        }
    }

    /// Returns whether the wait for replacements of evicted pods is over. On timeout, marks the last evicted pod
    /// `NotRestored`.
    fn finish_replacement_wait(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> bool {
        let Some(awaited) = evictions::awaited_eviction(&self.run, &self.pods, observation) else { return true };
        let uid = awaited.uid.clone();
        let timed_out = out.deadlines.has_elapsed(awaited.since, self.run.started.policy.deferred_timeout);
        if let Some(pod) = self.pods.get_mut(&uid).filter(|_| timed_out) {
            pod.progress = PodProgress::NotRestored("it was evicted, and no replacement is ready".into());
        }
        timed_out
    }
}

fn by_name<'a>(pods: impl Iterator<Item = &'a PodView>) -> Vec<NamedPod> {
    let mut named = pods.map(NamedPod::of).collect::<Vec<_>>();
    named.sort_by(|a, b| a.name.cmp(&b.name));
    named
}
