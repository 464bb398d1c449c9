//! The DaemonSet controller: one pod per eligible node, updated one at a time.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::pods::{active_pods, create_pod, generate_pod_name};
use super::templates::{self, REVISION_HASH};
use super::write_status;
use crate::sandbox::apiserver::handlers::deletes::delete_pod_gracefully;
use crate::sandbox::apiserver::registry::{DAEMON_SETS, PODS};
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::controllers::scheduler;
use crate::sandbox::object::{is_deleting, is_ready, key_of};
use crate::sandbox::state::SandboxState;

const GENERATION_ANNOTATION: &str = "deprecated.daemonset.template.generation";
const GENERATION_LABEL: &str = "pod-template-generation";

/// The API server counts the changes of a DaemonSet's template, and ignores what a client writes there.
pub(crate) fn count_template_generation(old: Option<&Value>, new: &mut Value) {
    if new["kind"] != "DaemonSet" {
        return;
    }
    let before = old.and_then(|old| generation(old).as_str()?.parse::<u64>().ok()).unwrap_or(0);
    let is_same = old.is_some_and(|old| templates::is_same(&old["spec"]["template"], &new["spec"]["template"]));
    new["metadata"]["annotations"][GENERATION_ANNOTATION] = (before + u64::from(!is_same)).to_string().into();
}

fn generation(set: &Value) -> &Value {
    &set["metadata"]["annotations"][GENERATION_ANNOTATION]
}

fn is_updated(pod: &Value, set: &Value, hash: &Value) -> bool {
    let labels = &pod["metadata"]["labels"];
    labels[REVISION_HASH] == *hash || labels[GENERATION_LABEL] == *generation(set)
}

pub(super) fn sync(state: &mut SandboxState, key: &Key) {
    let Some(set) = state.get(&DAEMON_SETS, key).filter(|s| !is_deleting(s)) else { return };
    let revision = templates::ensure_revision(state, &DAEMON_SETS, &set);
    let hash = &revision["metadata"]["labels"][REVISION_HASH];
    let template_pod = json!({"spec": set["spec"]["template"]["spec"]});
    let eligible = state.kubelets.nodes.iter().filter(|(_, node)| scheduler::is_eligible(node, &template_pod));
    let nodes: Vec<String> = eligible.map(|(name, _)| name.clone()).collect();
    let mut pods_by_node: BTreeMap<String, Arc<Value>> = BTreeMap::new();
    for pod in active_pods(state, &set) {
        pods_by_node.insert(scheduler::pinned_node(&pod).unwrap_or_default().to_owned(), pod);
    }
    // No pod is created while any of the DaemonSet's pods is terminating or terminated.
    let has_inactive_pods = state.dependents(&set, &PODS).len() > pods_by_node.len();
    for node in &nodes {
        if !pods_by_node.contains_key(node) && !has_inactive_pods {
            let name = generate_pod_name(state, &set);
            // A rejected pod is retried on the next sync.
            let _ = create_pod(state, &DAEMON_SETS, &set, &name, |pod| {
                pod["metadata"]["labels"][REVISION_HASH] = hash.clone();
                pod["metadata"]["labels"][GENERATION_LABEL] = generation(&set).clone();
                pod["spec"]["affinity"] = json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
                    {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]}}});
            });
        }
    }
    let all_ready = pods_by_node.len() == nodes.len() && pods_by_node.values().all(|p| is_ready(p));
    let outdated = pods_by_node.values().find(|p| !is_updated(p, &set, hash));
    if let Some(pod) = outdated.filter(|_| all_ready && set["spec"]["updateStrategy"]["type"] != "OnDelete") {
        delete_pod_gracefully(state, &key_of(pod), None);
    }
    let ready = pods_by_node.values().filter(|p| is_ready(p)).count();
    let updated = pods_by_node.values().filter(|p| is_updated(p, &set, hash)).count();
    let status = json!({"observedGeneration": set["metadata"]["generation"], "desiredNumberScheduled": nodes.len(),
        "currentNumberScheduled": pods_by_node.len(), "numberReady": ready, "numberAvailable": ready,
        "numberMisscheduled": 0, "updatedNumberScheduled": updated,
        "numberUnavailable": nodes.len().saturating_sub(ready)});
    write_status(state, &DAEMON_SETS, key, status);
}
