//! The StatefulSet controller: creates pods in ordinal order and updates them in reverse.

use std::sync::Arc;

use serde_json::{Value, json};

use super::pods::create_pod;
use super::templates::{self, REVISION_HASH};
use super::{count_or, write_status};
use crate::sandbox::apiserver::handlers::deletes::delete_pod_gracefully;
use crate::sandbox::apiserver::registry::{PODS, REVISIONS, STATEFUL_SETS};
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::object::{is_alive, is_deleting, is_healthy, key_of, name_of, namespace_of, str_of};
use crate::sandbox::state::SandboxState;

pub(super) fn sync(state: &mut SandboxState, key: &Key) {
    let Some(set) = state.get(&STATEFUL_SETS, key).filter(|s| !is_deleting(s)) else { return };
    let desired = count_or(&set["spec"]["replicas"], 1);
    let revisions = Revisions::of(state, &set);
    let all_ready = create_missing_pods(state, &set, desired, &revisions);
    let deleting_surplus = all_ready && delete_surplus_pod(state, &set, desired);
    if all_ready && !deleting_surplus && set["spec"]["updateStrategy"]["type"] != "OnDelete" {
        delete_next_outdated_pod(state, &set, desired, &revisions);
    }
    update_status(state, key, &set, desired, &revisions);
}

/// A StatefulSet's `ControllerRevision`s.
struct Revisions {
    /// The revision that an update replaces (`status.currentRevision`).
    current: Arc<Value>,
    /// The revision of `spec.template` (`status.updateRevision`).
    update: Arc<Value>,
}

impl Revisions {
    fn of(state: &mut SandboxState, set: &Value) -> Self {
        let update = templates::ensure_revision(state, &STATEFUL_SETS, set);
        let current = state.get(&REVISIONS, &Key::new(namespace_of(set), str_of(&set["status"]["currentRevision"])));
        Self { current: current.unwrap_or_else(|| update.clone()), update }
    }
}

/// Ordinals below this one stay at the current revision.
fn partition(set: &Value) -> usize {
    count_or(&set["spec"]["updateStrategy"]["rollingUpdate"]["partition"], 0)
}

fn pod_key(set: &Value, ordinal: usize) -> Key {
    Key::new(namespace_of(set), &format!("{}-{ordinal}", name_of(set)))
}

/// Creates missing pods. Returns whether every ordinal exists and is ready.
fn create_missing_pods(state: &mut SandboxState, set: &Value, desired: usize, revisions: &Revisions) -> bool {
    let parallel = set["spec"]["podManagementPolicy"] == "Parallel";
    let mut all_ready = true;
    for ordinal in 0..desired {
        let key = pod_key(set, ordinal);
        match state.get(&PODS, &key) {
            Some(pod) if is_healthy(&pod) => continue,
            Some(_) => {}
            None => {
                let name = key.name.as_str();
                let revision = if ordinal < partition(set) { &revisions.current } else { &revisions.update };
                // A rejected pod is retried on the next sync.
                let _ = create_pod(state, &STATEFUL_SETS, &templates::at_revision(set, revision), name, |pod| {
                    let labels = &mut pod["metadata"]["labels"];
                    labels[REVISION_HASH] = name_of(revision).into();
                    labels["statefulset.kubernetes.io/pod-name"] = name.into();
                    labels["apps.kubernetes.io/pod-index"] = ordinal.to_string().into();
                    pod["spec"]["hostname"] = name.into();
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

/// Deletes the surplus pod with the highest ordinal. Returns whether there was one.
fn delete_surplus_pod(state: &mut SandboxState, set: &Value, desired: usize) -> bool {
    let surplus = state.dependents(set, &PODS).into_iter().filter_map(|pod| {
        let ordinal: usize = name_of(&pod).rsplit_once('-')?.1.parse().ok()?;
        (ordinal >= desired).then_some((ordinal, pod))
    });
    let Some((_, pod)) = surplus.max_by_key(|(ordinal, _)| *ordinal) else { return false };
    if is_alive(&pod) {
        delete_pod_gracefully(state, &key_of(&pod), None);
    }
    true
}

fn delete_next_outdated_pod(state: &mut SandboxState, set: &Value, desired: usize, revisions: &Revisions) {
    for ordinal in (partition(set)..desired).rev() {
        let key = pod_key(set, ordinal);
        let Some(pod) = state.get(&PODS, &key) else { return };
        if !is_at_revision(&pod, &revisions.update) {
            delete_pod_gracefully(state, &key, None);
            return;
        }
    }
}

fn is_at_revision(pod: &Value, revision: &Value) -> bool {
    pod["metadata"]["labels"][REVISION_HASH] == revision["metadata"]["name"]
}

fn update_status(state: &mut SandboxState, key: &Key, set: &Value, desired: usize, revisions: &Revisions) {
    let (mut replicas, mut ready, mut current, mut updated) = (0, 0, 0, 0);
    for pod in state.dependents(set, &PODS) {
        replicas += 1;
        ready += usize::from(is_healthy(&pod));
        current += usize::from(is_alive(&pod) && is_at_revision(&pod, &revisions.current));
        updated += usize::from(is_alive(&pod) && is_at_revision(&pod, &revisions.update));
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
