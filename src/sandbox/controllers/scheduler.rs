//! The scheduler: binds a pod to the first node, by name, that is ready, eligible and has capacity.

use serde_json::{Value, json};

use crate::sandbox::apiserver::registry::PODS;
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::kubelet::{self, KubeletNode};
use crate::sandbox::object::{entries_of, is_deleting, items_of, str_of, transition_time};
use crate::sandbox::resources;
use crate::sandbox::state::SandboxState;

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
    let mut candidates = state.kubelets.nodes.iter().filter(|(name, _)| pinned.is_none_or(|pinned| pinned == *name));
    let fits =
        |node: &KubeletNode| is_eligible(node, &pod) && node.pod_count < node.max_pods && requests.fits(node.free());
    match candidates.find(|(_, node)| fits(node)).map(|(name, _)| name.clone()) {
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
pub(crate) fn is_eligible(node: &KubeletNode, pod: &Value) -> bool {
    let matches_selector =
        entries_of(&pod["spec"]["nodeSelector"]).all(|(key, value)| node.labels.get(key) == Some(value));
    let tolerations = || items_of(&pod["spec"]["tolerations"]).iter();
    let has_untolerated_taint = items_of(&node.taints).iter().any(|taint| {
        let blocks_scheduling = matches!(taint["effect"].as_str(), Some("NoSchedule" | "NoExecute"));
        blocks_scheduling && !tolerations().any(|toleration| tolerates(toleration, taint))
    });
    node.ready && !node.unschedulable && matches_selector && !has_untolerated_taint
}

/// Whether a toleration matches a taint. An empty key or effect matches any.
fn tolerates(toleration: &Value, taint: &Value) -> bool {
    let is_equal = |field: &str| str_of(&toleration[field]) == str_of(&taint[field]);
    let matches = |field: &str| str_of(&toleration[field]).is_empty() || is_equal(field);
    matches("key") && matches("effect") && (toleration["operator"] == "Exists" || is_equal("value"))
}

/// Binds a pod to a node.
pub(crate) fn bind(state: &mut SandboxState, key: &Key, node: &str) {
    let (now, minor) = (state.clock.timestamp(), state.minor());
    state.kubelets.unscheduled.remove(key);
    state.update(&PODS, key, |pod| {
        pod["spec"]["nodeName"] = node.into();
        pod["status"]["conditions"] = json!([scheduled_condition(pod, "True", &now, minor)]);
    });
    // Reserve its requests before the next pod is scheduled.
    kubelet::sync_pod(state, key);
}

fn scheduled_condition(pod: &Value, status: &str, now: &str, minor: u32) -> Value {
    let since = transition_time(pod, "PodScheduled", status, now);
    let mut entry =
        json!({"type": "PodScheduled", "status": status, "lastProbeTime": null, "lastTransitionTime": since});
    // Pod conditions have an `observedGeneration` since Kubernetes 1.34.
    if minor >= 34 {
        entry["observedGeneration"] = pod["metadata"]["generation"].clone();
    }
    entry
}

fn mark_unschedulable(state: &mut SandboxState, key: &Key, pod: &Value) {
    let (now, minor, nodes) = (state.clock.timestamp(), state.minor(), state.kubelets.nodes.len());
    state.kubelets.unscheduled.insert(key.clone());
    let requests = resources::pod_requests(&pod["spec"]);
    let reasons = ["cpu", "memory"].into_iter().filter_map(|resource| {
        let is_insufficient = |node: &&KubeletNode| requests.get(resource) > node.free().get(resource);
        let count = state.kubelets.nodes.values().filter(is_insufficient).count();
        (count > 0).then(|| format!("{count} Insufficient {resource}"))
    });
    let message = format!("0/{nodes} nodes are available: {}.", reasons.collect::<Vec<_>>().join(", "));
    state.update(&PODS, key, |pod| {
        let mut entry = scheduled_condition(pod, "False", &now, minor);
        entry["reason"] = "Unschedulable".into();
        entry["message"] = message.into();
        pod["status"]["conditions"] = json!([entry]);
    });
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::equal(json!({"key": "gpu", "value": "a", "effect": "NoSchedule"}), true)]
    #[case::any_value(json!({"key": "gpu", "operator": "Exists"}), true)]
    #[case::any_key(json!({"key": "", "operator": "Exists"}), true)]
    #[case::other_key(json!({"key": "spot", "operator": "Exists"}), false)]
    #[case::other_value(json!({"key": "gpu", "value": "b"}), false)]
    #[case::other_effect(json!({"operator": "Exists", "effect": "NoExecute"}), false)]
    fn a_toleration_must_match_the_taint(#[case] toleration: Value, #[case] expected: bool) {
        let taints = json!([{"key": "gpu", "value": "a", "effect": "NoSchedule"}]);
        let node = KubeletNode { ready: true, taints, ..KubeletNode::default() };
        assert_eq!(is_eligible(&node, &json!({"spec": {"tolerations": [toleration]}})), expected);
    }
}
