//! Availability of the selected pods' workloads, for `--max-unavailable`.

use std::collections::BTreeMap;

use super::objects::{Keeper, TargetPod};
use crate::core::pod::PodUid;

/// Counts of pods that are or will soon be unavailable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Away {
    /// Desired replicas that are not ready.
    pub missing: usize,
    /// Evictions in flight.
    pub leaving: usize,
    /// Evictions in flight whose pod is still ready, and so not counted in `missing`.
    pub leaving_ready: usize,
}

impl Away {
    /// Whether one more eviction may start within `max_unavailable`. Evicting an unready pod costs no availability.
    pub const fn allows(self, is_ready: bool, max_unavailable: usize) -> bool {
        self.leaving < max_unavailable && (!is_ready || self.missing + self.leaving_ready < max_unavailable)
    }

    /// Counts one more eviction in flight.
    pub fn add(&mut self, is_ready: bool) {
        self.leaving += 1;
        self.leaving_ready += usize::from(is_ready);
    }
}

/// One pod of a workload.
#[derive(Debug)]
struct Member {
    name: Box<str>,
    is_ready: bool,
    /// Neither terminating nor terminated.
    stays: bool,
    has_node: bool,
    unschedulable: Option<Box<str>>,
}

/// The pods of one workload.
#[derive(Debug, Default)]
struct Group {
    pods: BTreeMap<PodUid, Member>,
    /// The workload's desired replicas, if known.
    wanted: Option<usize>,
    /// The highest number of ready pods observed.
    best: usize,
}

impl Group {
    fn ready(&self) -> usize {
        self.pods.values().filter(|pod| pod.is_ready).count()
    }

    /// Updates the counts after a pod change.
    fn count(&mut self) {
        let ready = self.ready();
        self.best = self.best.max(ready);
        // The workload may have scaled up since it was read.
        self.wanted = self.wanted.map(|wanted| wanted.max(ready));
    }

    /// The desired replicas, or the peak ready count if they are unknown.
    fn expected(&self) -> usize {
        self.wanted.unwrap_or(self.best)
    }

    /// Whether every replacement pod exists and is scheduled or unschedulable.
    fn is_placed(&self) -> bool {
        let staying = self.pods.values().filter(|pod| pod.stays);
        let placed = staying.filter(|pod| pod.has_node || pod.unschedulable.is_some());
        placed.count() >= self.expected()
    }
}

/// Pod readiness in the workloads that own the selected pods.
#[derive(Debug, Default)]
pub struct Crowd {
    groups: BTreeMap<Keeper, Group>,
}

impl Crowd {
    /// Replaces the state with a full list. Only workloads that own an `is_chosen` pod are tracked.
    pub fn list(&mut self, pods: &[TargetPod], is_chosen: impl Fn(&PodUid) -> bool) {
        for keeper in pods.iter().filter(|pod| is_chosen(&pod.target.uid)).filter_map(|pod| pod.keeper.clone()) {
            self.groups.entry(keeper).or_default();
        }
        self.groups.values_mut().for_each(|group| group.pods.clear());
        for pod in pods {
            self.note(pod);
        }
        self.groups.values_mut().for_each(Group::count);
    }

    pub fn see(&mut self, pod: &TargetPod) {
        if let Some(group) = self.note(pod) {
            group.count();
        }
    }

    fn note(&mut self, pod: &TargetPod) -> Option<&mut Group> {
        let group = self.groups.get_mut(pod.keeper.as_ref()?)?;
        let stays = pod.deleting_at.is_none() && pod.ended.is_none();
        let member = Member {
            name: pod.target.name.clone(),
            is_ready: pod.ready && stays,
            stays,
            has_node: pod.node.is_some(),
            unschedulable: pod.unschedulable.clone(),
        };
        group.pods.insert(pod.target.uid.clone(), member);
        Some(group)
    }

    pub fn lose(&mut self, uid: &PodUid) {
        for group in self.groups.values_mut() {
            group.pods.remove(uid);
        }
    }

    /// The tracked workloads.
    pub fn keepers(&self) -> impl Iterator<Item = &Keeper> {
        self.groups.keys()
    }

    /// Sets a workload's desired replicas; `None` if they cannot be read.
    pub fn want(&mut self, keeper: &Keeper, wanted: Option<usize>) {
        if let Some(group) = self.groups.get_mut(keeper) {
            group.wanted = wanted;
        }
    }

    /// The ready and the expected pod count.
    pub fn ready_of(&self) -> (usize, usize) {
        self.groups.values().fold((0, 0), |(ready, all), group| (ready + group.ready(), all + group.expected()))
    }

    /// Desired replicas that are not ready. A surplus in one workload does not offset a shortage in another.
    pub fn missing(&self) -> usize {
        self.groups.values().map(|group| group.expected().saturating_sub(group.ready())).sum()
    }

    /// Whether every replacement pod exists and is scheduled or unschedulable.
    pub fn is_placed(&self) -> bool {
        self.groups.values().all(Group::is_placed)
    }

    /// A message for each unschedulable pod, with the scheduler's reason.
    pub fn unschedulable(&self) -> impl Iterator<Item = String> {
        let pods = self.groups.values().flat_map(|group| group.pods.values()).filter(|pod| pod.stays);
        pods.filter_map(|pod| Some(format!("cannot schedule {}: {}", pod.name, pod.unschedulable.as_deref()?)))
    }

    /// `None` if no tracked workload replaces the pod.
    fn readiness(&self, uid: &PodUid) -> Option<bool> {
        self.groups.values().find_map(|group| group.pods.get(uid)).map(|pod| pod.is_ready)
    }

    pub fn is_ready(&self, uid: &PodUid) -> bool {
        self.readiness(uid) == Some(true)
    }

    /// Whether evicting the pod reduces availability. A pod that is not replaced counts until it is gone.
    pub fn takes_place(&self, uid: &PodUid) -> bool {
        self.readiness(uid) != Some(false)
    }

    /// The unavailable counts while these pods are being evicted.
    pub fn away<'a>(&self, leaving: impl Iterator<Item = &'a PodUid>) -> Away {
        let mut away = Away { missing: self.missing(), ..Away::default() };
        leaving.for_each(|uid| away.add(self.takes_place(uid)));
        away
    }
}

#[cfg(test)]
#[path = "crowd_tests.rs"]
mod tests;
