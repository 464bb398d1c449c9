//! The Deployment controller: one ReplicaSet per template, rolled within `maxSurge` and `maxUnavailable`.

use std::sync::Arc;

use serde_json::{Value, json};

use super::pods::owner_reference;
use super::templates::{self, TEMPLATE_HASH};
use super::{name_of, number, share, workload_condition, write_status};
use crate::sandbox::registry::{DEPLOYMENTS, REPLICA_SETS};
use crate::sandbox::storage::Key;
use crate::sandbox::world::{World, is_deleting, key_of};

const REVISION: &str = "deployment.kubernetes.io/revision";

pub(super) fn sync(world: &mut World, key: &Key) {
    let Some(deployment) = world.get(&DEPLOYMENTS, key).filter(|d| !is_deleting(d)) else { return };
    let mut old = replica_sets(world, &deployment);
    let template = &deployment["spec"]["template"];
    let new = old.iter().position(|set| templates::is_same(&set["spec"]["template"], template));
    let new = new.map(|at| old.remove(at));
    let is_paused = deployment["spec"]["paused"] == true;
    if let Some(new) = &new {
        let revision = old.iter().map(|s| revision_of(s) + 1).max().unwrap_or(1);
        stamp_revision(world, &key_of(new), key, revision_of(new).max(revision));
    }
    match &new {
        _ if is_paused => scale_paused(world, &deployment, new.as_ref(), &old),
        None => return create_set(world, &deployment, &old),
        Some(new) if deployment["spec"]["strategy"]["type"] == "Recreate" => recreate(world, &deployment, new, &old),
        Some(new) => roll(world, &deployment, new, &old),
    }
    status(world, key, new.as_deref());
}

/// The Deployment's ReplicaSets, oldest first.
fn replica_sets(world: &World, deployment: &Value) -> Vec<Arc<Value>> {
    let uid = deployment["metadata"]["uid"].as_str().unwrap_or_default();
    let keys = world.dependents(uid, REPLICA_SETS.id);
    let mut sets: Vec<Arc<Value>> = keys.iter().filter_map(|key| world.get(&REPLICA_SETS, key)).collect();
    sets.sort_by_key(|set| (set["metadata"]["creationTimestamp"].as_str().map(str::to_owned), key_of(set)));
    sets
}

fn revision_of(object: &Value) -> u64 {
    object["metadata"]["annotations"][REVISION].as_str().and_then(|r| r.parse().ok()).unwrap_or(0)
}

fn stamp_revision(world: &mut World, set: &Key, deployment: &Key, revision: u64) {
    let text = revision.to_string();
    world.update(&REPLICA_SETS, set, |o| o["metadata"]["annotations"][REVISION] = text.clone().into());
    world.update(&DEPLOYMENTS, deployment, |o| o["metadata"]["annotations"][REVISION] = text.into());
}

fn create_set(world: &mut World, deployment: &Value, old: &[Arc<Value>]) {
    let spec = &deployment["spec"];
    let collisions = deployment["status"]["collisionCount"].as_u64().unwrap_or(0);
    let hash = templates::hash(&spec["template"], collisions);
    let name = format!("{}-{hash}", name_of(deployment));
    let namespace = deployment["metadata"]["namespace"].as_str().unwrap_or_default();
    // Hash collision with an edited or orphaned ReplicaSet. The status update triggers a retry.
    if world.get(&REPLICA_SETS, &(namespace.to_owned(), name.clone())).is_some() {
        world.update(&DEPLOYMENTS, &key_of(deployment), |d| d["status"]["collisionCount"] = (collisions + 1).into());
        return;
    }
    let mut metadata = world.metadata(namespace, &name);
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
    world.put(
        &REPLICA_SETS,
        json!({"kind": "ReplicaSet", "apiVersion": "apps/v1", "metadata": metadata,
            "spec": {"replicas": replicas, "selector": selector, "template": template},
            "status": {"replicas": 0}}),
    );
}

