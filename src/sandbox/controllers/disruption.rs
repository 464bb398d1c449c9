//! The disruption controller, which computes `PodDisruptionBudget` status.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::{Round, count_or, int_or_percent, write_status};
use crate::sandbox::apiserver::registry::{self, BUDGETS, Kind, PODS};
use crate::sandbox::apiserver::selectors::LabelSelector;
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::object::{
    controller_of, is_deleting, is_healthy, is_terminated, namespace_of, str_of, transition_time,
};
use crate::sandbox::state::SandboxState;

/// The PDBs that select a pod.
pub(crate) fn budgets_of(state: &SandboxState, pod: &Value) -> Vec<Arc<Value>> {
    let selects_pod = |budget: &Value| selector_of(budget).is_some_and(|selector| selector.matches(pod));
    state.list(&BUDGETS, namespace_of(pod)).filter(|budget| selects_pod(budget)).cloned().collect()
}

/// A PDB's selector; `None` if it is null, which selects no pods. An empty selector selects all pods.
fn selector_of(budget: &Value) -> Option<LabelSelector> {
    let selector = &budget["spec"]["selector"];
    selector.is_object().then(|| LabelSelector::of_object(selector))
}

/// Reconciles a PDB's status.
pub(crate) fn sync(state: &mut SandboxState, key: &Key) {
    let Some(budget) = state.get(&BUDGETS, key).filter(|b| !is_deleting(b)) else { return };
    let selector = selector_of(&budget);
    let is_selected = |pod: &Value| selector.as_ref().is_some_and(|selector| selector.matches(pod));
    let (mut selected, mut healthy) = (0usize, 0usize);
    let mut unscalable_kind = None;
    let mut replicas_by_owner: BTreeMap<String, usize> = BTreeMap::new();
    for pod in state.list(&PODS, &key.namespace).filter(|pod| is_selected(pod) && !is_terminated(pod)) {
        selected += 1;
        healthy += usize::from(is_healthy(pod));
        if let Some(owner) = controller_of(pod) {
            let uid = str_of(&owner["uid"]);
            let kind = owner_kind(owner).filter(|kind| !kind.subresources.contains(&"scale"));
            unscalable_kind = unscalable_kind.or(kind.map(|kind| kind.id));
            if !replicas_by_owner.contains_key(uid) {
                replicas_by_owner.insert(uid.to_owned(), owner_replicas(state, &key.namespace, owner));
            }
        }
    }
    let total_replicas: usize = replicas_by_owner.values().sum();
    let spec = &budget["spec"];
    // `maxUnavailable` and a percentage `minAvailable` are relative to the owners' desired replicas.
    let needs_replicas = spec.get("maxUnavailable").is_some() || spec["minAvailable"].is_string();
    if let Some(id) = unscalable_kind.filter(|_| needs_replicas) {
        return report_sync_failed(state, key, &budget, &format!("{id} does not implement the scale subresource"));
    }
    let expected = if needs_replicas { total_replicas } else { selected };
    let resolve = |value: &Value| int_or_percent(value, expected, Round::Up).unwrap_or(0);
    let desired_healthy = match spec.get("maxUnavailable") {
        Some(max_unavailable) => expected.saturating_sub(resolve(max_unavailable)),
        None => resolve(&spec["minAvailable"]),
    };
    let allowed = if expected == 0 { 0 } else { healthy.saturating_sub(desired_healthy) };
    let (status, reason) = if allowed > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
    let condition = disruption_allowed_condition(state, &budget, status, reason, "");
    let status = json!({"observedGeneration": budget["metadata"]["generation"], "expectedPods": expected,
        "currentHealthy": healthy, "desiredHealthy": desired_healthy, "disruptionsAllowed": allowed,
        "conditions": [condition]});
    write_status(state, &BUDGETS, key, status);
}

/// Reports `SyncFailed` when the expected pod count is unknown: keeps the counts and allows no disruptions.
fn report_sync_failed(state: &mut SandboxState, key: &Key, budget: &Value, message: &str) {
    let condition = disruption_allowed_condition(state, budget, "False", "SyncFailed", message);
    let mut status = budget["status"].clone();
    for field in ["expectedPods", "currentHealthy", "desiredHealthy"] {
        status[field] = count_or(&status[field], 0).into();
    }
    status["observedGeneration"] = budget["metadata"]["generation"].clone();
    (status["disruptionsAllowed"], status["conditions"]) = (0.into(), json!([condition]));
    write_status(state, &BUDGETS, key, status);
}

fn disruption_allowed_condition(
    state: &SandboxState,
    budget: &Value,
    status: &str,
    reason: &str,
    message: &str,
) -> Value {
    let since = transition_time(budget, "DisruptionAllowed", status, &state.clock.timestamp());
    json!({"type": "DisruptionAllowed", "status": status, "reason": reason, "message": message,
        "observedGeneration": budget["metadata"]["generation"], "lastTransitionTime": since})
}

fn owner_kind(owner: &Value) -> Option<&'static Kind> {
    registry::of_manifest(str_of(&owner["apiVersion"]), str_of(&owner["kind"]))
}

fn owner_replicas(state: &SandboxState, namespace: &str, owner: &Value) -> usize {
    let name = str_of(&owner["name"]);
    let object = owner_kind(owner).and_then(|k| state.get(k, &Key::new(namespace, name)));
    object.map_or(1, |o| count_or(&o["spec"]["replicas"], 1))
}
