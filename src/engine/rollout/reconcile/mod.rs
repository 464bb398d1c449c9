//! The reconcile loop: observe, reconcile, write the record, perform the effects.
//!
//! It is a single task. Requests run concurrently as futures and return as inputs. Record writes are awaited, because
//! no effect may precede its entry, and so are the reads of preemptions and of a workload whose record was deleted.

mod effects;
mod hazards;
mod inputs;
mod takeover;

use crate::core::model::pod::current_usage::CurrentUsage;
use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered, StreamExt};
use jiff::Timestamp;
use tokio::time::Instant;

use self::hazards::HazardAnswer;
use self::takeover::with_takeover_details;
use super::connected_clock::ConnectedClock;
use super::debounce::Debounce;
use super::health_probe::{ApiHealthProbe, ApiOutage, send_probe};
use super::pdb_cache::PdbCache;
use super::periodic_task::PeriodicTask;
use super::preemptions::PreemptionTracker;
use super::request::{RunRequest, Runner};
use super::{ADOPTION_STOP_GRACE, STOP_GRACE, WRITE_GRACE};
use crate::clock::DualInstant;
use crate::cluster::{ClusterError, PodListing, WatchEvent};
use crate::core::base::time::elapsed;
use crate::core::model::pod::resize_errors::ResizePatchResult;
use crate::core::model::pod::{PodUid, PodView};
use crate::core::model::workload::disruption_budget::DisruptionBudget;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::preflight::hazards::Readings;
use crate::core::record::journal::Run;
use crate::core::record::persist::PersistOutcome;
use crate::core::record::run::outcome::StopReason;
use crate::core::record::startup::trial;
use crate::core::rollout::adopt::AdoptionResponse;
use crate::core::rollout::event::Event;
use crate::core::rollout::machine::{ReconcileOutput, Rollout, add_preempted, reconcile, stopped_result};
use crate::core::rollout::observation::{CompletedQuery, Observation};
use crate::core::rollout::run_result::RunEnd;
use crate::core::rollout::wait_reason::{WaitReason, WaitingOn};
use crate::engine::journal::Journal;
use crate::engine::lease::{HeldLease, RenewResult};
use crate::engine::pod_cache::PodCache;
use crate::engine::{EngineError, RunEventSink, Shutdown};
use crate::store::{Store, StoreError, StoredRecord, Version};

/// Maximum interval between reconciles. Timeouts are evaluated only during a reconcile.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);

/// The debounce ends early after this many resize responses, or after the last pending one, so that the next patches
/// are not delayed.
const RESPONSE_BATCH: usize = 25;

/// A longer gap between reconciles means that the process was suspended (SIGSTOP, system sleep) or blocked on a write.
/// The pod cache is then stale and must not be used to time pods out.
const SUSPENSION_THRESHOLD: Duration = Duration::from_secs(5);

/// A relist that takes longer is reported as a wait.
const RELIST_GRACE: Duration = Duration::from_secs(2);

/// A wait is not reported again if its times moved by less than this.
const WAIT_TIME_TOLERANCE: Duration = Duration::from_secs(3);

/// The workload's polling interval. A pod with an unknown owner triggers an earlier read.
const WORKLOAD_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// How often the record is polled for supersede requests.
const RECORD_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The result of a background request.
enum Input {
    /// The result of a resize patch, and the pod from its response.
    Resized(PodUid, ResizePatchResult, Option<PodView>),
    /// A resize patch whose response was lost: the error message, and the pod as read before any retry.
    ReadAgain(PodUid, String, Result<Option<PodView>, ClusterError>),
    Renewed(HeldLease, RenewResult),
    /// The workload and, if readable, the pods preempted for the run.
    Workload(Box<Result<Option<WorkloadView>, ClusterError>>, Option<BTreeMap<PodUid, String>>),
    /// The request time and the result; `None` if the read failed.
    Budget(Instant, Option<DisruptionBudget>),
    /// The results of one batch of Prometheus queries.
    Measured(Vec<CompletedQuery>),
    Cpu(CurrentUsage),
    /// The result of a persistence request.
    Persisted(PersistOutcome),
    Adopted(AdoptionResponse),
    Startup(trial::Response),
    /// The facts of a decrease, and the workload if it was read again.
    Hazards(Box<HazardAnswer>),
    /// The result of an API server health probe.
    Probe(Result<(), StoreError>),
    /// The record version at request time, and the record; `None` if unchanged.
    Record(Version, Box<Result<Option<StoredRecord>, StoreError>>),
}

