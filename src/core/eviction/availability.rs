//! Availability of the selected pods' workloads, for `--max-unavailable`.
//!
//! An eviction ends when its pod is gone, but the workload lacks that pod until a replacement is available. Counting
//! the evictions in flight is therefore not enough. This module also compares each workload's available pods with its
//! desired replicas. If the owner does not say how many replicas it wants, the highest number of live pods seen so far
//! is used.
//!
//! For example, a Deployment wants three replicas, `web-2` is unready, and `--max-unavailable` is 1. The eviction of
//! the ready pod `web-1` must wait. `web-2` can be evicted, because that costs no availability.
//!
//! kapr checks the bound when an eviction starts, and again before it deletes the pod. In `request` mode the cluster
//! deletes the pod, so only a PDB protects against another pod that fails in between.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use super::objects::{ControllerRef, OwnerRef, TargetPod};
use super::owner::OwnerState;
use super::surge::{NewPod, Replicas};
use crate::core::base::time::after;
use crate::core::model::pod::PodUid;
use crate::core::model::workload::WorkloadKind;

/// Added to `minReadySeconds`, because a condition's time is truncated to seconds.
const TIME_PRECISION: Duration = Duration::from_secs(1);

/// A pod that still exists this long after its grace period is stuck, usually on a node that is down.
const STUCK_AFTER: Duration = Duration::from_secs(30);

/// Counts of pods that are or will soon be unavailable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct UnavailablePods {
    /// Desired replicas that are not available.
    pub missing: usize,
    /// Evictions in flight.
    pub in_flight: usize,
    /// Evictions in flight whose pod is not counted in `missing`, because it is still ready or has no controller.
    pub in_flight_ready: usize,
}

impl UnavailablePods {
    /// Whether one more eviction may start within `max_unavailable`. Evicting an unready pod costs no availability.
    pub(crate) const fn allows(self, reduces_availability: bool, max_unavailable: usize) -> bool {
        self.in_flight < max_unavailable && (!reduces_availability || self.can_lose_ready_pod(max_unavailable))
    }

    pub(crate) const fn can_lose_ready_pod(self, max_unavailable: usize) -> bool {
        self.missing + self.in_flight_ready < max_unavailable
    }

    /// Counts one more eviction in flight.
    pub(crate) fn add(&mut self, reduces_availability: bool) {
        self.in_flight += 1;
        self.in_flight_ready += usize::from(reduces_availability);
    }
}

/// One pod of a workload.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent fields of the pod")]
struct TrackedPod {
    name: Box<str>,
    is_ready: bool,
    ready_since: Option<Timestamp>,
    created_at: Option<Timestamp>,
    /// Neither terminating nor terminated.
    is_active: bool,
    /// The end of its grace period, if it is being deleted.
    deleting_at: Option<Timestamp>,
    /// It has been orphaned, relabeled or detached.
    is_released: bool,
    has_node: bool,
    /// The scheduler's message if the pod is unschedulable.
    unschedulable: Option<Box<str>>,
}

/// The pods of one workload.
#[derive(Debug, Default)]
struct WorkloadPods {
    pods: BTreeMap<PodUid, TrackedPod>,
    /// The direct owners that its pods have had.
    owners: BTreeSet<OwnerRef>,
    /// `None` until the first attempt to read it.
    state: Option<OwnerState>,
    /// The workload's desired replicas, if known.
    desired: Option<usize>,
    /// The highest number of live pods observed, ready or not. It never falls, because the pods alone do not tell a
    /// scale-down from a broken controller.
    peak_live: usize,
    /// How many of its pods found no node before any was evicted.
    unschedulable_at_first: usize,
}

impl WorkloadPods {
    fn missing(&self, now: Timestamp) -> usize {
        self.expected().saturating_sub(self.available(now))
    }

    /// The pods that count toward the replicas. An owner that exists replaces those that it has released.
    fn replicas(&self) -> impl Iterator<Item = &TrackedPod> {
        self.pods.values().filter(|pod| !pod.is_released || self.desired.is_none())
    }

    fn ready(&self) -> usize {
        self.replicas().filter(|pod| pod.is_ready).count()
    }

    fn live(&self) -> usize {
        self.replicas().filter(|pod| pod.is_active).count()
    }

