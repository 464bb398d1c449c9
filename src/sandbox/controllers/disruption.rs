//! The disruption controller, which computes `PodDisruptionBudget` status.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{int_or_percent, number, write_status};
use crate::sandbox::apiserver::registry::{BUDGETS, Kind, PODS};
use crate::sandbox::apiserver::selectors::LabelSelector;
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::state::{SandboxState, controller, health, is_deleting, kind_of};

/// Whether a PDB selects a pod.
pub(crate) fn selects(budget: &Value, pod: &Value) -> bool {
    budget["spec"].get("selector").is_some_and(|s| LabelSelector::of_object(s).matches(pod))
}

/// Reconciles a PDB's status.
pub(crate) fn sync(state: &mut SandboxState, key: &Key) {
    let Some(budget) = state.get(&BUDGETS, key).filter(|b| !is_deleting(b)) else { return };
    let selector = LabelSelector::of_object(&budget["spec"]["selector"]);
    let (mut selected, mut healthy) = (0usize, 0usize);
    let mut unscalable_kind = None;
    let mut owners: BTreeMap<String, usize> = BTreeMap::new();
    for (_, pod) in state.store.list(PODS.id, Some(&key.0)).filter(|(_, pod)| selector.matches(pod)) {
        let ended = matches!(pod["status"]["phase"].as_str(), Some("Failed" | "Succeeded"));
        if ended {
            continue;
        }
        selected += 1;
        let health = health(pod);
        healthy += usize::from(health.alive && health.ready);
        if let Some(owner) = controller(pod) {
            let uid = owner["uid"].as_str().unwrap_or_default();
            let kind = owner_kind(owner).filter(|kind| !kind.sub.contains(&"scale"));
            unscalable_kind = unscalable_kind.or(kind.map(|kind| kind.id));
            if !owners.contains_key(uid) {
                owners.insert(uid.to_owned(), owner_replicas(state, &key.0, owner));
            }
        }
    }
    let total_replicas: usize = owners.values().sum();
    let spec = &budget["spec"];
    let needs_replicas = spec.get("maxUnavailable").is_some() || spec["minAvailable"].is_string();
    if let Some(id) = unscalable_kind.filter(|_| needs_replicas) {
        return report_sync_failed(state, key, &budget, &format!("{id} does not implement the scale subresource"));
    }
    let (expected, desired) = if let Some(max_unavailable) = spec.get("maxUnavailable") {
        (
            total_replicas,
            total_replicas.saturating_sub(int_or_percent(max_unavailable, total_replicas, true).unwrap_or(0)),
        )
    } else {
        let is_percentage = spec["minAvailable"].is_string();
        let expected = if is_percentage { total_replicas } else { selected };
        (expected, int_or_percent(&spec["minAvailable"], expected, true).unwrap_or(0))
    };
    let allowed = if expected == 0 { 0 } else { healthy.saturating_sub(desired) };
    let (status, reason) = if allowed > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
    let condition = condition(state, &budget, status, reason, "");
    let status = json!({"observedGeneration": budget["metadata"]["generation"], "expectedPods": expected,
        "currentHealthy": healthy, "desiredHealthy": desired, "disruptionsAllowed": allowed, "conditions": [condition]});
    write_status(state, &BUDGETS, key, status);
}

/// Reports `SyncFailed` when the expected pod count is unknown: keeps the counts and allows no disruptions.
fn report_sync_failed(state: &mut SandboxState, key: &Key, budget: &Value, message: &str) {
    let condition = condition(state, budget, "False", "SyncFailed", message);
    let mut status = budget["status"].clone();
    for field in ["expectedPods", "currentHealthy", "desiredHealthy"] {
        status[field] = number_or_zero(&status[field]);
    }
    status["observedGeneration"] = budget["metadata"]["generation"].clone();
    (status["disruptionsAllowed"], status["conditions"]) = (0.into(), json!([condition]));
    write_status(state, &BUDGETS, key, status);
}

fn number_or_zero(value: &Value) -> Value {
    if value.is_number() { value.clone() } else { 0.into() }
}

fn condition(state: &SandboxState, budget: &Value, status: &str, reason: &str, message: &str) -> Value {
    let since = crate::sandbox::state::condition(budget, "DisruptionAllowed")
        .filter(|c| c["status"] == status)
        .map_or_else(|| Value::from(state.clock.stamp()), |c| c["lastTransitionTime"].clone());
    json!({"type": "DisruptionAllowed", "status": status, "reason": reason, "message": message,
        "observedGeneration": budget["metadata"]["generation"], "lastTransitionTime": since})
}

fn owner_kind(owner: &Value) -> Option<&'static Kind> {
    let text = |field: &str| owner[field].as_str().unwrap_or_default();
    crate::sandbox::apiserver::registry::of_manifest(text("apiVersion"), text("kind")).and_then(|kind| kind_of(kind.id))
}

fn owner_replicas(state: &SandboxState, namespace: &str, owner: &Value) -> usize {
    let name = owner["name"].as_str().unwrap_or_default();
    let object = owner_kind(owner).and_then(|k| state.get(k, &(namespace.to_owned(), name.to_owned())));
    object.map_or(1, |o| number(&o["spec"]["replicas"], 1))
}
