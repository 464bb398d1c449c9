//! Applies `--on-responder-failure`. Kubernetes deletes the pod whose responder has failed, so this is about the others.

use super::EvictionLoop;
use super::polling::ApiResponse;
use crate::cluster::eviction::Lifecycle;
use crate::core::base::level::Level;
use crate::core::eviction::requester::DesiredEviction;
use crate::core::model::pod::PodUid;
use crate::core::model::pod::Target;
use crate::engine::eviction::OnResponderFailure;
use crate::engine::eviction::pod_slot::PodSlot;

#[derive(Default)]
pub(super) struct Reactions {
    /// The pods whose failure has had no reaction yet.
    pub new: Vec<PodUid>,
    /// Those about which the user is being asked.
    asked: Vec<PodUid>,
}

impl<L: Lifecycle + Sync> EvictionLoop<'_, L> {
    pub(super) fn react_to_failures(&mut self) {
        for uid in std::mem::take(&mut self.failures.new) {
            let Some(failure) = self.pods[&uid].responder_failure.clone() else { continue };
            self.notice(Level::Warning, failure.to_string());

            let queued = self.queued_beside(&uid);
            match &self.spec.on_responder_failure {
                OnResponderFailure::Stop => self.spare_workload(&uid),
                OnResponderFailure::Ask(ask) if !queued.is_empty() && !self.awaits_answer(&uid) => {
                    let answer = ask(failure, queued.into_iter().map(|target| target.name).collect());
                    self.failures.asked.push(uid.clone());
                    self.in_flight.push(Box::pin(async move { ApiResponse::GoesOn(uid, answer.await) }));
                }
                OnResponderFailure::Ask(_) | OnResponderFailure::Continue => {}
            }
        }
    }

    pub(super) fn awaits_answer(&self, uid: &PodUid) -> bool {
        self.failures.asked.iter().any(|failed| self.pods[failed].workload == self.pods[uid].workload)
    }

    /// Whether a failure has stopped the pod's workload, or the question about it has had no answer.
    pub(super) fn is_held_by_failure(&self, slot: &PodSlot) -> bool {
        let siblings = self.pods.values().filter(|other| other.workload == slot.workload);
        let is_stopped =
            siblings.filter_map(|other| other.responder_failure.as_ref()).any(|failure| failure.stops_workload);
        is_stopped || self.awaits_answer(&slot.eviction.target.uid)
    }

    pub(super) fn on_answer(&mut self, failed: &PodUid, goes_on: bool) {
        self.failures.asked.retain(|uid| uid != failed);
        if !goes_on {
            self.spare_workload(failed);
        }
    }

    /// The pods of the same workload whose eviction has not begun.
    fn queued_beside(&self, failed: &PodUid) -> Vec<Target> {
        let slots = self.eviction_order().map(|uid| &self.pods[uid]);
        let queued = slots.filter(|slot| {
            slot.eviction.desired == DesiredEviction::Queued && slot.workload == self.pods[failed].workload
        });
        queued.map(|slot| slot.eviction.target.clone()).collect()
    }

    fn spare_workload(&mut self, failed: &PodUid) {
        let Some(failure) = self.pods.get_mut(failed).and_then(|slot| slot.responder_failure.as_mut()) else { return };
        failure.stops_workload = true;
        let reason = format!("a responder has failed for {}", failure.pod);

        for target in self.queued_beside(failed) {
            let Some(slot) = self.pods.get_mut(&target.uid) else { continue };
            slot.eviction.withdraw(&reason, self.runner.clock.now());
            slot.dirty = true;
        }
    }
}
