//! The eviction reconcile loop.

mod admission;
mod conclusion;
mod drivers;
mod next_commands;
mod owners;
mod polling;
mod responder_failures;
mod surge;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use jiff::Timestamp;
use tokio::time::Instant;

use self::polling::{ApiResponse, ReplicaPoll};
use super::pod_slot::{PodSlot, Scope};
use super::watches::Watches;
use super::{CONTROLLER_TIMEOUT, EvictionEventSink, EvictionRunner, EvictionSpec, FORBIDDEN_GRACE};
use crate::cluster::WatchEvent;
use crate::cluster::error_class::ApiErrorClass;
use crate::cluster::eviction::{Lifecycle, LifecycleWriteResult};
use crate::core::base::level::Level;
use crate::core::base::time::{after, elapsed};
use crate::core::eviction::availability::Availability;
use crate::core::eviction::cache::EvictionCache;
use crate::core::eviction::controller;
use crate::core::eviction::event::{Event, Started};
use crate::core::eviction::in_memory;
use crate::core::eviction::mode::Mode;
use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::outcome::{EvictResult, EvictStopReason, PodEvictionOutcome};
use crate::core::eviction::requester::{DesiredEviction, PodEviction};
use crate::core::eviction::status::pod_event;
use crate::core::eviction::surge::PodMove;
use crate::core::eviction::surge::route::Route;
use crate::core::eviction::write::Write;
use crate::core::model::pod::{PodUid, Target};
use crate::core::model::suggestion::Hint;
use crate::engine::sleep_until_deadline;

/// Timeout for withdrawing all evictions after the command begins to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// The most inputs that one reconcile follows.
const MAX_BATCH: usize = 500;

struct EvictionLoop<'a, L> {
    runner: &'a EvictionRunner<'a, L>,
    on_event: EvictionEventSink<'a>,
    spec: EvictionSpec,
    cache: EvictionCache,
    /// The pods to evict.
    pods: BTreeMap<PodUid, PodSlot>,
    availability: Availability,
    /// The API requests that await a response.
    in_flight: FuturesUnordered<BoxFuture<'a, ApiResponse>>,
    /// When to refresh PDBs next.
    budgets_due: Option<Timestamp>,
    replica_poll: ReplicaPoll,
    is_disconnected: bool,
    /// The pods whose responder has failed since the last reaction.
    new_failures: Vec<PodUid>,
    /// Other pods of the selected workloads on the node that is being emptied.
    arrivals: BTreeSet<Target>,
    /// For each pod that was to surge and is evicted without, the warning that says why.
    fallbacks: BTreeMap<PodUid, String>,
    /// Why and when the command began to stop early.
    stopped: Option<(EvictStopReason, Timestamp)>,
}