    /// When each ready pod has been so for `minReadySeconds`.
    fn available_times(&self) -> impl Iterator<Item = Timestamp> {
        let min_ready = self.state.and_then(OwnerState::view).map(|view| view.min_ready).filter(|time| !time.is_zero());
        self.replicas().filter(|pod| pod.is_ready).map(move |pod| match (pod.ready_since, min_ready) {
            (Some(since), Some(min_ready)) => after(since, min_ready + TIME_PRECISION),
            _ => Timestamp::MIN,
        })
    }

    fn next_change(&self, now: Timestamp) -> Option<Timestamp> {
        self.state?.view().filter(|view| !view.min_ready.is_zero())?;
        self.available_times().filter(|at| *at > now).min()
    }

    fn available(&self, now: Timestamp) -> usize {
        self.available_times().filter(|at| *at <= now).count()
    }

    /// Updates the counts after a pod change.
    fn update_counts(&mut self) {
        let ready = self.ready();
        self.peak_live = self.peak_live.max(self.live());
        // The workload may have scaled up since it was read.
        self.desired = self.desired.map(|desired| desired.max(ready));
    }

    /// The desired replicas, or the peak count of live pods if they are unknown. An owner that is gone with all its
    /// pods has nothing left to protect.
    fn expected(&self) -> usize {
        if self.state == Some(OwnerState::Gone) && self.live() == 0 {
            0
        } else {
            self.desired.unwrap_or(self.peak_live)
        }
    }

    /// Pods that are gone without a successor. A known controller may first wait for another pod to start or end.
    fn unreplaced(&self, now: Timestamp) -> usize {
        let is_changing = self.available(now) < self.live() || self.replicas().any(|pod| pod.deleting_at.is_some());
        if self.desired.is_some() && is_changing { 0 } else { self.expected().saturating_sub(self.live()) }
    }

    fn is_scheduling_decided(&self) -> bool {
        let active = self.replicas().filter(|pod| pod.is_active);
        let decided = active.filter(|pod| pod.has_node || pod.unschedulable.is_some());
        decided.count() >= self.expected()
    }
}

/// Pod readiness in the workloads that own the selected pods.
#[derive(Debug, Default)]
pub(crate) struct Availability {
    workloads: BTreeMap<ControllerRef, WorkloadPods>,
    /// The workload of each tracked pod.
    index: BTreeMap<PodUid, ControllerRef>,
    /// See [`Self::take_changed`].
    changed: BTreeSet<ControllerRef>,
    now: Timestamp,
}

/// Whether the controller creates a replacement while the old pod is still terminating.
fn replaces_early(controller: &ControllerRef) -> bool {
    match controller {
        ControllerRef::Workload(workload) => {
            workload.kind.has_replica_sets() || workload.kind == WorkloadKind::ReplicaSet
        }
        ControllerRef::Other(_) => false,
    }
}

impl Availability {
    /// Sets the time at which `minReadySeconds` is judged.
    pub(crate) fn advance(&mut self, now: Timestamp) {
        for (controller, workload) in &self.workloads {
            if workload.next_change(self.now).is_some_and(|at| at <= now) {
                self.changed.insert(controller.clone());
            }
        }
        self.now = now;
    }

    /// Notes that something of the pod's workload has changed.
    pub(crate) fn touch(&mut self, uid: &PodUid) {
        self.changed.extend(self.index.get(uid).cloned());
    }

    /// The pods of the workloads that have changed since the last call.
    pub(crate) fn take_changed(&mut self) -> Vec<PodUid> {
        let changed = std::mem::take(&mut self.changed);
        changed.iter().flat_map(|controller| self.workloads[controller].pods.keys()).cloned().collect()
    }

    /// When the next ready pod becomes available.
    pub(crate) fn next_change(&self) -> Option<Timestamp> {
        self.workloads.values().filter_map(|workload| workload.next_change(self.now)).min()
    }

