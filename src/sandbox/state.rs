//! The cluster state behind one lock: storage, indexes, timers and the work queue. Every write goes through
//! [`SandboxState::put`] or [`SandboxState::remove`], so that no controller misses a change.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::admission::policies::Policies;
use super::apiserver::registry::{DAEMON_SETS, KINDS, Kind};
use super::apiserver::storage::{Key, Storage};
use super::behavior::Rules;
use super::clock::Clock;
use super::controllers::disruption;
use super::ids::Ids;
use super::kubelet::{Kubelets, Timer};
use super::object::{controller_of, is_alive, is_deleting, is_healthy, is_ready, key_of, namespace_of, str_of, uid_of};
use super::prometheus::PrometheusConfig;
use super::prometheus::cadvisor::Meters;
use super::{DenyRule, Interceptor, LoggedRequest, SandboxConfig};

/// The number of changes per resource that the watch log retains.
const WATCH_WINDOW: usize = 20_000;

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
    /// A `PodDisruptionBudget`.
    Budget(Key),
    /// An unscheduled pod.
    Schedule(Key),
    /// A bound pod for its kubelet to sync.
    Pod(Key),
    /// A possible eviction target.
    Eviction {
        namespace: String,
        pod_uid: String,
    },
    /// The UID of a deleted owner, whose dependents must be garbage collected.
    CollectGarbage(String),
    /// A terminating namespace.
    Namespace(String),
}

/// Pod counts of one controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OwnedPodCounts {
    /// Neither terminating nor terminated.
    pub alive: usize,
    /// Alive and ready.
    pub ready: usize,
}

pub(crate) struct SandboxState {
    pub config: SandboxConfig,
    /// The default pod behavior and its overrides.
    pub rules: Rules,
    pub store: Storage,
    pub clock: Clock,
    pub ids: Ids,
    pub kubelets: Kubelets,
    pub meters: Meters,
    pub prometheus: PrometheusConfig,
    /// Pod counts by controller UID.
    pod_counts_by_owner: BTreeMap<String, OwnedPodCounts>,
    /// When the eviction controller saw each pod terminate, by UID.
    pub terminated_at: BTreeMap<String, Instant>,
    /// The evictor's last attempt for each pod, by UID.
    pub last_evict_attempt: BTreeMap<String, Instant>,
    /// Mutating admission policies.
    pub policies: Policies,
    pub observer: Option<super::Observer>,
    pub denied: Vec<DenyRule>,
    pub interceptor: Option<Interceptor>,
    pub request_log: Vec<LoggedRequest>,
    /// The resource ID and key of each dependent, by owner UID.
    dependents_by_owner: BTreeMap<String, BTreeSet<(&'static str, Key)>>,
    /// By due time, then in the order of scheduling.
    timers: BTreeMap<(Instant, u64), Timer>,
    timer_count: u64,
    queue: VecDeque<Work>,
    queued: BTreeSet<Work>,
    /// Wakes the task that runs timers and queued work.
    wake: Arc<Notify>,
    /// Publishes the latest resource version to watches.
    resource_version: watch::Sender<u64>,
}

impl SandboxState {
    pub(super) fn new(config: SandboxConfig, wake: Arc<Notify>, resource_version: watch::Sender<u64>) -> Self {
        Self {
            rules: Rules::new(config.behavior.clone()),
            store: Storage::new(WATCH_WINDOW),
            clock: Clock::new(config.start_time),
            ids: Ids::new(config.seed),
            config,
            kubelets: Kubelets::default(),
            meters: Meters::default(),
            prometheus: PrometheusConfig::default(),
            pod_counts_by_owner: BTreeMap::new(),
            terminated_at: BTreeMap::new(),
            last_evict_attempt: BTreeMap::new(),
            policies: Policies::default(),
            observer: None,
            denied: Vec::new(),
            interceptor: None,
            request_log: Vec::new(),
            dependents_by_owner: BTreeMap::new(),
            timers: BTreeMap::new(),
            timer_count: 0,
            queue: VecDeque::new(),
            queued: BTreeSet::new(),
            wake,
            resource_version,
        }
    }

    /// Minor version of the simulated Kubernetes.
    pub(super) fn minor(&self) -> u32 {
        self.config.version.minor
    }

    pub(super) fn get(&self, kind: &Kind, key: &Key) -> Option<Arc<Value>> {
        self.store.get(kind.id, key).cloned()
    }

    /// A resource's objects in one namespace, sorted by name.
    pub(super) fn list(&self, kind: &Kind, namespace: &str) -> impl Iterator<Item = &Arc<Value>> {
        self.store.list(kind.id, Some(namespace))
    }