fn scale(world: &mut World, set: &Value, replicas: usize) {
    world.update(&REPLICA_SETS, &key_of(set), |set| {
        if set["spec"]["replicas"] != replicas {
            set["spec"]["replicas"] = replicas.into();
            let generation = set["metadata"]["generation"].as_i64().unwrap_or(1) + 1;
            set["metadata"]["generation"] = generation.into();
        }
    });
}

fn wanted(set: &Value) -> usize {
    number(&set["spec"]["replicas"], 0)
}

fn counted(world: &World, set: &Value) -> crate::sandbox::world::Tally {
    world.tally(set["metadata"]["uid"].as_str().unwrap_or_default())
}

/// Scales a paused Deployment's only active ReplicaSet. The real controller also scales several proportionally; this
/// one leaves them unchanged.
fn scale_paused(world: &mut World, deployment: &Value, new: Option<&Arc<Value>>, old: &[Arc<Value>]) {
    let active: Vec<&Arc<Value>> = old.iter().chain(new).filter(|set| wanted(set) > 0).collect();
    let only = match active.as_slice() {
        [] => new.or(old.last()),
        [only] => Some(*only),
        _ => None,
    };
    if let Some(set) = only {
        scale(world, set, number(&deployment["spec"]["replicas"], 1));
    }
}

fn recreate(world: &mut World, deployment: &Value, new: &Value, old: &[Arc<Value>]) {
    for set in old {
        scale(world, set, 0);
    }
    if old.iter().all(|set| counted(world, set).alive == 0) {
        scale(world, new, number(&deployment["spec"]["replicas"], 1));
    }
}

fn roll(world: &mut World, deployment: &Value, new: &Value, old: &[Arc<Value>]) {
    let desired = number(&deployment["spec"]["replicas"], 1);
    let live: Vec<&Arc<Value>> = old.iter().filter(|s| wanted(s) > 0).collect();
    if live.is_empty() {
        scale(world, new, desired);
        return;
    }
    let strategy = &deployment["spec"]["strategy"]["rollingUpdate"];
    let surge = share(&strategy["maxSurge"], desired, true).unwrap_or_else(|| desired.div_ceil(4));
    let mut max_unavailable = share(&strategy["maxUnavailable"], desired, false).unwrap_or(desired / 4);
    if surge == 0 && max_unavailable == 0 {
        max_unavailable = 1;
    }
    let total = wanted(new) + live.iter().map(|s| wanted(s)).sum::<usize>();
    let new_size = if wanted(new) > desired {
        desired
    } else {
        desired.min(wanted(new) + (desired + surge).saturating_sub(total))
    };
    scale(world, new, new_size);
    let min_available = desired.saturating_sub(max_unavailable);
    let new_ready = counted(world, new).ready;
    let new_unready = new_size.saturating_sub(new_ready);
    let total = new_size + live.iter().map(|s| wanted(s)).sum::<usize>();
    let mut spare = total.saturating_sub(min_available + new_unready);
    let ready = new_ready + live.iter().map(|s| counted(world, s).ready.min(wanted(s))).sum::<usize>();
    let mut healthy_spare = ready.saturating_sub(min_available);
    for set in live {
        let healthy = counted(world, set).ready.min(wanted(set));
        let unhealthy = (wanted(set) - healthy).min(spare);
        spare -= unhealthy;
        let ended = healthy.min(healthy_spare).min(spare);
        spare -= ended;
        healthy_spare -= ended;
        if unhealthy + ended > 0 {
            scale(world, set, wanted(set) - unhealthy - ended);
        }
    }
}

fn status(world: &mut World, key: &Key, new: Option<&Value>) {
    let Some(deployment) = world.get(&DEPLOYMENTS, key) else { return };
    let desired = number(&deployment["spec"]["replicas"], 1);
    let (mut replicas, mut ready) = (0, 0);
    for set in replica_sets(world, &deployment) {
        let tally = counted(world, &set);
        replicas += tally.alive;
        ready += tally.ready;
    }
    let updated = new.map_or(0, |new| counted(world, new).alive);
    let now = world.clock.stamp();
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
    write_status(world, &DEPLOYMENTS, key, status);
}
