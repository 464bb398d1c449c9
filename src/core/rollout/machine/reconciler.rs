//! One reconcile of a run.
//!
//! The order is fixed: API responses, the request to stop, pods, stage, patches. Decisions are derived from the pod states
//! (`pods/state.rs`, `pods/counts.rs`) and returned as record entries, effects and events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;

use super::adopt::AdoptionProgress;
use super::analysis::AnalysisProgress;
use super::cpu_guard::CpuGuard;
use super::current_wait::current_wait;
use super::early_check::Suspicion;
use super::guard::Guard;
pub(crate) use super::output::PendingOutput;
use super::persist::{RemovedPolicy, RestoreState};
use super::pods::counts::PodCounts;
use super::pods::evictions;
use super::pods::patches::{self, PatchBlockers, PatchLimits};
use super::pods::pod_reconciler::{self, PodReconciler};
use super::pods::state::{PodProgress, TrackedRunPod};
use super::pods::throttle::PatchThrottle;
use super::result::result;
use super::startup::StartupState;
use crate::core::analysis::verdict::clear_harm::ClearHarm;
use crate::core::base::time::{ConnectedInstant, Deadlines, elapsed};
use crate::core::model::pod::PodUid;
use crate::core::model::pod::resize_errors::ResizePatchResult;
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::capacity::preemption;
use crate::core::record::journal::{CompactedHistory, Entry, ExclusionReason, PodDisposition, Record, Run, Stage};
use crate::core::record::run::outcome::{Conclusion, StopReason};
use crate::core::record::run::pod_state::PodState;
use crate::core::rollout::effect::Effect;
use crate::core::rollout::event::{Event, PodEvent};
use crate::core::rollout::machine::figures::FigurePreview;
use crate::core::rollout::observation::Observation;
use crate::core::rollout::run_result::RunEnd;
use crate::core::rollout::wait_reason::WaitingOn;

/// A run driven by this process: its recorded state plus the state of each pod.
#[derive(Clone, Debug)]
pub struct Rollout {
    pub workload: WorkloadRef,
    pub run: Run,
    pub(super) server_minor: u32,
    pub(super) pods: BTreeMap<PodUid, TrackedRunPod>,
    /// Recomputed from `pods` after each change.
    pub(super) counts: PodCounts,
    /// The start of the current stage, as recorded and in connected time.
    pub(super) stage_start: (Timestamp, ConnectedInstant),
    /// When the workload ran out of eligible pods.
    pub(super) no_pods_since: Option<ConnectedInstant>,
    /// That wait is for pods on a node that is not ready.
    pub(super) awaits_unreachable_pods: bool,
    pub(super) process: ProcessState,
    pub(super) throttle: PatchThrottle,
    /// Analysis state that is not recorded.
    pub(super) analysis: Option<AnalysisProgress>,
    /// When this process last queried for the early check.
    pub(super) early_checked_at: Option<ConnectedInstant>,
    /// The queries of an early check have not returned yet.
    pub(super) is_checking_early: bool,
    pub(super) suspicion: Option<Suspicion>,
    pub(super) clear_harm: ClearHarm,
    pub(super) preview: FigurePreview,
    pub(super) adopting: AdoptionProgress,
    pub(super) startup: StartupState,
    /// The earlier runs and the denied revisions.
    pub(super) history: CompactedHistory,
    /// An earlier run's admission policy, to reinstall on rollback.
    pub(super) removed_policy: Option<RemovedPolicy>,
    /// The rollback has corrected the baselines of selected pods that were created with the run's values.
    pub(super) has_examined_baselines: bool,
    /// `None` if nothing answers its queries, as in an inspection.
    pub(super) guard: Option<Guard>,
    pub(super) cpu_guard: Option<CpuGuard>,
    /// Since when a requested rollback has had nothing left to restore.
    pub(super) restored_at: Option<ConnectedInstant>,
    /// The pods that were not ready when a requested rollback began.
    pub(super) unready_before_rollback: Option<BTreeSet<PodUid>>,
}

/// The lifecycle of this process within the run.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum ProcessState {
    Running,
    /// Waiting for the response to a persistence or adoption request.
    AwaitingPersistence,
    /// Sends nothing new, and stops once no request is in flight.
    Stopping {
        reason: StopReason,
        since: ConnectedInstant,
    },
    Finished(Conclusion),
}

/// The outcome of one reconcile.
#[must_use = "the run stalls unless the effects are performed"]
#[derive(Debug)]
pub struct ReconcileOutput {
    pub rollout: Rollout,
    /// In order. `Record` comes first and must succeed before any other effect runs.
    pub effects: Vec<Effect>,
    pub events: Vec<Event>,
    pub waiting: Option<WaitingOn>,
    /// The time until the next deadline.
    pub wake_after: Option<std::time::Duration>,
    /// The run is over, or this process stops here.
    pub end: Option<Box<RunEnd>>,
}

