//! A cache of the selected pods and their `EvictionRequest`s and `Eviction`s.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use super::objects::{EvictionView, RequestView, TargetPod};
use crate::core::model::pod::{PodUid, Target};

/// The observed objects, by target pod UID.
#[derive(Clone, Debug, Default)]
pub(crate) struct EvictionCache {
    pods: BTreeMap<PodUid, CachedTargetPod>,
    requests: BTreeMap<PodUid, Vec<RequestView>>,
    evictions: BTreeMap<PodUid, Vec<EvictionView>>,
    /// UIDs of deleted objects, so that a late write response cannot restore them.
    deleted: BTreeSet<Box<str>>,
    /// UIDs known only from write responses. A list that lacks them may predate them.
    unlisted: BTreeSet<Box<str>>,
}

#[derive(Clone, Debug)]
struct CachedTargetPod {
    /// `None` once the pod is gone.
    pod: Option<TargetPod>,
    terminated_at: Option<Timestamp>,
}

/// The observed state for one pod.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EvictionObservation<'a> {
    pub now: Timestamp,
    /// `None` if no pod has the target's name and UID.
    pub pod: Option<&'a TargetPod>,
    /// When the pod terminated; `None` while it runs.
    pub terminated_at: Option<Timestamp>,
    pub requests: &'a [RequestView],
    pub evictions: &'a [EvictionView],
    /// The whole cache, needed to number new `Eviction`s.
    pub cache: &'a EvictionCache,
}

impl<'a> EvictionObservation<'a> {
    /// Whether the pod has terminated or is gone.
    pub(crate) fn is_terminated(&self) -> bool {
        self.pod.is_none_or(|pod| pod.terminated.is_some())
    }

    /// Whether the pod exists and has a deletion timestamp.
    pub(crate) fn is_deleting(&self) -> bool {
        self.pod.is_some_and(|pod| pod.deleting_at.is_some())
    }

    /// Whether any requester wants the eviction.
    pub(crate) fn is_requested(&self) -> bool {
        self.requests.iter().any(RequestView::wants_eviction)
    }

    /// The `Eviction`s whose status is not final.
    pub(crate) fn open_evictions(&self) -> impl Iterator<Item = &'a EvictionView> + use<'a> {
        self.evictions.iter().filter(|eviction| !eviction.is_final())
    }
}

impl EvictionCache {
    /// Adds or updates a pod, ignoring stale versions.
    pub(crate) fn update_pod(&mut self, pod: TargetPod, now: Timestamp) {
        let uid = pod.target.uid.clone();
        let known = self.pods.get(&uid);
        // Any update of a pod that is gone is stale too.
        let is_stale =
            known.is_some_and(|known| known.pod.as_ref().is_none_or(|last| is_older(&pod.version, &last.version)));
        if is_stale {
            return;
        }
        let reported_at = pod.terminated.as_ref().map(|termination| termination_time(&pod, termination.at, now));
        let terminated_at = known.and_then(|known| known.terminated_at).or(reported_at);
        self.pods.insert(uid, CachedTargetPod { pod: Some(pod), terminated_at });
    }

    pub(crate) fn remove_pod(&mut self, uid: &PodUid, now: Timestamp) {
        let known = self.pods.get(uid);
        let terminated_at = known.and_then(|known| known.terminated_at).or_else(|| {
            let last = known.and_then(|known| known.pod.as_ref());
            Some(last.map_or(now, |pod| termination_time(pod, None, now)))
        });
        self.pods.insert(uid.clone(), CachedTargetPod { pod: None, terminated_at });
    }

    /// Stores a request from a write response.
    pub(crate) fn store_written_request(&mut self, request: RequestView) {
        let uid = request.uid.clone();
        let is_new = !self.requests().any(|known| known.uid == uid);
        self.update_request(request);
        if is_new {
            self.unlisted.insert(uid);
        }
    }

    /// Stores an `Eviction` from a write response.
    pub(crate) fn store_written_eviction(&mut self, eviction: EvictionView) {
        let uid = eviction.uid.clone();
        let is_new = !self.evictions().any(|known| known.uid == uid);
        self.update_eviction(eviction);
        if is_new {
            self.unlisted.insert(uid);
        }
    }

    pub(crate) fn update_request(&mut self, request: RequestView) {
        self.unlisted.remove(&request.uid);
        if !self.deleted.contains(&request.uid) {
            let list = self.requests.entry(request.target.uid.clone()).or_default();
            upsert(list, request, |request| (&request.uid, &request.version));
        }
    }