#[expect(clippy::struct_excessive_bools, reason = "independent facts about the record and the process")]
struct ReconcileLoop<'a, S> {
    runner: &'a Runner<'a, S>,
    reference: WorkloadRef,
    pod_watch: BoxStream<'static, WatchEvent>,
    /// The request to stop. The loop adds its own reasons: a takeover, or a revoked permission.
    shutdown: Shutdown,
    /// The last reconcile knew of the request to stop.
    is_stopping: bool,
    cache: PodCache,
    /// The requests in flight.
    requests: FuturesUnordered<BoxFuture<'a, Input>>,
    // The results that are queued for the next reconcile.
    responses: Vec<(PodUid, ResizePatchResult)>,
    measured: Option<Vec<CompletedQuery>>,
    persist_outcome: Option<PersistOutcome>,
    adoption_outcome: Option<AdoptionResponse>,
    startup_response: Option<trial::Response>,
    readings: Option<Readings>,
    cpu: Option<CurrentUsage>,

    pdb_cache: PdbCache,
    /// `None` if resizes cannot preempt in this cluster, or before the first read.
    preemptions: Option<PreemptionTracker>,
    lease: HeldLease,
    renewal: PeriodicTask,
    /// The last lease renewal failed: since when, and why. The watch may still be healthy.
    renewal_outage: Option<ApiOutage>,
    /// Since when the lease may have expired.
    lease_expired: Option<ApiOutage>,
    probe: ApiHealthProbe,
    /// The start of the last reconcile, in local and in cluster time.
    last_reconcile: (DualInstant, Timestamp),
    /// Until this time, a relist in progress is not reported as a wait.
    relist_grace_until: Option<Instant>,
    workload_poll: PeriodicTask,
    record_poll: PeriodicTask,
    /// When the core asked to be reconciled again.
    wake_at: Option<Instant>,
    debounce: Debounce,
    connected_clock: ConnectedClock,
    /// The record was deleted, and `restore_record` has not yet checked whether its workload still exists.
    record_needs_restore: bool,
    /// The record was deleted with its workload. Nothing more is written or patched; the pods are watched until they
    /// are gone.
    record_gone: bool,
    /// The namespace is terminating, so the workload will be deleted too.
    namespace_terminating: bool,
    /// This process must stop without writing.
    stop: Option<StopReason>,
    reported_wait: Option<WaitingOn>,
}

