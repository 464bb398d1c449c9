//! The control plane's controllers. Each reconciles one work item from storage and keeps no state of its own.

mod argo;
mod daemonset;
mod deployment;
pub(super) mod disruption;
mod eviction_request;
mod evictor;
mod garbage_collector;
mod job;
pub(crate) mod preemption;
mod replicaset;
pub(crate) mod scheduler;
mod statefulset;
mod templates;

use serde_json::{Value, json};

use super::apiserver::registry::{Kind, PODS};
use super::apiserver::storage::Key;
use super::state::{SandboxState, Work};

/// Reconciles one work item.
pub(super) fn run(state: &mut SandboxState, work: Work) {
    match work {
        Work::Deployment(key) => deployment::sync(state, &key),
        Work::ReplicaSet(key) => replicaset::sync(state, &key),
        Work::StatefulSet(key) => statefulset::sync(state, &key),
        Work::DaemonSet(key) => daemonset::sync(state, &key),
        Work::Job(key) => job::sync(state, &key),
        Work::Rollout(key) => argo::sync(state, &key),
        Work::Budget(key) => disruption::sync(state, &key),
        Work::Schedule(key) => scheduler::schedule(state, &key),
        Work::Pod(key) => super::kubelet::sync_pod(state, &key),
        Work::Eviction(key) => eviction_request::sync(state, &key),
        Work::Collect(uid) => garbage_collector::collect(state, &uid),
        Work::Namespace(name) => garbage_collector::empty_namespace(state, &name),
    }
}

use self::pods::{create_pod, delete_pod, dependent_pods};

mod pods {
    //! Pod creation and deletion for controllers.

    use super::{Key, Kind, PODS, SandboxState, Value, json};
    use crate::sandbox::admission;
    use crate::sandbox::apiserver::error::StatusError;
    use crate::sandbox::validation::defaults;

    /// A controller owner reference.
    pub(crate) fn owner_reference(kind: &Kind, owner: &Value) -> Value {
        json!({"apiVersion": kind.api_version(), "kind": kind.kind, "name": owner["metadata"]["name"],
            "uid": owner["metadata"]["uid"], "controller": true, "blockOwnerDeletion": true})
    }

    /// Creates a pod from a controller's template. `adjust` can modify it before admission.
    pub(crate) fn create_pod(
        state: &mut SandboxState,
        kind: &'static Kind,
        owner: &Value,
        name: &str,
        adjust: impl FnOnce(&mut Value),
    ) -> Result<(), StatusError> {
        let namespace = owner["metadata"]["namespace"].as_str().unwrap_or_default();
        if state.store.get(PODS.id, namespace, name).is_some() {
            return Err(StatusError::already_exists(&PODS, name));
        }
        let template = &owner["spec"]["template"];
        let mut metadata = state.metadata(namespace, name);
        for field in ["labels", "annotations", "finalizers"] {
            if let Some(value) = template["metadata"].get(field).filter(|v| !v.is_null()) {
                metadata[field] = value.clone();
            }
        }
        metadata["generation"] = 1.into();
        metadata["ownerReferences"] = json!([owner_reference(kind, owner)]);
        let mut pod = json!({"kind": "Pod", "apiVersion": "v1", "metadata": metadata, "spec": template["spec"]});
        adjust(&mut pod);
        admission::mutate_pod(state, &mut pod)?;
        defaults::pod(&mut pod);
        admission::check_new_pod(state, &pod)?;
        state.put(&PODS, pod);
        Ok(())
    }

    /// Deletes a pod gracefully.
    pub(crate) fn delete_pod(state: &mut SandboxState, key: &Key) {
        crate::sandbox::apiserver::handlers::deletes::delete_pod_gracefully(state, key, None);
    }

    /// A controller's pods that are neither terminating nor terminated.
    pub(crate) fn dependent_pods(state: &SandboxState, owner: &Value) -> Vec<std::sync::Arc<Value>> {
        let uid = owner["metadata"]["uid"].as_str().unwrap_or_default();
        let keys = state.dependents(uid, PODS.id);
        let pods = keys.iter().filter_map(|key| state.get(&PODS, key));
        pods.filter(|pod| crate::sandbox::state::health(pod).alive).collect()
    }
}

fn number(value: &Value, default: usize) -> usize {
    value.as_u64().and_then(|n| usize::try_from(n).ok()).unwrap_or(default)
}

/// Resolves an integer or a percentage of `total`.
fn int_or_percent(value: &Value, total: usize, round_up: bool) -> Option<usize> {
    if let Some(n) = value.as_u64() {
        return usize::try_from(n).ok();
    }
    let percent: usize = value.as_str()?.strip_suffix('%')?.parse().ok()?;
    Some(if round_up { (total * percent).div_ceil(100) } else { total * percent / 100 })
}

/// A workload condition, keeping `lastTransitionTime` if the status is unchanged.
fn workload_condition(old: &Value, now: &str, kind: &str, status: &str, reason: &str, message: &str) -> Value {
    let before = super::state::condition(old, kind).filter(|c| c["status"] == status);
    let since = before.map_or_else(|| Value::from(now), |c| c["lastTransitionTime"].clone());
    json!({"type": kind, "status": status, "reason": reason, "message": message, "lastUpdateTime": since,
        "lastTransitionTime": since})
}

/// Writes the status of a workload if it differs.
fn write_status(state: &mut SandboxState, kind: &'static Kind, key: &Key, status: Value) {
    state.update(kind, key, |object| object["status"] = status);
}

/// An unused generated pod name. Five-character suffixes do collide among 10,000 pods.
fn free_pod_name(state: &mut SandboxState, owner: &Value) -> String {
    let namespace = owner["metadata"]["namespace"].as_str().unwrap_or_default();
    loop {
        let name = format!("{}-{}", name_of(owner), state.ids.suffix());
        if state.store.get(PODS.id, namespace, &name).is_none() {
            return name;
        }
    }
}

fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}