    pub(crate) fn update_eviction(&mut self, eviction: EvictionView) {
        self.unlisted.remove(&eviction.uid);
        if !self.deleted.contains(&eviction.uid) {
            let list = self.evictions.entry(eviction.target.uid.clone()).or_default();
            upsert(list, eviction, |eviction| (&eviction.uid, &eviction.version));
        }
    }

    /// Removes a deleted `EvictionRequest` or `Eviction`. Returns its target pod's UID if it was cached.
    pub(crate) fn mark_deleted(&mut self, uid: &str) -> Option<PodUid> {
        self.deleted.insert(uid.into());
        self.drop_object(uid)
    }

    /// Whether this object's deletion was observed.
    pub(super) fn was_deleted(&self, uid: &str) -> bool {
        self.deleted.contains(uid)
    }

    /// Removes the cached objects that a full list lacks.
    fn remove_missing(&mut self, cached: &BTreeSet<Box<str>>, listed: &BTreeSet<Box<str>>) {
        for uid in cached.difference(listed) {
            // An object that may be newer than the list is not marked as deleted: the watch delivers it again.
            if !self.unlisted.contains(uid) {
                self.deleted.insert(uid.clone());
            }
            self.drop_object(uid);
        }
    }

    /// Removes an `EvictionRequest` or `Eviction` without marking it as deleted. Returns its target pod's UID.
    fn drop_object(&mut self, uid: &str) -> Option<PodUid> {
        let requests = self.requests().map(|request| (&request.uid, &request.target.uid));
        let evictions = self.evictions().map(|eviction| (&eviction.uid, &eviction.target.uid));
        let pod_uid = requests.chain(evictions).find(|(known, _)| &***known == uid).map(|(_, pod)| pod.clone())?;
        self.requests.entry(pod_uid.clone()).or_default().retain(|request| &*request.uid != uid);
        self.evictions.entry(pod_uid.clone()).or_default().retain(|eviction| &*eviction.uid != uid);
        Some(pod_uid)
    }

    /// Replaces the requests with a full list.
    pub(crate) fn replace_requests(&mut self, requests: Vec<RequestView>) {
        let cached = self.requests().map(|request| request.uid.clone()).collect();
        self.remove_missing(&cached, &requests.iter().map(|request| request.uid.clone()).collect());
        for request in requests {
            self.update_request(request);
        }
    }

    /// Replaces the `Eviction`s with a full list.
    pub(crate) fn replace_evictions(&mut self, evictions: Vec<EvictionView>) {
        let cached = self.evictions().map(|eviction| eviction.uid.clone()).collect();
        self.remove_missing(&cached, &evictions.iter().map(|eviction| eviction.uid.clone()).collect());
        for eviction in evictions {
            self.update_eviction(eviction);
        }
    }

    /// The number of deleted objects. Used to give a recreated object a new UID.
    pub(super) fn deletions(&self) -> usize {
        self.deleted.len()
    }

    pub(crate) fn observe(&self, target: &Target, now: Timestamp) -> EvictionObservation<'_> {
        let known = self.pods.get(&target.uid);
        EvictionObservation {
            now,
            pod: known.and_then(|known| known.pod.as_ref()),
            terminated_at: known.and_then(|known| known.terminated_at),
            requests: self.requests.get(&target.uid).map_or(&[], Vec::as_slice),
            evictions: self.evictions.get(&target.uid).map_or(&[], Vec::as_slice),
            cache: self,
        }
    }

    pub(crate) fn requests(&self) -> impl Iterator<Item = &RequestView> {
        self.requests.values().flatten()
    }

    pub(crate) fn evictions(&self) -> impl Iterator<Item = &EvictionView> {
        self.evictions.values().flatten()
    }
}

/// Inserts or replaces an object, unless a newer version is cached. `key` returns its UID and resourceVersion.
fn upsert<T>(list: &mut Vec<T>, object: T, key: impl Fn(&T) -> (&Box<str>, &Box<str>)) {
    let position = list.iter().position(|known| key(known).0 == key(&object).0);
    match position {
        Some(position) if is_older(key(&object).1, key(&list[position]).1) => {}
        Some(position) => list[position] = object,
        None => list.push(object),
    }
}

/// Compares resourceVersions of one object. They are numeric on every server that serves these kinds.
fn is_older(version: &str, than: &str) -> bool {
    match (version.parse::<u64>(), than.parse::<u64>()) {
        (Ok(version), Ok(than)) => version < than,
        _ => false,
    }
}

/// The later of the last container's exit and the end of the grace period; `now` if that is unknown or in the future.
fn termination_time(pod: &TargetPod, last_exit: Option<Timestamp>, now: Timestamp) -> Timestamp {
    let latest = last_exit.into_iter().chain(pod.deleting_at).max();
    latest.filter(|at| *at <= now).unwrap_or(now)
}
