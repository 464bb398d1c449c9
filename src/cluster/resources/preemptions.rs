//! Preemption victims, from the scheduler's events.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use kube::api::ListParams;
use kube::runtime::watcher::Config;
use kube::{Api, Client};

use crate::cluster::ClusterError;
use crate::cluster::api_time::from_api;
use crate::cluster::cache::reflector::Reflector;
use crate::core::model::pod::PodUid;

const PREEMPTED_SELECTOR: &str = "reason=Preempted";

/// Watches the preemption events of all namespaces, as the `cache` of [`preempted`].
pub(crate) fn watch(client: &Client) -> Reflector<Event> {
    Reflector::of(Api::<Event>::all(client.clone()), Config::default().fields(PREEMPTED_SELECTOR), |event| {
        Some(event.clone())
    })
}

/// The victims of `preemptors`, as `namespace/name` by UID. Searches only `namespace` if the user cannot list events
/// cluster-wide.
pub(crate) async fn preempted(
    client: &Client,
    cache: Option<&Reflector<Event>>,
    namespace: &str,
    preemptors: &[PodUid],
    since: Timestamp,
) -> Result<BTreeMap<PodUid, String>, ClusterError> {
    let preemptors = preemptors.iter().map(|uid| &*uid.0).collect::<BTreeSet<_>>();
    let is_relevant = |event: &Event| {
        event.metadata.creation_timestamp.as_ref().is_none_or(|at| from_api(at.0) >= since)
            && is_preempted_by(event, &preemptors)
    };
    if let Some(cache) = cache
        && let Some(events) = cache.list(is_relevant).await
    {
        return Ok(events.iter().map(victim).collect());
    }
    let params = ListParams::default().fields(PREEMPTED_SELECTOR);
    let events = match Api::<Event>::all(client.clone()).list(&params).await {
        Err(kube::Error::Api(status)) if status.code == 403 => {
            Api::<Event>::namespaced(client.clone(), namespace).list(&params).await
        }
        response => response,
    };
    let events = events.map_err(|error| ClusterError::of("cannot list preemption events", &error))?;
    Ok(events.items.iter().filter(|event| is_relevant(event)).map(victim).collect())
}

/// Whether the event names one of `preemptors`, as its related object or in `Preempted by pod UID on node …`.
fn is_preempted_by(event: &Event, preemptors: &BTreeSet<&str>) -> bool {
    let related = event.related.as_ref().and_then(|related| related.uid.as_deref());
    let mut words = event.message.as_deref().unwrap_or_default().split_whitespace();
    related.is_some_and(|uid| preemptors.contains(uid)) || words.any(|word| preemptors.contains(word))
}

/// The preempted pod's UID and `namespace/name`. If the event has no UID, the name serves as one.
fn victim(event: &Event) -> (PodUid, String) {
    let pod = &event.involved_object;
    let name = format!("{}/{}", pod.namespace.as_deref().unwrap_or_default(), pod.name.as_deref().unwrap_or_default());
    (PodUid::new(pod.uid.as_deref().unwrap_or(&name)), name)
}
