//! Conversion of the kubelet's pod state to the pod's `status`.

use serde_json::{Map, Value, json};

use super::{ContainerState, KubeletContainer, KubeletPod};
use crate::sandbox::apiserver::registry::PODS;
use crate::sandbox::resources;
use crate::sandbox::state::{SandboxState, condition};

/// Writes a pod's status.
pub(crate) fn write(state: &mut SandboxState, uid: &str) {
    write_with_node(state, uid, true);
}

/// Writes a pod's status, given its node's readiness.
pub(crate) fn write_with_node(state: &mut SandboxState, uid: &str, node_ready: bool) {
    let Some(kubelet_pod) = state.kubelets.pods.get(uid) else { return };
    let Some(pod) = state.get(&PODS, &kubelet_pod.key) else { return };
    if pod["metadata"]["uid"] != uid {
        return;
    }
    let (now, minor) = (state.clock.stamp(), state.minor());
    let status = pod_status(kubelet_pod, &pod, &now, minor, node_ready);
    let key = kubelet_pod.key.clone();
    crate::sandbox::prometheus::cadvisor::record_pod(state, uid);
    if let Some(pod) = state.update(&PODS, &key, |pod| pod["status"] = status) {
        super::recount(state, uid, &pod);
    }
}

fn pod_status(kubelet_pod: &KubeletPod, pod: &Value, now: &str, minor: u32, node_ready: bool) -> Value {
    let spec = &pod["spec"];
    let statuses = |sidecar: bool| -> Vec<Value> {
        kubelet_pod.containers.iter().filter(|c| c.sidecar == sidecar).map(container_status).collect()
    };
    let ended =
        kubelet_pod.stopping && kubelet_pod.containers.iter().all(|c| matches!(c.state, ContainerState::Terminated(_)));
    let phase = match (ended, kubelet_pod.started) {
        _ if kubelet_pod.failed.is_some() => "Failed",
        (true, _) => "Succeeded",
        (false, true) => "Running",
        (false, false) => "Pending",
    };
    let mut status = json!({
        "phase": phase,
        "conditions": conditions(kubelet_pod, pod, now, minor, node_ready),
        "hostIP": "192.0.2.1", "hostIPs": [{"ip": "192.0.2.1"}],
        "startTime": kubelet_pod.start_time,
        "containerStatuses": statuses(false),
        "qosClass": resources::qos(spec),
    });
    if minor >= 34 {
        status["observedGeneration"] = kubelet_pod.observed.into();
    }
    if let Some(reason) = kubelet_pod.failed.filter(|reason| !reason.is_empty()) {
        status["reason"] = reason.into();
    }
    let mut init = statuses(true);
    init.extend(finished_init_containers(spec, &kubelet_pod.start_time));
    if !init.is_empty() {
        status["initContainerStatuses"] = init.into();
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

fn total(kubelet_pod: &KubeletPod, of: impl Fn(&KubeletContainer) -> &Value) -> Value {
    let mut sum = json!({});
    for section in ["requests", "limits"] {
        for resource in ["cpu", "memory"] {
            let amounts = kubelet_pod.containers.iter().map(|c| resources::amount(of(c), section, resource));
            let known: Option<Vec<i64>> =
                if section == "limits" { amounts.collect() } else { Some(amounts.flatten().collect()) };
            let Some(known) = known.filter(|k| !k.is_empty()) else { continue };
            let n: i64 = known.iter().sum();
            sum[section][resource] = resources::text(resource, n).into();
        }
    }
    sum
}

fn pod_ip(uid: &str) -> String {
    let hash = crate::sandbox::clock::fnv(uid);
    format!("10.244.{}.{}", (hash >> 8) & 0xff, hash & 0xff)
}

fn finished_init_containers(spec: &Value, at: &str) -> Vec<Value> {
    let containers = spec["initContainers"].as_array().into_iter().flatten();
    containers
        .filter(|c| c["restartPolicy"] != "Always")
        .map(|c| {
            json!({"name": c["name"], "image": c["image"], "imageID": "", "ready": true, "started": false,
                "restartCount": 0, "lastState": {}, "state": {"terminated":
                {"exitCode": 0, "reason": "Completed", "startedAt": at, "finishedAt": at}}})
        })
        .collect()
}

fn container_status(container: &KubeletContainer) -> Value {
    let running = matches!(container.state, ContainerState::Running { .. });
    let state = match &container.state {
        ContainerState::Waiting { reason, message } if message.is_empty() => json!({"waiting": {"reason": reason}}),
        ContainerState::Waiting { reason, message } => json!({"waiting": {"reason": reason, "message": message}}),
        ContainerState::Running { since } => json!({"running": {"startedAt": since}}),
        ContainerState::Terminated(end) => json!({"terminated": end}),
    };
    let mut status = json!({
        "name": container.name, "image": container.image, "imageID": "", "restartCount": container.restarts,
        "ready": container.ready, "started": running, "state": state,
        "lastState": container.last.as_ref().map_or(json!({}), |last| json!({"terminated": last})),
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
    list.extend(condition(pod, "DisruptionTarget").and_then(Value::as_object).cloned());
    let ended =
        kubelet_pod.stopping && kubelet_pod.containers.iter().all(|c| matches!(c.state, ContainerState::Terminated(_)));
    let unready: Vec<&str> = kubelet_pod.containers.iter().filter(|c| !c.ready).map(|c| c.name.as_str()).collect();
    let (reason, message) = if ended {
        ("PodCompleted", String::new())
    } else {
        ("ContainersNotReady", format!("containers with unready status: [{}]", unready.join(" ")))
    };
    let ready = unready.is_empty() && !ended;
    let mut gates = pod["spec"]["readinessGates"].as_array().into_iter().flatten();
    let gates_pass = gates.all(|gate| {
        condition(pod, gate["conditionType"].as_str().unwrap_or_default()).is_some_and(|c| c["status"] == "True")
    });
    for (kind, is_true) in [
        ("PodReadyToStartContainers", kubelet_pod.started && !ended),
        ("Initialized", true),
        ("Ready", ready && node_ready && gates_pass),
        ("ContainersReady", ready),
        ("PodScheduled", true),
    ] {
        let mut entry = Map::new();
        entry.insert("type".into(), kind.into());
        entry.insert("status".into(), if is_true { "True" } else { "False" }.into());
        entry.insert("lastProbeTime".into(), Value::Null);
        if !is_true && matches!(kind, "Ready" | "ContainersReady") && !ready {
            entry.insert("reason".into(), reason.into());
            if !message.is_empty() {
                entry.insert("message".into(), message.clone().into());
            }
        }
        list.push(entry);
    }
    for entry in &mut list {
        if minor >= 34 && !entry.contains_key("observedGeneration") {
            entry.insert("observedGeneration".into(), kubelet_pod.observed.into());
        }
        if minor < 34 {
            entry.remove("observedGeneration");
        }
        if !entry.contains_key("lastTransitionTime") {
            let kind = entry["type"].as_str().unwrap_or_default();
            let old = condition(pod, kind).filter(|old| old["status"] == entry["status"]);
            let since = old.map_or_else(|| Value::from(now), |o| o["lastTransitionTime"].clone());
            entry.insert("lastTransitionTime".into(), since);
        }
    }
    Value::Array(list.into_iter().map(Value::Object).collect())
}

fn resize_conditions(kubelet_pod: &KubeletPod) -> Vec<Map<String, Value>> {
    let mut list = Vec::new();
    let mut add = |kind: &str, generation: i64, since: &str, reason: Option<&str>, message: Option<&str>| {
        let mut entry = Map::new();
        entry.insert("type".into(), kind.into());
        entry.insert("status".into(), "True".into());
        entry.insert("observedGeneration".into(), generation.into());
        entry.insert("lastProbeTime".into(), Value::Null);
        entry.insert("lastTransitionTime".into(), since.into());
        if let Some(reason) = reason {
            entry.insert("reason".into(), reason.into());
        }
        if let Some(message) = message {
            entry.insert("message".into(), message.into());
        }
        list.push(entry);
    };
    if let Some(p) = &kubelet_pod.pending {
        add("PodResizePending", p.generation, &p.since, Some(p.reason), Some(&p.message));
    }
    if let Some(p) = &kubelet_pod.progress {
        add("PodResizeInProgress", p.generation, &p.since, p.error.as_ref().map(|_| "Error"), p.error.as_deref());
    }
    list
}
