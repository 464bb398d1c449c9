//! The simulated kubelets: per-node and per-pod state, node registration and readiness, and the pod lifecycle from
//! binding to deletion. Also the sandbox's timers and pod Events, which controllers use too.

pub(crate) mod faults;
pub(crate) mod resize;
pub(crate) mod startup;
pub(crate) mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use super::apiserver::registry::{EVENTS, NODES, PODS};
use super::apiserver::storage::Key;
use super::behavior::Behavior;
use super::object::{
    generation_of, has_finalizers, is_deleting, is_ready, is_terminated, key_of, name_of, namespace_of, str_of, uid_of,
};
use super::resources::{self, Amounts};
use super::state::{SandboxState, Work};
use super::{NodeConfig, Version, quantity};

/// A delayed action.
#[derive(Clone, Debug)]
pub(crate) enum Timer {
    /// `epoch` is the value of `KubeletPod::resize_epoch` when the timer was set.
    Pod { uid: String, epoch: u64, action: PodAction },
    /// Retries the deferred resizes of the named node.
    RetryDeferred(String),
    /// The node monitor grace period of the named node has expired.
    NodeLost(String),
    /// Requeues a controller's work item.
    Queue(Work),
}

/// A kubelet's delayed action on a pod.
#[derive(Clone, Debug)]
pub(crate) enum PodAction {
    /// Runs the pod's containers.
    Start,
    /// Checks whether the main container has the resources to finish starting.
    FinishStartup,
    /// Fails the pod at its `activeDeadlineSeconds`.
    ExceedDeadline,
    BecomeReady,
    FinishTermination,
    AdmitResize,
    Actuate,
    ReportResizeError(String),
    RestartAfterResize,
    Crash {
        oom: bool,
    },
    RestartAfterBackoff,
}

/// How long after its kubelet stops a node is marked not ready.
const NODE_MONITOR_GRACE: Duration = Duration::from_secs(40);

/// A container's `state`.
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
    pub last_termination: Option<Value>,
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

impl KubeletContainer {
    pub(crate) fn is_running(&self) -> bool {
        matches!(self.state, ContainerState::Running { .. })
    }

    fn is_backing_off(&self) -> bool {
        matches!(self.state, ContainerState::Waiting { reason: "CrashLoopBackOff", .. })
    }

    /// Runs a new instance of the container.
    fn restart(&mut self, id: String, now: &str) {
        self.id = id;
        self.restarts += 1;
        self.state = ContainerState::Running { since: now.to_owned() };
    }
}

/// The `PodResizePending` condition.
#[derive(Debug)]
pub(crate) struct PendingResizeCondition {
    pub reason: &'static str,
    pub message: String,
    pub generation: i64,
    pub since: String,
}

/// The `PodResizeInProgress` condition.
#[derive(Debug)]
pub(crate) struct InProgressResizeCondition {
    pub generation: i64,
    pub error: Option<String>,
    pub since: String,
}

/// The kubelet's state for a pod.
#[derive(Debug, Default)]
pub(crate) struct KubeletPod {
    pub key: Key,
    pub uid: String,
    pub node: String,
    pub containers: Vec<KubeletContainer>,
    /// The admitted pod-level resources, or null.
    pub pod_resources: Value,
    pub started: bool,
    pub start_time: String,
    /// The kubelet has seen the pod's deletion.
    pub stopping: bool,
    /// Set if the pod is in phase `Failed`. The value is its `status.reason`, or empty if it has none.
    pub failure_reason: Option<&'static str>,
    pub observed_generation: i64,
    pub pending_resize: Option<PendingResizeCondition>,
    pub resize_in_progress: Option<InProgressResizeCondition>,
    /// Counts admitted resizes, so that the timers of an earlier resize can be ignored.
    pub resize_epoch: u64,
    /// Counts crashes for the crash-loop backoff.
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
    pub max_pods: usize,
    /// Whether the kubelet is running. After `stop`, this is false before the Node's `Ready` condition changes.
    pub ready: bool,
    pub unschedulable: bool,
    pub labels: Value,
    pub taints: Value,
    /// The sum of `KubeletPod::used` over the node's pods.
    pub used: Amounts,
    /// The sum of `KubeletPod::reserved` over the node's pods.
    pub reserved: Amounts,
    pub pod_count: usize,
    /// UIDs of pods whose resize is Deferred.
    pub deferred: BTreeSet<String>,
    /// Timers that came due while the node was not ready.
    pub parked: Vec<Timer>,
}

