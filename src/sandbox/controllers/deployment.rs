//! The Deployment controller: one ReplicaSet per template, rolled within `maxSurge` and `maxUnavailable`.

use std::sync::Arc;

use serde_json::{Value, json};

use super::replicaset::{self, scale};
use super::templates::{self, TEMPLATE_HASH};
use super::{Round, count_or, int_or_percent, set_nonzero, write_status};
use crate::sandbox::apiserver::registry::{DEPLOYMENTS, REPLICA_SETS};
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::object::{is_deleting, key_of, name_of, namespace_of, transition_time};
use crate::sandbox::state::SandboxState;

const REVISION: &str = "deployment.kubernetes.io/revision";
const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";

/// As in kubectl, `new` is the ReplicaSet that matches the current template, and `old` holds all others.
pub(super) fn sync(state: &mut SandboxState, key: &Key) {
    let Some(deployment) = state.get(&DEPLOYMENTS, key).filter(|d| !is_deleting(d)) else { return };
    let mut old = replica_sets(state, &deployment);
    let template = &deployment["spec"]["template"];
    let new_index = old.iter().position(|set| templates::is_same(&set["spec"]["template"], template));
    let new = new_index.map(|at| old.remove(at));
    let is_paused = deployment["spec"]["paused"] == true;
    if let Some(new) = &new {
        annotate_revision(state, &key_of(new), key, revision_of(new).max(next_revision(&old)));
    }
    match &new {
        _ if is_paused => scale_paused(state, &deployment, new.as_ref(), &old),
        None => return create_set(state, &deployment, &old),
        Some(new) if deployment["spec"]["strategy"]["type"] == "Recreate" => recreate(state, &deployment, new, &old),
        Some(new) => rolling_update(state, &deployment, new, &old),
    }
    update_status(state, key, new.as_deref());
}

/// The Deployment's ReplicaSets, oldest first.
fn replica_sets(state: &SandboxState, deployment: &Value) -> Vec<Arc<Value>> {
    let mut sets = state.dependents(deployment, &REPLICA_SETS);
    sets.sort_by_key(|set| (set["metadata"]["creationTimestamp"].as_str().map(str::to_owned), key_of(set)));
    sets
}

fn revision_of(object: &Value) -> u64 {
    object["metadata"]["annotations"][REVISION].as_str().and_then(|r| r.parse().ok()).unwrap_or(0)
}

fn next_revision(sets: &[Arc<Value>]) -> u64 {
    sets.iter().map(|set| revision_of(set)).max().unwrap_or(0) + 1
}

fn annotate_revision(state: &mut SandboxState, set: &Key, deployment: &Key, revision: u64) {
    let text = revision.to_string();
    state.update(&REPLICA_SETS, set, |o| {
        let former = revision_of(o);
        let annotations = &mut o["metadata"]["annotations"];
        if (1..revision).contains(&former) {
            let earlier = annotations[REVISION_HISTORY].as_str().map_or_default(|numbers| format!("{numbers},"));
            annotations[REVISION_HISTORY] = format!("{earlier}{former}").into();
        }
        annotations[REVISION] = text.clone().into();
    });
    state.update(&DEPLOYMENTS, deployment, |o| o["metadata"]["annotations"][REVISION] = text.into());
}

fn create_set(state: &mut SandboxState, deployment: &Value, old: &[Arc<Value>]) {
    let spec = &deployment["spec"];
    let collisions = deployment["status"]["collisionCount"].as_u64().unwrap_or(0);
    let hash = templates::hash(&spec["template"], collisions);
    let key = Key::new(namespace_of(deployment), &format!("{}-{hash}", name_of(deployment)));
    // Hash collision with an edited or orphaned ReplicaSet. The status update triggers a retry.
    if state.get(&REPLICA_SETS, &key).is_some() {
        state.update(&DEPLOYMENTS, &key_of(deployment), |d| d["status"]["collisionCount"] = (collisions + 1).into());
        return;
    }
    let replicas = if old.is_empty() { count_or(&spec["replicas"], 1) } else { 0 };
    let mut set = replicaset::build(state, &DEPLOYMENTS, deployment, TEMPLATE_HASH, &hash, replicas);
    set["metadata"]["annotations"][REVISION] = next_revision(old).to_string().into();
    state.put(&REPLICA_SETS, set);
}

fn spec_replicas(set: &Value) -> usize {
    count_or(&set["spec"]["replicas"], 0)
}

/// Scales a paused Deployment's only active ReplicaSet. If several are active, they are left unchanged,
/// whereas the real controller scales them proportionally.
fn scale_paused(state: &mut SandboxState, deployment: &Value, new: Option<&Arc<Value>>, old: &[Arc<Value>]) {
    let active: Vec<&Arc<Value>> = old.iter().chain(new).filter(|set| spec_replicas(set) > 0).collect();
    let single = match active.as_slice() {
        [] => new.or(old.last()),
        [single] => Some(*single),
        _ => None,
    };
    if let Some(set) = single {
        scale(state, set, count_or(&deployment["spec"]["replicas"], 1));
    }
}

