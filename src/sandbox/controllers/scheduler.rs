//! The scheduler: binds a pod to the first node, by name, that is ready, eligible and has capacity.

use serde_json::{Value, json};

use crate::sandbox::apiserver::registry::PODS;
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::kubelet::{self, KubeletNode};
use crate::sandbox::resources;
use crate::sandbox::state::{SandboxState, condition, is_deleting};

/// Binds a pod to a node, or marks it unschedulable.
pub(crate) fn schedule(state: &mut SandboxState, key: &Key) {
    let Some(pod) = state.get(&PODS, key) else {
        state.kubelets.unscheduled.remove(key);
        return;
    };
    if !pod["spec"]["nodeName"].is_null() {
        return;
    }
    if is_deleting(&pod) {
        state.remove(&PODS, key);
        return;
    }
    let requests = resources::pod_requests(&pod["spec"]);
    let pinned = pinned_node(&pod);
    let fitting = state.kubelets.nodes.iter().filter(|(name, _)| pinned.is_none_or(|pinned| pinned == *name)).find(
        |(_, node)| {
            let free = node.allocatable.minus(node.reserved);
            admits(node, &pod) && node.pods < node.pods_allowed && requests.fits(free)
        },
    );
    match fitting.map(|(name, _)| name.clone()) {
        Some(node) => bind(state, key, &node),
        None => mark_unschedulable(state, key, &pod),
    }
}

/// The node that a DaemonSet pod is pinned to.
pub(crate) fn pinned_node(pod: &Value) -> Option<&str> {
    let required = &pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    required["nodeSelectorTerms"][0]["matchFields"][0]["values"][0].as_str()
}

/// Whether a node is eligible for a pod, ignoring capacity.
pub(crate) fn admits(node: &KubeletNode, pod: &Value) -> bool {
    let selector = pod["spec"]["nodeSelector"].as_object();
    let selected = selector.into_iter().flatten().all(|(key, value)| node.labels.get(key) == Some(value));
    let tolerations = || pod["spec"]["tolerations"].as_array().into_iter().flatten();
    let tainted = node.taints.as_array().into_iter().flatten().any(|taint| {
        let hard = matches!(taint["effect"].as_str(), Some("NoSchedule" | "NoExecute"));
        hard && !tolerations().any(|t| t["key"].is_null() || t["key"] == taint["key"])
    });
    node.ready && !node.unschedulable && selected && !tainted
}

/// Binds a pod to a node.
pub(crate) fn bind(state: &mut SandboxState, key: &Key, node: &str) {
    let (now, minor) = (state.clock.stamp(), state.minor());
    state.kubelets.unscheduled.remove(key);
    state.update(&PODS, key, |pod| {
        pod["spec"]["nodeName"] = node.into();
        pod["status"]["conditions"] = json!([scheduled_condition(pod, "True", &now, minor)]);
    });
    // Reserve its requests before the next pod is scheduled.
    kubelet::sync_pod(state, key);
}

fn scheduled_condition(pod: &Value, status: &str, now: &str, minor: u32) -> Value {
    let since = condition(pod, "PodScheduled")
        .filter(|c| c["status"] == status)
        .map_or_else(|| Value::from(now), |c| c["lastTransitionTime"].clone());
    let mut entry =
        json!({"type": "PodScheduled", "status": status, "lastProbeTime": null, "lastTransitionTime": since});
    if minor >= 34 {
        entry["observedGeneration"] = pod["metadata"]["generation"].clone();
    }
    entry
}

fn mark_unschedulable(state: &mut SandboxState, key: &Key, pod: &Value) {
    let (now, minor, nodes) = (state.clock.stamp(), state.minor(), state.kubelets.nodes.len());
    state.kubelets.unscheduled.insert(key.clone());
    let requests = resources::pod_requests(&pod["spec"]);
    let count_insufficient = |cpu: bool| {
        let insufficient = state.kubelets.nodes.values().filter(|n| {
            let free = n.allocatable.minus(n.reserved);
            if cpu { requests.cpu > free.cpu } else { requests.memory > free.memory }
        });
        insufficient.count()
    };
    let mut reasons = Vec::new();
    for (count, reason) in
        [(count_insufficient(true), "Insufficient cpu"), (count_insufficient(false), "Insufficient memory")]
    {
        if count > 0 {
            reasons.push(format!("{count} {reason}"));
        }
    }
    let message = format!("0/{nodes} nodes are available: {}.", reasons.join(", "));
    state.update(&PODS, key, |pod| {
        let mut entry = scheduled_condition(pod, "False", &now, minor);
        entry["reason"] = "Unschedulable".into();
        entry["message"] = message.into();
        pod["status"]["conditions"] = json!([entry]);
    });
}
