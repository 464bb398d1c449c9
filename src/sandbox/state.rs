//! The cluster state behind one lock: storage, indexes, timers and the work queue. Every write goes through
//! [`SandboxState::put`] or [`SandboxState::remove`], so that no controller misses a change.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::SandboxConfig;
use super::apiserver::registry::{BUDGETS, DAEMON_SETS, Kind};
use super::apiserver::storage::{Key, Storage};
use super::behavior::Rules;
use super::clock::{Clock, Ids};
use super::kubelet::{Kubelets, Timer};

/// A work queue item. The queue is FIFO and deduplicated.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Work {
    Deployment(Key),
    ReplicaSet(Key),
    StatefulSet(Key),
    Job(Key),
    /// An Argo Rollout.
    Rollout(Key),
    DaemonSet(Key),
    Budget(Key),
    /// An unscheduled pod.
    Schedule(Key),
    /// A bound pod for its kubelet to sync.
    Pod(Key),
    /// A possible eviction target, by namespace and UID.
    Eviction(Key),
    /// The dependents of a deleted owner.
    Collect(String),
    Namespace(String),
}

/// Pod counts of one controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OwnedPodCounts {
    pub alive: usize,
    pub ready: usize,
}

/// An object's storage location.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StorageRef {
    pub id: &'static str,
    pub key: Key,
}

pub(crate) struct SandboxState {
    pub config: SandboxConfig,
    pub rules: Rules,
    pub store: Storage,
    pub clock: Clock,
    pub ids: Ids,
    pub kubelets: Kubelets,
    pub meters: super::prometheus::cadvisor::Meters,
    pub prometheus: super::prometheus::PrometheusConfig,
    /// Pod counts by controller UID.
    pub pod_counts_by_owner: BTreeMap<String, OwnedPodCounts>,
    /// When the eviction controller saw each pod terminate, by UID.
    pub terminated_at: BTreeMap<String, Instant>,
    /// The evictor's last attempt for each pod, by UID.
    pub last_evict_attempt: BTreeMap<String, Instant>,
    pub policies: super::admission::policies::Policies,
    pub observer: Option<super::Observer>,
    dependents_by_owner: BTreeMap<String, BTreeSet<StorageRef>>,
    timers: BTreeMap<(Instant, u64), Timer>,
    timer_count: u64,
    queue: VecDeque<Work>,
    queued: BTreeSet<Work>,
    wake: Arc<Notify>,
    versions: watch::Sender<u64>,
}

impl SandboxState {
    pub(super) fn new(config: SandboxConfig, wake: Arc<Notify>, versions: watch::Sender<u64>) -> Self {
        let store = Storage::new(config.watch_window);
        let clock = Clock::new(config.start_time);
        let ids = Ids::new(config.seed);
        Self {
            rules: Rules::new(config.behaviour.clone()),
            config,
            store,
            clock,
            ids,
            kubelets: Kubelets::default(),
            meters: super::prometheus::cadvisor::Meters::default(),
            prometheus: super::prometheus::PrometheusConfig::default(),
            pod_counts_by_owner: BTreeMap::new(),
            terminated_at: BTreeMap::new(),
            last_evict_attempt: BTreeMap::new(),
            policies: super::admission::policies::Policies::default(),
            observer: None,
            dependents_by_owner: BTreeMap::new(),
            timers: BTreeMap::new(),
            timer_count: 0,
            queue: VecDeque::new(),
            queued: BTreeSet::new(),
            wake,
            versions,
        }
    }

    /// Minor version of the simulated Kubernetes.
    pub(super) fn minor(&self) -> u32 {
        self.config.version.minor
    }

    pub(super) fn get(&self, kind: &Kind, key: &Key) -> Option<Arc<Value>> {
        self.store.get(kind.id, &key.0, &key.1).cloned()
    }

    /// Stores an object and queues the affected controllers.
    pub(super) fn put(&mut self, kind: &'static Kind, object: Value) -> Arc<Value> {
        let (namespace, name) = key_of(&object);
        let (after, before) = self.store.put(kind.id, &namespace, &name, object);
        self.on_change(kind, before.as_deref(), Some(&after));
        after
    }

    /// Removes an object from storage.
    pub(super) fn remove(&mut self, kind: &'static Kind, key: &Key) -> Option<Arc<Value>> {
        let last = self.store.remove(kind.id, &key.0, &key.1)?;
        self.on_change(kind, Some(&last), None);
        if let Some(uid) = last["metadata"]["uid"].as_str().filter(|uid| self.dependents_by_owner.contains_key(*uid)) {
            self.queue(Work::Collect(uid.to_owned()));
        }
        Some(last)
    }

    /// Updates a stored object. Does nothing if it is missing or unchanged.
    pub(super) fn update(
        &mut self,
        kind: &'static Kind,
        key: &Key,
        change: impl FnOnce(&mut Value),
    ) -> Option<Arc<Value>> {
        let before = self.get(kind, key)?;
        let mut object = (*before).clone();
        change(&mut object);
        if object == *before {
            return Some(before);
        }
        Some(self.put(kind, object))
    }

