//! The DaemonSet controller: one pod per eligible node, updated one at a time.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::templates::{self, REVISION_HASH};
use super::{create_pod, delete_pod, dependent_pods, free_pod_name, write_status};
use crate::sandbox::apiserver::registry::{DAEMON_SETS, PODS};
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::controllers::scheduler;
use crate::sandbox::state::{SandboxState, health, is_deleting, key_of};

pub(super) fn sync(state: &mut SandboxState, key: &Key) {
    let Some(set) = state.get(&DAEMON_SETS, key).filter(|s| !is_deleting(s)) else { return };
    let revision = templates::newest_revision(state, &DAEMON_SETS, &set);
    let hash = &revision["metadata"]["labels"][REVISION_HASH];
    let template_pod = json!({"spec": set["spec"]["template"]["spec"]});
    let nodes: Vec<String> = state
        .kubelets
        .nodes
        .iter()
        .filter(|(_, node)| scheduler::admits(node, &template_pod))
        .map(|(name, _)| name.clone())
        .collect();
    let mut pods: BTreeMap<String, Arc<Value>> = BTreeMap::new();
    for pod in dependent_pods(state, &set) {
        pods.insert(scheduler::pinned_node(&pod).unwrap_or_default().to_owned(), pod);
    }
    let terminating = state.dependents(set["metadata"]["uid"].as_str().unwrap_or_default(), PODS.id).len() > pods.len();
    for node in &nodes {
        if !pods.contains_key(node) && !terminating {
            let name = free_pod_name(state, &set);
            // A rejected pod is retried on the next sync.
            let _ = create_pod(state, &DAEMON_SETS, &set, &name, |pod| {
                pod["metadata"]["labels"][REVISION_HASH] = hash.clone();
                pod["spec"]["affinity"] = json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
                    {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]}}});
            });
        }
    }
    let all_ready = pods.len() == nodes.len() && pods.values().all(|p| health(p).ready);
    let stale = pods.values().find(|p| p["metadata"]["labels"][REVISION_HASH] != *hash);
    if let Some(pod) = stale.filter(|_| all_ready && set["spec"]["updateStrategy"]["type"] != "OnDelete") {
        delete_pod(state, &key_of(pod));
    }
    let ready = pods.values().filter(|p| health(p).ready).count();
    let updated = pods.values().filter(|p| p["metadata"]["labels"][REVISION_HASH] == *hash).count();
    let status = json!({"observedGeneration": set["metadata"]["generation"], "desiredNumberScheduled": nodes.len(),
        "currentNumberScheduled": pods.len(), "numberReady": ready, "numberAvailable": ready, "numberMisscheduled": 0,
        "updatedNumberScheduled": updated, "numberUnavailable": nodes.len().saturating_sub(ready)});
    write_status(state, &DAEMON_SETS, key, status);
}
