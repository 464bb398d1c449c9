//! The Deployment controller: one ReplicaSet per template, rolled within `maxSurge` and `maxUnavailable`.

use std::sync::Arc;

use serde_json::{Value, json};

use super::pods::owner_reference;
use super::templates::{self, TEMPLATE_HASH};
use super::{int_or_percent, name_of, number, workload_condition, write_status};
use crate::sandbox::apiserver::registry::{DEPLOYMENTS, REPLICA_SETS};
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::state::{SandboxState, is_deleting, key_of};

const REVISION: &str = "deployment.kubernetes.io/revision";

pub(super) fn sync(state: &mut SandboxState, key: &Key) {
    let Some(deployment) = state.get(&DEPLOYMENTS, key).filter(|d| !is_deleting(d)) else { return };
    let mut old = replica_sets(state, &deployment);
    let template = &deployment["spec"]["template"];
    let new = old.iter().position(|set| templates::is_same(&set["spec"]["template"], template));
    let new = new.map(|at| old.remove(at));
    let is_paused = deployment["spec"]["paused"] == true;
    if let Some(new) = &new {
        let revision = old.iter().map(|s| revision_of(s) + 1).max().unwrap_or(1);
        stamp_revision(state, &key_of(new), key, revision_of(new).max(revision));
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
    let uid = deployment["metadata"]["uid"].as_str().unwrap_or_default();
    let keys = state.dependents(uid, REPLICA_SETS.id);
    let mut sets: Vec<Arc<Value>> = keys.iter().filter_map(|key| state.get(&REPLICA_SETS, key)).collect();
    sets.sort_by_key(|set| (set["metadata"]["creationTimestamp"].as_str().map(str::to_owned), key_of(set)));
    sets
}

fn revision_of(object: &Value) -> u64 {
    object["metadata"]["annotations"][REVISION].as_str().and_then(|r| r.parse().ok()).unwrap_or(0)
}

fn stamp_revision(state: &mut SandboxState, set: &Key, deployment: &Key, revision: u64) {
    let text = revision.to_string();
    state.update(&REPLICA_SETS, set, |o| o["metadata"]["annotations"][REVISION] = text.clone().into());
    state.update(&DEPLOYMENTS, deployment, |o| o["metadata"]["annotations"][REVISION] = text.into());
}

fn create_set(state: &mut SandboxState, deployment: &Value, old: &[Arc<Value>]) {
    let spec = &deployment["spec"];
    let collisions = deployment["status"]["collisionCount"].as_u64().unwrap_or(0);
    let hash = templates::hash(&spec["template"], collisions);
    let name = format!("{}-{hash}", name_of(deployment));
    let namespace = deployment["metadata"]["namespace"].as_str().unwrap_or_default();
    // Hash collision with an edited or orphaned ReplicaSet. The status update triggers a retry.
    if state.get(&REPLICA_SETS, &(namespace.to_owned(), name.clone())).is_some() {
        state.update(&DEPLOYMENTS, &key_of(deployment), |d| d["status"]["collisionCount"] = (collisions + 1).into());
        return;
    }
    let mut metadata = state.metadata(namespace, &name);
    let mut template = spec["template"].clone();
    let mut selector = spec["selector"].clone();
    template["metadata"]["labels"][TEMPLATE_HASH] = hash.as_str().into();
    selector["matchLabels"][TEMPLATE_HASH] = hash.into();
    let revision = old.iter().map(|s| revision_of(s)).max().unwrap_or(0) + 1;
    metadata["labels"] = template["metadata"]["labels"].clone();
    metadata["annotations"] = json!({REVISION: revision.to_string()});
    metadata["generation"] = 1.into();
    metadata["ownerReferences"] = json!([owner_reference(&DEPLOYMENTS, deployment)]);
    let replicas = if old.is_empty() { number(&spec["replicas"], 1) } else { 0 };
    state.put(
        &REPLICA_SETS,
        json!({"kind": "ReplicaSet", "apiVersion": "apps/v1", "metadata": metadata,
            "spec": {"replicas": replicas, "selector": selector, "template": template},
            "status": {"replicas": 0}}),
    );
}

fn scale(state: &mut SandboxState, set: &Value, replicas: usize) {
    state.update(&REPLICA_SETS, &key_of(set), |set| {
        if set["spec"]["replicas"] != replicas {
            set["spec"]["replicas"] = replicas.into();
            let generation = set["metadata"]["generation"].as_i64().unwrap_or(1) + 1;
            set["metadata"]["generation"] = generation.into();
        }
    });
}

fn desired_replicas(set: &Value) -> usize {
    number(&set["spec"]["replicas"], 0)
}

fn pod_counts(state: &SandboxState, set: &Value) -> crate::sandbox::state::OwnedPodCounts {
    state.pod_counts(set["metadata"]["uid"].as_str().unwrap_or_default())
}

/// Scales a paused Deployment's only active ReplicaSet. If several are active, they are left unchanged,
/// whereas the real controller scales them proportionally.
fn scale_paused(state: &mut SandboxState, deployment: &Value, new: Option<&Arc<Value>>, old: &[Arc<Value>]) {
    let active: Vec<&Arc<Value>> = old.iter().chain(new).filter(|set| desired_replicas(set) > 0).collect();
    let single = match active.as_slice() {
        [] => new.or(old.last()),
        [single] => Some(*single),
        _ => None,
    };
    if let Some(set) = single {
        scale(state, set, number(&deployment["spec"]["replicas"], 1));
    }
}

fn recreate(state: &mut SandboxState, deployment: &Value, new: &Value, old: &[Arc<Value>]) {
    for set in old {
        scale(state, set, 0);
    }
    if old.iter().all(|set| pod_counts(state, set).alive == 0) {
        scale(state, new, number(&deployment["spec"]["replicas"], 1));
    }
}

fn rolling_update(state: &mut SandboxState, deployment: &Value, new: &Value, old: &[Arc<Value>]) {
    let desired = number(&deployment["spec"]["replicas"], 1);
    let active: Vec<&Arc<Value>> = old.iter().filter(|s| desired_replicas(s) > 0).collect();
    if active.is_empty() {
        scale(state, new, desired);
        return;
    }
    let strategy = &deployment["spec"]["strategy"]["rollingUpdate"];
    let surge = int_or_percent(&strategy["maxSurge"], desired, true).unwrap_or_else(|| desired.div_ceil(4));
    let mut max_unavailable = int_or_percent(&strategy["maxUnavailable"], desired, false).unwrap_or(desired / 4);
    if surge == 0 && max_unavailable == 0 {
        max_unavailable = 1;
    }
    let total = desired_replicas(new) + active.iter().map(|s| desired_replicas(s)).sum::<usize>();
    let new_size = if desired_replicas(new) > desired {
        desired
    } else {
        desired.min(desired_replicas(new) + (desired + surge).saturating_sub(total))
    };
    scale(state, new, new_size);
    let min_available = desired.saturating_sub(max_unavailable);
    let new_ready = pod_counts(state, new).ready;
    let new_unready = new_size.saturating_sub(new_ready);
    let total = new_size + active.iter().map(|s| desired_replicas(s)).sum::<usize>();
    let mut removable = total.saturating_sub(min_available + new_unready);
    let ready = new_ready + active.iter().map(|s| pod_counts(state, s).ready.min(desired_replicas(s))).sum::<usize>();
    let mut removable_healthy = ready.saturating_sub(min_available);
    for set in active {
        let healthy = pod_counts(state, set).ready.min(desired_replicas(set));
        let removed_unhealthy = (desired_replicas(set) - healthy).min(removable);
        removable -= removed_unhealthy;
        let removed_healthy = healthy.min(removable_healthy).min(removable);
        removable -= removed_healthy;
        removable_healthy -= removed_healthy;
        if removed_unhealthy + removed_healthy > 0 {
            scale(state, set, desired_replicas(set) - removed_unhealthy - removed_healthy);
        }
    }
}

fn update_status(state: &mut SandboxState, key: &Key, new: Option<&Value>) {
    let Some(deployment) = state.get(&DEPLOYMENTS, key) else { return };
    let desired = number(&deployment["spec"]["replicas"], 1);
    let (mut replicas, mut ready) = (0, 0);
    for set in replica_sets(state, &deployment) {
        let counts = pod_counts(state, &set);
        replicas += counts.alive;
        ready += counts.ready;
    }
    let updated = new.map_or(0, |new| pod_counts(state, new).alive);
    let now = state.clock.stamp();
    let available = if ready >= desired - (desired / 4).min(desired) {
        ("True", "MinimumReplicasAvailable", "Deployment has minimum availability.")
    } else {
        ("False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability.")
    };
    let set = format!("ReplicaSet \"{}\"", new.map_or("", name_of));
    let progress = if deployment["spec"]["paused"] == true {
        ("Unknown", "DeploymentPaused", "Deployment is paused".to_owned())
    } else if [updated, ready, replicas] == [desired; 3] {
        ("True", "NewReplicaSetAvailable", format!("{set} has successfully progressed."))
    } else {
        ("True", "ReplicaSetUpdated", format!("{set} is progressing."))
    };
    let available = workload_condition(&deployment, &now, "Available", available.0, available.1, available.2);
    let progressing = workload_condition(&deployment, &now, "Progressing", progress.0, progress.1, &progress.2);
    let mut status = json!({"observedGeneration": deployment["metadata"]["generation"],
        "conditions": [available, progressing]});
    for (field, n) in [
        ("replicas", replicas),
        ("updatedReplicas", updated),
        ("readyReplicas", ready),
        ("availableReplicas", ready),
        ("unavailableReplicas", desired.max(replicas) - ready),
        ("collisionCount", number(&deployment["status"]["collisionCount"], 0)),
    ] {
        if n > 0 {
            status[field] = n.into();
        }
    }
    write_status(state, &DEPLOYMENTS, key, status);
}
