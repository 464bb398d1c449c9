//! The ReplicaSet controller. It uses incremental pod counts, so a pod change costs the same at any replica count.

use serde_json::json;

use super::{create_pod, delete_pod, dependent_pods, free_pod_name, name_of, number, write_status};
use crate::sandbox::apiserver::registry::REPLICA_SETS;
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::kubelet::Timer;
use crate::sandbox::state::{SandboxState, Work, health, is_deleting, key_of};

/// Maximum pods created per sync.
const BURST: usize = 500;

pub(super) fn sync(state: &mut SandboxState, key: &Key) {
    let Some(set) = state.get(&REPLICA_SETS, key).filter(|s| !is_deleting(s)) else { return };
    let uid = set["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
    let (desired, alive) = (number(&set["spec"]["replicas"], 1), state.pod_counts(&uid).alive);
    let mut create_error = None;
    if alive < desired {
        for _ in 0..(desired - alive).min(BURST) {
            let name = free_pod_name(state, &set);
            if let Err(failure) = create_pod(state, &REPLICA_SETS, &set, &name, |pod| {
                pod["metadata"]["generateName"] = format!("{}-", name_of(&set)).into();
            }) {
                create_error = Some(failure.message);
                break;
            }
        }
        if create_error.is_some() {
            state.after(std::time::Duration::from_secs(5), Timer::Queue(Work::ReplicaSet(key.clone())));
        } else if desired - alive > BURST {
            state.queue(Work::ReplicaSet(key.clone()));
        }
    } else if alive > desired {
        scale_down(state, &set, alive - desired);
    }
    let counts = state.pod_counts(&uid);
    let mut status = json!({"replicas": counts.alive, "observedGeneration": set["metadata"]["generation"]});
    for (field, n) in
        [("fullyLabeledReplicas", counts.alive), ("readyReplicas", counts.ready), ("availableReplicas", counts.ready)]
    {
        if n > 0 {
            status[field] = n.into();
        }
    }
    if let Some(message) = create_error {
        status["conditions"] = json!([{"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate",
            "message": message, "lastTransitionTime": state.clock.stamp()}]);
    }
    write_status(state, &REPLICA_SETS, key, status);
    if let Some(set) = state.get(&REPLICA_SETS, key) {
        state.queue_owner(&set);
    }
}

/// Deletes surplus pods: unscheduled first, then unready, then newest.
fn scale_down(state: &mut SandboxState, set: &serde_json::Value, surplus: usize) {
    let mut pods = dependent_pods(state, set);
    pods.sort_by_cached_key(|pod| {
        let created = pod["metadata"]["creationTimestamp"].as_str().unwrap_or_default().to_owned();
        (!pod["spec"]["nodeName"].is_null(), health(pod).ready, std::cmp::Reverse(created), key_of(pod))
    });
    for pod in pods.into_iter().take(surplus) {
        delete_pod(state, &key_of(&pod));
    }
}