impl<L: Lifecycle + Sync> EvictionRunner<'_, L> {
    pub(super) fn started(&self, EvictionSpec { targets, mode, max_unavailable, nodes, .. }: &EvictionSpec) -> Started {
        Started {
            node: (!nodes.is_empty()).then(|| nodes.join(",")),
            context: self.context.clone(),
            namespace: self.namespace.clone(),
            operator: self.operator.clone(),
            mode: *mode,
            pods: targets.iter().map(|target| target.name.clone()).collect(),
            max_unavailable: max_unavailable.unwrap_or(targets.len()),
        }
    }

    fn new_eviction(&self, target: &Target, mode: Mode) -> PodEviction {
        let mut eviction = PodEviction::new(target.clone(), &self.operator);
        if mode == Mode::Api {
            eviction.retry_at_fixed_interval();
        }
        eviction
    }

    /// Runs until every pod is evicted or its eviction is withdrawn.
    pub(crate) async fn evict(&self, spec: EvictionSpec, on_event: EvictionEventSink<'_>) -> EvictResult {
        let EvictionSpec { targets, mode, .. } = &spec;
        let mut watches = Watches::open(self.lifecycle, &self.namespace, &spec);
        let slot = |target: &Target| {
            let mut slot = PodSlot::new(self.new_eviction(target, *mode));
            if let Some(Route::Surge(deployment) | Route::AlreadyDown(deployment)) =
                spec.surge.as_ref().and_then(|surge| surge.routes.get(&target.uid))
            {
                slot.pod_move = Some(spec.new_move(&target.uid, deployment.clone()));
            }
            if let Some(message) = spec.refused.get(&target.uid).cloned() {
                slot.eviction.desired =
                    DesiredEviction::Finished(PodEvictionOutcome::Refused { message: message.into() });
            }
            (target.uid.clone(), slot)
        };
        let pods = targets.iter().map(slot).collect();
        on_event(self.clock.now(), &Event::Started(self.started(&spec)));
        let mut state = EvictionLoop {
            runner: self,
            on_event,
            spec,
            cache: EvictionCache::default(),
            pods,
            availability: Availability::default(),
            in_flight: FuturesUnordered::new(),
            budgets_due: None,
            replica_poll: ReplicaPoll::default(),
            is_disconnected: false,
            new_failures: Vec::new(),
            arrivals: BTreeSet::new(),
            fallbacks: BTreeMap::new(),
            stopped: None,
        };
        state.run(&mut watches).await;
        state.await_replacements(&mut watches).await;
        state.conclude()
    }
}

