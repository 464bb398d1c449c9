//! The ReplicaSet controller, and helpers with which Deployments and Rollouts build and scale ReplicaSets. It reads
//! cached pod counts instead of listing pods, so a pod change costs the same at any replica count.

use serde_json::{Value, json};

use super::pods::{active_pods, create_pod, generate_pod_name, owner_reference};
use super::{count_or, set_nonzero, write_status};
use crate::sandbox::apiserver::handlers::deletes::delete_pod_gracefully;
use crate::sandbox::apiserver::registry::{Kind, REPLICA_SETS};
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::kubelet::Timer;
use crate::sandbox::object::{generation_of, is_deleting, is_ready, key_of, name_of, namespace_of, str_of};
use crate::sandbox::state::{SandboxState, Work};

/// Maximum pods created per sync.
const BURST: usize = 500;
const CREATE_RETRY_DELAY: std::time::Duration = std::time::Duration::from_secs(5);

pub(super) fn sync(state: &mut SandboxState, key: &Key) {
    let Some(set) = state.get(&REPLICA_SETS, key).filter(|s| !is_deleting(s)) else { return };
    let (desired, alive) = (count_or(&set["spec"]["replicas"], 1), state.pod_counts(&set).alive);
    let mut create_error = None;
    if alive < desired {
        for _ in 0..(desired - alive).min(BURST) {
            let name = generate_pod_name(state, &set);
            if let Err(error) = create_pod(state, &REPLICA_SETS, &set, &name, |pod| {
                pod["metadata"]["generateName"] = format!("{}-", name_of(&set)).into();
            }) {
                create_error = Some(error.message);
                break;
            }
        }
        if create_error.is_some() {
            state.schedule_timer(CREATE_RETRY_DELAY, Timer::Queue(Work::ReplicaSet(key.clone())));
        } else if desired - alive > BURST {
            state.queue(Work::ReplicaSet(key.clone()));
        }
    } else if alive > desired {
        scale_down(state, &set, alive - desired);
    }
    let counts = state.pod_counts(&set);
    let mut status = json!({"replicas": counts.alive, "observedGeneration": set["metadata"]["generation"]});
    set_nonzero(&mut status, "fullyLabeledReplicas", counts.alive);
    set_nonzero(&mut status, "readyReplicas", counts.ready);
    set_nonzero(&mut status, "availableReplicas", counts.ready);
    if let Some(message) = create_error {
        // The first failure is kept. Each has another pod name, and writing it would trigger the next sync at once.
        let failure = json!([{"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate",
            "message": message, "lastTransitionTime": state.clock.timestamp()}]);
        status["conditions"] = set["status"].get("conditions").cloned().unwrap_or(failure);
    }
    write_status(state, &REPLICA_SETS, key, status);
    state.queue_owner(&set);
}

/// A ReplicaSet for the owner's current template, with `hash_label=hash` added to its labels and selector.
pub(super) fn build(
    state: &mut SandboxState,
    kind: &Kind,
    owner: &Value,
    hash_label: &str,
    hash: &str,
    replicas: usize,
) -> Value {
    let mut metadata = state.metadata(namespace_of(owner), &format!("{}-{hash}", name_of(owner)));
    let (mut template, mut selector) = (owner["spec"]["template"].clone(), owner["spec"]["selector"].clone());
    template["metadata"]["labels"][hash_label] = hash.into();
    selector["matchLabels"][hash_label] = hash.into();
    metadata["labels"] = template["metadata"]["labels"].clone();
    metadata["generation"] = 1.into();
    metadata["ownerReferences"] = json!([owner_reference(kind, owner)]);
    let mut spec = json!({"replicas": replicas, "selector": selector, "template": template});
    if let Some(seconds) = owner["spec"].get("minReadySeconds") {
        spec["minReadySeconds"] = seconds.clone();
    }
    json!({"kind": "ReplicaSet", "apiVersion": "apps/v1", "metadata": metadata, "spec": spec, "status": {"replicas": 0}})
}

pub(super) fn scale(state: &mut SandboxState, set: &Value, replicas: usize) {
    // The time of this write is all that dates a return to an earlier template.
    let write = json!({
        "manager": "kube-controller-manager", "operation": "Update", "apiVersion": "apps/v1",
        "time": state.clock.timestamp(), "fieldsType": "FieldsV1", "fieldsV1": {},
    });
    state.update(&REPLICA_SETS, &key_of(set), |set| {
        if set["spec"]["replicas"] != replicas {
            let mut writes = set["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();
            writes.retain(|entry| entry["manager"] != write["manager"]);
            writes.push(write);
            set["metadata"]["managedFields"] = writes.into();
            set["spec"]["replicas"] = replicas.into();
            set["metadata"]["generation"] = (generation_of(set) + 1).into();
        }
    });
}

/// Deletes surplus pods: unscheduled first, then unready, then newest.
fn scale_down(state: &mut SandboxState, set: &Value, surplus: usize) {
    let mut pods = active_pods(state, set);
    pods.sort_by_cached_key(|pod| {
        let created = str_of(&pod["metadata"]["creationTimestamp"]).to_owned();
        (!pod["spec"]["nodeName"].is_null(), is_ready(pod), std::cmp::Reverse(created), key_of(pod))
    });
    for pod in pods.into_iter().take(surplus) {
        delete_pod_gracefully(state, &key_of(&pod), None);
    }
}
