//! Conversion of the kubelet's pod state to the pod's `status`.

use serde_json::{Value, json};

use super::{ContainerState, InProgressResizeCondition, KubeletContainer, KubeletPod, PendingResizeCondition};
use crate::sandbox::apiserver::registry::PODS;
use crate::sandbox::object::{
    find_condition, is_condition_true, items_of, remove_field, str_of, transition_time, uid_of,
};
use crate::sandbox::resources;
use crate::sandbox::state::SandboxState;

/// Writes a pod's status, assuming that its node is ready. Also updates its cAdvisor meters and its node's usage.
pub(crate) fn write(state: &mut SandboxState, uid: &str) {
    write_with_node_readiness(state, uid, true);
}

pub(crate) fn write_with_node_readiness(state: &mut SandboxState, uid: &str, node_ready: bool) {
    let Some(kubelet_pod) = state.kubelets.pods.get(uid) else { return };
    let Some(pod) = state.get(&PODS, &kubelet_pod.key) else { return };
    if uid_of(&pod) != uid {
        return;
    }
    let (now, minor) = (state.clock.timestamp(), state.minor());
    let status = pod_status(kubelet_pod, &pod, &now, minor, node_ready);
    let key = kubelet_pod.key.clone();
    crate::sandbox::prometheus::cadvisor::record_pod(state, uid);
    if let Some(pod) = state.update(&PODS, &key, |pod| pod["status"] = status) {
        super::update_node_usage(state, uid, &pod);
    }
}

fn pod_status(kubelet_pod: &KubeletPod, pod: &Value, now: &str, minor: u32, node_ready: bool) -> Value {
    let spec = &pod["spec"];
    let regular_statuses: Vec<_> = kubelet_pod.containers.iter().filter(|c| !c.sidecar).map(container_status).collect();
    let phase = match (has_stopped(kubelet_pod), kubelet_pod.started) {
        _ if kubelet_pod.failure_reason.is_some() => "Failed",
        (true, _) => "Succeeded",
        (false, true) => "Running",
        (false, false) => "Pending",
    };
    let mut status = json!({
        "phase": phase,
        "conditions": conditions(kubelet_pod, pod, now, minor, node_ready),
        "hostIP": "192.0.2.1", "hostIPs": [{"ip": "192.0.2.1"}],
        "startTime": kubelet_pod.start_time,
        "containerStatuses": regular_statuses,
        "qosClass": resources::qos(spec),
    });
    if minor >= 34 {
        status["observedGeneration"] = kubelet_pod.observed_generation.into();
    }
    if let Some(reason) = kubelet_pod.failure_reason.filter(|reason| !reason.is_empty()) {
        status["reason"] = reason.into();
    }
    let mut init_statuses: Vec<_> = kubelet_pod.containers.iter().filter(|c| c.sidecar).map(container_status).collect();
    init_statuses.extend(finished_init_containers(spec, &kubelet_pod.start_time));
    if !init_statuses.is_empty() {
        status["initContainerStatuses"] = init_statuses.into();
    }
    if kubelet_pod.started {
        let pod_ip = pod_ip(&kubelet_pod.uid);
        status["podIP"] = pod_ip.clone().into();
        status["podIPs"] = json!([{"ip": pod_ip}]);
        if minor >= 36 {
            let (allocated, actual) = if kubelet_pod.pod_resources.is_object() {
                (kubelet_pod.pod_resources.clone(), kubelet_pod.pod_resources.clone())
            } else {
                (total(kubelet_pod, |c| &c.allocated), total(kubelet_pod, |c| &c.actual))
            };
            status["allocatedResources"] = allocated["requests"].clone();
            status["resources"] = actual;
        }
    }
    status
}

/// Whether the pod is terminating and all its containers have exited.
fn has_stopped(kubelet_pod: &KubeletPod) -> bool {
    kubelet_pod.stopping && kubelet_pod.containers.iter().all(|c| matches!(c.state, ContainerState::Terminated(_)))
}

/// Sums the containers' resources. A limit has a total only if every container sets it.
fn total(kubelet_pod: &KubeletPod, of: impl Fn(&KubeletContainer) -> &Value) -> Value {
    let mut sum = json!({});
    for section in ["requests", "limits"] {
        for resource in ["cpu", "memory"] {
            let amounts = kubelet_pod.containers.iter().map(|c| resources::amount(of(c), section, resource));
            let summands: Option<Vec<i64>> =
                if section == "limits" { amounts.collect() } else { Some(amounts.flatten().collect()) };
            let Some(summands) = summands.filter(|summands| !summands.is_empty()) else { continue };
            sum[section][resource] = resources::format_amount(resource, summands.iter().sum()).into();
        }
    }
    sum
}

fn pod_ip(uid: &str) -> String {
    let hash = crate::sandbox::ids::fnv(uid);
    format!("10.244.{}.{}", (hash >> 8) & 0xff, hash & 0xff)
}