    /// Stores an object and queues the affected controllers.
    pub(super) fn put(&mut self, kind: &'static Kind, object: Value) -> Arc<Value> {
        let (after, before) = self.store.put(kind.id, object);
        self.on_change(kind, before.as_deref(), Some(&after));
        after
    }

    /// Removes an object from storage and queues the garbage collection of its dependents.
    pub(super) fn remove(&mut self, kind: &'static Kind, key: &Key) {
        let Some(last) = self.store.remove(kind.id, key) else { return };
        self.on_change(kind, Some(&last), None);
        if self.dependents_by_owner.contains_key(uid_of(&last)) {
            self.queue(Work::CollectGarbage(uid_of(&last).to_owned()));
        }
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
        let mut metadata = json!({"name": name, "uid": self.ids.uid(), "creationTimestamp": self.clock.timestamp()});
        if !namespace.is_empty() {
            metadata["namespace"] = namespace.into();
        }
        metadata
    }

    /// An unused name for `generateName`. It retries, because five-character suffixes collide among 10,000 pods.
    pub(super) fn generate_name(&mut self, kind: &Kind, namespace: &str, prefix: &str) -> String {
        loop {
            let key = Key::new(namespace, &format!("{prefix}{}", self.ids.suffix()));
            if self.get(kind, &key).is_none() {
                return key.name;
            }
        }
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

    pub(super) fn schedule_timer(&mut self, wait: Duration, timer: Timer) {
        self.timer_count += 1;
        self.timers.insert((Instant::now() + wait, self.timer_count), timer);
        self.wake.notify_one();
    }

    /// Removes and returns the earliest timer if it is due.
    pub(super) fn pop_due_timer(&mut self) -> Option<Timer> {
        let (at, _) = *self.timers.first_key_value()?.0;
        (at <= Instant::now()).then(|| self.timers.pop_first())?.map(|(_, timer)| timer)
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.timers.first_key_value().map(|((at, _), _)| *at)
    }

    /// An owner's dependents of one kind, sorted by name.
    pub(super) fn dependents(&self, owner: &Value, kind: &Kind) -> Vec<Arc<Value>> {
        let dependents = self.dependents_by_owner.get(uid_of(owner)).into_iter().flatten();
        dependents.filter(|(id, _)| *id == kind.id).filter_map(|(_, key)| self.get(kind, key)).collect()
    }

    pub(super) fn all_dependents(&self, owner_uid: &str) -> Vec<(&'static Kind, Key)> {
        let dependents = self.dependents_by_owner.get(owner_uid).into_iter().flatten();
        dependents.filter_map(|(id, key)| Some((*KINDS.iter().find(|kind| kind.id == *id)?, key.clone()))).collect()
    }

    pub(super) fn pod_counts(&self, owner: &Value) -> OwnedPodCounts {
        self.pod_counts_by_owner.get(uid_of(owner)).copied().unwrap_or_default()
    }

    fn on_change(&mut self, kind: &'static Kind, before: Option<&Value>, after: Option<&Value>) {
        if let Some(observer) = &self.observer {
            observer(kind.plural, before, after);
        }
        self.index_owners(kind, before, after);
        let Some(object) = after.or(before) else { return };
        let key = key_of(object);
        if self.config.runs_eviction_controllers() {
            // An Eviction or an EvictionRequest names its pod as the target.
            let pod = if kind.plural == "pods" { &object["metadata"] } else { &object["spec"]["target"]["pod"] };
            if let Some(uid) = pod["uid"].as_str() {
                self.queue(Work::Eviction { namespace: key.namespace.clone(), pod_uid: uid.to_owned() });
            }
        }
        match kind.plural {
            "pods" => self.pod_changed(&key, before, after),
            "replicasets" => {
                self.queue_owner(object);
                self.queue(Work::ReplicaSet(key));
            }
            "poddisruptionbudgets" => self.queue(Work::Budget(key)),
            "namespaces" if after.is_some_and(is_deleting) => self.queue(Work::Namespace(key.name)),
            "nodes" => self.node_changed(&key.name, after),
            "mutatingadmissionpolicies" | "mutatingadmissionpolicybindings" => {
                self.policies.record_change(kind, &key.name, after);
            }
            _ => self.queue_workload(kind.kind, key),
        }
        self.resource_version.send_replace(self.store.version());
    }

    fn index_owners(&mut self, kind: &'static Kind, before: Option<&Value>, after: Option<&Value>) {
        let owners = |object: Option<&Value>| -> BTreeSet<String> {
            let list = object.and_then(|o| o["metadata"]["ownerReferences"].as_array());
            list.into_iter().flatten().filter_map(|o| o["uid"].as_str().map(str::to_owned)).collect()
        };
        let (old_owners, new_owners) = (owners(before), owners(after));
        let Some(object) = after.or(before).filter(|_| old_owners != new_owners) else { return };
        let dependent = (kind.id, key_of(object));
        for uid in old_owners.difference(&new_owners) {
            if let Some(set) = self.dependents_by_owner.get_mut(uid) {
                set.remove(&dependent);
                if set.is_empty() {
                    self.dependents_by_owner.remove(uid);
                }
            }
        }
        for uid in new_owners.difference(&old_owners) {
            self.dependents_by_owner.entry(uid.clone()).or_default().insert(dependent.clone());
        }
    }

    fn pod_changed(&mut self, key: &Key, before: Option<&Value>, after: Option<&Value>) {
        if before.map(controller_inputs) != after.map(controller_inputs) {
            self.update_pod_counts(before, after);
            let object = after.or(before).unwrap_or(&Value::Null);
            self.queue_owner(object);
            self.queue_budgets(object);
            // A controller also reacts to a pod that it has lost.
            if let Some(before) = before.filter(|before| controller_of(before) != controller_of(object)) {
                self.queue_owner(before);
            }
        }
        match after {
            None => self.pod_deleted(before),
            Some(pod) if pod["spec"]["nodeName"].is_null() => {
                if before.is_none() || is_deleting(pod) {
                    self.queue(Work::Schedule(key.clone()));
                }
            }
            Some(pod) => {
                let kubelet_inputs =
                    |o: &Value| (o["spec"]["nodeName"].clone(), o["metadata"]["generation"].clone(), is_deleting(o));
                if before.map(kubelet_inputs) != Some(kubelet_inputs(pod)) {
                    self.queue(Work::Pod(key.clone()));
                }
            }
        }
    }

    fn update_pod_counts(&mut self, before: Option<&Value>, after: Option<&Value>) {
        for (object, sign) in [(before, -1isize), (after, 1)] {
            let Some(pod) = object else { continue };
            let Some(owner_uid) = controller_of(pod).and_then(|owner| owner["uid"].as_str()) else { continue };
            let counts = self.pod_counts_by_owner.entry(owner_uid.to_owned()).or_default();
            counts.alive = counts.alive.saturating_add_signed(if is_alive(pod) { sign } else { 0 });
            counts.ready = counts.ready.saturating_add_signed(if is_healthy(pod) { sign } else { 0 });
            if *counts == OwnedPodCounts::default() {
                self.pod_counts_by_owner.remove(owner_uid);
            }
        }
    }

    /// Queues the controller of an object.
    pub(super) fn queue_owner(&mut self, object: &Value) {
        if let Some(owner) = controller_of(object) {
            self.queue_workload(str_of(&owner["kind"]), Key::new(namespace_of(object), str_of(&owner["name"])));
        }
    }

    /// Queues a reconcile if `kind` is a workload kind.
    fn queue_workload(&mut self, kind: &str, key: Key) {
        match kind {
            "Deployment" => self.queue(Work::Deployment(key)),
            "ReplicaSet" => self.queue(Work::ReplicaSet(key)),
            "StatefulSet" => self.queue(Work::StatefulSet(key)),
            "DaemonSet" => self.queue(Work::DaemonSet(key)),
            "Job" => self.queue(Work::Job(key)),
            "Rollout" => self.queue(Work::Rollout(key)),
            _ => {}
        }
    }

    fn queue_budgets(&mut self, pod: &Value) {
        for budget in disruption::budgets_of(self, pod) {
            self.queue(Work::Budget(key_of(&budget)));
        }
    }

    /// Requeues all unscheduled pods.
    pub(super) fn queue_unscheduled(&mut self) {
        for key in self.kubelets.unscheduled.clone() {
            self.queue(Work::Schedule(key));
        }
    }

    fn node_changed(&mut self, name: &str, after: Option<&Value>) {
        self.kubelets.node_changed(name, after);
        self.queue_unscheduled();
        let daemon_sets: Vec<Key> = self.store.list(DAEMON_SETS.id, None).map(|set| key_of(set)).collect();
        for key in daemon_sets {
            self.queue(Work::DaemonSet(key));
        }
    }

    fn pod_deleted(&mut self, before: Option<&Value>) {
        let Some(pod) = before else { return };
        self.kubelets.unscheduled.remove(&key_of(pod));
        let now = self.clock.wall();
        self.meters.close(uid_of(pod), now);
        if let Some(node) = self.kubelets.remove_pod(uid_of(pod)) {
            super::kubelet::resize::capacity_freed(self, &node);
            self.queue_unscheduled();
        }
    }
}

/// The pod state that workload and disruption controllers depend on.
fn controller_inputs(pod: &Value) -> (bool, bool, &Value) {
    (is_alive(pod), is_ready(pod), &pod["metadata"]["labels"])
}
