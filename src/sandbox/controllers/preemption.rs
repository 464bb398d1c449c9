//! Resize preemption. Since Kubernetes 1.38, the scheduler preempts lower-priority pods when a resize does not fit its
//! node, even if that violates their PDBs.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::disruption;
use crate::sandbox::apiserver::handlers::deletes;
use crate::sandbox::apiserver::registry::{NODES, PODS};
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::kubelet::{self, KubeletPod};
use crate::sandbox::object::{generation_of, is_deleting, is_terminated, key_of};
use crate::sandbox::resources::{self, Amounts};
use crate::sandbox::state::SandboxState;

/// The first minor version with resize preemption.
const SINCE_MINOR: u32 = 38;

/// Another pod on the node.
struct PreemptionCandidate {
    key: Key,
    priority: i64,
    start_time: String,
    requests: Amounts,
    is_terminating: bool,
}

/// Preempts pods so that a resize fits. Returns whether any were preempted.
pub(crate) fn preempt_for_resize(state: &mut SandboxState, uid: &str) -> bool {
    let Some(kubelet_pod) = state.kubelets.pods.get(uid).filter(|_| state.minor() >= SINCE_MINOR) else { return false };
    let node = kubelet_pod.node.clone();
    let Some(pod) = state.get(&PODS, &kubelet_pod.key) else { return false };
    let Some(node_object) = state.get(&NODES, &Key::new("", &node)) else { return false };
    let is_disabled = !node_object["spec"]["podPreemptionPolicy"]["disableResizePreemption"].is_null();
    if is_disabled || pod["spec"]["preemptionPolicy"] == "Never" {
        return false;
    }
    let allocatable = state.kubelets.nodes.get(&node).map_or_default(|node| node.allocatable);
    let requests = kubelet_pod.used.max(resources::pod_requests(&pod["spec"]));
    let victims = select_victims(state, requests, priority(&pod), allocatable, neighbors(state, kubelet_pod));
    for victim in &victims {
        preempt(state, victim, uid, &node);
    }
    !victims.is_empty()
}

fn priority(pod: &Value) -> i64 {
    pod["spec"]["priority"].as_i64().unwrap_or(0)
}

/// The node's other non-terminated pods.
fn neighbors(state: &SandboxState, resized: &KubeletPod) -> Vec<PreemptionCandidate> {
    let others = state.kubelets.pods.values().filter(|other| other.node == resized.node && other.uid != resized.uid);
    let others = others.filter_map(|other| {
        let pod = state.get(&PODS, &other.key)?;
        let has_pending_resize = other.pending_resize.is_some();
        (!is_terminated(&pod)).then(|| PreemptionCandidate {
            key: other.key.clone(),
            priority: priority(&pod),
            start_time: other.start_time.clone(),
            // Another pod's pending resize is not counted.
            requests: if has_pending_resize { other.used } else { other.reserved },
            is_terminating: is_deleting(&pod),
        })
    });
    others.collect()
}

/// Selects victims as the scheduler does: removes all lower-priority pods, then reprieves as many as fit, starting with
/// those whose PDB would be violated. `requests` and `priority` are those of the resized pod.
fn select_victims(
    state: &SandboxState,
    requests: Amounts,
    priority: i64,
    allocatable: Amounts,
    neighbors: Vec<PreemptionCandidate>,
) -> Vec<Key> {
    let total_with_resize =
        |pods: &[PreemptionCandidate]| pods.iter().map(|pod| pod.requests).fold(requests, Amounts::plus);
    let fits_already = total_with_resize(&neighbors).fits(allocatable);
    let (mut lower, others): (Vec<_>, Vec<_>) = neighbors.into_iter().partition(|pod| pod.priority < priority);
    let mut used = total_with_resize(&others);
    let fits_after_preemption = used.fits(allocatable);
    let awaits_terminating_pod = lower.iter().any(|pod| pod.is_terminating);
    if fits_already || !fits_after_preemption || awaits_terminating_pod {
        return Vec::new();
    }
    lower.sort_by_cached_key(|pod| (Reverse(pod.priority), pod.start_time.clone(), pod.key.clone()));
    let mut remaining = BTreeMap::new();
    let (protected, unprotected): (Vec<_>, Vec<_>) =
        lower.into_iter().partition(|pod| violates_budget(state, &pod.key, &mut remaining));
    let mut victims = Vec::new();
    for pod in protected.into_iter().chain(unprotected) {
        if used.plus(pod.requests).fits(allocatable) {
            used = used.plus(pod.requests);
        } else {
            victims.push(pod.key);
        }
    }
    victims
}

/// Whether preempting this pod violates a PDB. `remaining` tracks each PDB's allowed disruptions across calls.
fn violates_budget(state: &SandboxState, key: &Key, remaining: &mut BTreeMap<Key, i64>) -> bool {
    let Some(pod) = state.get(&PODS, key) else { return false };
    let mut violates = false;
    for budget in disruption::budgets_of(state, &pod) {
        let allowed = || budget["status"]["disruptionsAllowed"].as_i64().unwrap_or(0);
        let remaining = remaining.entry(key_of(&budget)).or_insert_with(allowed);
        *remaining -= 1;
        violates |= *remaining < 0;
    }
    violates
}

fn preempt(state: &mut SandboxState, victim: &Key, preemptor_uid: &str, node: &str) {
    let now = state.clock.timestamp();
    let pod = state.update(&PODS, victim, |pod| {
        let condition = json!({"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler",
            "message": "default-scheduler: preempting to accommodate a higher priority pod",
            "lastProbeTime": null, "lastTransitionTime": now, "observedGeneration": generation_of(pod)});
        if let Some(conditions) = pod["status"]["conditions"].as_array_mut() {
            conditions.push(condition);
        }
    });
    if let Some(pod) = pod {
        let message = format!("Preempted by pod {preemptor_uid} on node {node}");
        kubelet::record_event(state, "default-scheduler", &pod, "Normal", "Preempted", &message);
    }
    deletes::delete_pod_gracefully(state, victim, None);
}