impl KubeletNode {
    /// The capacity that the scheduler has not reserved.
    pub(crate) fn free(&self) -> Amounts {
        self.allocatable.minus(self.reserved)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Kubelets {
    /// By UID.
    pub pods: BTreeMap<String, KubeletPod>,
    pub nodes: BTreeMap<String, KubeletNode>,
    /// Pods that fit no node. They are requeued when a node changes or capacity is freed.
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
        kubelet_node.max_pods = usize::try_from(allocatable("pods")).unwrap_or(0);
        kubelet_node.ready = is_ready(node);
        kubelet_node.unschedulable = node["spec"]["unschedulable"] == true;
        kubelet_node.labels = node["metadata"]["labels"].clone();
        kubelet_node.taints = node["spec"]["taints"].clone();
    }

    /// Removes a pod and returns the node whose capacity was freed.
    pub(super) fn remove_pod(&mut self, uid: &str) -> Option<String> {
        let kubelet_pod = self.pods.remove(uid)?;
        let node = self.nodes.get_mut(&kubelet_pod.node)?;
        node.used = node.used.minus(kubelet_pod.used);
        node.reserved = node.reserved.minus(kubelet_pod.reserved);
        node.pod_count -= 1;
        node.deferred.remove(uid);
        Some(kubelet_pod.node)
    }
}

/// Creates a ready Node.
pub(super) fn register_node(state: &mut SandboxState, node: &NodeConfig) {
    let (Version { minor, patch }, now) = (state.config.version, state.clock.timestamp());
    let mut metadata = state.metadata("", &node.name);
    metadata["labels"] =
        json!({"kubernetes.io/hostname": node.name, "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64"});
    let size = json!({"cpu": node.cpu, "memory": node.memory, "pods": "100000"});
    let info = json!({"kubeletVersion": format!("v1.{minor}.{patch}"), "operatingSystem": "linux",
        "architecture": "amd64", "bootID": "", "containerRuntimeVersion": "sandbox://1", "kernelVersion": "",
        "kubeProxyVersion": "", "machineID": "", "osImage": "sandbox", "systemUUID": ""});
    let status =
        json!({"capacity": size, "allocatable": size, "conditions": node_conditions(true, &now), "nodeInfo": info});
    state.put(&NODES, json!({"kind": "Node", "apiVersion": "v1", "metadata": metadata, "spec": {}, "status": status}));
}

fn node_conditions(ready: bool, now: &str) -> Value {
    let (status, reason) = if ready { ("True", "KubeletReady") } else { ("Unknown", "NodeStatusUnknown") };
    json!([{"type": "Ready", "status": status, "reason": reason, "lastHeartbeatTime": now, "lastTransitionTime": now}])
}

/// Syncs a bound pod that has changed.
pub(super) fn sync_pod(state: &mut SandboxState, key: &Key) {
    let Some(pod) = state.get(&PODS, key) else { return };
    let uid = uid_of(&pod);
    let behavior = state.rules.of(&pod);
    if !state.kubelets.pods.contains_key(uid) {
        admit(state, &pod);
        schedule_action(state, uid, behavior.start_delay, PodAction::Start);
        if let Some(seconds) = pod["spec"]["activeDeadlineSeconds"].as_u64() {
            schedule_action(state, uid, Duration::from_secs(seconds), PodAction::ExceedDeadline);
        }
    }
    update_node_usage(state, uid, &pod);
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    let has_spec_changed = generation_of(&pod) != kubelet_pod.observed_generation;
    if is_deleting(&pod) {
        if !kubelet_pod.stopping {
            kubelet_pod.stopping = true;
            let grace = pod["metadata"]["deletionGracePeriodSeconds"].as_u64().unwrap_or(0);
            schedule_action(
                state,
                uid,
                behavior.stop_delay.min(Duration::from_secs(grace)),
                PodAction::FinishTermination,
            );
        }
    } else if kubelet_pod.started && has_spec_changed && !behavior.ignores_updates {
        schedule_action(state, uid, behavior.resize_delay, PodAction::AdmitResize);
    }
}

fn admit(state: &mut SandboxState, pod: &Value) {
    let node = str_of(&pod["spec"]["nodeName"]).to_owned();
    let containers = resources::long_running(&pod["spec"])
        .map(|(c, sidecar)| KubeletContainer {
            name: str_of(&c["name"]).to_owned(),
            sidecar,
            image: str_of(&c["image"]).to_owned(),
            id: String::new(),
            restarts: 0,
            state: ContainerState::Waiting { reason: "ContainerCreating", message: String::new() },
            last_termination: None,
            starting: false,
            ready: false,
            allocated: c["resources"].clone(),
            actual: c["resources"].clone(),
            initial: c["resources"].clone(),
        })
        .collect();
    let kubelet_pod = KubeletPod {
        key: key_of(pod),
        uid: uid_of(pod).to_owned(),
        node: node.clone(),
        containers,
        pod_resources: pod["spec"]["resources"].clone(),
        start_time: state.clock.timestamp(),
        observed_generation: generation_of(pod),
        ..KubeletPod::default()
    };
    state.kubelets.pods.insert(kubelet_pod.uid.clone(), kubelet_pod);
    if let Some(node) = state.kubelets.nodes.get_mut(&node) {
        node.pod_count += 1;
    }
}

/// Recomputes the requests that a pod holds on its node. Freed capacity retries deferred resizes and unscheduled pods.
pub(super) fn update_node_usage(state: &mut SandboxState, uid: &str, pod: &Value) {
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    let mut used = Amounts::default();
    for container in &kubelet_pod.containers {
        used = used.plus(resources::requests(&container.allocated).max(resources::requests(&container.actual)));
    }
    used = resources::pod_level_requests(&kubelet_pod.pod_resources, used);
    let infeasible = kubelet_pod.pending_resize.as_ref().is_some_and(|p| p.reason == "Infeasible");
    let mut reserved = if infeasible { used } else { used.max(resources::pod_requests(&pod["spec"])) };
    if is_terminated(pod) {
        (used, reserved) = (Amounts::default(), Amounts::default());
    }
    let (old_used, old_reserved) = (kubelet_pod.used, kubelet_pod.reserved);
    (kubelet_pod.used, kubelet_pod.reserved) = (used, reserved);
    let name = kubelet_pod.node.clone();
    let Some(node) = state.kubelets.nodes.get_mut(&name) else { return };
    node.used = node.used.plus(used).minus(old_used);
    node.reserved = node.reserved.plus(reserved).minus(old_reserved);
    // If the old amounts do not fit within the new ones, a resource has decreased.
    if !old_used.fits(used) {
        resize::capacity_freed(state, &name);
    }
    if !old_reserved.fits(reserved) {
        state.queue_unscheduled();
    }
}

/// The stored object and the behavior of a pod that a kubelet has admitted.
pub(super) fn find_pod(state: &SandboxState, uid: &str) -> Option<(Arc<Value>, Behavior)> {
    let pod = state.get(&PODS, &state.kubelets.pods.get(uid)?.key)?;
    let behavior = state.rules.of(&pod);
    Some((pod, behavior))
}

fn schedule_action(state: &mut SandboxState, uid: &str, wait: Duration, action: PodAction) {
    let epoch = state.kubelets.pods.get(uid).map_or(0, |kubelet_pod| kubelet_pod.resize_epoch);
    state.schedule_timer(wait, Timer::Pod { uid: uid.to_owned(), epoch, action });
}

pub(super) fn fire(state: &mut SandboxState, timer: Timer) {
    match timer {
        Timer::Pod { uid, epoch, action } => run_action(state, &uid, epoch, action),
        Timer::RetryDeferred(node) => resize::retry_deferred(state, &node),
        Timer::NodeLost(node) => {
            if state.kubelets.nodes.get(&node).is_some_and(|node| !node.ready) {
                set_node_ready(state, &node, false);
            }
        }
        Timer::Queue(work) => state.queue(work),
    }
}

/// Runs an action, or parks it until the pod's node is ready.
fn run_action(state: &mut SandboxState, uid: &str, epoch: u64, action: PodAction) {
    let Some(kubelet_pod) = state.kubelets.pods.get(uid) else { return };
    if let Some(node) = state.kubelets.nodes.get_mut(&kubelet_pod.node).filter(|node| !node.ready) {
        return node.parked.push(Timer::Pod { uid: uid.to_owned(), epoch, action });
    }
    match action {
        PodAction::FinishStartup => startup::finish(state, uid),
        PodAction::ExceedDeadline => startup::deadline_exceeded(state, uid),
        PodAction::BecomeReady => become_ready(state, uid),
        PodAction::FinishTermination => finish_termination(state, uid),
        // A terminating pod is no longer started or resized.
        _ if kubelet_pod.stopping => {}
        PodAction::Start => start(state, uid),
        PodAction::AdmitResize => resize::admit_resize(state, uid),
        PodAction::RestartAfterResize => resize::restart_containers(state, uid),
        // The actions below are dropped if another resize was admitted after they were scheduled.
        _ if kubelet_pod.resize_epoch != epoch => {}
        PodAction::Actuate => resize::actuate(state, uid),
        PodAction::ReportResizeError(message) => resize::report_error(state, uid, &message),
        PodAction::Crash { oom } => faults::crash(state, uid, oom),
        PodAction::RestartAfterBackoff => faults::restart_after_backoff(state, uid),
    }
}

fn start(state: &mut SandboxState, uid: &str) {
    let now = state.clock.timestamp();
    let Some((pod, behavior)) = find_pod(state, uid) else { return };
    let ready = behavior.ready_delay.is_zero() && !behavior.never_ready;
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid).filter(|pod| pod.failure_reason.is_none()) else { return };
    if behavior.image_pull_fails {
        for container in &mut kubelet_pod.containers {
            container.state = ContainerState::Waiting { reason: "ImagePullBackOff", message: String::new() };
        }
        schedule_action(state, uid, behavior.retry_period, PodAction::Start);
        return status::write(state, uid);
    }
    kubelet_pod.started = true;
    kubelet_pod.observed_generation = generation_of(&pod);
    kubelet_pod.pod_resources = pod["spec"]["resources"].clone();
    let specs: Vec<Value> = resources::long_running(&pod["spec"]).map(|(c, _)| c["resources"].clone()).collect();
    for (container, spec) in kubelet_pod.containers.iter_mut().zip(specs) {
        container.id = state.ids.container_id();
        container.state = ContainerState::Running { since: now.clone() };
        container.ready = ready;
        container.allocated = spec.clone();
        container.actual = spec.clone();
        container.initial = spec;
    }
    startup::begin(state, uid);
    status::write(state, uid);
    if !ready && !behavior.never_ready {
        schedule_action(state, uid, behavior.ready_delay, PodAction::BecomeReady);
    }
}