/// Reconciles a run until it ends or this process must stop. Returns the lease if the caller may release it.
/// `listing` is a fresh pod list.
pub(crate) async fn run_reconcile_loop<S: Store + Sync>(
    runner: &Runner<'_, S>,
    request: &RunRequest,
    listing: PodListing,
    mut rollout: Rollout,
    journal: &mut Journal,
    lease: HeldLease,
    report: RunEventSink<'_>,
) -> Result<(RunEnd, Option<HeldLease>), EngineError> {
    let mut state = ReconcileLoop::new(runner, request, listing, lease);
    loop {
        state.wait(journal).await;
        let abandoned = state.overdue_stop(&rollout);
        // An unanswered patch may still be applied. Letting the lease expire keeps the next process from racing it.
        let keeps_lease = abandoned.is_some() && rollout.has_unanswered_patch();
        if let Some(stop) = state.stop.take().or(abandoned) {
            let stop = with_takeover_details(stop, runner.store, journal).await;
            let may_be_held = journal.record.active().is_some_and(Run::may_hold_workload);
            let result = stopped_result(&rollout, stop, may_be_held, &state.observation(Vec::new()));
            return Ok((result, (!keeps_lease).then_some(state.lease)));
        }
        if !state.cache.listed {
            state.report_wait(state.outage_wait(), report);
            continue;
        }
        // Abandoning this read loses nothing, because the process is about to stop.
        let _ = state.shutdown.clone().unless_requested(state.track_preemptions(&rollout)).await;
        if state.record_needs_restore {
            state.restore_record(journal, Vec::new(), report).await?;
            // Restart the loop: the cached state may be stale, or the write may have set `stop`.
            continue;
        }
        // While disconnected, changes and results stay queued.
        let connected = state.outage().is_none();
        let changed = if connected { state.cache.take_changed() } else { None };
        let started = Instant::now();
        let observed = Observation { changed: changed.as_ref(), ..state.take_observation(connected) };
        let output = reconcile(rollout, &observed);
        state.debounce.begin(Instant::now(), started.elapsed());
        let ReconcileOutput { rollout: next, mut effects, events, waiting, wake_after, mut end } = output;
        rollout = next;
        if let Some(in_flight) = runner.in_flight {
            in_flight.set(&state.reference, rollout.in_flight());
        }
        // During a rollback, a pending eviction would delete a pod that has its old values again.
        if let Some(evictor) = runner.evictor.filter(|_| rollout.run.is_rolling_back()) {
            evictor.cancel_all();
        }
        if let Some((preemptions, end)) = state.preemptions.as_mut().zip(end.as_mut()).filter(|_| connected) {
            let refresh = preemptions.refresh(runner.cluster, &state.reference.namespace);
            let pods = state.shutdown.within(WRITE_GRACE, refresh).await.unwrap_or_default();
            add_preempted(&mut effects, end, &pods);
        }
        if !state.perform(effects, journal, report).await? {
            continue;
        }
        for event in events {
            report(runner.clock.now(), &event);
        }
        if let Some(end) = end {
            return Ok((*end, Some(state.lease)));
        }
        state.report_wait(waiting, report);
        state.wake_at = wake_after.map(|wait| Instant::now() + wait);
    }
}

impl<'a, S: Store + Sync> ReconcileLoop<'a, S> {
    fn new(runner: &'a Runner<'a, S>, request: &RunRequest, listing: PodListing, lease: HeldLease) -> Self {
        let RunRequest { workload, read_at, .. } = request;
        let now = Instant::now();
        Self {
            runner,
            reference: workload.reference.clone(),
            pod_watch: runner.cluster.watch(workload, Some(listing)),
            shutdown: runner.shutdown.child(None),
            is_stopping: false,
            cache: PodCache::new(workload.clone()),
            requests: FuturesUnordered::new(),
            responses: Vec::new(),
            measured: None,
            persist_outcome: None,
            adoption_outcome: None,
            startup_response: None,
            readings: None,
            cpu: None,
            pdb_cache: PdbCache::new(),
            preemptions: None,
            renewal: PeriodicTask::at(lease.next_renewal()),
            renewal_outage: None,
            lease_expired: None,
            probe: ApiHealthProbe::new(),
            last_reconcile: (DualInstant::now(), runner.clock.now()),
            relist_grace_until: None,
            lease,
            workload_poll: PeriodicTask::at(read_at.map_or(now, |at| at + WORKLOAD_POLL_INTERVAL)),
            record_poll: PeriodicTask::at(now + RECORD_POLL_INTERVAL),
            wake_at: None,
            debounce: Debounce::new(now),
            connected_clock: ConnectedClock::new(),
            record_needs_restore: false,
            record_gone: false,
            namespace_terminating: false,
            stop: None,
            reported_wait: None,
        }
    }

