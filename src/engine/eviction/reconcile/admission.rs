//! Applies `--max-unavailable` twice: when an eviction starts, and before the pod is deleted. Responders and PDBs can
//! put a long time between the two.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::EvictionLoop;
use crate::cluster::eviction::Lifecycle;
use crate::core::eviction::availability::UnavailablePods;
use crate::core::eviction::mode::Mode;
use crate::core::eviction::requester::DesiredEviction;
use crate::core::model::pod::PodUid;
use crate::engine::eviction::pod_slot::{PodSlot, Scope};

impl<L: Lifecycle + Sync> EvictionLoop<'_, L> {
    /// Starts as many evictions as `--max-unavailable` allows. Returns whether any started.
    pub(super) fn start_evictions(&mut self) -> bool {
        self.react_to_failures();
        let has_queued =
            self.pods.values().any(|slot| !slot.is_moving() && slot.eviction.desired == DesiredEviction::Queued);
        if !has_queued || self.stopped.is_some() || !self.knows_desired_replicas() {
            return false;
        }
        let counts_as_evicting = |uid: &PodUid, slot: &PodSlot| {
            // Until the pod watch shows that an evicted pod is no longer ready, it is not counted as a missing replica.
            let has_stale_readiness = slot.is_evicted() && self.availability.is_ready(uid);
            self.is_progressing(slot) || has_stale_readiness
        };
        let evicting = self.pods.iter().filter(|(uid, slot)| counts_as_evicting(uid, slot)).map(|(uid, _)| uid);
        let mut evicting_by_scope = BTreeMap::<_, Vec<_>>::new();
        for uid in evicting {
            evicting_by_scope.entry(self.scope_of(uid)).or_default().push(uid.clone());
        }
        let mut by_scope = BTreeMap::new();
        let (mut has_started, now) = (false, self.runner.clock.now());
        let is_queued = |uid: &&PodUid| {
            self.pods.get(uid).is_some_and(|slot| slot.eviction.desired == DesiredEviction::Queued && !slot.is_moving())
        };
        let queued = self.eviction_order().filter(is_queued).map(|uid| (self.has_request(uid, now), uid.clone()));
        let mut queued = queued.collect::<Vec<_>>();
        // Resume the evictions of an earlier process first.
        queued.sort_by_key(|(has_request, _)| !has_request);
        let failing = self.failing_workloads();
        queued.retain(|(_, uid)| !failing.contains(&self.pods[uid].workload));
        for (has_request, uid) in queued {
            let unavailable = by_scope.entry(self.scope_of(&uid)).or_insert_with_key(|scope| {
                self.unavailable_beside(&uid, evicting_by_scope.get(scope).into_iter().flatten())
            });
            let Some(slot) = self.pods.get_mut(&uid) else { continue };
            let observation = self.cache.observe(&slot.eviction.target, now);
            // `--max-unavailable` does not apply to a terminated pod, or to one that the controllers are already
            // evicting.
            let is_exempt = observation.is_terminated() || (has_request && self.spec.mode == Mode::Request);
            // Pods that are already down, as on a node that is not ready, do not wait for each other.
            let is_down = !self.availability.reduces_availability(&uid);
            let is_exempt = is_exempt || (is_down && (slot.pod_move.is_some() || !self.spec.nodes.is_empty()));

            let pod_move = slot.pod_move.as_mut().filter(|pod_move| pod_move.is_queued());
            let reduces_availability = pod_move.is_none() && self.availability.reduces_availability(&uid);
            let is_allowed = self.spec.max_unavailable.is_none_or(|max| unavailable.allows(reduces_availability, max));
            if !is_exempt && !is_allowed {
                continue;
            }
            unavailable.add(reduces_availability);
            match pod_move {
                Some(pod_move) => {
                    pod_move.start(now);
                    slot.dirty = true;
                }
                None => self.start_eviction(&uid, now),
            }
            has_started = true;
        }
        has_started
    }

    pub(super) fn start_eviction(&mut self, uid: &PodUid, now: Timestamp) {
        let Some(slot) = self.pods.get_mut(uid) else { return };
        // kapr acts as the eviction controller in drive mode, and in API mode, whose objects are only in the cache.
        if self.spec.mode != Mode::Request {
            slot.eviction.drive(&self.cache.observe(&slot.eviction.target, now));
        }
        slot.eviction.desired = DesiredEviction::Evict;
        slot.dirty = true;
    }

    fn scope_of(&self, uid: &PodUid) -> Scope {
        if self.spec.nodes.is_empty() {
            return Scope::All;
        }
        if let Some(workload) = self.availability.workload_of(uid) {
            return Scope::Workload(workload.clone());
        }
        let pod =
            self.pods.get(uid).and_then(|slot| self.cache.observe(&slot.eviction.target, self.runner.clock.now()).pod);
        Scope::OtherOwner(pod.and_then(|pod| pod.direct_controller_uid.as_deref()).map(str::to_owned))
    }

    /// What counts against the bound of this pod.
    fn unavailable_beside<'a>(&self, uid: &PodUid, evicting: impl Iterator<Item = &'a PodUid>) -> UnavailablePods {
        let scope = self.scope_of(uid);
        let evicting = evicting.filter(|other| self.scope_of(other) == scope);
        let missing = match &scope {
            Scope::All => return self.availability.unavailable(evicting),
            Scope::Workload(workload) => self.availability.missing_of(workload),
            Scope::OtherOwner(_) => 0,
        };
        self.availability.unavailable_with(missing, evicting)
    }

    /// Whether our request for this pod already exists.
    fn has_request(&self, uid: &PodUid, now: Timestamp) -> bool {
        let Some(PodSlot { eviction, .. }) = self.pods.get(uid) else { return false };
        let mut requests = self.cache.observe(&eviction.target, now).requests.iter();
        requests.any(|request| request.name == eviction.request_name && request.wants_eviction())
    }

    /// Whether the eviction counts toward the concurrent ones. A held one must not, because it may wait for the
    /// eviction of an unready pod.
    pub(super) fn is_progressing(&self, slot: &PodSlot) -> bool {
        let eviction = &slot.eviction;
        (eviction.is_in_flight() || slot.is_moving())
            && !eviction.is_held()
            && !self.availability.is_stuck(&eviction.target.uid)
    }

    /// Whether deleting this pod now would exceed `--max-unavailable`.
    pub(super) fn must_hold(&self, uid: &PodUid) -> bool {
        let can_be_held = self.pods.get(uid).is_some_and(|slot| slot.eviction.can_be_held() && !slot.is_moving());
        let Some(max) = self.spec.max_unavailable.filter(|_| can_be_held && self.availability.is_ready(uid)) else {
            return false;
        };
        // The pod watch may not show these deletions yet.
        let deleted = self.pods.iter().filter(|(_, slot)| slot.is_deleting || slot.eviction.was_accepted());
        let unobserved = deleted.map(|(uid, _)| uid).filter(|uid| self.availability.is_ready(uid));
        !self.unavailable_beside(uid, unobserved).can_lose_ready_pod(max)
    }

    /// Lets held evictions continue once the pods allow it, before any new one starts.
    pub(super) fn release_holds(&mut self) {
        let released = self.pods.iter().filter(|(uid, slot)| slot.eviction.is_held() && !self.must_hold(uid));
        for uid in released.map(|(uid, _)| uid.clone()).collect::<Vec<_>>() {
            if let Some(slot) = self.pods.get_mut(&uid) {
                slot.eviction.set_held(false);
                slot.dirty = true;
            }
        }
    }
}