fn recreate(state: &mut SandboxState, deployment: &Value, new: &Value, old: &[Arc<Value>]) {
    for set in old {
        scale(state, set, 0);
    }
    if old.iter().all(|set| state.pod_counts(set).alive == 0) {
        scale(state, new, count_or(&deployment["spec"]["replicas"], 1));
    }
}

fn rolling_update(state: &mut SandboxState, deployment: &Value, new: &Value, old: &[Arc<Value>]) {
    let desired = count_or(&deployment["spec"]["replicas"], 1);
    let old_active: Vec<&Arc<Value>> = old.iter().filter(|s| spec_replicas(s) > 0).collect();
    if old_active.is_empty() {
        scale(state, new, desired);
        return;
    }
    let strategy = &deployment["spec"]["strategy"]["rollingUpdate"];
    // Both limits default to 25%.
    let surge = int_or_percent(&strategy["maxSurge"], desired, Round::Up).unwrap_or_else(|| desired.div_ceil(4));
    let mut max_unavailable = int_or_percent(&strategy["maxUnavailable"], desired, Round::Down).unwrap_or(desired / 4);
    // With both limits at zero, the update could never make progress.
    if surge == 0 && max_unavailable == 0 {
        max_unavailable = 1;
    }
    let total_before = spec_replicas(new) + old_active.iter().map(|s| spec_replicas(s)).sum::<usize>();
    let new_size = if spec_replicas(new) > desired {
        desired
    } else {
        desired.min(spec_replicas(new) + (desired + surge).saturating_sub(total_before))
    };
    scale(state, new, new_size);
    // Scale down the old ReplicaSets, unhealthy pods first, while `min_available` pods stay ready.
    let min_available = desired.saturating_sub(max_unavailable);
    let new_ready = state.pod_counts(new).ready;
    let new_unready = new_size.saturating_sub(new_ready);
    let total_after = new_size + old_active.iter().map(|s| spec_replicas(s)).sum::<usize>();
    let mut removable = total_after.saturating_sub(min_available + new_unready);
    let old_ready: usize = old_active.iter().map(|s| state.pod_counts(s).ready.min(spec_replicas(s))).sum();
    let mut removable_healthy = (new_ready + old_ready).saturating_sub(min_available);
    for set in old_active {
        let healthy = state.pod_counts(set).ready.min(spec_replicas(set));
        let removed_unhealthy = (spec_replicas(set) - healthy).min(removable);
        removable -= removed_unhealthy;
        let removed_healthy = healthy.min(removable_healthy).min(removable);
        removable -= removed_healthy;
        removable_healthy -= removed_healthy;
        if removed_unhealthy + removed_healthy > 0 {
            scale(state, set, spec_replicas(set) - removed_unhealthy - removed_healthy);
        }
    }
}

fn update_status(state: &mut SandboxState, key: &Key, new: Option<&Value>) {
    let Some(deployment) = state.get(&DEPLOYMENTS, key) else { return };
    let desired = count_or(&deployment["spec"]["replicas"], 1);
    let (mut replicas, mut ready) = (0, 0);
    for set in replica_sets(state, &deployment) {
        let counts = state.pod_counts(&set);
        replicas += counts.alive;
        ready += counts.ready;
    }
    let updated = new.map_or(0, |new| state.pod_counts(new).alive);
    let now = state.clock.timestamp();
    let condition = |kind: &str, status: &str, reason: &str, message: &str| {
        let since = transition_time(&deployment, kind, status, &now);
        json!({"type": kind, "status": status, "reason": reason, "message": message, "lastUpdateTime": since,
            "lastTransitionTime": since})
    };
    // This assumes the default `maxUnavailable` of 25%.
    let available = if ready >= desired - desired / 4 {
        condition("Available", "True", "MinimumReplicasAvailable", "Deployment has minimum availability.")
    } else {
        condition("Available", "False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability.")
    };
    let set = format!("ReplicaSet \"{}\"", new.map_or("", name_of));
    let progressing = if deployment["spec"]["paused"] == true {
        condition("Progressing", "Unknown", "DeploymentPaused", "Deployment is paused")
    } else if [updated, ready, replicas] == [desired; 3] {
        condition("Progressing", "True", "NewReplicaSetAvailable", &format!("{set} has successfully progressed."))
    } else {
        condition("Progressing", "True", "ReplicaSetUpdated", &format!("{set} is progressing."))
    };
    let mut status = json!({"observedGeneration": deployment["metadata"]["generation"],
        "conditions": [available, progressing]});
    set_nonzero(&mut status, "replicas", replicas);
    set_nonzero(&mut status, "updatedReplicas", updated);
    set_nonzero(&mut status, "readyReplicas", ready);
    set_nonzero(&mut status, "availableReplicas", ready);
    set_nonzero(&mut status, "unavailableReplicas", desired.max(replicas) - ready);
    set_nonzero(&mut status, "collisionCount", count_or(&deployment["status"]["collisionCount"], 0));
    write_status(state, &DEPLOYMENTS, key, status);
}
