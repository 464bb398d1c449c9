//! The simulated kubelets: per-node and per-pod state, and the pod lifecycle from binding to deletion.

pub(crate) mod faults;
pub(crate) mod resize;
pub(crate) mod startup;
pub(crate) mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};

use super::apiserver::registry::{EVENTS, NODES, PODS};
use super::apiserver::storage::Key;
use super::quantity;
use super::resources::{self, Amounts};
use super::state::{SandboxState, Work, is_deleting};

/// A delayed action. The first `String` is a pod UID unless noted. A `u64` is the pod's resize epoch; timers from
/// older epochs are ignored.
#[derive(Clone, Debug)]
pub(crate) enum Timer {
    Start(String),
    Startup(String),
    Deadline(String),
    Ready(String),
    Stopped(String),
    AdmitResize(String),
    Actuate(String, u64),
    ActuationFailed(String, u64, String),
    Restart(String),
    Crash {
        uid: String,
        epoch: u64,
        oom: bool,
    },
    Recover(String, u64),
    /// Retries the deferred resizes of the named node.
    RetryDeferred(String),
    /// The node monitor grace period of the named node has expired.
    NodeLost(String),
    /// Requeues a controller's work item.
    Queue(Work),
}

/// How long after its kubelet stops a node is marked not ready.
const NODE_MONITOR_GRACE: Duration = Duration::from_secs(40);

impl Timer {
    fn uid(&self) -> Option<&str> {
        match self {
            Self::Start(uid)
            | Self::Startup(uid)
            | Self::Deadline(uid)
            | Self::Ready(uid)
            | Self::Stopped(uid)
            | Self::AdmitResize(uid)
            | Self::Actuate(uid, _)
            | Self::ActuationFailed(uid, _, _)
            | Self::Restart(uid)
            | Self::Crash { uid, .. }
            | Self::Recover(uid, _) => Some(uid),
            Self::RetryDeferred(_) | Self::NodeLost(_) | Self::Queue(_) => None,
        }
    }
}

/// A container's `state` or `lastState`.
#[derive(Clone, Debug)]
pub(crate) enum ContainerState {
    Waiting { reason: &'static str, message: String },
    Running { since: String },
    Terminated(Value),
}

/// The kubelet's state for a container or sidecar.
#[derive(Clone, Debug)]
pub(crate) struct KubeletContainer {
    pub name: String,
    pub sidecar: bool,
    pub image: String,
    pub id: String,
    pub restarts: u32,
    pub state: ContainerState,
    /// The `terminated` object of `lastState`.
    pub last: Option<Value>,
    /// The container has not finished starting, so it cannot be ready.
    pub starting: bool,
    pub ready: bool,
    /// The resources that the kubelet has admitted.
    pub allocated: Value,
    /// The resources that the runtime has applied.
    pub actual: Value,
    /// The resources at pod start, before any resize.
    pub initial: Value,
}

/// The `PodResizePending` condition.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PendingResizeCondition {
    pub reason: &'static str,
    pub message: String,
    pub generation: i64,
    pub since: String,
}

/// The `PodResizeInProgress` condition.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct InProgressResizeCondition {
    pub generation: i64,
    pub error: Option<String>,
    pub since: String,
}

/// The kubelet's state for a pod.
#[derive(Clone, Debug)]
pub(crate) struct KubeletPod {
    pub key: Key,
    pub uid: String,
    pub node: String,
    pub containers: Vec<KubeletContainer>,
    /// The admitted pod-level resources, or null.
    pub pod_resources: Value,
    pub started: bool,
    pub start_time: String,
    pub stopping: bool,
    /// Set if the pod is in phase `Failed`. The value is its `status.reason`, or empty if it has none.
    pub failed: Option<&'static str>,
    /// The `observedGeneration` to report.
    pub observed: i64,
    pub pending: Option<PendingResizeCondition>,
    pub progress: Option<InProgressResizeCondition>,
    /// Counts admitted resizes, so that the timers of an earlier resize can be ignored.
    pub epoch: u64,
    pub crashes: u32,
    /// The memory limit of the pod-level cgroup, if a resize did not update it.
    pub stale_memory_limit: Option<i64>,
    /// The requests that the kubelet counts: the maximum of allocated and actual.
    pub used: Amounts,
    /// The requests that the scheduler counts: the maximum of `used` and desired, unless the resize is infeasible.
    pub reserved: Amounts,
}

