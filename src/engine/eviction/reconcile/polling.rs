//! Polling of the PDBs that block a pod and of the workloads' desired replicas, the dispatch of API responses, and the
//! notices about unready or unschedulable replacement pods.

use std::time::Duration;

use jiff::Timestamp;
use tokio::time::Instant;

use super::EvictionLoop;
use super::owners::{self, OwnerReading};
use crate::cluster::ClusterError;
use crate::cluster::eviction::{Lifecycle, LifecycleWriteResult};
use crate::core::base::level::Level;
use crate::core::base::time::after;
use crate::core::eviction::budget::BudgetView;
use crate::core::eviction::outcome::EvictStopReason;
use crate::core::eviction::pod_state::PodState;
use crate::core::eviction::requester::DesiredEviction;
use crate::core::eviction::surge::Owners;
use crate::core::eviction::surge::creation::CreationFailure;
use crate::core::eviction::surge::route::Route;
use crate::core::eviction::write::Write;
use crate::core::model::pod::PodUid;
use crate::engine::EngineError;
use crate::engine::eviction::pod_slot::PodSlot;
use crate::engine::eviction::watches::Watches;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Postpones the next poll while one is in flight. Its response sets the actual time.
const IN_FLIGHT_POSTPONEMENT: Duration = Duration::from_secs(50);

/// How long to wait for a replacement pod to become ready before telling the user.
const REPLACEMENT_NOTICE_DELAY: Duration = Duration::from_secs(30);

/// Timeout for a replacement pod to be created.
const CREATION_TIMEOUT: Duration = Duration::from_mins(1);

/// Timeout for the last replacement pods to be scheduled.
const SCHEDULING_TIMEOUT: Duration = Duration::from_secs(3);

/// The response to an in-flight request.
pub(super) enum ApiResponse {
    Written(PodUid, Box<(Write, LifecycleWriteResult)>),
    Budgets(PodUid, Result<Vec<BudgetView>, ClusterError>),
    MoveOwners(PodUid, Result<Box<Owners>, ClusterError>),
    Route(PodUid, Result<Route, EngineError>),
    CreationFailure(PodUid, Option<CreationFailure>),
    DesiredReplicas(Result<Vec<OwnerReading>, ClusterError>),
}

/// The poll of the workloads' desired replicas, and the notice about a shortage of ready pods.
#[derive(Default)]
pub(super) struct ReplicaPoll {
    /// Desired replicas were read, or reading them is forbidden.
    is_known: bool,
    /// When to poll next.
    due: Option<Timestamp>,
    /// When to tell the user that evictions are waiting for unready pods.
    notify_at: Option<Timestamp>,
    /// Whether the user was told.
    is_notified: bool,
    /// When to give up on replacements that may never be created.
    give_up_at: Option<Timestamp>,
}

impl ReplicaPoll {
    pub(super) fn requeue_at(&self) -> Option<Timestamp> {
        self.due.into_iter().chain(self.notify_at.filter(|_| !self.is_notified)).chain(self.give_up_at).min()
    }
}

