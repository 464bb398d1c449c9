//! Eviction of pods that do not fit on their node, within `--max-unavailable`, and the wait for their replacements.
//! `pod_reconciler` decides which pods to evict.

use std::collections::BTreeMap;

use super::state::{RequestedEviction, SpecMatches, TrackedRunPod};
use crate::core::base::time::ConnectedInstant;
use crate::core::eviction::availability::UnavailablePods;
use crate::core::model::pod::{PodUid, PodView, Target};
use crate::core::model::workload::WorkloadView;
use crate::core::record::journal::{PodDisposition, Run};
use crate::core::record::run::cause::Cause;
use crate::core::rollout::observation::{Observation, ObservedWorkload};

/// The pod that the step waits on: the one with the oldest pending eviction, or else the last evicted pod, whose
/// replacement is not ready yet. A rollback waits only for replacements.
pub(crate) struct AwaitedEviction<'a> {
    pub uid: &'a PodUid,
    /// Pods that are still to be evicted; 0 while waiting for a replacement.
    pub pending: usize,
    /// The time of the last eviction request or pod deletion.
    pub since: ConnectedInstant,
}

/// The pods that the run has chosen to evict, whether or not they still exist.
fn evicted(pods: &BTreeMap<PodUid, TrackedRunPod>) -> impl Iterator<Item = (&PodUid, &TrackedRunPod)> {
    pods.iter().filter(|(_, pod)| pod.disposition == Some(PodDisposition::Evicted))
}

fn ready(pods: &BTreeMap<PodUid, TrackedRunPod>) -> impl Iterator<Item = &TrackedRunPod> {
    pods.values().filter(|pod| pod.observed.ready && !pod.is_gone())
}

/// The workload and its desired replicas; `None` once it is deleted.
fn workload_and_replicas<'a>(observation: &Observation<'a>) -> Option<(&'a WorkloadView, usize)> {
    let ObservedWorkload::Present(workload) = observation.workload else { return None };
    Some((workload, usize::try_from(workload.replicas).unwrap_or(usize::MAX)))
}

/// How many pods must be ready again after an eviction: as many as before it, unless the workload was scaled down. A
/// resumed run knows only the number of eligible pods at its start.
fn required_ready(run: &Run, pods: &BTreeMap<PodUid, TrackedRunPod>, replicas: usize) -> usize {
    let before_evictions = evicted(pods).filter_map(|(_, pod)| Some(pod.eviction?.ready_pods));
    before_evictions.fold(run.started.eligible, usize::max).min(replicas)
}

/// Marks the eviction of each of `targets` as requested at `at`.
pub(crate) fn mark_requested(pods: &mut BTreeMap<PodUid, TrackedRunPod>, targets: &[Target], at: ConnectedInstant) {
    if targets.is_empty() {
        return;
    }
    let eviction = RequestedEviction { at, ready_pods: ready(pods).count() };
    for target in targets {
        pods.entry(target.uid.clone()).and_modify(|pod| pod.eviction = Some(eviction));
    }
}

/// The number of unready replicas, if this run has evicted pods.
pub(crate) fn missing_replicas(
    run: &Run,
    pods: &BTreeMap<PodUid, TrackedRunPod>,
    observation: &Observation<'_>,
) -> usize {
    let has_evicted = evicted(pods).next().is_some() && run.started.policy.evicts();
    let workload = workload_and_replicas(observation).filter(|_| has_evicted);
    workload.map_or(0, |(_, replicas)| required_ready(run, pods, replicas).saturating_sub(ready(pods).count()))
}

pub(crate) fn awaited_eviction<'a>(
    run: &Run,
    pods: &'a BTreeMap<PodUid, TrackedRunPod>,
    observation: &Observation<'_>,
) -> Option<AwaitedEviction<'a>> {
    if !run.started.policy.evicts() {
        return None;
    }
    let last_change = |pod: &TrackedRunPod| pod.eviction.map_or(pod.since, |eviction| eviction.at.max(pod.since));
    let pending = || evicted(pods).filter(|(_, pod)| !pod.is_gone());
    if let Some((uid, _)) = pending()
        .filter(|_| !run.is_rolling_back())
        .min_by_key(|(_, pod)| (pod.eviction.is_none(), pod.eviction.map(|eviction| eviction.at)))
    {
        let since = evicted(pods).map(|(_, pod)| last_change(pod)).max()?;
        return Some(AwaitedEviction { uid, pending: pending().count(), since });
    }
    let deleted = || evicted(pods).filter(|(_, pod)| pod.is_gone());
    let (uid, last) = deleted().max_by_key(|(_, pod)| last_change(pod))?;
    // Neither a pod from a scale-up nor a pod without the values counts as a replacement.
    let (_, replicas) = workload_and_replicas(observation)?;
    let ready_at_target = ready(pods).filter(|pod| pod.observed.spec == SpecMatches::Target).count();
    let lacks_ready_pods = ready(pods).count() < required_ready(run, pods, replicas);
    let lacks_replacements = ready_at_target < replicas.min(deleted().count());
    (lacks_ready_pods || lacks_replacements).then_some(AwaitedEviction { uid, pending: 0, since: last_change(last) })
}

impl AwaitedEviction<'_> {
    /// Why the run fails if this wait outlasts `--deferred-timeout`.
    pub(crate) fn timeout_cause(
        &self,
        run: &Run,
        pods: &BTreeMap<PodUid, TrackedRunPod>,
        now: ConnectedInstant,
    ) -> Cause {
        let message = match pods[self.uid].eviction {
            _ if self.pending == 0 => "it was evicted, and no replacement with the values is ready",
            Some(_) => "its eviction did not complete",
            None => "its eviction is blocked by --max-unavailable",
        };
        let pod = run.pods[self.uid].name.clone();
        Cause::NotReplaced { pod, message: message.to_owned(), waited: now.since(self.since) }
    }
}

/// The pods to evict now.
pub(crate) fn next_evictions(
    run: &Run,
    pods: &BTreeMap<PodUid, TrackedRunPod>,
    observation: &Observation<'_>,
) -> Vec<Target> {
    let policy = &run.started.policy;
    let may_evict = policy.evicts() && !run.is_rolling_back();
    let Some((workload, replicas)) = workload_and_replicas(observation).filter(|_| may_evict) else {
        return Vec::new();
    };
    // The template may have changed since the run started.
    if !workload.new_pods_have(&run.started.target) {
        return Vec::new();
    }
    let view_and_requested =
        |(uid, pod): (&PodUid, &TrackedRunPod)| Some((observation.pods.get(uid)?, pod.eviction.is_some()));
    let present = evicted(pods).filter(|(_, pod)| !pod.is_gone()).filter_map(view_and_requested);
    let (requested, waiting): (Vec<_>, Vec<_>) = present.partition(|(_, is_requested)| *is_requested);
    let in_flight_ready = requested.iter().filter(|(view, _)| view.is_ready()).count();
    let mut unavailable = UnavailablePods {
        missing: replicas.saturating_sub(ready(pods).count()),
        in_flight: requested.len(),
        in_flight_ready,
    };
    let evict_if_allowed = |(view, _): (&PodView, bool)| {
        let allowed = unavailable.allows(view.is_ready(), policy.max_unavailable);
        allowed.then(|| {
            unavailable.add(view.is_ready());
            Target { name: view.name.clone(), uid: view.uid.clone() }
        })
    };
    waiting.into_iter().filter_map(evict_if_allowed).collect()
}
