//! The StatefulSet controller: creates pods in ordinal order and updates them in reverse.

use std::sync::Arc;

use serde_json::{Value, json};

use super::templates::{self, REVISION_HASH};
use super::{create_pod, delete_pod, name_of, number, write_status};
use crate::sandbox::apiserver::registry::{PODS, REVISIONS, STATEFUL_SETS};
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::state::{SandboxState, health, is_deleting};

pub(super) fn sync(state: &mut SandboxState, key: &Key) {
    let Some(set) = state.get(&STATEFUL_SETS, key).filter(|s| !is_deleting(s)) else { return };
    let desired = number(&set["spec"]["replicas"], 1);
    let revisions = Revisions::of(state, &set);
    let all_ready = create_missing_pods(state, &set, desired, &revisions);
    if all_ready && scale_down(state, &set, desired) && set["spec"]["updateStrategy"]["type"] != "OnDelete" {
        replace_one(state, &set, desired, &revisions);
    }
    update_status(state, key, &set, desired, &revisions);
}

/// The current and update `ControllerRevision`s.
struct Revisions {
    current: Arc<Value>,
    update: Arc<Value>,
}

impl Revisions {
    fn of(state: &mut SandboxState, set: &Value) -> Self {
        let update = templates::newest_revision(state, &STATEFUL_SETS, set);
        let current = set["status"]["currentRevision"].as_str();
        let current = current.and_then(|name| {
            let namespace = set["metadata"]["namespace"].as_str()?;
            state.get(&REVISIONS, &(namespace.to_owned(), name.to_owned()))
        });
        Self { current: current.unwrap_or_else(|| update.clone()), update }
    }
}

/// Ordinals below this one stay at the current revision.
fn partition(set: &Value) -> usize {
    number(&set["spec"]["updateStrategy"]["rollingUpdate"]["partition"], 0)
}

fn pod_key(set: &Value, ordinal: usize) -> Key {
    let namespace = set["metadata"]["namespace"].as_str().unwrap_or_default().to_owned();
    (namespace, format!("{}-{ordinal}", name_of(set)))
}

/// Creates missing pods. Returns whether every ordinal exists and is ready.
fn create_missing_pods(state: &mut SandboxState, set: &Value, desired: usize, revisions: &Revisions) -> bool {
    let parallel = set["spec"]["podManagementPolicy"] == "Parallel";
    let mut all_ready = true;
    for ordinal in 0..desired {
        let key = pod_key(set, ordinal);
        match state.get(&PODS, &key) {
            Some(pod) if health(&pod).alive && health(&pod).ready => continue,
            Some(_) => {}
            None => {
                let name = key.1.clone();
                let revision = if ordinal < partition(set) { &revisions.current } else { &revisions.update };
                // A rejected pod is retried on the next sync.
                let _ = create_pod(state, &STATEFUL_SETS, &templates::at_revision(set, revision), &name, |pod| {
                    let labels = &mut pod["metadata"]["labels"];
                    labels[REVISION_HASH] = name_of(revision).into();
                    labels["statefulset.kubernetes.io/pod-name"] = name.clone().into();
                    labels["apps.kubernetes.io/pod-index"] = ordinal.to_string().into();
                    pod["spec"]["hostname"] = name.clone().into();
                });
            }
        }
        all_ready = false;
        if !parallel {
            return false;
        }
    }
    all_ready
}

/// Deletes the highest surplus ordinal. Returns `true` if there was no surplus pod.
fn scale_down(state: &mut SandboxState, set: &Value, desired: usize) -> bool {
    let uid = set["metadata"]["uid"].as_str().unwrap_or_default();
    let surplus = state.dependents(uid, PODS.id).into_iter().filter_map(|key| {
        let ordinal: usize = key.1.rsplit_once('-')?.1.parse().ok()?;
        (ordinal >= desired).then_some((ordinal, key))
    });
    let Some((_, key)) = surplus.max() else { return true };
    if state.get(&PODS, &key).is_some_and(|pod| health(&pod).alive) {
        delete_pod(state, &key);
    }
    false
}

fn replace_one(state: &mut SandboxState, set: &Value, desired: usize, revisions: &Revisions) {
    for ordinal in (partition(set)..desired).rev() {
        let key = pod_key(set, ordinal);
        let Some(pod) = state.get(&PODS, &key) else { return };
        if !is_at_revision(&pod, &revisions.update) {
            delete_pod(state, &key);
            return;
        }
    }
}

fn is_at_revision(pod: &Value, revision: &Value) -> bool {
    pod["metadata"]["labels"][REVISION_HASH] == revision["metadata"]["name"]
}

fn update_status(state: &mut SandboxState, key: &Key, set: &Value, desired: usize, revisions: &Revisions) {
    let uid = set["metadata"]["uid"].as_str().unwrap_or_default();
    let (mut replicas, mut ready, mut current, mut updated) = (0, 0, 0, 0);
    for key in state.dependents(uid, PODS.id) {
        let Some(pod) = state.get(&PODS, &key) else { continue };
        let health = health(&pod);
        replicas += 1;
        ready += usize::from(health.alive && health.ready);
        current += usize::from(health.alive && is_at_revision(&pod, &revisions.current));
        updated += usize::from(health.alive && is_at_revision(&pod, &revisions.update));
    }
    let is_rolling_update = set["spec"]["updateStrategy"]["type"] != "OnDelete";
    let is_done = is_rolling_update && [updated, ready, replicas] == [desired; 3];
    let current_revision = if is_done { &revisions.update } else { &revisions.current };
    let status = json!({"observedGeneration": set["metadata"]["generation"], "replicas": replicas,
        "readyReplicas": ready, "availableReplicas": ready, "updatedReplicas": updated,
        "currentReplicas": if is_done { updated } else { current }, "currentRevision": name_of(current_revision),
        "updateRevision": name_of(&revisions.update), "collisionCount": 0});
    write_status(state, &STATEFUL_SETS, key, status);
}