/// The kubelet's state for a node.
#[derive(Clone, Debug, Default)]
pub(crate) struct KubeletNode {
    pub allocatable: Amounts,
    pub pods_allowed: usize,
    pub ready: bool,
    pub unschedulable: bool,
    pub labels: Value,
    pub taints: Value,
    pub used: Amounts,
    pub reserved: Amounts,
    pub pods: usize,
    /// UIDs of pods whose resize is Deferred.
    pub deferred: BTreeSet<String>,
    /// Timers that came due while the node was not ready.
    pub parked: Vec<Timer>,
}

#[derive(Debug, Default)]
pub(crate) struct Kubelets {
    pub pods: BTreeMap<String, KubeletPod>,
    pub nodes: BTreeMap<String, KubeletNode>,
    pub unscheduled: BTreeSet<Key>,
}

impl Kubelets {
    pub(super) fn node_changed(&mut self, name: &str, after: Option<&Value>) {
        let Some(node) = after else {
            self.nodes.remove(name);
            return;
        };
        let kubelet_node = self.nodes.entry(name.to_owned()).or_default();
        let allocatable = |resource: &str| {
            let status = &node["status"];
            let text = status["allocatable"].get(resource).or(status["capacity"].get(resource));
            text.and_then(quantity::text_of).and_then(|t| quantity::amount(resource, &t)).unwrap_or(0)
        };
        kubelet_node.allocatable = Amounts { cpu: allocatable("cpu"), memory: allocatable("memory") };
        kubelet_node.pods_allowed = usize::try_from(allocatable("pods")).unwrap_or(0);
        kubelet_node.ready = super::state::condition(node, "Ready").is_some_and(|c| c["status"] == "True");
        kubelet_node.unschedulable = node["spec"]["unschedulable"] == true;
        kubelet_node.labels = node["metadata"]["labels"].clone();
        kubelet_node.taints = node["spec"]["taints"].clone();
    }

    /// Removes a pod and returns the node whose capacity was freed.
    pub(super) fn forget(&mut self, uid: &str) -> Option<String> {
        let kubelet_pod = self.pods.remove(uid)?;
        let node = self.nodes.get_mut(&kubelet_pod.node)?;
        node.used = node.used.minus(kubelet_pod.used);
        node.reserved = node.reserved.minus(kubelet_pod.reserved);
        node.pods -= 1;
        node.deferred.remove(uid);
        Some(kubelet_pod.node)
    }
}