    /// Metadata of an object that the cluster itself creates.
    pub(super) fn metadata(&mut self, namespace: &str, name: &str) -> Value {
        let mut metadata = json!({"name": name, "uid": self.ids.uid(), "creationTimestamp": self.clock.stamp()});
        if !namespace.is_empty() {
            metadata["namespace"] = namespace.into();
        }
        metadata
    }

    pub(super) fn queue(&mut self, work: Work) {
        if self.queued.insert(work.clone()) {
            self.queue.push_back(work);
            self.wake.notify_one();
        }
    }

    pub(super) fn next_work(&mut self) -> Option<Work> {
        let work = self.queue.pop_front()?;
        self.queued.remove(&work);
        Some(work)
    }

    /// Schedules a timer.
    pub(super) fn after(&mut self, wait: Duration, timer: Timer) {
        self.timer_count += 1;
        self.timers.insert((Clock::instant() + wait, self.timer_count), timer);
        self.wake.notify_one();
    }

    /// Removes and returns the earliest timer if it is due.
    pub(super) fn due(&mut self) -> Option<Timer> {
        let (at, _) = *self.timers.first_key_value()?.0;
        (at <= Clock::instant()).then(|| self.timers.pop_first())?.map(|(_, timer)| timer)
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.timers.first_key_value().map(|((at, _), _)| *at)
    }

    /// The keys of an owner's dependents that belong to the resource `id`.
    pub(super) fn dependents(&self, owner: &str, id: &str) -> Vec<Key> {
        let references = self.dependents_by_owner.get(owner).into_iter().flatten();
        references.filter(|p| p.id == id).map(|p| p.key.clone()).collect()
    }

    pub(super) fn all_dependents(&self, owner: &str) -> Vec<StorageRef> {
        self.dependents_by_owner.get(owner).into_iter().flatten().cloned().collect()
    }

    pub(super) fn pod_counts(&self, owner: &str) -> OwnedPodCounts {
        self.pod_counts_by_owner.get(owner).copied().unwrap_or_default()
    }

    fn on_change(&mut self, kind: &'static Kind, before: Option<&Value>, after: Option<&Value>) {
        if let Some(observer) = &self.observer {
            observer(kind.plural, before, after);
        }
        self.index_owners(kind, before, after);
        let Some(object) = after.or(before) else { return };
        let key = key_of(object);
        if self.config.runs_eviction_controllers() {
            let pod = if kind.plural == "pods" {
                &object["metadata"]["uid"]
            } else {
                &object["spec"]["target"]["pod"]["uid"]
            };
            if let Some(uid) = pod.as_str() {
                self.queue(Work::Eviction((key.0.clone(), uid.to_owned())));
            }
        }
        match kind.plural {
            "pods" => self.pod_changed(&key, before, after),
            "deployments" => self.queue(Work::Deployment(key)),
            "replicasets" => {
                self.queue_owner(object);
                self.queue(Work::ReplicaSet(key));
            }
            "statefulsets" => self.queue(Work::StatefulSet(key)),
            "daemonsets" => self.queue(Work::DaemonSet(key)),
            "jobs" => self.queue(Work::Job(key)),
            "rollouts" => self.queue(Work::Rollout(key)),
            "poddisruptionbudgets" => self.queue(Work::Budget(key)),
            "namespaces" if after.is_some_and(is_deleting) => self.queue(Work::Namespace(key.1)),
            "nodes" => self.node_changed(&key.1, after),
            "mutatingadmissionpolicies" | "mutatingadmissionpolicybindings" => {
                self.policies.record_change(kind, &key.1, after);
            }
            _ => {}
        }
        self.versions.send_replace(self.store.version());
    }

    fn index_owners(&mut self, kind: &'static Kind, before: Option<&Value>, after: Option<&Value>) {
        let owners = |object: Option<&Value>| -> BTreeSet<String> {
            let list = object.and_then(|o| o["metadata"]["ownerReferences"].as_array());
            list.into_iter().flatten().filter_map(|o| o["uid"].as_str().map(str::to_owned)).collect()
        };
        let (old, new) = (owners(before), owners(after));
        if old == new && before.is_some() {
            return;
        }
        let Some(object) = after.or(before) else { return };
        let reference = StorageRef { id: kind.id, key: key_of(object) };
        for uid in old.difference(&new) {
            if let Some(set) = self.dependents_by_owner.get_mut(uid) {
                set.remove(&reference);
                if set.is_empty() {
                    self.dependents_by_owner.remove(uid);
                }
            }
        }
        for uid in new.difference(&old) {
            self.dependents_by_owner.entry(uid.clone()).or_default().insert(reference.clone());
        }
    }

