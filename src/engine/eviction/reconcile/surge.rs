//! Performs the steps that `core::eviction::surge` decides.

use jiff::Timestamp;

use super::EvictionLoop;
use super::polling::ApiResponse;
use crate::cluster::ClusterError;
use crate::cluster::error_class::ApiErrorClass;
use crate::cluster::eviction::{Lifecycle, LifecycleWriteResult};
use crate::core::eviction::event::PodEvent;
use crate::core::eviction::objects::{OwnerRef, RequestView};
use crate::core::eviction::outcome::{PodEvictionOutcome, PodResult};
use crate::core::eviction::pod_state::PodState;
use crate::core::eviction::requester::DesiredEviction;
use crate::core::eviction::surge::{MoveStep, Owners, Replicas, Requesters};
use crate::core::model::pod::PodUid;
use crate::core::model::workload::WorkloadKind;
use crate::engine::eviction::pod_slot::PodSlot;

impl<L: Lifecycle + Sync> EvictionLoop<'_, L> {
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
        let Some(slot) = self.pods.get_mut(uid) else { return false };
        let Some(pod_move) = &mut slot.pod_move else { return false };
        let observation = self.cache.observe(&slot.eviction.target, now);
        let names =
            || observation.requests.iter().filter(|request| request.wants_eviction()).map(|request| &request.name);
        let own = &slot.eviction.request_name;
        let requesters = Requesters { kapr: names().any(|name| name == own), others: names().any(|name| name != own) };

        match pod_move.next(&mut slot.eviction, observation.pod, replicas, requesters, now) {
            MoveStep::Wait => false,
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
        let pod = self.cache.observe(&slot.eviction.target, self.runner.clock.now()).pod;
        if let PodEvictionOutcome::NotEvicted { message } | PodEvictionOutcome::Refused { message } =
            &mut result.outcome
            && let Some(whereabouts) =
                slot.pod_move.as_ref().zip(pod).and_then(|(pod_move, pod)| pod_move.whereabouts(pod))
        {
            *message = format!("{message}; {whereabouts}");
        }
        result
    }
}

impl PodSlot {
    pub(super) fn on_pod_patch(&mut self, written: &LifecycleWriteResult, now: Timestamp) {
        let Some(pod_move) = &mut self.pod_move else { return };
        match written {
            LifecycleWriteResult::Unknown { .. } => {}
            LifecycleWriteResult::Refused { message, class } => {
                pod_move.on_rejection();
                // The loop gives a 403 time to pass.
                if *class != ApiErrorClass::Unauthorized {
                    pod_move.abandon(message);
                    self.eviction.withdraw(message, now);
                }
            }
            _ => pod_move.on_answer(),
        }
    }

    /// Shows a queued pod as waiting for its replacement.
    pub(super) fn with_move(&self, event: PodEvent, replicas: Option<&Replicas>) -> PodEvent {
        let (PodState::Queued, Some(replicas)) = (event.state, replicas) else { return event };
        let last = self.last_event.as_ref().filter(|last| last.state == PodState::Replacing);
        let since = last.map_or(event.since, |last| last.since);
        PodEvent { state: PodState::Replacing, since, message: replicas.obstacle.clone(), ..event }
    }
}