    /// Waits for the next input, then drains all ready ones, so that one reconcile handles many changes.
    async fn wait(&mut self, journal: &mut Journal) {
        self.start_due_requests(journal);
        let until = self.next_reconcile();
        tokio::select! {
            biased;
            _ = self.shutdown.requested(), if !self.is_stopping => {}
            Some(input) = self.requests.next(), if !self.requests.is_empty() => self.handle_input(input, journal),
            Some(change) = self.pod_watch.next() => self.handle_pod_change(change),
            () = tokio::time::sleep_until(until) => {}
        }
        self.detect_suspension();
        let debounced = tokio::time::sleep_until(self.debounce.until);
        tokio::pin!(debounced);
        loop {
            tokio::select! {
                biased;
                Some(input) = self.requests.next(), if !self.requests.is_empty() => self.handle_input(input, journal),
                Some(change) = self.pod_watch.next() => self.handle_pod_change(change),
                () = &mut debounced => break,
                () = std::future::ready(()), if self.has_response_batch() => break,
            }
        }
        self.pdb_cache.record_disruptions(std::mem::take(&mut self.cache.disruptions));
        self.detect_outage();
        if let Some((_, by)) = &journal.record.supersede_request {
            self.shutdown.request(StopReason::SupersedeRequested { by: by.clone() });
        }
        if let Some(message) = self.cache.forbidden.take() {
            self.handle_forbidden(message);
        }
        self.is_stopping = self.shutdown.reason().is_some();
    }

    /// The reason to stop without the responses that a stop normally waits for, because they may never come.
    fn overdue_stop(&self, rollout: &Rollout) -> Option<StopReason> {
        let grace = if rollout.run.adoption.is_some() { ADOPTION_STOP_GRACE } else { STOP_GRACE };
        let is_stuck = self.outage().is_some() || !self.cache.listed || rollout.has_unanswered_patch();
        self.shutdown.overdue_reason(grace).filter(|_| is_stuck)
    }

    /// Starts the tracker, or updates it when a Deferred pod has changed. A resize preempts only while it is Deferred,
    /// and the run could pass before the next periodic read.
    async fn track_preemptions(&mut self, rollout: &Rollout) {
        let (cluster, is_connected) = (self.runner.cluster, self.outage().is_none());
        if let Some(tracker) = &mut self.preemptions {
            let has_deferred_change = || rollout.deferred_pods().any(|uid| self.cache.has_changed(uid));
            if is_connected && rollout.forbids_preemption() && has_deferred_change() {
                tracker.refresh(cluster, &self.reference.namespace).await;
            }
        } else if rollout.can_preempt() {
            let uids = self.cache.pods.keys().cloned().collect::<Vec<_>>();
            self.preemptions = Some(PreemptionTracker::begin(cluster, rollout, &uids).await);
        }
    }

    fn has_response_batch(&self) -> bool {
        self.responses.len() >= RESPONSE_BATCH || (!self.responses.is_empty() && self.requests.is_empty())
    }

    fn next_reconcile(&self) -> Instant {
        let periodic = Instant::now() + RECONCILE_INTERVAL;
        [self.wake_at, self.probe.overdue_at()].into_iter().flatten().fold(periodic, Instant::min)
    }

    /// Starts the reads and renewals that are due.
    fn start_due_requests(&mut self, journal: &Journal) {
        let now = Instant::now();
        let (cluster, store) = (self.runner.cluster, self.runner.store);
        self.renew_when_due();
        if self.probe.try_start() {
            let subject = journal.owner.clone();
            self.requests.push(async move { Input::Probe(send_probe(store, &subject).await) }.boxed());
        }
        if self.cache.has_new_unowned {
            self.workload_poll.due = now;
        }
        if self.workload_poll.try_start(now) {
            let reference = self.reference.clone();
            // The shared cache may lag behind what this run has already observed.
            let bypass_cache = self.cache.has_new_unowned || self.record_gone;
            let tracker = self.preemptions.as_ref().filter(|tracker| !tracker.resized.is_empty());
            let preemption_query = tracker.map(|tracker| (tracker.resized.clone(), tracker.since));
            let read = async move {
                let workload = if bypass_cache {
                    cluster.workload(&reference).await
                } else {
                    cluster.get_cached(&reference).await
                };
                let preempted = match preemption_query {
                    Some((resized, since)) => cluster.preempted(&reference.namespace, &resized, since).await.ok(),
                    None => None,
                };
                Input::Workload(Box::new(workload), preempted)
            };
            self.requests.push(read.boxed());
        }
        if !self.record_gone && self.record_poll.try_start(now) {
            let (subject, version) = (journal.owner.clone(), journal.version.clone());
            let read = async move {
                let changed = store.read_changed(&subject, &version).await;
                Input::Record(version, Box::new(changed))
            };
            self.requests.push(read.boxed());
        }
    }

