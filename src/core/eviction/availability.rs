//! Availability of the selected pods' workloads, for `--max-unavailable`.

use std::collections::BTreeMap;

use super::objects::{ControllerRef, TargetPod};
use crate::core::model::pod::PodUid;

/// Counts of pods that are or will soon be unavailable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct UnavailablePods {
    /// Desired replicas that are not ready.
    pub missing: usize,
    /// Evictions in flight.
    pub in_flight: usize,
    /// Evictions in flight whose pod is not counted in `missing`, because it is still ready or has no controller.
    pub in_flight_ready: usize,
}

impl UnavailablePods {
    /// Whether one more eviction may start within `max_unavailable`. Evicting an unready pod costs no availability.
    pub(crate) const fn allows(self, reduces_availability: bool, max_unavailable: usize) -> bool {
        let is_below_concurrency_limit = self.in_flight < max_unavailable;
        let can_lose_ready_pod = self.missing + self.in_flight_ready < max_unavailable;
        is_below_concurrency_limit && (!reduces_availability || can_lose_ready_pod)
    }

    /// Counts one more eviction in flight.
    pub(crate) fn add(&mut self, reduces_availability: bool) {
        self.in_flight += 1;
        self.in_flight_ready += usize::from(reduces_availability);
    }
}

/// One pod of a workload.
#[derive(Debug)]
struct TrackedPod {
    name: Box<str>,
    is_ready: bool,
    /// Neither terminating nor terminated.
    is_active: bool,
    has_node: bool,
    /// The scheduler's message if the pod is unschedulable.
    unschedulable: Option<Box<str>>,
}

/// The pods of one workload.
#[derive(Debug, Default)]
struct WorkloadPods {
    pods: BTreeMap<PodUid, TrackedPod>,
    /// The workload's desired replicas, if known.
    desired: Option<usize>,
    /// The highest number of ready pods observed.
    peak_ready: usize,
}

impl WorkloadPods {
    fn ready(&self) -> usize {
        self.pods.values().filter(|pod| pod.is_ready).count()
    }

    /// Updates the counts after a pod change.
    fn update_counts(&mut self) {
        let ready = self.ready();
        self.peak_ready = self.peak_ready.max(ready);
        // The workload may have scaled up since it was read.
        self.desired = self.desired.map(|desired| desired.max(ready));
    }

    /// The desired replicas, or the peak ready count if they are unknown.
    fn expected(&self) -> usize {
        self.desired.unwrap_or(self.peak_ready)
    }

    fn is_scheduling_decided(&self) -> bool {
        let active = self.pods.values().filter(|pod| pod.is_active);
        let decided = active.filter(|pod| pod.has_node || pod.unschedulable.is_some());
        decided.count() >= self.expected()
    }
}

/// Pod readiness in the workloads that own the selected pods.
#[derive(Debug, Default)]
pub(crate) struct Availability {
    workloads: BTreeMap<ControllerRef, WorkloadPods>,
}

impl Availability {
    /// Replaces the state with a full pod list. Only workloads that own a selected pod are tracked.
    pub(crate) fn replace(&mut self, pods: &[TargetPod], is_selected: impl Fn(&PodUid) -> bool) {
        for controller in
            pods.iter().filter(|pod| is_selected(&pod.target.uid)).filter_map(|pod| pod.controller.clone())
        {
            self.workloads.entry(controller).or_default();
        }
        self.workloads.values_mut().for_each(|workload| workload.pods.clear());
        for pod in pods {
            self.insert(pod);
        }
        self.workloads.values_mut().for_each(WorkloadPods::update_counts);
    }

    pub(crate) fn update(&mut self, pod: &TargetPod) {
        if let Some(workload) = self.insert(pod) {
            workload.update_counts();
        }
    }

    fn insert(&mut self, pod: &TargetPod) -> Option<&mut WorkloadPods> {
        let workload = self.workloads.get_mut(pod.controller.as_ref()?)?;
        let tracked = TrackedPod {
            name: pod.target.name.clone(),
            is_ready: pod.ready && pod.is_active(),
            is_active: pod.is_active(),
            has_node: pod.node.is_some(),
            unschedulable: pod.unschedulable.clone(),
        };
        workload.pods.insert(pod.target.uid.clone(), tracked);
        Some(workload)
    }

    pub(crate) fn remove(&mut self, uid: &PodUid) {
        for workload in self.workloads.values_mut() {
            workload.pods.remove(uid);
        }
    }

    /// The tracked workloads.
    pub(crate) fn controllers(&self) -> impl Iterator<Item = &ControllerRef> {
        self.workloads.keys()
    }

    /// Sets a workload's desired replicas; `None` if they cannot be read.
    pub(crate) fn set_desired(&mut self, controller: &ControllerRef, replicas: Option<usize>) {
        if let Some(workload) = self.workloads.get_mut(controller) {
            workload.desired = replicas;
        }
    }

    /// The ready and the expected pod count.
    pub(crate) fn ready_and_expected(&self) -> (usize, usize) {
        self.workloads
            .values()
            .fold((0, 0), |(ready, expected), workload| (ready + workload.ready(), expected + workload.expected()))
    }

    /// Desired replicas that are not ready. A surplus in one workload does not offset a shortage in another.
    pub(crate) fn missing(&self) -> usize {
        self.workloads.values().map(|workload| workload.expected().saturating_sub(workload.ready())).sum()
    }

    /// Whether every replacement pod exists and is scheduled or unschedulable.
    pub(crate) fn is_scheduling_decided(&self) -> bool {
        self.workloads.values().all(WorkloadPods::is_scheduling_decided)
    }

    /// A message for each unschedulable pod, with the scheduler's reason.
    pub(crate) fn unschedulable(&self) -> impl Iterator<Item = String> {
        let pods = self.workloads.values().flat_map(|workload| workload.pods.values()).filter(|pod| pod.is_active);
        pods.filter_map(|pod| Some(format!("cannot schedule {}: {}", pod.name, pod.unschedulable.as_deref()?)))
    }

    /// Whether the pod is ready; `None` if it belongs to no tracked workload.
    fn readiness(&self, uid: &PodUid) -> Option<bool> {
        self.workloads.values().find_map(|workload| workload.pods.get(uid)).map(|pod| pod.is_ready)
    }

    pub(crate) fn is_ready(&self, uid: &PodUid) -> bool {
        self.readiness(uid) == Some(true)
    }

    /// Whether evicting the pod reduces availability: true if it is ready, or if it belongs to no tracked workload.
    pub(crate) fn reduces_availability(&self, uid: &PodUid) -> bool {
        self.readiness(uid) != Some(false)
    }

    /// The unavailable counts while these pods are being evicted.
    pub(crate) fn unavailable<'a>(&self, evicting: impl Iterator<Item = &'a PodUid>) -> UnavailablePods {
        let mut unavailable = UnavailablePods { missing: self.missing(), ..UnavailablePods::default() };
        evicting.for_each(|uid| unavailable.add(self.reduces_availability(uid)));
        unavailable
    }
}

#[cfg(test)]
mod tests;
