//! Performs the steps that `core::eviction::surge` decides.

use std::sync::Arc;

use jiff::Timestamp;

use super::EvictionLoop;
use super::polling::ApiResponse;
use crate::cluster::ClusterError;
use crate::cluster::error_class::ApiErrorClass;
use crate::cluster::eviction::{Lifecycle, LifecycleWriteResult};
use crate::core::base::level::Level;
use crate::core::eviction::event::PodEvent;
use crate::core::eviction::objects::{OwnerRef, RequestView};
use crate::core::eviction::outcome::{PodEvictionOutcome, PodResult};
use crate::core::eviction::pod_state::PodState;
use crate::core::eviction::requester::DesiredEviction;
use crate::core::eviction::surge::creation::CreationFailure;
use crate::core::eviction::surge::creation::ExtraPods;
use crate::core::eviction::surge::route::{Route, SurgePolicy, rejected_detachment};
use crate::core::eviction::surge::{MoveStep, Owners, PodMove, Replicas, Requesters};
use crate::core::model::pod::PodUid;
use crate::core::model::suggestion::hint;
use crate::core::model::workload::WorkloadKind;
use crate::engine::EngineError;
use crate::engine::eviction::pod_slot::PodSlot;

impl<L: Lifecycle + Sync> EvictionLoop<'_, L> {
    /// A move depends on the other pods of its workload, and on their evictions.
    pub(super) fn wake_affected_moves(&mut self) {
        for (uid, _) in self.pods.iter().filter(|(_, slot)| slot.dirty && !slot.is_writing) {
            self.availability.touch(uid);
        }
        for uid in self.availability.take_changed() {
            self.pods.entry(uid).and_modify(|slot| slot.dirty |= slot.is_moving());
        }
    }

    /// `None` unless the pod is being moved.
    pub(super) fn replicas_of(&self, uid: &PodUid) -> Option<Replicas> {
        let stays = |other: &PodUid| {
            self.pods.get(other).is_some_and(|slot| {
                let requests = self.cache.observe(&slot.eviction.target, self.runner.clock.now()).requests;
                let is_requested = requests.iter().any(RequestView::wants_eviction);
                !is_requested
                    && slot.eviction.desired != DesiredEviction::Evict
                    && !slot.eviction.was_accepted()
                    && !slot.is_deleting
            })
        };
        self.pods.get(uid)?.is_moving().then(|| self.availability.replicas_of(uid, stays))
    }

    /// Returns whether it has sent a request for the pod.
    pub(super) fn advance_move(&mut self, uid: &PodUid, replicas: &Replicas, now: Timestamp) -> bool {
        let policy = self.surge_policy();
        let Some(slot) = self.pods.get_mut(uid) else { return false };
        let Some(pod_move) = &mut slot.pod_move else { return false };
        let observation = self.cache.observe(&slot.eviction.target, now);
        let names =
            || observation.requests.iter().filter(|request| request.wants_eviction()).map(|request| &request.name);
        let own = &slot.eviction.request_name;
        let requesters = Requesters { kapr: names().any(|name| name == own), others: names().any(|name| name != own) };

        match pod_move.next(&mut slot.eviction, observation.pod, replicas, requesters, now) {
            MoveStep::Wait => false,
            MoveStep::Overdue => {
                let route = pod_move.on_deadline(policy, replicas, &mut slot.eviction, now);
                route.is_some_and(|route| {
                    self.follow(uid, &route, now);
                    self.advance_move(uid, replicas, now)
                })
            }
            MoveStep::ReadRoute => self.read_route(uid, now),
            MoveStep::ReadCreationFailure { replica_set } => {
                self.read_creation_failure(uid, replica_set);
                false
            }
            MoveStep::Evict => {
                if slot.eviction.is_finished() {
                    slot.eviction = self.runner.new_eviction(&slot.eviction.target, self.spec.mode);
                }
                self.start_eviction(uid, now);
                false
            }
            MoveStep::Write(write) => {
                slot.is_writing = true;
                self.send(uid, *write);
                true
            }
            MoveStep::ReadOwners { replica_set } => {
                let owner = |kind: WorkloadKind, name| OwnerRef {
                    api_version: WorkloadKind::APPS_API_VERSION.into(),
                    kind: kind.name().into(),
                    name,
                };
                let deployment = owner(WorkloadKind::Deployment, pod_move.deployment.name.as_str().into());
                let replica_set = owner(WorkloadKind::ReplicaSet, replica_set);
                let (runner, uid) = (self.runner, uid.clone());
                let read = async move {
                    let deployment = runner.lifecycle.owner(&runner.namespace, &deployment).await?;
                    let replica_set = runner.lifecycle.owner(&runner.namespace, &replica_set).await?;
                    Ok(Box::new(Owners { deployment, replica_set }))
                };
                slot.is_writing = true;
                self.in_flight.push(Box::pin(async move { ApiResponse::MoveOwners(uid, read.await) }));
                true
            }
        }
    }

    fn read_route(&mut self, uid: &PodUid, now: Timestamp) -> bool {
        let (Some(surge), Some(slot)) = (&self.spec.surge, self.pods.get_mut(uid)) else { return false };
        let Some(pod) = self.cache.observe(&slot.eviction.target, now).pod.cloned() else { return false };
        let (router, uid) = (Arc::clone(&surge.router), uid.clone());

        slot.is_writing = true;
        let read = async move { router.route(&*router.reader().await?, &pod, None).await };
        self.in_flight.push(Box::pin(async move { ApiResponse::Route(uid, read.await) }));
        true
    }

    pub(super) fn on_route(&mut self, uid: &PodUid, read: Result<Route, EngineError>, now: Timestamp) {
        let Some(slot) = self.pods.get_mut(uid) else { return };
        slot.is_writing = false;
        if read.is_err() && !slot.keeps_failing() {
            return slot.back_off(now);
        }

        slot.reset_backoff();
        // The prompt has promised a surge, so a failed read is no reason for downtime.
        let route = read.unwrap_or_else(|error| Route::Stay(format!("it cannot be checked: {error}")));
        self.reroute(uid, route, now);
    }

    /// For a pod that is still in its ReplicaSet.
    fn reroute(&mut self, uid: &PodUid, route: Route, now: Timestamp) {
        let is_last_ready =
            self.availability.is_ready(uid) && self.replicas_of(uid).is_some_and(|replicas| replicas.ready <= 1);
        self.follow(uid, &route.after_prompt(is_last_ready), now);
    }

    fn follow(&mut self, uid: &PodUid, route: &Route, now: Timestamp) {
        let Some(PodSlot { pod_move: Some(pod_move), eviction, dirty, .. }) = self.pods.get_mut(uid) else { return };
        *dirty = true;
        if eviction.desired != DesiredEviction::Queued {
            return;
        }

        pod_move.on_route(route, eviction, now);
        if let Route::Evict(reason) = route {
            let message = format!("{} has to do without a surge, because {reason}", eviction.target.name);
            self.fallbacks.insert(uid.clone(), message.clone());
            self.notice(Level::Warning, message);
        }
    }

    fn surge_policy(&self) -> SurgePolicy {
        self.spec.surge_policy().unwrap_or(SurgePolicy::Required)
    }

    fn read_creation_failure(&mut self, uid: &PodUid, replica_set: Box<str>) {
        let Some(surge) = &self.spec.surge else { return };
        let (router, uid) = (Arc::clone(&surge.router), uid.clone());
        self.in_flight.push(Box::pin(async move {
            ApiResponse::CreationFailure(uid, router.creation_failure(&replica_set).await)
        }));
    }

    pub(super) fn on_creation_failure(&mut self, uid: &PodUid, failure: Option<&CreationFailure>, now: Timestamp) {
        let Some(failure) = failure else { return };
        let others = self.pods.iter().filter(|(other, _)| *other != uid);
        let others = others.filter_map(|(_, slot)| Some(slot.pod_move.as_ref()?.extra_pod(&slot.eviction))).max();

        let Some(PodSlot { pod_move: Some(pod_move), eviction, dirty, .. }) = self.pods.get_mut(uid) else { return };
        let Some(pod) = self.cache.observe(&eviction.target, now).pod else { return };
        *dirty = true;

        if let Some(reason) =
            pod_move.on_creation_failure(failure, others.unwrap_or(ExtraPods::Never), pod, eviction, now)
        {
            self.follow(uid, &self.surge_policy().without_surge_now(reason), now);
        }
    }

    pub(super) fn on_pod_patch(&mut self, uid: &PodUid, written: &LifecycleWriteResult, now: Timestamp) {
        let Some(PodSlot { pod_move: Some(pod_move), eviction, .. }) = self.pods.get_mut(uid) else { return };
        match written {
            LifecycleWriteResult::Unknown { .. } => {}
            LifecycleWriteResult::Refused { message, class } => {
                // The loop gives a 403 time to pass.
                if pod_move.on_rejection() || *class == ApiErrorClass::Unauthorized {
                    return;
                }
                if !pod_move.was_detached() {
                    return self.reroute(uid, self.surge_policy().without_surge(rejected_detachment(message)), now);
                }
                pod_move.abandon(message);
                eviction.withdraw(message, now);
            }
            _ => pod_move.on_answer(),
        }
    }

    pub(super) fn on_move_owners(&mut self, uid: &PodUid, read: Result<Box<Owners>, ClusterError>, now: Timestamp) {
        let Some(slot) = self.pods.get_mut(uid) else { return };
        slot.is_writing = false;
        let Some(pod_move) = &mut slot.pod_move else { return };
        slot.dirty = true;
        match read {
            Ok(owners) => pod_move.on_owners(owners),
            Err(ClusterError::Unknown { .. }) => slot.back_off(now),
            Err(error) => pod_move.abandon(&error.to_string()),
        }
    }

    /// After a move has failed, the workload's next one would wait for the same, with one more extra pod.
    pub(super) fn cancel_later_moves(&mut self, now: Timestamp) {
        let given_up = self.pods.values().filter(|slot| slot.is_moving() && slot.eviction.is_finished());
        let failed = given_up.filter_map(|slot| Some(slot.pod_move.as_ref()?.deployment.clone())).collect::<Vec<_>>();
        if failed.is_empty() {
            return;
        }

        for slot in self.pods.values_mut() {
            let is_queued = !slot.is_moving() && slot.eviction.desired == DesiredEviction::Queued;
            if is_queued && slot.pod_move.as_ref().is_some_and(|later| failed.contains(&later.deployment)) {
                slot.eviction.withdraw("the move of another pod of its Deployment has failed", now);
                slot.dirty = true;
            }
        }
    }

    /// The pod's result, with where its move has left it.
    pub(super) fn pod_result(&self, slot: &PodSlot) -> PodResult {
        let mut result = slot.result(&self.runner.namespace, self.spec.mode);
        result.is_irreplaceable = self.surge_policy() == SurgePolicy::Preferred
            && slot.pod_move.as_ref().is_some_and(PodMove::is_irreplaceable);
        result.is_stranded = slot.is_evicted() && self.is_stranded(slot);

        let pod = self.cache.observe(&slot.eviction.target, self.runner.clock.now()).pod;
        if let PodEvictionOutcome::NotEvicted { message } | PodEvictionOutcome::Refused { message } =
            &mut result.outcome
            && let Some(whereabouts) =
                slot.pod_move.as_ref().zip(pod).and_then(|(pod_move, pod)| pod_move.whereabouts(pod))
        {
            *message = hint![&*message, format!("; {whereabouts}")];
        }
        result
    }
}

impl PodSlot {
    /// Shows a queued pod as waiting for its replacement.
    pub(super) fn with_move(&self, event: PodEvent, replicas: Option<&Replicas>) -> PodEvent {
        let (PodState::Queued, Some(replicas)) = (event.state, replicas.filter(|_| self.is_moving())) else {
            return event;
        };
        let last = self.last_event.as_ref().filter(|last| last.state == PodState::Replacing);
        let since = last.map_or(event.since, |last| last.since);
        PodEvent { state: PodState::Replacing, since, message: replicas.obstacle.clone(), ..event }
    }
}
