//! A minimal Argo Rollouts controller, modeled on version 1.10.2. It creates a ReplicaSet per template, even while
//! paused, and keeps a one-pod canary for as long as the Rollout has steps.

use std::sync::Arc;

use serde_json::{Value, json};

use super::pods::owner_reference;
use super::templates::{self, ROLLOUT_HASH};
use super::{name_of, number, write_status};
use crate::sandbox::apiserver::registry::{REPLICA_SETS, ROLLOUTS};
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::state::{SandboxState, is_deleting, key_of};
use crate::sandbox::validation::defaults;

pub(super) fn sync(state: &mut SandboxState, key: &Key) {
    let Some(rollout) = state.get(&ROLLOUTS, key).filter(|rollout| !is_deleting(rollout)) else { return };
    let uid = rollout["metadata"]["uid"].as_str().unwrap_or_default();
    let keys = state.dependents(uid, REPLICA_SETS.id);
    let sets = keys.iter().filter_map(|key| state.get(&REPLICA_SETS, key)).collect::<Vec<_>>();
    let decoded = decode(rollout["spec"]["template"].clone());
    let (template, collisions) = (&decoded, rollout["status"]["collisionCount"].as_u64().unwrap_or(0));
    let hash = templates::hash(template, collisions);
    let defaulted = with_defaults(json!({"spec": {"template": template}}))["spec"]["template"].take();
    // Argo prefers the ReplicaSet with the matching template hash.
    let by_hash = sets.iter().find(|set| hash_of(set) == hash.as_str());
    let matching = by_hash.or_else(|| sets.iter().find(|set| templates::is_same(&set["spec"]["template"], &defaulted)));
    let desired = number(&rollout["spec"]["replicas"], 1);
    let Some(new) = matching else {
        // Recording the new revision writes the whole object back from the controller's Go types.
        let rollout =
            state.update(&ROLLOUTS, key, |rollout| rollout["spec"]["template"] = decoded.clone()).unwrap_or(rollout);
        return create_set(state, &rollout, &hash, if sets.is_empty() { desired } else { 0 });
    };
    let stable = sets.iter().find(|set| *hash_of(set) == rollout["status"]["stableRS"]).unwrap_or(new);
    let has_steps = rollout["spec"]["strategy"]["canary"]["steps"].as_array().is_some_and(|steps| !steps.is_empty());
    let is_update = key_of(stable) != key_of(new);
    let new_replicas = if !is_update || !has_steps { desired } else { desired.min(1) };
    // A paused canary does not scale at all; a paused blue-green Rollout still starts its new ReplicaSet.
    if rollout["spec"]["paused"] != true {
        for set in &sets {
            let is_new = key_of(set) == key_of(new);
            let old_replicas = if key_of(set) == key_of(stable) { desired - new_replicas } else { 0 };
            scale(state, set, if is_new { new_replicas } else { old_replicas });
        }
    } else if rollout["spec"]["strategy"]["blueGreen"].is_object() {
        scale(state, new, desired);
    }
    let ready = |set: &Value| state.pod_counts(set["metadata"]["uid"].as_str().unwrap_or_default()).ready;
    let is_promoted = !is_update || !has_steps && rollout["spec"]["paused"] != true && ready(new) == desired;
    update_status(state, key, &rollout, &sets, new, if is_promoted { new } else { stable });
}

/// Simulates a round trip through Go types: drops `value: ""` and `readOnly: false`, and quotes numeric quantities.
fn decode(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let retained = fields
                .into_iter()
                .filter(|(key, field)| !(key == "value" && field == "" || key == "readOnly" && field == false));
            let field = |key: &str, field: Value| match key {
                "cpu" | "memory" if field.is_number() => field.to_string().into(),
                _ => decode(field),
            };
            Value::Object(retained.map(|(key, value)| (key.clone(), field(&key, value))).collect())
        }
        Value::Array(items) => items.into_iter().map(decode).collect(),
        other => other,
    }
}

fn hash_of(set: &Value) -> &Value {
    &set["metadata"]["labels"][ROLLOUT_HASH]
}

fn create_set(state: &mut SandboxState, rollout: &Value, hash: &str, replicas: usize) {
    let namespace = rollout["metadata"]["namespace"].as_str().unwrap_or_default();
    let mut metadata = state.metadata(namespace, &format!("{}-{hash}", name_of(rollout)));
    let (mut template, mut selector) = (rollout["spec"]["template"].clone(), rollout["spec"]["selector"].clone());
    template["metadata"]["labels"][ROLLOUT_HASH] = hash.into();
    selector["matchLabels"][ROLLOUT_HASH] = hash.into();
    metadata["labels"] = template["metadata"]["labels"].clone();
    metadata["generation"] = 1.into();
    metadata["ownerReferences"] = json!([owner_reference(&ROLLOUTS, rollout)]);
    let set = json!({"kind": "ReplicaSet", "apiVersion": "apps/v1", "metadata": metadata,
        "spec": {"replicas": replicas, "selector": selector, "template": template}, "status": {"replicas": 0}});
    state.put(&REPLICA_SETS, with_defaults(set));
}

/// A custom resource is not defaulted, but the ReplicaSets created from it are.
fn with_defaults(mut set: Value) -> Value {
    // An invalid quantity is rejected later, at pod creation.
    let _ = defaults::apply(&REPLICA_SETS, &mut set);
    set
}

fn scale(state: &mut SandboxState, set: &Value, replicas: usize) {
    state.update(&REPLICA_SETS, &key_of(set), |set| {
        if set["spec"]["replicas"] != replicas {
            set["spec"]["replicas"] = replicas.into();
            set["metadata"]["generation"] = (set["metadata"]["generation"].as_i64().unwrap_or(1) + 1).into();
        }
    });
}

fn update_status(
    state: &mut SandboxState,
    key: &Key,
    rollout: &Value,
    sets: &[Arc<Value>],
    new: &Value,
    stable: &Value,
) {
    let counts_of = |set: &Value| state.pod_counts(set["metadata"]["uid"].as_str().unwrap_or_default());
    let (alive, ready) =
        sets.iter().map(|set| counts_of(set)).fold((0, 0), |sum, counts| (sum.0 + counts.alive, sum.1 + counts.ready));
    let is_healthy = hash_of(new) == hash_of(stable) && rollout["spec"]["paused"] != true;
    let mut status = json!({
        // Argo stores this as a string.
        "observedGeneration": rollout["metadata"]["generation"].to_string(),
        "currentPodHash": hash_of(new), "stableRS": hash_of(stable),
        "replicas": alive, "readyReplicas": ready, "updatedReplicas": counts_of(new).alive,
        "phase": if is_healthy { "Healthy" } else { "Paused" },
    });
    if let Some(count) = rollout["status"].get("collisionCount") {
        status["collisionCount"] = count.clone();
    }
    write_status(state, &ROLLOUTS, key, status);
}