impl<L: Lifecycle + Sync> EvictionLoop<'_, L> {
    async fn run(&mut self, watches: &mut Watches) {
        loop {
            let now = self.runner.clock.now();
            let synced = watches.has_synced();
            if synced {
                self.reconcile(now);
            }
            if self.is_done(now, synced) {
                return;
            }
            let wake = self.requeue_after(now).map(|wait| Instant::now() + wait);
            self.take_input(watches, wake).await;
            for _ in 0..MAX_BATCH {
                if self.take_input(watches, None).now_or_never().is_none() {
                    break;
                }
            }
        }
    }

    /// Cancel safe.
    async fn take_input(&mut self, watches: &mut Watches, wake: Option<Instant>) {
        tokio::select! {
            biased;
            Some(stop) = self.spec.stops.recv(), if self.stopped.is_none() => self.stop(stop),
            () = sleep_until_deadline(self.spec.deadline), if self.stopped.is_none() => self.stop(EvictStopReason::TimedOut),
            Some(response) = self.in_flight.next() => self.on_response(response),
            Some(change) = watches.pods.next() => self.on_pod_event(change),
            Some(change) = watches.requests.next() => {
                let (replace, update) = (EvictionCache::replace_requests, EvictionCache::update_request);
                self.on_object_event(change, replace, update, |request| &request.target.uid);
            }
            Some(change) = watches.evictions.next() => {
                let (replace, update) = (EvictionCache::replace_evictions, EvictionCache::update_eviction);
                self.on_object_event(change, replace, update, |eviction| &eviction.target.uid);
            }
            () = sleep_until_deadline(wake) => {}
        }
    }

    fn emit(&mut self, event: &Event) {
        (self.on_event)(self.runner.clock.now(), event);
    }

    fn notice(&mut self, level: Level, message: impl Into<Hint>) {
        self.emit(&Event::Notice { level, message: message.into() });
    }

    fn is_done(&self, now: Timestamp, synced: bool) -> bool {
        let all_finished = self.pods.values().all(PodSlot::is_finished);
        // Nothing is written before the caches sync, so there is nothing to withdraw.
        let stopped_before_sync = self.stopped.is_some() && !synced;
        let has_timed_out = self.stopped.as_ref().is_some_and(|(_, since)| elapsed(*since, now) >= STOP_TIMEOUT);
        (synced && all_finished) || stopped_before_sync || has_timed_out
    }

    /// The delay until the next timer fires.
    fn requeue_after(&self, now: Timestamp) -> Option<Duration> {
        let pod_requeues = self.pods.values().filter_map(PodSlot::next_reconcile);
        let withdrawal_deadline = self.stopped.as_ref().map(|(_, since)| after(*since, STOP_TIMEOUT));
        // After a stop, only the withdrawal's timers matter.
        let is_running = self.stopped.is_none();
        let stalled_since = self.pods.values().filter(|_| is_running).filter_map(|slot| slot.stalled_since);
        let stall_deadlines = stalled_since.map(|since| after(since, CONTROLLER_TIMEOUT));
        let next = stall_deadlines
            .chain(pod_requeues)
            .chain(self.budgets_due)
            .chain(self.replica_poll.requeue_at())
            .chain(self.availability.next_change())
            .chain(withdrawal_deadline)
            .min()?;
        // Anything due now was just reconciled, so do not spin.
        Some(elapsed(now, next).max(Duration::from_millis(10)))
    }

    fn stop(&mut self, stop: EvictStopReason) {
        let now = self.runner.clock.now();
        let reason = match &stop {
            EvictStopReason::Interrupted { .. } => "the eviction was withdrawn",
            EvictStopReason::TimedOut => "--timeout expired, and the eviction was withdrawn",
            EvictStopReason::Refused { message } => message,
            EvictStopReason::OffTarget { .. } => "its replacement would be off target too",
        };
        for slot in self.pods.values_mut() {
            slot.eviction.withdraw(reason, now);
            slot.dirty = true;
        }
        self.stopped = Some((stop, now));
    }

    /// Starts queued evictions, reconciles every pod that is due, and sends the polls that are due.
    fn reconcile(&mut self, now: Timestamp) {
        self.availability.advance(now);
        self.check_controllers(now);
        self.release_holds();
        self.cancel_later_moves(now);
        self.wake_affected_moves();
        self.start_evictions();
        self.reconcile_due(now);
        // A pod that finished without a write lets the next eviction start, and no event would trigger that.
        while self.start_evictions() {
            self.reconcile_due(now);
        }
        self.report_missing_nodes(now);
        self.poll_budgets(now);
        self.poll_desired_replicas(now);
    }

    fn eviction_order(&self) -> impl Iterator<Item = &PodUid> {
        self.spec.targets.iter().map(|target| &target.uid)
    }

    fn reconcile_due(&mut self, now: Timestamp) {
        let due = self.pods.iter().filter(|(_, slot)| slot.is_due(now)).map(|(uid, _)| uid).collect::<BTreeSet<_>>();
        let due = self.eviction_order().filter(|uid| due.contains(uid)).take(due.len()).cloned();
        for uid in due.collect::<Vec<_>>() {
            self.reconcile_pod(&uid, now);
        }
    }

    /// Reconciles one pod and emits its status.
    fn reconcile_pod(&mut self, uid: &PodUid, now: Timestamp) {
        let is_held = self.must_hold(uid);
        let replicas = self.replicas_of(uid);
        if replicas.as_ref().is_some_and(|replicas| self.advance_move(uid, replicas, now)) {
            return;
        }
        let was_finished = self.pods.get(uid).is_some_and(|slot| slot.eviction.is_finished());
        loop {
            let Some(slot) = self.pods.get_mut(uid) else { return };
            slot.eviction.set_held(is_held);
            let observation = self.cache.observe(&slot.eviction.target, now);
            let step = slot.eviction.reconcile(&observation);
            let must_undo_move = slot.is_moving() && slot.eviction.is_finished() && !was_finished;
            let move_due = slot.pod_move.as_ref().and_then(PodMove::requeue_at);
            (slot.dirty, slot.requeue_at) = (must_undo_move, step.next.requeue_at.into_iter().chain(move_due).min());
            let is_stalled =
                self.spec.mode == Mode::Request && slot.eviction.is_in_flight() && controller::is_stalled(&observation);
            slot.track_stall(is_stalled, &observation);
            let event = pod_event(&slot.eviction, &observation, &slot.budgets, slot.last_event.as_ref());
            let event = slot.with_move(event, replicas.as_ref());
            if slot.last_event.as_ref() != Some(&event) {
                if slot.responders.observe(&event) {
                    self.new_failures.push(uid.clone());
                }
                slot.last_event = Some(event.clone());
                (self.on_event)(now, &Event::Pod(Box::new(event)));
            }
            if let Some(other) = step.yielded_to {
                self.yield_to(&other);
                return;
            }
            let Some(write) = step.next.write else { return };
            // In API mode, `EvictionRequest`s and `Eviction`s exist only in the cache.
            if self.spec.mode == Mode::Api && in_memory::apply(&mut self.cache, &write, now) {
                continue;
            }
            (slot.is_writing, slot.is_deleting) = (true, matches!(write, Write::Evict(_)));
            self.send(uid, write);
            return;
        }
    }

    fn send(&mut self, uid: &PodUid, write: Write) {
        let (runner, uid) = (self.runner, uid.clone());
        self.in_flight.push(Box::pin(async move {
            let written = runner.lifecycle.write(&runner.namespace, &write).await;
            ApiResponse::Written(uid, Box::new((write, written)))
        }));
    }

    fn on_write_response(&mut self, uid: &PodUid, write: &Write, written: LifecycleWriteResult) {
        let now = self.runner.clock.now();
        if matches!(write, Write::PatchPod { .. }) {
            self.on_pod_patch(uid, &written, now);
        }
        let Some(slot) = self.pods.get_mut(uid) else { return };
        (slot.is_writing, slot.is_deleting, slot.dirty) = (false, false, true);
        let is_same_version =
            |version: &str| write.object().is_some_and(|object| object.version.as_deref() == Some(version));
        match written {
            // Back off after a no-op write, which would otherwise repeat at once.
            LifecycleWriteResult::Request(request) if is_same_version(&request.version) => slot.back_off(now),
            LifecycleWriteResult::Eviction(eviction) if is_same_version(&eviction.version) => slot.back_off(now),
            LifecycleWriteResult::Request(request) => {
                slot.reset_backoff();
                self.cache.store_written_request(request);
            }
            LifecycleWriteResult::Eviction(eviction) => {
                slot.reset_backoff();
                self.cache.store_written_eviction(eviction);
            }
            LifecycleWriteResult::Gone | LifecycleWriteResult::PodPatched => {
                slot.reset_backoff();
                if let Some(object) = write.object() {
                    self.cache.mark_deleted(&object.uid);
                }
            }
            // The watch will deliver the conflicting write.
            LifecycleWriteResult::Stale { .. } | LifecycleWriteResult::FieldConflict { .. } => slot.back_off(now),
            LifecycleWriteResult::EvictResponse(response) => {
                slot.reset_backoff();
                let observation = self.cache.observe(&slot.eviction.target, now);
                slot.eviction.on_evict_response(&response, &observation);
            }
            LifecycleWriteResult::Refused { class: ApiErrorClass::Denied, .. }
                if matches!(write, Write::PatchPod { .. }) => {}
            LifecycleWriteResult::Refused { message, class: ApiErrorClass::Denied } => {
                slot.eviction.on_denied(&message, now);
            }
            LifecycleWriteResult::Refused { message, class: ApiErrorClass::Unauthorized } => {
                slot.back_off(now);
                // Do not stop at once: a freshly started API server rejects every request.
                let is_persistent = elapsed(*slot.forbidden_since.get_or_insert(now), now) >= FORBIDDEN_GRACE;
                if is_persistent && self.stopped.is_none() {
                    self.stop(EvictStopReason::Refused { message });
                }
            }
            // Other rejections are retried: with two concurrent drivers, the slower one's write is rejected as invalid.
            LifecycleWriteResult::Unknown { message } | LifecycleWriteResult::Refused { message, .. } => {
                slot.back_off(now);
                self.notice(Level::Warning, message);
            }
        }
    }

    fn on_pod_event(&mut self, change: WatchEvent<TargetPod>) {
        let now = self.runner.clock.now();
        match change {
            WatchEvent::Listed(pods) => {
                self.on_reconnected();
                self.availability.replace(&pods, |uid| self.pods.contains_key(uid));
                let gone = self.pods.keys().filter(|uid| !pods.iter().any(|pod| pod.target.uid == **uid)).cloned();
                gone.collect::<Vec<_>>().iter().for_each(|uid| self.cache.remove_pod(uid, now));
                for pod in pods {
                    self.update_pod(pod, now);
                }
                self.pods.values_mut().for_each(|slot| slot.dirty = true);
            }
            WatchEvent::Applied(pod) => {
                self.availability.update(&pod);
                self.update_pod(pod, now);
            }
            WatchEvent::Deleted(uid) => {
                let uid = PodUid(uid);
                self.availability.remove(&uid);
                if let Some(slot) = self.pods.get_mut(&uid) {
                    self.cache.remove_pod(&uid, now);
                    slot.dirty = true;
                }
            }
            WatchEvent::Connected => self.on_reconnected(),
            WatchEvent::Disconnected(reason) => self.on_disconnected(&reason),
            WatchEvent::Forbidden(reason) => self.on_forbidden(&reason),
        }
    }

    fn update_pod(&mut self, mut pod: TargetPod, now: Timestamp) {
        if self.stopped.is_none()
            && let Some(reason) = self.spec.expected.iter().find_map(|expected| expected.check(&pod))
        {
            self.stop(reason);
        }
        let Some(slot) = self.pods.get_mut(&pod.target.uid) else {
            if pod.is_active() && self.spec.nodes.iter().any(|node| pod.node.as_deref() == Some(node)) {
                self.arrivals.insert(pod.target);
            }
            return;
        };
        slot.workload.get_or_insert_with(|| Scope::workload_of(&pod));
        // It may be the only ready pod, so its move is finished with or without `--surge`.
        if let Some(detachment) = &pod.detachment
            && self.spec.max_unavailable.is_some()
        {
            slot.pod_move
                .get_or_insert_with(|| self.spec.new_move(&pod.target.uid, detachment.deployment.clone()))
                .start(now);
        }
        if self.spec.mode == Mode::Api {
            // Neither responders nor the limits of the lifecycle API apply in this mode.
            pod.responders.clear();
            pod.has_scheduling_group = false;
        }
        self.cache.update_pod(pod, now);
        slot.dirty = true;
    }

    /// Handles a watch event of an `EvictionRequest` or an `Eviction`.
    fn on_object_event<T>(
        &mut self,
        change: WatchEvent<T>,
        replace: fn(&mut EvictionCache, Vec<T>),
        update: fn(&mut EvictionCache, T),
        pod_of: fn(&T) -> &PodUid,
    ) {
        match change {
            WatchEvent::Listed(objects) => {
                self.on_reconnected();
                replace(&mut self.cache, objects);
                self.pods.values_mut().for_each(|slot| slot.dirty = true);
            }
            WatchEvent::Applied(object) => {
                let uid = pod_of(&object).clone();
                update(&mut self.cache, object);
                self.pods.get_mut(&uid).into_iter().for_each(|slot| slot.dirty = true);
            }
            WatchEvent::Deleted(uid) => {
                let pod = self.cache.mark_deleted(&uid);
                pod.and_then(|pod| self.pods.get_mut(&pod)).into_iter().for_each(|slot| slot.dirty = true);
            }
            WatchEvent::Connected => self.on_reconnected(),
            WatchEvent::Disconnected(reason) => self.on_disconnected(&reason),
            WatchEvent::Forbidden(reason) => self.on_forbidden(&reason),
        }
    }

    fn on_reconnected(&mut self) {
        self.is_disconnected = false;
    }

    fn on_forbidden(&mut self, reason: &str) {
        if self.stopped.is_none() {
            self.stop(EvictStopReason::Refused { message: format!("watch failed: {reason}") });
        }
    }

    fn on_disconnected(&mut self, reason: &str) {
        if !std::mem::replace(&mut self.is_disconnected, true) {
            self.notice(Level::Warning, format!("watch failed: {reason}"));
        }
    }
}