impl<L: Lifecycle + Sync> EvictionLoop<'_, L> {
    pub(super) fn on_response(&mut self, response: ApiResponse) {
        let now = self.runner.clock.now();
        match response {
            ApiResponse::Written(uid, response) => self.on_write_response(&uid, &response.0, response.1),
            ApiResponse::Budgets(uid, budgets) => {
                self.budgets_due = Some(after(now, POLL_INTERVAL));
                // If PDBs cannot be read, only the API server's message is shown.
                if let (Some(slot), Ok(budgets)) = (self.pods.get_mut(&uid), budgets) {
                    (slot.budgets, slot.dirty) = (budgets, true);
                }
            }
            ApiResponse::MoveOwners(uid, read) => self.on_move_owners(&uid, read, now),
            ApiResponse::Route(uid, route) => self.on_route(&uid, route, now),
            ApiResponse::CreationFailure(uid, failure) => self.on_creation_failure(&uid, failure.as_ref(), now),
            ApiResponse::DesiredReplicas(result) => self.on_desired_replicas(now, result),
        }
    }

    /// Refreshes the PDBs of blocked pods, one pod at a time.
    pub(super) fn poll_budgets(&mut self, now: Timestamp) {
        if self.budgets_due.is_some_and(|due| now < due) {
            return;
        }
        let blocked =
            |slot: &&mut PodSlot| slot.last_event.as_ref().is_some_and(|last| last.state == PodState::Blocked);
        let slot = self.pods.values_mut().filter(blocked).min_by_key(|slot| slot.budgets_polled_at);
        let observation = slot.as_ref().map(|slot| self.cache.observe(&slot.eviction.target, now));
        let labels = observation.and_then(|observation| observation.pod).map(|pod| pod.labels.clone());
        let (Some(slot), Some(labels)) = (slot, labels) else {
            self.budgets_due = None;
            return;
        };
        slot.budgets_polled_at = Some(now);
        self.budgets_due = Some(after(now, IN_FLIGHT_POSTPONEMENT));
        let (runner, uid) = (self.runner, slot.eviction.target.uid.clone());
        self.in_flight.push(Box::pin(async move {
            let budgets = runner.lifecycle.budgets(&runner.namespace, &labels).await;
            ApiResponse::Budgets(uid, budgets)
        }));
    }

    fn tracks_availability(&self) -> bool {
        self.spec.max_unavailable.is_some() && self.availability.controllers().next().is_some()
    }

    /// Whether the desired replicas are known or not needed.
    pub(super) fn knows_desired_replicas(&self) -> bool {
        self.replica_poll.is_known || !self.tracks_availability()
    }

    /// Polls the workloads' desired replicas while they can still keep a pod from being deleted.
    pub(super) fn poll_desired_replicas(&mut self, now: Timestamp) {
        let is_undecided = |slot: &PodSlot| {
            slot.eviction.desired == DesiredEviction::Queued
                || slot.is_moving()
                || slot.eviction.can_be_held() && !self.availability.is_stuck(&slot.eviction.target.uid)
        };
        if !self.pods.values().any(is_undecided) || self.stopped.is_some() || !self.tracks_availability() {
            (self.replica_poll.due, self.replica_poll.notify_at, self.replica_poll.give_up_at) = (None, None, None);
            return;
        }
        if self.replica_poll.is_known {
            self.report_shortage(now);
            self.limit_wait_for_creation(now);
        }
        if self.replica_poll.due.is_some_and(|due| now < due) {
            return;
        }
        self.replica_poll.due = Some(after(now, IN_FLIGHT_POSTPONEMENT));
        let (runner, workloads) = (self.runner, self.availability.to_read());
        self.in_flight.push(Box::pin(async move {
            let mut readings = Vec::new();
            for (controller, owners) in workloads {
                match owners::read(runner.lifecycle, &runner.namespace, controller, owners).await {
                    Ok(reading) => readings.push(reading),
                    Err(error) => return ApiResponse::DesiredReplicas(Err(error)),
                }
            }
            ApiResponse::DesiredReplicas(Ok(readings))
        }));
    }

    fn on_desired_replicas(&mut self, now: Timestamp, response: Result<Vec<OwnerReading>, ClusterError>) {
        match response {
            Ok(readings) => {
                for OwnerReading { controller, state, denial } in readings {
                    self.availability.set_state(&controller, state);
                    if let Some(denial) = denial.filter(|_| !self.replica_poll.is_known) {
                        let message = format!("counting live pods as replicas, without minReadySeconds: {denial}");
                        self.notice(Level::Warning, message);
                    }
                }
                self.replica_poll.is_known = true;
            }
            Err(error) => {
                if !self.replica_poll.is_known {
                    self.notice(Level::Warning, format!("{error}; evictions wait until the replica count is known"));
                }
            }
        }
        // This is also when a move notices its progress deadline.
        self.pods.values_mut().for_each(|slot| slot.dirty |= slot.is_moving());
        self.replica_poll.due = Some(after(now, POLL_INTERVAL));
    }

    /// Stops if only pods that may never be replaced keep the evictions waiting. Continuing instead would take down a
    /// workload whose controller is broken.
    fn limit_wait_for_creation(&mut self, now: Timestamp) {
        if self.pods.values().any(|slot| self.is_progressing(slot)) {
            self.replica_poll.give_up_at = None;
            return;
        }

        let (count, owners) = self.availability.unreplaced();
        if self.spec.max_unavailable.is_none_or(|max| count < max) {
            self.replica_poll.give_up_at = None;
        } else if *self.replica_poll.give_up_at.get_or_insert(after(now, CREATION_TIMEOUT)) <= now {
            let (owners, seconds) = (owners.join(", "), CREATION_TIMEOUT.as_secs());
            let message = format!(
                "{owners} created no replacement within {seconds}s; check its events, or if none is expected, raise --max-unavailable"
            );
            if self.spec.nodes.is_empty() {
                return self.stop(EvictStopReason::Refused { message });
            }
            self.replica_poll.give_up_at = None;
            for (_, slot) in self.pods.iter_mut().filter(|(uid, _)| self.availability.lacks_replacement(uid)) {
                slot.eviction.withdraw(&message, now);
                slot.dirty = true;
            }
        }
    }

    /// Reports once that evictions are waiting only for unready pods.
    fn report_shortage(&mut self, now: Timestamp) {
        let is_evicting = self.pods.values().any(|slot| self.is_progressing(slot));
        if is_evicting || self.availability.missing() == 0 {
            (self.replica_poll.notify_at, self.replica_poll.is_notified) = (None, false);
            return;
        }
        // If nothing was evicted yet, the unready pods are not replacements: report at once.
        let delay = if !self.pods.values().any(PodSlot::is_evicted) {
            Duration::ZERO
        } else if self.availability.unschedulable().next().is_some() {
            POLL_INTERVAL
        } else {
            REPLACEMENT_NOTICE_DELAY
        };
        let notify_at = after(now, delay);
        let notify_at = self.replica_poll.notify_at.map_or(notify_at, |at| at.min(notify_at));
        self.replica_poll.notify_at = Some(notify_at);
        if !self.replica_poll.is_notified && notify_at <= now {
            self.replica_poll.is_notified = true;
            let shortage =
                format!("waiting for ready pods before the next eviction: {}", self.availability.describe_readiness());
            let message =
                std::iter::once(shortage).chain(self.availability.unschedulable()).collect::<Vec<_>>().join("; ");
            self.notice(Level::Info, message);
        }
    }

    /// After the last eviction, warns about unschedulable replacement pods.
    pub(super) async fn await_replacements(&mut self, watches: &mut Watches) {
        if self.spec.max_unavailable.is_none() || !self.pods.values().any(PodSlot::is_evicted) {
            return;
        }
        let end = Instant::now() + SCHEDULING_TIMEOUT;
        while self.stopped.is_none() && !self.availability.is_scheduling_decided() {
            tokio::select! {
                biased;
                Some(stop) = self.spec.stops.recv() => self.stop(stop),
                Some(change) = watches.pods.next() => self.on_pod_event(change),
                () = tokio::time::sleep_until(end) => break,
            }
        }
        for message in self.availability.unschedulable().collect::<Vec<_>>() {
            self.notice(Level::Warning, message);
        }
    }
}
