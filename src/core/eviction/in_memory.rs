//! In-memory eviction objects for clusters without the lifecycle API. The same state machines run on them, so ordering,
//! backoff and output are the same in every mode.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::cache::EvictionCache;
use super::conditions::Conditions;
use super::objects::{EvictionView, Intent, RequestView};
use super::requester::REQUESTER;
use super::write::{EvictionMetadata, EvictionObjectRef, ResponderReport, Write};
use crate::core::model::pod::Target;

/// Applies the write to the cache. Returns `false` for a write that must go to the API server instead.
pub(crate) fn apply(cache: &mut EvictionCache, write: &Write, now: Timestamp) -> bool {
    match write {
        Write::Evict(_) | Write::PatchPod { .. } => return false,
        Write::CreateRequest { name, target } => {
            cache.update_request(new_request(name, target, new_uid(name, cache), now));
        }
        Write::SetIntent { request, intent } => {
            change_request(cache, request, |known| {
                known.generation += 1;
                known.intent = *intent;
            });
        }
        Write::DeleteRequest { request } => {
            cache.mark_deleted(&request.uid);
            // As the garbage collector would, delete the `Eviction`s that have no owner left.
            let exists = |uid: &str| cache.requests().any(|request| &*request.uid == uid);
            let orphans = cache.evictions().filter(|eviction| !eviction.owners.iter().any(|owner| exists(&owner.uid)));
            let orphans = orphans.map(|eviction| eviction.uid.clone()).collect::<Vec<_>>();
            for uid in &orphans {
                cache.mark_deleted(uid);
            }
        }
        Write::CreateEviction(metadata) => {
            cache.update_eviction(new_eviction(metadata, new_uid(&metadata.name, cache), now));
        }
        Write::UpdateMetadata { eviction, metadata } => {
            change_eviction(cache, eviction, |known| {
                known.labels.clone_from(&metadata.labels);
                known.owners.clone_from(&metadata.owners);
            });
        }
        Write::UpdateStatus { eviction, status } => {
            change_eviction(cache, eviction, |known| {
                known.observed_generation = Some(status.observed_generation);
                known.conditions.clone_from(&status.conditions);
                known.requesters.clone_from(&status.requesters);
                known.responders.clone_from(&status.responders);
            });
        }
        Write::UpdateRequestStatus { request, observed_generation, conditions } => {
            change_request(cache, request, |known| {
                known.observed_generation = Some(*observed_generation);
                known.conditions.clone_from(conditions);
            });
        }
        Write::Report { eviction, report } => change_eviction(cache, eviction, |known| apply_report(known, report)),
    }
    true
}

/// A UID that is unique even if the name is reused after a deletion.
fn new_uid(name: &str, cache: &EvictionCache) -> Box<str> {
    format!("{name}-{}", cache.deletions()).into()
}

fn new_request(name: &str, target: &Target, uid: Box<str>, now: Timestamp) -> RequestView {
    RequestView {
        name: name.into(),
        uid,
        version: "1".into(),
        generation: 1,
        created_at: now,
        deleting: false,
        target: target.clone(),
        requester: REQUESTER.into(),
        intent: Intent::Eviction,
        observed_generation: None,
        conditions: Conditions::default(),
    }
}

fn new_eviction(metadata: &EvictionMetadata, uid: Box<str>, now: Timestamp) -> EvictionView {
    EvictionView {
        name: metadata.name.clone(),
        uid,
        version: "1".into(),
        created_at: now,
        target: metadata.target.clone(),
        labels: metadata.labels.clone(),
        owners: metadata.owners.clone(),
        observed_generation: None,
        conditions: Conditions::default(),
        requesters: Vec::new(),
        responders: Vec::new(),
        driver_writes: BTreeSet::new(),
    }
}

fn next_version(version: &str) -> Box<str> {
    (version.parse::<u64>().unwrap_or_default() + 1).to_string().into()
}

fn change_request(cache: &mut EvictionCache, reference: &EvictionObjectRef, change: impl FnOnce(&mut RequestView)) {
    let Some(mut request) = cache.requests().find(|request| request.uid == reference.uid).cloned() else { return };
    request.version = next_version(&request.version);
    change(&mut request);
    cache.update_request(request);
}

fn change_eviction(cache: &mut EvictionCache, reference: &EvictionObjectRef, change: impl FnOnce(&mut EvictionView)) {
    let Some(mut eviction) = cache.evictions().find(|eviction| eviction.uid == reference.uid).cloned() else { return };
    eviction.version = next_version(&eviction.version);
    change(&mut eviction);
    cache.update_eviction(eviction);
}

fn apply_report(known: &mut EvictionView, report: &ResponderReport) {
    if let Some(entry) = known.responders.iter_mut().find(|entry| entry.name == report.name) {
        entry.heartbeat_at = report.heartbeat_at;
        entry.expected_at = report.expected_at;
        entry.completed_at = report.completed_at;
        entry.message = report.message.as_str().into();
    }
}
