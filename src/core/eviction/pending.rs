//! The evictions that any requester is waiting for, as `status` shows them.

use jiff::Timestamp;
use serde::Serialize;

use super::budget::BudgetView;
use super::cache::EvictionCache;
use super::event::PodEvent;
use super::objects::{EvictionView, RequestView, TargetPod};
use super::requester::{DesiredEviction, PodEviction};
use super::status::{EvictionAttempts, pod_event};

/// A requested eviction of a pod that still runs. Its times count from the first request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(crate) struct PendingEviction {
    /// Set if several clusters are listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
    pub namespace: String,
    pub requesters: Vec<Box<str>>,
    #[serde(flatten)]
    pub pod: PodEvent,
}

/// The objects of one namespace.
pub(crate) struct EvictionObjects {
    pub namespace: String,
    /// Each with the PDBs that select it.
    pub pods: Vec<(TargetPod, Vec<BudgetView>)>,
    pub requests: Vec<RequestView>,
    pub evictions: Vec<EvictionView>,
}

pub(crate) fn pending(objects: EvictionObjects, now: Timestamp) -> Vec<PendingEviction> {
    let EvictionObjects { namespace, pods, requests, evictions } = objects;
    let mut cache = EvictionCache::default();
    cache.replace_requests(requests);
    cache.replace_evictions(evictions);
    let describe = |(pod, budgets): (TargetPod, Vec<BudgetView>)| {
        let mut eviction = PodEviction::new(pod.target.clone(), "");
        cache.update_pod(pod, now);
        let observation = cache.observe(&eviction.target, now);
        let wanted = || observation.requests.iter().filter(|request| request.wants_eviction());
        let since = wanted().map(|request| request.created_at).min().filter(|_| !observation.is_terminated())?;
        (eviction.desired, eviction.attempts) = (DesiredEviction::Evict, EvictionAttempts::updated(None, &observation));
        let mut pod = PodEvent { since, ..pod_event(&eviction, &observation, &budgets, None) };
        if let Some(blocked) = &mut pod.blocked {
            blocked.since = since;
        }
        let failure = wanted().find_map(|request| request.conditions.failed.as_ref().filter(|failed| failed.is_true));
        pod.message = match failure {
            Some(failure) => failure.message.to_string(),
            None if observation.evictions.is_empty() => "no eviction controller has responded".to_owned(),
            None => String::new(),
        };
        let requesters = wanted().map(|request| request.requester.clone()).collect();
        Some(PendingEviction { context: None, namespace: namespace.clone(), requesters, pod })
    };
    pods.into_iter().filter_map(describe).collect()
}