/// The statuses of non-sidecar init containers. The sandbox does not run them, so they complete at `start_time`.
fn finished_init_containers(spec: &Value, start_time: &str) -> Vec<Value> {
    let containers = items_of(&spec["initContainers"]).iter();
    containers
        .filter(|c| c["restartPolicy"] != "Always")
        .map(|c| {
            json!({"name": c["name"], "image": c["image"], "imageID": "", "ready": true, "started": false,
                "restartCount": 0, "lastState": {}, "state": {"terminated":
                {"exitCode": 0, "reason": "Completed", "startedAt": start_time, "finishedAt": start_time}}})
        })
        .collect()
}

fn container_status(container: &KubeletContainer) -> Value {
    let running = container.is_running();
    let state = match &container.state {
        ContainerState::Waiting { reason, message } if message.is_empty() => json!({"waiting": {"reason": reason}}),
        ContainerState::Waiting { reason, message } => json!({"waiting": {"reason": reason, "message": message}}),
        ContainerState::Running { since } => json!({"running": {"startedAt": since}}),
        ContainerState::Terminated(end) => json!({"terminated": end}),
    };
    let mut status = json!({
        "name": container.name, "image": container.image, "imageID": "", "restartCount": container.restarts,
        "ready": container.ready, "started": running, "state": state,
        "lastState": container.last_termination.as_ref().map_or(json!({}), |last| json!({"terminated": last})),
    });
    if !container.id.is_empty() {
        status["containerID"] = container.id.clone().into();
        status["allocatedResources"] = container.allocated.get("requests").cloned().unwrap_or_else(|| json!({}));
        // Like a real kubelet, report the allocated resources for a container that is not running.
        status["resources"] = if running { container.actual.clone() } else { container.allocated.clone() };
    }
    status
}

fn conditions(kubelet_pod: &KubeletPod, pod: &Value, now: &str, minor: u32, node_ready: bool) -> Value {
    let mut list = resize_conditions(kubelet_pod);
    list.extend(find_condition(pod, "DisruptionTarget").cloned());
    let stopped = has_stopped(kubelet_pod);
    let unready: Vec<&str> = kubelet_pod.containers.iter().filter(|c| !c.ready).map(|c| c.name.as_str()).collect();
    let containers_ready = unready.is_empty() && !stopped;
    let mut gates = items_of(&pod["spec"]["readinessGates"]).iter();
    let gates_pass = gates.all(|gate| is_condition_true(pod, str_of(&gate["conditionType"])));
    for (kind, is_true) in [
        ("PodReadyToStartContainers", kubelet_pod.started && !stopped),
        ("Initialized", true),
        ("Ready", containers_ready && node_ready && gates_pass),
        ("ContainersReady", containers_ready),
        ("PodScheduled", true),
    ] {
        let mut entry = json!({"type": kind, "status": if is_true { "True" } else { "False" }, "lastProbeTime": null});
        if matches!(kind, "Ready" | "ContainersReady") && stopped {
            entry["reason"] = "PodCompleted".into();
        } else if matches!(kind, "Ready" | "ContainersReady") && !containers_ready {
            entry["reason"] = "ContainersNotReady".into();
            entry["message"] = format!("containers with unready status: [{}]", unready.join(" ")).into();
        } else if kind == "Ready" && !gates_pass {
            entry["reason"] = "ReadinessGatesNotReady".into();
        }
        list.push(entry);
    }
    for entry in &mut list {
        if minor < 34 {
            remove_field(entry, "observedGeneration");
        } else if entry.get("observedGeneration").is_none() {
            entry["observedGeneration"] = kubelet_pod.observed_generation.into();
        }
        if entry.get("lastTransitionTime").is_none() {
            entry["lastTransitionTime"] = transition_time(pod, str_of(&entry["type"]), str_of(&entry["status"]), now);
        }
    }
    list.into()
}

fn resize_conditions(kubelet_pod: &KubeletPod) -> Vec<Value> {
    let condition = |kind: &str, generation: i64, since: &str, reason_and_message: Option<(&str, &str)>| {
        let mut entry = json!({"type": kind, "status": "True", "observedGeneration": generation,
            "lastProbeTime": null, "lastTransitionTime": since});
        if let Some((reason, message)) = reason_and_message {
            (entry["reason"], entry["message"]) = (reason.into(), message.into());
        }
        entry
    };
    let mut list = Vec::new();
    if let Some(PendingResizeCondition { reason, message, generation, since }) = &kubelet_pod.pending_resize {
        list.push(condition("PodResizePending", *generation, since, Some((reason, message))));
    }
    if let Some(InProgressResizeCondition { generation, error, since }) = &kubelet_pod.resize_in_progress {
        list.push(condition("PodResizeInProgress", *generation, since, error.as_deref().map(|error| ("Error", error))));
    }
    list
}