    fn pod_changed(&mut self, key: &Key, before: Option<&Value>, after: Option<&Value>) {
        if before.map(controller_inputs) != after.map(controller_inputs) {
            self.update_pod_counts(before, after);
            let object = after.or(before).unwrap_or(&Value::Null);
            self.queue_owner(object);
            self.queue_budgets(&key.0, object);
        }
        match after {
            None => self.pod_gone(before),
            Some(pod) if pod["spec"]["nodeName"].is_null() => {
                if before.is_none() || is_deleting(pod) {
                    self.queue(Work::Schedule(key.clone()));
                }
            }
            Some(pod) => {
                let relevant_fields =
                    |o: &Value| (o["spec"]["nodeName"].clone(), o["metadata"]["generation"].clone(), is_deleting(o));
                if before.map(relevant_fields) != Some(relevant_fields(pod)) {
                    self.queue(Work::Pod(key.clone()));
                }
            }
        }
    }

    fn update_pod_counts(&mut self, before: Option<&Value>, after: Option<&Value>) {
        for (object, sign) in [(before, -1isize), (after, 1)] {
            let Some((pod, owner)) = object.and_then(|o| Some((o, controller(o)?["uid"].as_str()?.to_owned()))) else {
                continue;
            };
            let health = health(pod);
            let counts = self.pod_counts_by_owner.entry(owner.clone()).or_default();
            counts.alive = counts.alive.saturating_add_signed(if health.alive { sign } else { 0 });
            counts.ready = counts.ready.saturating_add_signed(if health.alive && health.ready { sign } else { 0 });
            if *counts == OwnedPodCounts::default() {
                self.pod_counts_by_owner.remove(&owner);
            }
        }
    }

    /// Queues the controller of an object.
    pub(super) fn queue_owner(&mut self, object: &Value) {
        let Some(owner) = controller(object) else { return };
        let key = (
            object["metadata"]["namespace"].as_str().unwrap_or_default().to_owned(),
            owner["name"].as_str().unwrap_or_default().to_owned(),
        );
        match owner["kind"].as_str() {
            Some("ReplicaSet") => self.queue(Work::ReplicaSet(key)),
            Some("StatefulSet") => self.queue(Work::StatefulSet(key)),
            Some("DaemonSet") => self.queue(Work::DaemonSet(key)),
            Some("Job") => self.queue(Work::Job(key)),
            Some("Rollout") => self.queue(Work::Rollout(key)),
            Some("Deployment") => self.queue(Work::Deployment(key)),
            _ => {}
        }
    }

    fn queue_budgets(&mut self, namespace: &str, pod: &Value) {
        let keys: Vec<Key> = self
            .store
            .list(BUDGETS.id, Some(namespace))
            .filter(|(_, budget)| super::controllers::disruption::selects(budget, pod))
            .map(|(key, _)| key.clone())
            .collect();
        for key in keys {
            self.queue(Work::Budget(key));
        }
    }

    /// Requeues all unscheduled pods.
    pub(super) fn queue_unscheduled(&mut self) {
        let waiting: Vec<Key> = self.kubelets.unscheduled.iter().cloned().collect();
        for key in waiting {
            self.queue(Work::Schedule(key));
        }
    }

    fn node_changed(&mut self, name: &str, after: Option<&Value>) {
        self.kubelets.node_changed(name, after);
        self.queue_unscheduled();
        let sets: Vec<Key> = self.store.list(DAEMON_SETS.id, None).map(|(key, _)| key.clone()).collect();
        for key in sets {
            self.queue(Work::DaemonSet(key));
        }
    }

    fn pod_gone(&mut self, before: Option<&Value>) {
        let Some(pod) = before else { return };
        self.kubelets.unscheduled.remove(&key_of(pod));
        let now = self.clock.wall();
        self.meters.end(pod["metadata"]["uid"].as_str().unwrap_or_default(), now);
        if let Some(node) = self.kubelets.forget(pod["metadata"]["uid"].as_str().unwrap_or_default()) {
            super::kubelet::resize::capacity_freed(self, &node);
            self.queue_unscheduled();
        }
    }
}

/// The pod state that workload and disruption controllers depend on.
fn controller_inputs(pod: &Value) -> (Health, &Value) {
    (health(pod), &pod["metadata"]["labels"])
}

/// Whether a pod is alive (neither terminating nor terminated), and whether it is ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Health {
    pub alive: bool,
    pub ready: bool,
}

pub(super) fn health(pod: &Value) -> Health {
    let ended = matches!(pod["status"]["phase"].as_str(), Some("Failed" | "Succeeded"));
    Health { alive: !ended && !is_deleting(pod), ready: condition(pod, "Ready").is_some_and(|c| c["status"] == "True") }
}

pub(super) fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    object["status"]["conditions"].as_array()?.iter().find(|c| c["type"] == kind)
}

pub(super) fn is_deleting(object: &Value) -> bool {
    object["metadata"].get("deletionTimestamp").is_some()
}

/// The owner reference of the controller.
pub(super) fn controller(object: &Value) -> Option<&Value> {
    object["metadata"]["ownerReferences"].as_array()?.iter().find(|o| o["controller"] == true)
}

pub(super) fn key_of(object: &Value) -> Key {
    let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default().to_owned();
    (text("namespace"), text("name"))
}

/// The resource with this storage ID.
pub(super) fn kind_of(id: &str) -> Option<&'static Kind> {
    super::apiserver::registry::KINDS.iter().copied().find(|k| k.id == id)
}
