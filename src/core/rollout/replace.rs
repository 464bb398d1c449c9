//! Eviction of pods that do not fit on their node, within `--max-unavailable`, and the wait for their replacements.
//! `look.rs` decides which pods to evict.

use std::collections::BTreeMap;

use super::cause::Cause;
use super::observation::{Observation, WorkloadSighting};
use super::pod::{Asks, Pod};
use crate::core::eviction::crowd::Away;
use crate::core::eviction::objects::Target;
use crate::core::journal::{Fate, Run};
use crate::core::pod::{PodUid, PodView};
use crate::core::time::{Limits, Steady};
use crate::core::workload::WorkloadView;

pub(super) enum Leaving {
    None,
    /// An eviction is in progress, or a replacement is not ready yet.
    On,
    /// No progress within `--deferred-timeout`.
    Late(Cause),
}

/// The pod that the step waits on: the oldest pending eviction, or else the last evicted pod, for its replacement. A
/// rollback waits only for replacements.
pub(super) struct Waited<'a> {
    pub uid: &'a PodUid,
    /// Pods that are still to be evicted; 0 while waiting for a replacement.
    pub there: usize,
    /// The time of the last eviction request or pod deletion.
    pub since: Steady,
}

fn evicted(pods: &BTreeMap<PodUid, Pod>) -> impl Iterator<Item = (&PodUid, &Pod)> {
    pods.iter().filter(|(_, pod)| pod.fate == Some(Fate::Evicted))
}

fn ready(pods: &BTreeMap<PodUid, Pod>) -> impl Iterator<Item = &Pod> {
    pods.values().filter(|pod| pod.seen.ready && !pod.is_gone())
}

/// The workload and its desired replicas; `None` once it is deleted.
fn workload<'a>(observation: &Observation<'a>) -> Option<(&'a WorkloadView, usize)> {
    let WorkloadSighting::Present(workload) = observation.workload else { return None };
    Some((workload, usize::try_from(workload.replicas).unwrap_or(usize::MAX)))
}

/// The number of unready replicas, if this run has evicted pods.
pub(super) fn missing(run: &Run, pods: &BTreeMap<PodUid, Pod>, observation: &Observation<'_>) -> usize {
    let wanted = workload(observation).filter(|_| evicted(pods).next().is_some() && run.started.policy.evicts());
    wanted.map_or(0, |(_, wanted)| wanted.min(run.started.eligible).saturating_sub(ready(pods).count()))
}

pub(super) fn waited<'a>(
    run: &Run,
    pods: &'a BTreeMap<PodUid, Pod>,
    observation: &Observation<'_>,
) -> Option<Waited<'a>> {
    if !run.started.policy.evicts() {
        return None;
    }
    let last_change = |pod: &Pod| pod.since.max(pod.asked.unwrap_or(pod.since));
    let there = || evicted(pods).filter(|(_, pod)| !pod.is_gone());
    if let Some((uid, _)) =
        there().filter(|_| !run.is_rolling_back()).min_by_key(|(_, pod)| (pod.asked.is_none(), pod.asked))
    {
        let since = evicted(pods).map(|(_, pod)| last_change(pod)).max()?;
        return Some(Waited { uid, there: there().count(), since });
    }
    let left = || evicted(pods).filter(|(_, pod)| pod.is_gone());
    let (uid, last) = left().max_by_key(|(_, pod)| last_change(pod))?;
    // Neither a pod from a scale-up nor a pod without the values counts as a replacement.
    let (_, wanted) = workload(observation)?;
    let have = ready(pods).filter(|pod| pod.seen.asks == Asks::Target).count();
    let is_missing = ready(pods).count() < wanted.min(run.started.eligible) || have < wanted.min(left().count());
    is_missing.then_some(Waited { uid, there: 0, since: last_change(last) })
}

pub(super) fn look(
    run: &Run,
    pods: &BTreeMap<PodUid, Pod>,
    observation: &Observation<'_>,
    limits: &mut Limits,
) -> Leaving {
    let Some(waited) = waited(run, pods, observation) else { return Leaving::None };
    if !limits.over(waited.since, run.started.policy.deferred_timeout) {
        return Leaving::On;
    }
    let message = match pods[waited.uid].asked {
        _ if waited.there == 0 => "it was evicted, and no replacement with the values is ready",
        Some(_) => "its eviction did not complete",
        None => "its eviction is blocked by --max-unavailable",
    };
    let pod = run.intents[waited.uid].name.clone();
    let waited = observation.steady.since(waited.since);
    Leaving::Late(Cause::NotReplaced { pod, message: message.to_owned(), waited })
}

/// The pods to evict now.
pub(super) fn next(run: &Run, pods: &BTreeMap<PodUid, Pod>, observation: &Observation<'_>) -> Vec<Target> {
    let policy = &run.started.policy;
    let Some((workload, wanted)) = workload(observation).filter(|_| policy.evicts() && !run.is_rolling_back()) else {
        return Vec::new();
    };
    // The template may have changed since the run started.
    if !workload.new_pods_have(&run.started.target) {
        return Vec::new();
    }
    let view = |(uid, pod): (&PodUid, &Pod)| Some((observation.pods.get(uid)?, pod.asked.is_some()));
    let there = evicted(pods).filter(|(_, pod)| !pod.is_gone()).filter_map(view);
    let (asked, waiting): (Vec<_>, Vec<_>) = there.partition(|(_, asked)| *asked);
    let leaving_ready = asked.iter().filter(|(view, _)| view.is_ready()).count();
    let mut away = Away { missing: wanted.saturating_sub(ready(pods).count()), leaving: asked.len(), leaving_ready };
    let evict_if_allowed = |(view, _): (&PodView, bool)| {
        let allowed = away.allows(view.is_ready(), policy.max_unavailable);
        allowed.then(|| {
            away.add(view.is_ready());
            Target { name: view.name.clone(), uid: view.uid.clone() }
        })
    };
    waiting.into_iter().filter_map(evict_if_allowed).collect()
}