fn become_ready(state: &mut SandboxState, uid: &str) {
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    for container in &mut kubelet_pod.containers {
        container.ready = !container.starting && container.is_running();
    }
    status::write(state, uid);
}

/// Removes a deleted pod whose containers have stopped, unless it has finalizers.
fn finish_termination(state: &mut SandboxState, uid: &str) {
    let Some((pod, _)) = find_pod(state, uid) else { return };
    if has_finalizers(&pod) {
        faults::terminate_all(state, uid);
    } else {
        state.remove(&PODS, &key_of(&pod));
    }
}

/// Stops a kubelet. The node still appears ready until the grace period expires.
pub(super) fn stop(state: &mut SandboxState, name: &str) {
    if let Some(node) = state.kubelets.nodes.get_mut(name) {
        node.ready = false;
        state.schedule_timer(NODE_MONITOR_GRACE, Timer::NodeLost(name.to_owned()));
    }
}

/// Sets a node's readiness. On a node that is not ready, the kubelet is idle and the pods are unready.
pub(super) fn set_node_ready(state: &mut SandboxState, name: &str, ready: bool) {
    let conditions = node_conditions(ready, &state.clock.timestamp());
    state.update(&NODES, &Key::new("", name), |node| node["status"]["conditions"] = conditions);
    let uids: Vec<String> =
        state.kubelets.pods.values().filter(|pod| pod.node == name && pod.started).map(|pod| pod.uid.clone()).collect();
    for uid in uids {
        status::write_with_node_readiness(state, &uid, ready);
    }
    if ready && let Some(node) = state.kubelets.nodes.get_mut(name) {
        node.ready = true;
        let parked = std::mem::take(&mut node.parked);
        for timer in parked {
            state.schedule_timer(Duration::ZERO, timer);
        }
    }
}

/// Records an event that `component` reports for a pod.
pub(super) fn record_event(
    state: &mut SandboxState,
    component: &str,
    pod: &Value,
    event_type: &str,
    reason: &str,
    message: &str,
) {
    let (meta, now) = (&pod["metadata"], state.clock.timestamp());
    let namespace = namespace_of(pod);
    let name = format!("{}.{:016x}", name_of(pod), state.ids.number());
    let metadata = state.metadata(namespace, &name);
    let host = pod["spec"]["nodeName"].clone();
    let object = json!({
        "apiVersion": "v1", "kind": "Event", "metadata": metadata,
        "type": event_type, "reason": reason, "message": message,
        "involvedObject": {"apiVersion": "v1", "kind": "Pod", "name": meta["name"], "namespace": namespace,
            "uid": meta["uid"], "resourceVersion": meta["resourceVersion"]},
        "count": 1, "eventTime": null, "firstTimestamp": now, "lastTimestamp": now,
        "reportingComponent": component, "reportingInstance": host, "source": {"component": component, "host": host},
    });
    state.put(&EVENTS, object);
}
