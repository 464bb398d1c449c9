//! Helpers for controllers to name, create and list their pods.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::sandbox::admission;
use crate::sandbox::apiserver::error::StatusError;
use crate::sandbox::apiserver::registry::{Kind, PODS};
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::object::{is_alive, name_of, namespace_of};
use crate::sandbox::state::SandboxState;
use crate::sandbox::validation::defaults;

/// A controller owner reference.
pub(super) fn owner_reference(kind: &Kind, owner: &Value) -> Value {
    json!({"apiVersion": kind.api_version(), "kind": kind.kind, "name": owner["metadata"]["name"],
        "uid": owner["metadata"]["uid"], "controller": true, "blockOwnerDeletion": true})
}

/// Creates a pod from a controller's template. `adjust` can modify it before admission.
pub(super) fn create_pod(
    state: &mut SandboxState,
    kind: &'static Kind,
    owner: &Value,
    name: &str,
    adjust: impl FnOnce(&mut Value),
) -> Result<(), StatusError> {
    let namespace = namespace_of(owner);
    if state.get(&PODS, &Key::new(namespace, name)).is_some() {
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
    defaults::prepare_new_pod(&mut pod);
    admission::check_new_pod(state, &pod)?;
    state.put(&PODS, pod);
    Ok(())
}

/// A controller's pods that are neither terminating nor terminated.
pub(super) fn active_pods(state: &SandboxState, owner: &Value) -> Vec<Arc<Value>> {
    state.dependents(owner, &PODS).into_iter().filter(|pod| is_alive(pod)).collect()
}

pub(super) fn generate_pod_name(state: &mut SandboxState, owner: &Value) -> String {
    state.generate_name(&PODS, namespace_of(owner), &format!("{}-", name_of(owner)))
}