/// Reconciles once: returns the next rollout and the effects to perform.
pub fn reconcile(mut rollout: Rollout, observation: &Observation<'_>) -> ReconcileOutput {
    let mut out = PendingOutput {
        now: observation.now,
        deadlines: Deadlines::at(observation.connected_now),
        ..PendingOutput::default()
    };
    let mut blockers = PatchBlockers::default();
    if !rollout.is_finished() {
        rollout.startup.receive(observation);
        if let Some(guard) = &mut rollout.guard {
            guard.receive(observation);
        }
        if let Some(guard) = &mut rollout.cpu_guard {
            guard.receive(observation);
        }
        rollout.receive_early_check(observation);
        let responded = rollout.handle_responses(observation, &mut out);
        rollout.handle_stop(observation, &mut out);
        if observation.outage.is_none() && !rollout.is_finished() {
            rollout.reconcile_changed_pods(responded, observation, &mut out);
            rollout.check_stability(observation, &mut out);
            rollout.advance_stages(observation, &mut out);
            blockers = rollout.send_patches_and_evictions(observation, &mut out);
        }
        rollout.stop_when_drained(observation, &mut out);
    }
    let waiting = current_wait(&rollout, observation, &blockers);
    let deadlines = rollout.counts.deadline.into_iter().chain(out.deadlines.next());
    let next_deadline = deadlines.filter(|deadline| *deadline > observation.connected_now).min();
    let effects = out.take_effects(blockers.by_budget);
    let end = match &rollout.process {
        ProcessState::Finished(conclusion) => Some(Box::new(result(&rollout, conclusion, observation))),
        ProcessState::Running | ProcessState::AwaitingPersistence | ProcessState::Stopping { .. } => None,
    };
    let wake_after = next_deadline
        .filter(|_| end.is_none() && observation.outage.is_none())
        .map(|deadline| deadline.since(observation.connected_now));
    ReconcileOutput { rollout, effects, events: out.events, waiting, wake_after, end }
}

impl Rollout {
    /// Starts from the recorded state of a new or resumed run.
    pub fn new(workload: WorkloadRef, run: Run, server_minor: u32) -> Self {
        Self {
            workload,
            run,
            server_minor,
            pods: BTreeMap::new(),
            counts: PodCounts::default(),
            stage_start: (Timestamp::MIN, ConnectedInstant::default()),
            no_pods_since: None,
            awaits_unreachable_pods: false,
            process: ProcessState::Running,
            throttle: PatchThrottle::Unthrottled,
            analysis: None,
            early_checked_at: None,
            is_checking_early: false,
            suspicion: None,
            clear_harm: ClearHarm::default(),
            preview: FigurePreview::default(),
            adopting: AdoptionProgress::default(),
            startup: StartupState::default(),
            history: CompactedHistory::default(),
            removed_policy: None,
            has_examined_baselines: false,
            guard: None,
            cpu_guard: None,
            restored_at: None,
            unready_before_rollback: None,
        }
    }

    /// Adds the history of earlier runs: the values they left and the policy that persisted them.
    #[must_use]
    pub(crate) fn with_history(mut self, record: &Record) -> Self {
        self.history.clone_from(&record.compacted);
        self.adopting.has_pending_policy =
            record.pending_persistence().is_some_and(|pending| pending.run == self.run.started.run);
        self.removed_policy = record
            .earlier_persist_request(&self.workload)
            .map(|request| RemovedPolicy { request, state: RestoreState::Removed });
        self
    }

    /// Whether the scheduler can preempt other pods for a resize.
    pub(crate) const fn can_preempt(&self) -> bool {
        self.server_minor >= preemption::RESIZE_PREEMPTION_SINCE
    }

    /// Whether preemption is possible but not allowed.
    pub(crate) const fn forbids_preemption(&self) -> bool {
        self.can_preempt() && !self.run.started.policy.allow_preemption
    }

    /// The pods whose resize was Deferred at the last reconcile.
    pub(crate) fn deferred_pods(&self) -> impl Iterator<Item = &PodUid> {
        let deferred = self.pods.iter().filter(|(_, pod)| pod.progress.is_deferred()).map(|(uid, _)| uid);
        // The count ends the search early, and avoids it if there are none.
        deferred.take(self.counts.deferred)
    }

    /// Whether a patch was sent and has no response yet.
    pub(crate) const fn has_unanswered_patch(&self) -> bool {
        self.counts.requests_in_flight > 0
    }

    /// Resizes in flight, by node.
    pub fn in_flight(&self) -> BTreeMap<Arc<str>, usize> {
        patches::in_flight_by_node(&self.pods, BTreeMap::new())
    }

    const fn is_finished(&self) -> bool {
        matches!(self.process, ProcessState::Finished(_))
    }