    /// The core's input. A possibly expired lease counts as a disconnection, so no new work starts.
    fn observation(&self, responses: Vec<(PodUid, ResizePatchResult)>) -> Observation<'_> {
        let other_runs = self.runner.in_flight.map(|in_flight| in_flight.others(&self.reference));
        Observation {
            is_deploy_blocked: !self.runner.deploy_gate.is_ready(),
            connected_now: self.connected_clock.now(),
            responses,
            outage: self.outage().cloned(),
            budget: self.pdb_cache.current(),
            preempted: self.preemptions.as_ref().map_or_default(PreemptionTracker::pods),
            other_runs_in_flight: other_runs.unwrap_or_default(),
            stop: self.shutdown.reason(),
            ..Observation::new(self.runner.clock.now(), &self.cache.pods, &self.cache.workload)
        }
    }

    /// The observation with the queued results.
    fn take_observation(&mut self, is_connected: bool) -> Observation<'_> {
        let responses = std::mem::take(&mut self.responses);
        let startup = self.startup_response.take();
        let measured = self.measured.take_if(|_| is_connected);
        let persist_outcome = self.persist_outcome.take_if(|_| is_connected);
        let adoption = self.adoption_outcome.take_if(|_| is_connected);
        let readings = self.readings.take_if(|_| is_connected);
        let cpu = self.cpu.take();
        Observation { measured, persist_outcome, adoption, startup, readings, cpu, ..self.observation(responses) }
    }

    fn outage(&self) -> Option<&ApiOutage> {
        let api_outage = self.cache.outage.as_ref().or(self.probe.outage.as_ref());
        let lease_outage = self.renewal_outage.as_ref().or(self.lease_expired.as_ref());
        // Once the record is deleted with its workload, the lease no longer matters.
        api_outage.or(lease_outage.filter(|_| !self.record_gone))
    }

    fn outage_wait(&self) -> Option<WaitingOn> {
        let (since, message) = self.outage().cloned()?;
        Some(WaitingOn::api_server(message, since))
    }

    fn report_wait(&mut self, waiting: Option<WaitingOn>, report: RunEventSink<'_>) {
        let is_relisting = self.relist_grace_until.is_some_and(|until| Instant::now() < until);
        if is_relisting && matches!(&waiting, Some(WaitingOn { reason: WaitReason::ApiServer { .. }, .. })) {
            return;
        }
        if !is_same_wait(waiting.as_ref(), self.reported_wait.as_ref()) {
            report(self.runner.clock.now(), &Event::Waiting { on: waiting.clone() });
            self.reported_wait = waiting;
        }
    }
}

/// The stop reason for a lost lease when the process that took it over is not known.
fn lost_to_unknown_holder() -> StopReason {
    StopReason::LostLease { holder: "another operator".to_owned(), takeover: None }
}

/// Whether two waits are equal for reporting. Disconnected time shifts their wall-clock times slightly.
fn is_same_wait(left: Option<&WaitingOn>, right: Option<&WaitingOn>) -> bool {
    let (Some(left), Some(right)) = (left, right) else { return left == right };
    let is_near =
        |left: Timestamp, right: Timestamp| elapsed(left, right).max(elapsed(right, left)) < WAIT_TIME_TOLERANCE;
    let same_deadline =
        left.until.zip(right.until).map_or(left.until == right.until, |(left, right)| is_near(left, right));
    left.reason == right.reason && is_near(left.since, right.since) && same_deadline
}