    /// Replaces the state with a full pod list. Only workloads that own a selected pod are tracked.
    pub(crate) fn replace(&mut self, pods: &[TargetPod], is_selected: impl Fn(&PodUid) -> bool) {
        for controller in
            pods.iter().filter(|pod| is_selected(&pod.target.uid)).filter_map(|pod| pod.controller.as_ref())
        {
            self.workloads.entry(controller.clone()).or_insert_with(|| {
                // A terminating pod stands for its replacement, unless that already exists.
                let counts = |pod: &&TargetPod| pod.controller.as_ref() == Some(controller) && pod.terminated.is_none();
                let peak_live = if replaces_early(controller) { 0 } else { pods.iter().filter(counts).count() };
                let waiting = pods.iter().filter(counts).filter(|pod| pod.is_active() && pod.unschedulable.is_some());
                WorkloadPods { peak_live, unschedulable_at_first: waiting.count(), ..WorkloadPods::default() }
            });
        }
        let listed = pods.iter().map(|pod| &pod.target.uid).collect::<BTreeSet<_>>();
        self.workloads.values_mut().for_each(|workload| workload.pods.retain(|uid, _| listed.contains(uid)));
        self.index.retain(|uid, _| listed.contains(uid));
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

    /// A pod stays with its workload if it is orphaned, so that the rest of them are not evicted like bare pods.
    fn insert(&mut self, pod: &TargetPod) -> Option<&mut WorkloadPods> {
        let controller = self.index.get(&pod.target.uid).or(pod.controller.as_ref())?.clone();
        let workload = self.workloads.get_mut(&controller)?;
        let tracked = TrackedPod {
            name: pod.target.name.clone(),
            is_ready: pod.ready && pod.is_active(),
            ready_since: pod.ready_since,
            is_active: pod.is_active(),
            deleting_at: pod.deleting_at,
            created_at: pod.created_at,
            is_released: pod.controller.as_ref() != Some(&controller) || pod.detachment.is_some(),
            has_node: pod.node.is_some(),
            unschedulable: pod.unschedulable.clone(),
        };
        workload.pods.insert(pod.target.uid.clone(), tracked);
        workload.owners.extend(pod.direct_controller.clone().filter(|_| pod.terminated.is_none()));
        self.index.insert(pod.target.uid.clone(), controller.clone());
        self.changed.insert(controller);
        Some(workload)
    }

    pub(crate) fn remove(&mut self, uid: &PodUid) {
        self.touch(uid);
        if let Some(workload) = self.index.remove(uid).and_then(|controller| self.workloads.get_mut(&controller)) {
            workload.pods.remove(uid);
        }
    }

    /// The tracked workloads.
    pub(crate) fn controllers(&self) -> impl Iterator<Item = &ControllerRef> {
        self.workloads.keys()
    }

    /// The workloads to read, with the direct owners of their pods. An owner of an unknown kind has no count to
    /// follow, so it is read again only while it lacks pods.
    pub(crate) fn to_read(&self) -> Vec<(ControllerRef, Vec<OwnerRef>)> {
        let due = self.workloads.iter().filter(|(controller, workload)| {
            let has_count = matches!(controller, ControllerRef::Workload(_)) || workload.desired.is_some();
            has_count || workload.state.is_none() || workload.unreplaced(self.now) > 0
        });
        due.map(|(controller, workload)| (controller.clone(), workload.owners.iter().cloned().collect())).collect()
    }

    /// Stores what was read of a workload. One that has become unreadable keeps its last state.
    pub(crate) fn set_state(&mut self, controller: &ControllerRef, state: OwnerState) {
        let Some(workload) = self.workloads.get_mut(controller) else { return };
        if state != OwnerState::Unreadable || workload.state.is_none() {
            (workload.state, workload.desired) = (Some(state), state.view().and_then(|view| view.replicas));
        }
    }

    /// The ready and the expected pod count.
    fn ready_and_expected(&self) -> (usize, usize) {
        self.workloads
            .values()
            .fold((0, 0), |(ready, expected), workload| (ready + workload.ready(), expected + workload.expected()))
    }

    /// `2 of 3 ready`.
    pub(crate) fn describe_readiness(&self) -> String {
        let (ready, expected) = self.ready_and_expected();
        let young = if self.next_change().is_some() { ", not all for minReadySeconds" } else { "" };
        format!("{ready} of {expected} ready{young}")
    }

    /// Desired replicas that are not available. A surplus in one workload does not offset a shortage in another.
    pub(crate) fn missing(&self) -> usize {
        self.workloads.values().map(|workload| workload.missing(self.now)).sum()
    }

    /// The number of missing pods that may never be replaced, and their owners as `KIND/NAME`.
    pub(crate) fn unreplaced(&self) -> (usize, Vec<String>) {
        let short = self.workloads.values().filter(|workload| workload.unreplaced(self.now) > 0);
        let name = |owner: &OwnerRef| format!("{}/{}", owner.kind.to_lowercase(), owner.name);
        let names = short.clone().flat_map(|workload| &workload.owners).map(name).collect();
        (short.map(|workload| workload.unreplaced(self.now)).sum(), names)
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

    pub(crate) fn has_more_unschedulable(&self, controller: &ControllerRef) -> bool {
        self.workloads.get(controller).is_some_and(|workload| {
            let waiting = workload.pods.values().filter(|pod| pod.is_active && pod.unschedulable.is_some());
            waiting.count() > workload.unschedulable_at_first
        })
    }

    pub(crate) fn workload_of(&self, uid: &PodUid) -> Option<&ControllerRef> {
        self.index.get(uid)
    }

    /// Like [`Self::missing`], for one workload.
    pub(crate) fn missing_of(&self, controller: &ControllerRef) -> usize {
        self.workloads.get(controller).map_or(0, |workload| workload.missing(self.now))
    }

    /// Whether the pod's workload has any of [`Self::unreplaced`].
    pub(crate) fn lacks_replacement(&self, uid: &PodUid) -> bool {
        self.workload_of(uid).is_some_and(|controller| self.workloads[controller].unreplaced(self.now) > 0)
    }

    /// The workload of a pod that is moved. Another detached pod counts if it `stays` for now.
    pub(crate) fn replicas_of(&self, moved: &PodUid, stays: impl Fn(&PodUid) -> bool) -> Replicas {
        let Some(workload) = self.workload_of(moved).map(|controller| &self.workloads[controller]) else {
            return Replicas::default();
        };
        let serves =
            |(uid, pod): &(&PodUid, &TrackedPod)| *uid != moved && pod.is_released && pod.is_ready && stays(uid);
        let detached = workload.pods.iter().filter(serves).count();
        let available = workload.available(self.now);

        let others = workload.pods.iter().filter(|(uid, pod)| *uid != moved && !pod.is_released).map(|(_, pod)| pod);
        let unready = others.filter(|pod| pod.is_active && !pod.is_ready);
        let obstacle = match unready.max_by_key(|pod| (pod.unschedulable.is_some(), pod.created_at)) {
            Some(TrackedPod { name, unschedulable: Some(message), .. }) => format!("cannot schedule {name}: {message}"),
            Some(pod) => format!("{} is not ready", pod.name),
            None if available < workload.ready() => "minReadySeconds has not passed".to_owned(),
            None if workload.state.is_none() => "reading its Deployment".to_owned(),
            None => "no new pod yet".to_owned(),
        };
        let deployment = workload.state.and_then(OwnerState::view);

        let active = workload.replicas().filter(|pod| pod.is_active);
        let mut newest = active
            .filter_map(|pod| Some(NewPod { created_at: pod.created_at?, name: pod.name.clone() }))
            .collect::<Vec<_>>();
        newest.sort_by_key(|pod| std::cmp::Reverse(pod.created_at));
        newest.truncate(detached + 1);
        let is_unschedulable = workload.replicas().any(|pod| pod.is_active && pod.unschedulable.is_some());
        Replicas {
            deployment,
            newest,
            live: workload.live() + detached,
            is_unschedulable,
            ready: workload.ready() + detached,
            available: available + detached,
            obstacle,
        }
    }

    fn pod(&self, uid: &PodUid) -> Option<&TrackedPod> {
        self.workloads.get(self.index.get(uid)?)?.pods.get(uid)
    }

    /// Whether a workload's pod has outlasted its grace period. It then counts only as a missing replica, if it is one.
    pub(crate) fn is_stuck(&self, uid: &PodUid) -> bool {
        self.pod(uid).and_then(|pod| pod.deleting_at).is_some_and(|at| after(at, STUCK_AFTER) <= self.now)
    }

    /// Whether the pod is ready; `None` if it belongs to no tracked workload.
    fn readiness(&self, uid: &PodUid) -> Option<bool> {
        self.pod(uid).map(|pod| pod.is_ready)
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
        self.unavailable_with(self.missing(), evicting)
    }

    /// The same for some of the workloads, which lack `missing` replicas.
    pub(crate) fn unavailable_with<'a>(
        &self,
        missing: usize,
        evicting: impl Iterator<Item = &'a PodUid>,
    ) -> UnavailablePods {
        let mut unavailable = UnavailablePods { missing, ..UnavailablePods::default() };
        evicting.for_each(|uid| unavailable.add(self.reduces_availability(uid)));
        unavailable
    }
}

#[cfg(test)]
mod tests;
