//! A minimal Argo Rollouts controller, modeled on version 1.10.2. It creates a ReplicaSet per template, even while
//! paused, and never advances through canary steps: an update stays at one canary pod until the steps are removed.

use std::sync::Arc;

use serde_json::{Value, json};

use super::replicaset::{self, scale};
use super::templates::{self, ROLLOUT_HASH};
use super::{count_or, write_status};
use crate::sandbox::apiserver::registry::{REPLICA_SETS, ROLLOUTS};
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::object::{copy_field, is_deleting, key_of};
use crate::sandbox::state::SandboxState;
use crate::sandbox::validation::defaults;

pub(super) fn sync(state: &mut SandboxState, key: &Key) {
    let Some(rollout) = state.get(&ROLLOUTS, key).filter(|rollout| !is_deleting(rollout)) else { return };
    let sets = state.dependents(&rollout, &REPLICA_SETS);
    let template = go_round_trip(rollout["spec"]["template"].clone());
    let collisions = rollout["status"]["collisionCount"].as_u64().unwrap_or(0);
    let hash = templates::hash(&template, collisions);
    let defaulted = with_defaults(json!({"spec": {"template": template}}))["spec"]["template"].take();
    // Argo finds the new ReplicaSet by template hash, and falls back to comparing templates.
    let by_hash = sets.iter().find(|set| hash_of(set) == hash.as_str());
    let matching = by_hash.or_else(|| sets.iter().find(|set| templates::is_same(&set["spec"]["template"], &defaulted)));
    let desired = count_or(&rollout["spec"]["replicas"], 1);
    let Some(new) = matching else {
        // When Argo records a new revision, it writes the whole Rollout back, which normalizes the stored template.
        let rollout =
            state.update(&ROLLOUTS, key, |rollout| rollout["spec"]["template"] = template.clone()).unwrap_or(rollout);
        let replicas = if sets.is_empty() { desired } else { 0 };
        let set = replicaset::build(state, &ROLLOUTS, &rollout, ROLLOUT_HASH, &hash, replicas);
        state.put(&REPLICA_SETS, with_defaults(set));
        return;
    };
    let stable = sets.iter().find(|set| *hash_of(set) == rollout["status"]["stableRS"]).unwrap_or(new);
    let has_steps = rollout["spec"]["strategy"]["canary"]["steps"].as_array().is_some_and(|steps| !steps.is_empty());
    let is_update = key_of(stable) != key_of(new);
    let new_replicas = if is_update && has_steps { desired.min(1) } else { desired };
    let is_paused = rollout["spec"]["paused"] == true;
    // A paused canary does not scale at all; a paused blue-green Rollout still starts its new ReplicaSet.
    if !is_paused {
        for set in &sets {
            let is_new = key_of(set) == key_of(new);
            let old_replicas = if key_of(set) == key_of(stable) { desired - new_replicas } else { 0 };
            scale(state, set, if is_new { new_replicas } else { old_replicas });
        }
    } else if rollout["spec"]["strategy"]["blueGreen"].is_object() {
        scale(state, new, desired);
    }
    let is_update_complete = !has_steps && !is_paused && state.pod_counts(new).ready == desired;
    let is_promoted = !is_update || is_update_complete;
    update_status(state, &rollout, &sets, new, if is_promoted { new } else { stable });
}

/// Simulates a round trip through Go types: drops `value: ""` and `readOnly: false`, and quotes numeric quantities.
fn go_round_trip(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let retained = fields
                .into_iter()
                .filter(|(key, field)| !(key == "value" && field == "" || key == "readOnly" && field == false));
            let convert_field = |key: &str, field: Value| match key {
                "cpu" | "memory" if field.is_number() => field.to_string().into(),
                _ => go_round_trip(field),
            };
            Value::Object(retained.map(|(key, value)| (key.clone(), convert_field(&key, value))).collect())
        }
        Value::Array(items) => items.into_iter().map(go_round_trip).collect(),
        other => other,
    }
}

fn hash_of(set: &Value) -> &Value {
    &set["metadata"]["labels"][ROLLOUT_HASH]
}

/// A custom resource is not defaulted, but the ReplicaSets created from it are.
fn with_defaults(mut set: Value) -> Value {
    // Ignore the error: an invalid quantity is rejected later, at pod creation.
    let _ = defaults::apply(&REPLICA_SETS, &mut set);
    set
}

fn update_status(state: &mut SandboxState, rollout: &Value, sets: &[Arc<Value>], new: &Value, stable: &Value) {
    let alive: usize = sets.iter().map(|set| state.pod_counts(set).alive).sum();
    let ready: usize = sets.iter().map(|set| state.pod_counts(set).ready).sum();
    let is_settled = hash_of(new) == hash_of(stable) && rollout["spec"]["paused"] != true;
    let mut status = json!({
        // Argo stores this as a string.
        "observedGeneration": rollout["metadata"]["generation"].to_string(),
        "currentPodHash": hash_of(new), "stableRS": hash_of(stable),
        "replicas": alive, "readyReplicas": ready, "updatedReplicas": state.pod_counts(new).alive,
        "phase": if is_settled { "Healthy" } else { "Paused" },
    });
    copy_field(&rollout["status"], &mut status, "collisionCount");
    write_status(state, &ROLLOUTS, &key_of(rollout), status);
}
