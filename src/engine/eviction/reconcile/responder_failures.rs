//! Applies `--on-responder-failure`.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::EvictionLoop;
use crate::cluster::eviction::Lifecycle;
use crate::core::base::level::Level;
use crate::core::eviction::requester::DesiredEviction;
use crate::core::eviction::responder_failure::OnResponderFailure;
use crate::core::model::pod::PodUid;
use crate::engine::eviction::pod_slot::{PodSlot, Scope};

impl<L: Lifecycle + Sync> EvictionLoop<'_, L> {
    pub(super) fn react_to_failures(&mut self) {
        for uid in std::mem::take(&mut self.new_failures) {
            let health = &self.pods[&uid].responders;
            let Some(message) = health.failure.as_ref().map(ToString::to_string) else { continue };
            let gives_up = health.is_hopeless() && self.spec.on_responder_failure == OnResponderFailure::Stop;

            self.notice(Level::Warning, message);
            if gives_up {
                self.spare_workload(&uid, self.runner.clock.now());
            }
        }
    }

    /// The workloads of which no further pod starts for now.
    pub(super) fn failing_workloads(&self) -> BTreeSet<Option<Scope>> {
        self.pods.values().filter(|slot| slot.responders.is_failing()).map(|slot| slot.workload.clone()).collect()
    }

    /// Whether a responder has failed for the pod, or for another of its workload.
    pub(super) fn is_held_by_failure(&self, slot: &PodSlot) -> bool {
        let mut siblings = self.pods.values().filter(|other| other.workload == slot.workload);
        siblings.any(|other| {
            other.responders.is_failing() || other.responders.failure.as_ref().is_some_and(|one| one.stops_workload)
        })
    }

    /// Kubernetes deletes the pod of a silent responder, but a failing hook keeps its own pod too.
    fn spare_workload(&mut self, failed: &PodUid, now: Timestamp) {
        let Some(slot) = self.pods.get_mut(failed) else { return };
        if slot.responders.is_failing() {
            slot.eviction.withdraw("its responder keeps failing", now);
            slot.dirty = true;
        }
        let Some(failure) = &mut slot.responders.failure else { return };
        failure.stops_workload = true;

        let reason = format!("a responder has failed for {}", failure.pod);
        let workload = slot.workload.clone();
        let siblings = self.pods.values_mut().filter(|other| other.workload == workload);
        for sibling in siblings.filter(|other| other.eviction.desired == DesiredEviction::Queued) {
            sibling.eviction.withdraw(&reason, now);
            sibling.dirty = true;
        }
    }
}