    pub(super) const fn is_running(&self) -> bool {
        matches!(self.process, ProcessState::Running | ProcessState::AwaitingPersistence)
    }

    /// Emits an entry and applies it exactly as a resume would replay it.
    pub(super) fn record(&mut self, out: &mut PendingOutput, entry: Entry) {
        self.run.apply(entry.clone(), out.now).expect("the state machine emits only valid entries");
        out.entries.push(entry);
    }

    /// Begins to stop this process. `stop_when_drained` completes the stop.
    pub(super) fn stop(&mut self, reason: StopReason, observation: &Observation<'_>) {
        let since =
            if let ProcessState::Stopping { since, .. } = self.process { since } else { observation.connected_now };
        self.process = ProcessState::Stopping { reason, since };
    }

    /// The stage's recorded start in connected time. Time before this process started counts as elapsed.
    pub(super) fn stage_since(&mut self, recorded: Timestamp, observation: &Observation<'_>) -> ConnectedInstant {
        if self.stage_start.0 != recorded {
            self.stage_start = (recorded, observation.connected_now.before(elapsed(recorded, observation.now)));
        }
        self.stage_start.1
    }

    /// Handles the resize responses and returns the affected pods.
    fn handle_responses(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> BTreeSet<PodUid> {
        let mut responded = BTreeSet::new();
        for (uid, response) in &observation.responses {
            if let ResizePatchResult::Forbidden { message } = response {
                self.stop(StopReason::Refused { message: message.clone() }, observation);
            }
            if let ResizePatchResult::Throttled { wait, .. } = response {
                if self.throttle == PatchThrottle::Unthrottled {
                    out.info("the API server is throttling requests: sending patches more slowly".to_owned());
                }
                let now = observation.connected_now;
                self.throttle = self.throttle.throttled(self.counts.requests_in_flight, now, now + *wait);
            }
            let (Some(mut pod), Some(recorded)) = (self.pods.get(uid).cloned(), self.run.pods.get(uid)) else {
                continue;
            };
            let before = pod.state_and_message();
            pod.handle_response(&recorded.name, response, observation.connected_now);
            // Keep the pod due, in case an outage postpones its reconcile.
            pod.deadline = Some(observation.connected_now);
            out.events.extend(self.pod_event(uid, &pod, before.as_ref(), observation));
            self.pods.insert(uid.clone(), pod);
            responded.insert(uid.clone());
        }
        if observation.outage.is_some() && !responded.is_empty() {
            // Reconcile these pods as soon as the connection is back.
            self.counts.deadline = Some(observation.connected_now);
        }
        responded
    }

    /// The event for a pod whose user-visible state changed.
    fn pod_event(
        &self,
        uid: &PodUid,
        pod: &TrackedRunPod,
        before: Option<&(PodState, String)>,
        observation: &Observation<'_>,
    ) -> Option<Event> {
        let (state, message) = pod.state_and_message().filter(|current| before != Some(current))?;
        let recorded = self.run.pods.get(uid)?;
        let step = if let PodDisposition::Selected { step } = recorded.disposition { step } else { 0 };
        let node = observation.pods.get(uid).and_then(|view| view.node.clone());
        let restoring = pod.is_restoring();
        Some(Event::Pod(PodEvent { name: recorded.name.clone(), node, step, state, message, restoring }))
    }

    fn handle_stop(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) {
        let Some(reason) = observation.stop.clone() else { return };
        // Do not stop while the workload may be paused for adoption.
        let may_be_held = self.process == ProcessState::AwaitingPersistence && self.run.adoption.is_some();
        if may_be_held || self.restores_before_stop(&reason, out) {
            self.adopting.deferred_stop = Some(reason);
            out.stop_awaiting_deploy = true;
            return;
        }
        self.stop(reason, observation);
    }

    /// Reconciles the pods that changed, reached a deadline or are in `responded`, and records the pods that the run
    /// excludes.
    fn reconcile_changed_pods(
        &mut self,
        responded: BTreeSet<PodUid>,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) {
        let uid_if_due = |(uid, pod): (&PodUid, &TrackedRunPod)| {
            let is_due = pod.deadline.is_some_and(|until| until <= observation.connected_now);
            is_due.then(|| uid.clone())
        };
        // The first reconcile tracks no pods yet, so it covers all of them.
        let mut uids = match observation.changed.filter(|_| !self.pods.is_empty()) {
            None => self.run.pods.keys().chain(observation.pods.keys()).chain(self.pods.keys()).cloned().collect(),
            Some(changed) if self.counts.deadline.is_some_and(|until| until <= observation.connected_now) => {
                changed.iter().cloned().chain(self.pods.iter().filter_map(uid_if_due)).collect()
            }
            Some(changed) => changed.clone(),
        };
        uids.extend(responded);
        self.reconcile_pods(uids, observation, out);
    }

    pub(super) fn reconcile_pods(
        &mut self,
        uids: BTreeSet<PodUid>,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) {
        if uids.is_empty() {
            return;
        }
        let spares_healthy_pods = self.spares_healthy_pods();
        let reconciler = PodReconciler {
            run: &self.run,
            earlier_runs: &self.history.runs,
            spares_healthy_pods,
            workload: observation.workload,
            now: observation.connected_now,
            wall_now: observation.now,
            server_minor: self.server_minor,
        };
        let mut excluded = BTreeMap::<ExclusionReason, Vec<PodUid>>::new();
        let mut kills = Vec::new();
        for uid in uids {
            let view = observation.pods.get(&uid);
            let previous = self.pods.get(&uid);
            let Some(pod) = pod_reconciler::reconcile_pod(reconciler, &uid, view, previous) else {
                self.pods.remove(&uid);
                continue;
            };
            let before = previous.and_then(TrackedRunPod::state_and_message);
            out.events.extend(self.pod_event(&uid, &pod, before.as_ref(), observation));
            if let Some(reason) = pod.unrecorded_exclusion() {
                excluded.entry(reason).or_default().push(uid.clone());
            }
            kills.extend(view.into_iter().flat_map(|view| self.unrecorded_kills(view, &pod)));
            self.pods.insert(uid, pod);
        }
        let mut recorded_uids = self.record_kills(kills, out);
        for (reason, pods) in excluded {
            recorded_uids.extend(pods.iter().cloned());
            self.record(out, Entry::PodsExcluded { why: reason, pods });
        }
        self.counts = PodCounts::of(&self.pods, &self.run);
        if self.spares_healthy_pods() != spares_healthy_pods {
            recorded_uids.extend(self.pods.keys().cloned());
        }
        // A recorded exclusion or kill changes the state of its pod.
        self.reconcile_pods(recorded_uids, observation, out);
    }

    fn send_patches_and_evictions(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> PatchBlockers {
        if !matches!(self.process, ProcessState::Running) {
            return PatchBlockers::default();
        }
        let now = observation.connected_now;
        let concurrency = self.throttle.concurrency(now, &mut out.deadlines);
        let limits = PatchLimits { concurrency, holds_decreases: self.holds_decreases() };
        let batch = patches::next_patches(&self.run, &self.pods, &self.counts, limits, self.server_minor, observation);
        if let Some(reason) = &batch.blockers.permanent {
            let message = format!("a pod would restart, and {reason}");
            self.stop(StopReason::Refused { message }, observation);
        }
        for resize in &batch.resizes {
            let Some(pod) = self.pods.get_mut(&resize.uid) else { continue };
            let tries = if let PodProgress::NeedsPatch { tries, .. } = pod.progress { tries } else { 0 };
            (pod.progress, pod.deadline) = (PodProgress::PatchSent { tries, goal_changed: false }, None);
            pod.unavailable |= resize.restarts;
            pod.attempt_started.get_or_insert(now);
        }
        self.record_early_restarts(observation, out);
        let to_evict = evictions::next_evictions(&self.run, &self.pods, observation);
        evictions::mark_requested(&mut self.pods, &to_evict, now);
        if !batch.resizes.is_empty() || !to_evict.is_empty() {
            self.counts = PodCounts::of(&self.pods, &self.run);
        }
        out.resizes.extend(batch.resizes);
        out.evictions.extend(to_evict);
        batch.blockers
    }

    /// Updates the recorded restart counts of pods that restarted before their patch, so that the resize is not blamed.
    fn record_early_restarts(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) {
        let Stage::Stepping { step } = self.run.stage else { return };
        if self.counts.restarted_early == 0 {
            return;
        }
        let mut restarted = Vec::new();
        for (uid, pod) in &mut self.pods {
            if pod.observed.restarted_early && !matches!(pod.progress, PodProgress::NeedsPatch { .. }) {
                pod.observed.restarted_early = false;
                restarted.push(uid.clone());
            }
        }
        if !restarted.is_empty() {
            let entry = self.selection_entry(step, self.counts.touched(), &restarted, observation);
            self.record(out, entry);
        }
    }

    /// Records a requested stop once no request is in flight.
    fn stop_when_drained(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) {
        let ProcessState::Stopping { reason, since } = self.process.clone() else { return };
        let has_request_in_flight = self.pods.values().any(|pod| matches!(pod.progress, PodProgress::PatchSent { .. }));
        let is_trial_cleanup_over = self.delete_trial_on_stop(since, observation, out);
        if is_trial_cleanup_over && !has_request_in_flight {
            self.record(out, Entry::Stopped(reason.clone()));
            self.process = ProcessState::Finished(Conclusion::Stopped(reason));
        }
    }
}
