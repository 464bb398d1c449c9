//! Performs the steps that `core::eviction::surge` decides.

use jiff::Timestamp;

use super::EvictionLoop;
use super::polling::ApiResponse;
use crate::cluster::ClusterError;
use crate::cluster::error_class::ApiErrorClass;
use crate::cluster::eviction::{Lifecycle, LifecycleWriteResult};
use crate::core::eviction::event::PodEvent;
use crate::core::eviction::objects::OwnerRef;
use crate::core::eviction::outcome::{PodEvictionOutcome, PodResult};
use crate::core::eviction::owner::OwnerView;
use crate::core::eviction::pod_state::PodState;
use crate::core::eviction::requester::DesiredEviction;
use crate::core::eviction::surge::{MoveStep, Replicas};
use crate::core::model::pod::PodUid;
use crate::core::model::workload::WorkloadKind;
use crate::engine::eviction::pod_slot::PodSlot;

impl<L: Lifecycle + Sync> EvictionLoop<'_, L> {
    /// `None` unless the pod is being moved.
    pub(super) fn replicas_of(&self, uid: &PodUid) -> Option<Replicas> {
        let stays = |other: &PodUid| {
            self.pods.get(other).is_some_and(|slot| {
                slot.eviction.desired != DesiredEviction::Evict && !slot.eviction.was_accepted() && !slot.is_deleting
            })
        };
        self.pods.get(uid)?.is_moving().then(|| self.availability.replicas_of(uid, stays))
    }

    /// Returns whether it has sent a request for the pod.
    pub(super) fn advance_move(&mut self, uid: &PodUid, replicas: &Replicas, now: Timestamp) -> bool {
        let Some(slot) = self.pods.get_mut(uid) else { return false };
        let Some(pod_move) = &mut slot.pod_move else { return false };
        let observation = self.cache.observe(&slot.eviction.target, now);
        let is_requested_by_others = observation
            .requests
            .iter()
            .any(|request| request.name != slot.eviction.request_name && request.wants_eviction());

        match pod_move.next(&mut slot.eviction, observation.pod, replicas, is_requested_by_others, now) {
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
            MoveStep::ReadDeployment => {
                let deployment = OwnerRef {
                    api_version: WorkloadKind::APPS_API_VERSION.into(),
                    kind: WorkloadKind::Deployment.name().into(),
                    name: pod_move.deployment.name.as_str().into(),
                };
                slot.is_writing = true;
                let (runner, uid) = (self.runner, uid.clone());
                self.in_flight.push(Box::pin(async move {
                    ApiResponse::Deployment(uid, runner.lifecycle.owner(&runner.namespace, &deployment).await)
                }));
                true
            }
        }
    }

    pub(super) fn on_deployment(
        &mut self,
        uid: &PodUid,
        read: Result<Option<OwnerView>, ClusterError>,
        now: Timestamp,
    ) {
        let Some(slot) = self.pods.get_mut(uid) else { return };
        slot.is_writing = false;
        let Some(pod_move) = &mut slot.pod_move else { return };
        slot.dirty = true;
        match read {
            Ok(deployment) => pod_move.on_revision(deployment.and_then(|view| view.revision)),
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
