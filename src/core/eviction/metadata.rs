//! Name, labels and owner references of an `Eviction`, as the evictionrequest-controller sets them.

use std::collections::BTreeMap;

use super::cache::{EvictionCache, EvictionObservation};
use super::objects::{EvictionView, Owner, RequestView};
use super::order::activation_order;
use super::write::EvictionMetadata;
use crate::core::base::digest::MAX_NAME_LEN;
use crate::core::model::pod::Target;

// A label's key is the name of a requester or responder, and its value is one of these roles.
const REQUESTER_ROLE: &str = "requester";
const RESPONDER_ROLE: &str = "responder";
const BOTH_ROLES: &str = "requester-responder";

/// The metadata of a new `Eviction` for this pod.
pub(crate) fn new_metadata(target: &Target, observation: &EvictionObservation<'_>) -> EvictionMetadata {
    EvictionMetadata {
        name: next_name(&target.name, observation.cache),
        target: target.clone(),
        labels: labels(observation, None),
        owners: owners(observation.requests, &[]),
    }
}

/// The desired metadata of an existing `Eviction`; `None` if it is up to date.
pub(crate) fn updated_metadata(
    eviction: &EvictionView,
    observation: &EvictionObservation<'_>,
) -> Option<EvictionMetadata> {
    let labels = labels(observation, Some(eviction));
    let owners = owners(observation.requests, &eviction.owners);
    let is_requester = |value: &String| [REQUESTER_ROLE, BOTH_ROLES].contains(&value.as_str());
    let has_stale_label =
        eviction.labels.iter().any(|(key, value)| is_requester(value) && labels.get(key) != Some(value));
    let lacks_label = labels.iter().any(|(key, value)| eviction.labels.get(key) != Some(value));
    // Owners are only ever added, so comparing the lengths is enough.
    if !has_stale_label && !lacks_label && owners.len() == eviction.owners.len() {
        return None;
    }
    Some(EvictionMetadata { name: eviction.name.clone(), target: eviction.target.clone(), labels, owners })
}

/// One label per requester and responder. Once the pod is gone, the responders are read from the existing labels.
fn labels(observation: &EvictionObservation<'_>, eviction: Option<&EvictionView>) -> BTreeMap<String, String> {
    let responders = match (observation.pod, eviction) {
        (Some(pod), _) => {
            activation_order(&pod.responders).into_iter().map(|responder| responder.name.into()).collect()
        }
        (None, Some(eviction)) => {
            let responder_labels =
                eviction.labels.iter().filter(|(_, value)| [RESPONDER_ROLE, BOTH_ROLES].contains(&value.as_str()));
            responder_labels.map(|(name, _)| name.clone()).collect::<Vec<String>>()
        }
        (None, None) => Vec::new(),
    };
    let mut labels: BTreeMap<String, String> =
        observation.requests.iter().map(|request| (request.requester.to_string(), REQUESTER_ROLE.to_owned())).collect();
    for name in responders {
        let label = labels.entry(name).and_modify(|role| BOTH_ROLES.clone_into(role));
        label.or_insert_with(|| RESPONDER_ROLE.to_owned());
    }
    labels
}

/// Adds missing owners. Removing them is left to the garbage collector.
fn owners(requests: &[RequestView], existing: &[Owner]) -> Vec<Owner> {
    let mut owners = existing.to_vec();
    for request in requests.iter().filter(|request| !request.deleting) {
        if !owners.iter().any(|owner| owner.uid == request.uid) {
            owners.push(Owner { name: request.name.clone(), uid: request.uid.clone() });
        }
    }
    owners
}

/// The name `pod-N-POD`, where `N` is one more than the highest in use for this pod name in the namespace.
fn next_name(pod: &str, cache: &EvictionCache) -> Box<str> {
    let name = |number: u64| {
        let full_name = format!("pod-{number}-{pod}");
        full_name[..full_name.len().min(MAX_NAME_LEN)].trim_end_matches(['-', '.']).to_owned()
    };
    let number_in = |existing: &str| {
        let number = existing.strip_prefix("pod-")?.split('-').next()?.parse::<u64>().ok()?;
        (name(number) == existing).then_some(number)
    };
    let highest = cache.evictions().filter_map(|eviction| number_in(&eviction.name)).max().unwrap_or(0);
    name(highest + 1).into()
}