/// Syncs a bound pod that has changed.
pub(super) fn sync_pod(state: &mut SandboxState, key: &Key) {
    let Some(pod) = state.get(&PODS, key) else { return };
    let uid = pod["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
    let behaviour = state.rules.of(&pod);
    if !state.kubelets.pods.contains_key(&uid) {
        admit(state, key, &uid, &pod);
        state.after(behaviour.start_delay, Timer::Start(uid.clone()));
        if let Some(seconds) = pod["spec"]["activeDeadlineSeconds"].as_u64() {
            state.after(Duration::from_secs(seconds), Timer::Deadline(uid.clone()));
        }
    }
    recount(state, &uid, &pod);
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(&uid) else { return };
    if is_deleting(&pod) {
        if !kubelet_pod.stopping {
            kubelet_pod.stopping = true;
            let grace = pod["metadata"]["deletionGracePeriodSeconds"].as_u64().unwrap_or(0);
            state.after(behaviour.stop_delay.min(Duration::from_secs(grace)), Timer::Stopped(uid));
        }
    } else if kubelet_pod.started
        && pod["metadata"]["generation"].as_i64() != Some(kubelet_pod.observed)
        && !behaviour.ignores_updates
    {
        state.after(behaviour.resize_delay, Timer::AdmitResize(uid));
    }
}

fn admit(state: &mut SandboxState, key: &Key, uid: &str, pod: &Value) {
    let node = pod["spec"]["nodeName"].as_str().unwrap_or_default().to_owned();
    let containers = resources::long_running(&pod["spec"])
        .map(|(c, sidecar)| KubeletContainer {
            name: c["name"].as_str().unwrap_or_default().to_owned(),
            sidecar,
            image: c["image"].as_str().unwrap_or_default().to_owned(),
            id: String::new(),
            restarts: 0,
            state: ContainerState::Waiting { reason: "ContainerCreating", message: String::new() },
            last: None,
            starting: false,
            ready: false,
            allocated: c["resources"].clone(),
            actual: c["resources"].clone(),
            initial: c["resources"].clone(),
        })
        .collect();
    let kubelet_pod = KubeletPod {
        key: key.clone(),
        uid: uid.to_owned(),
        node: node.clone(),
        containers,
        pod_resources: pod["spec"]["resources"].clone(),
        started: false,
        start_time: state.clock.stamp(),
        stopping: false,
        failed: None,
        observed: pod["metadata"]["generation"].as_i64().unwrap_or(1),
        pending: None,
        progress: None,
        epoch: 0,
        crashes: 0,
        stale_memory_limit: None,
        used: Amounts::default(),
        reserved: Amounts::default(),
    };
    state.kubelets.pods.insert(uid.to_owned(), kubelet_pod);
    if let Some(node) = state.kubelets.nodes.get_mut(&node) {
        node.pods += 1;
    }
}

/// Recomputes a pod's usage of its node. If capacity is freed, deferred resizes and pending pods are retried.
pub(super) fn recount(state: &mut SandboxState, uid: &str, pod: &Value) {
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    let ended = matches!(pod["status"]["phase"].as_str(), Some("Failed" | "Succeeded"));
    let mut used = Amounts::default();
    for container in &kubelet_pod.containers {
        used = used.plus(resources::requests(&container.allocated).max(resources::requests(&container.actual)));
    }
    used = resources::pod_level_requests(&kubelet_pod.pod_resources, used);
    let infeasible = kubelet_pod.pending.as_ref().is_some_and(|p| p.reason == "Infeasible");
    let mut reserved = if infeasible { used } else { used.max(resources::pod_requests(&pod["spec"])) };
    if ended {
        (used, reserved) = (Amounts::default(), Amounts::default());
    }
    let (old_used, old_reserved) = (kubelet_pod.used, kubelet_pod.reserved);
    (kubelet_pod.used, kubelet_pod.reserved) = (used, reserved);
    let name = kubelet_pod.node.clone();
    let Some(node) = state.kubelets.nodes.get_mut(&name) else { return };
    node.used = node.used.plus(used).minus(old_used);
    node.reserved = node.reserved.plus(reserved).minus(old_reserved);
    if !old_used.fits(used) {
        resize::capacity_freed(state, &name);
    }
    if !old_reserved.fits(reserved) {
        state.queue_unscheduled();
    }
}

/// Runs a timer, or parks it until the pod's node is ready.
pub(super) fn fire(state: &mut SandboxState, timer: Timer) {
    if let Some(uid) = timer.uid() {
        let Some(kubelet_pod) = state.kubelets.pods.get(uid) else { return };
        if let Some(node) = state.kubelets.nodes.get_mut(&kubelet_pod.node)
            && !node.ready
        {
            node.parked.push(timer);
            return;
        }
    }
    match timer {
        Timer::Start(uid) => start(state, &uid),
        Timer::Startup(uid) => startup::finish(state, &uid),
        Timer::Deadline(uid) => startup::deadline_exceeded(state, &uid),
        Timer::Ready(uid) => ready(state, &uid),
        Timer::Stopped(uid) => stopped(state, &uid),
        Timer::AdmitResize(uid) => resize::admit_resize(state, &uid),
        Timer::Actuate(uid, epoch) => resize::actuate(state, &uid, epoch),
        Timer::ActuationFailed(uid, epoch, message) => resize::report_error(state, &uid, epoch, &message),
        Timer::Restart(uid) => resize::restarted(state, &uid),
        Timer::Crash { uid, epoch, oom } => faults::crash(state, &uid, epoch, oom),
        Timer::Recover(uid, epoch) => faults::recover(state, &uid, epoch),
        Timer::RetryDeferred(node) => resize::retry_deferred(state, &node),
        Timer::NodeLost(node) => {
            if state.kubelets.nodes.get(&node).is_some_and(|node| !node.ready) {
                set_node_ready(state, &node, false);
            }
        }
        Timer::Queue(work) => state.queue(work),
    }
}

fn start(state: &mut SandboxState, uid: &str) {
    let now = state.clock.stamp();
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    if kubelet_pod.stopping || kubelet_pod.failed.is_some() {
        return;
    }
    let key = kubelet_pod.key.clone();
    let Some(pod) = state.get(&PODS, &key) else { return };
    let behaviour = state.rules.of(&pod);
    let ready = behaviour.ready_delay.is_zero() && !behaviour.never_ready;
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    if behaviour.image_pull_fails {
        for container in &mut kubelet_pod.containers {
            container.state = ContainerState::Waiting { reason: "ImagePullBackOff", message: String::new() };
        }
        state.after(behaviour.retry_period, Timer::Start(uid.to_owned()));
        return status::write(state, uid);
    }
    kubelet_pod.started = true;
    kubelet_pod.observed = pod["metadata"]["generation"].as_i64().unwrap_or(1);
    kubelet_pod.pod_resources = pod["spec"]["resources"].clone();
    let specs: Vec<Value> = resources::long_running(&pod["spec"]).map(|(c, _)| c["resources"].clone()).collect();
    for (container, spec) in kubelet_pod.containers.iter_mut().zip(specs) {
        container.id = state.ids.container();
        container.state = ContainerState::Running { since: now.clone() };
        container.ready = ready;
        container.allocated = spec.clone();
        container.actual = spec.clone();
        container.initial = spec;
    }
    startup::begin(state, uid);
    status::write(state, uid);
    if !ready && !behaviour.never_ready {
        state.after(behaviour.ready_delay, Timer::Ready(uid.to_owned()));
    }
}

fn ready(state: &mut SandboxState, uid: &str) {
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    for container in &mut kubelet_pod.containers {
        container.ready = !container.starting && matches!(container.state, ContainerState::Running { .. });
    }
    status::write(state, uid);
}

/// Removes a deleted pod whose containers have stopped, unless it has finalizers.
fn stopped(state: &mut SandboxState, uid: &str) {
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    let key = kubelet_pod.key.clone();
    let has_finalizers =
        state.get(&PODS, &key).is_some_and(|p| p["metadata"]["finalizers"].as_array().is_some_and(|f| !f.is_empty()));
    if has_finalizers {
        faults::terminate_all(state, uid);
    } else {
        state.remove(&PODS, &key);
    }
}

/// Stops a kubelet. The node still appears ready until the grace period expires.
pub(super) fn stop(state: &mut SandboxState, name: &str) {
    if let Some(node) = state.kubelets.nodes.get_mut(name) {
        node.ready = false;
        state.after(NODE_MONITOR_GRACE, Timer::NodeLost(name.to_owned()));
    }
}

/// Sets a node's readiness. On a node that is not ready, the kubelet is idle and the pods are unready.
pub(super) fn set_node_ready(state: &mut SandboxState, name: &str, ready: bool) {
    let now = state.clock.stamp();
    let key = (String::new(), name.to_owned());
    state.update(&NODES, &key, |node| {
        let (status, reason) = if ready { ("True", "KubeletReady") } else { ("Unknown", "NodeStatusUnknown") };
        node["status"]["conditions"] = json!([{"type": "Ready", "status": status, "reason": reason,
            "lastHeartbeatTime": now, "lastTransitionTime": now}]);
    });
    let uids: Vec<String> =
        state.kubelets.pods.values().filter(|r| r.node == name && r.started).map(|r| r.uid.clone()).collect();
    for uid in uids {
        status::write_with_node(state, &uid, ready);
    }
    if ready && let Some(node) = state.kubelets.nodes.get_mut(name) {
        node.ready = true;
        let parked = std::mem::take(&mut node.parked);
        for timer in parked {
            state.after(Duration::ZERO, timer);
        }
    }
}

/// Records a kubelet event for a pod.
pub(super) fn event(state: &mut SandboxState, pod: &Value, kind: &str, reason: &str, message: &str) {
    event_by(state, "kubelet", pod, kind, reason, message);
}

/// Records an event that `component` reports for a pod.
pub(super) fn event_by(
    state: &mut SandboxState,
    component: &str,
    pod: &Value,
    kind: &str,
    reason: &str,
    message: &str,
) {
    let (meta, now) = (&pod["metadata"], state.clock.stamp());
    let (namespace, pod_name) = (meta["namespace"].as_str().unwrap_or_default(), meta["name"].as_str());
    let name = format!("{}.{:016x}", pod_name.unwrap_or_default(), state.ids.number());
    let metadata = state.metadata(namespace, &name);
    let host = pod["spec"]["nodeName"].clone();
    let object = json!({
        "apiVersion": "v1", "kind": "Event", "metadata": metadata, "type": kind, "reason": reason, "message": message,
        "involvedObject": {"apiVersion": "v1", "kind": "Pod", "name": meta["name"], "namespace": namespace,
            "uid": meta["uid"], "resourceVersion": meta["resourceVersion"]},
        "count": 1, "eventTime": null, "firstTimestamp": now, "lastTimestamp": now,
        "reportingComponent": component, "reportingInstance": host, "source": {"component": component, "host": host},
    });
    state.put(&EVENTS, object);
}
