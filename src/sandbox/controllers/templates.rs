//! Pod template identity: hashes, semantic equality for Deployments and Rollouts, and `ControllerRevision`s for
//! `StatefulSet`s and `DaemonSet`s.

use std::sync::Arc;

use serde_json::{Map, Value, json};

use super::pods::owner_reference;
use crate::sandbox::apiserver::registry::{Kind, REVISIONS};
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::ids::{encode_name, fnv};
use crate::sandbox::object::{key_of, name_of, namespace_of, remove_field};
use crate::sandbox::quantity;
use crate::sandbox::state::SandboxState;

/// The label that a Deployment adds to the templates of its ReplicaSets.
pub(super) const TEMPLATE_HASH: &str = "pod-template-hash";
/// The equivalent label of an Argo Rollout.
pub(super) const ROLLOUT_HASH: &str = "rollouts-pod-template-hash";
/// The pod label that identifies a StatefulSet or DaemonSet revision.
pub(super) const REVISION_HASH: &str = "controller-revision-hash";

/// Semantic template equality: compares quantities by value and ignores the hash labels.
pub(super) fn is_same(a: &Value, b: &Value) -> bool {
    is_same_in("", a, b)
}

fn is_same_in(parent_key: &str, a: &Value, b: &Value) -> bool {
    // Fast path: usually only the hash label differs.
    if a == b {
        return true;
    }
    match (a, b) {
        (Value::Object(left), Value::Object(right)) => {
            let keys =
                left.keys().chain(right.keys()).filter(|key| ![TEMPLATE_HASH, ROLLOUT_HASH].contains(&key.as_str()));
            let has_amounts = matches!(parent_key, "requests" | "limits");
            keys.into_iter().all(|key| {
                let (a, b) = (&a[key], &b[key]);
                // `securityContext` is a pointer in Go, so an empty object differs from a missing one.
                if key == "securityContext" && a.is_null() != b.is_null() {
                    return false;
                }
                if has_amounts { amount(a) == amount(b) } else { is_same_in(key, a, b) }
            })
        }
        (Value::Array(left), Value::Array(right)) if left.len() == right.len() => {
            left.iter().zip(right).all(|(a, b)| is_same_in("", a, b))
        }
        _ => is_empty(a) && is_empty(b),
    }
}

fn amount(value: &Value) -> Option<i128> {
    quantity::nanos(&quantity::text_of(value)?)
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || value.as_object().is_some_and(Map::is_empty) || value.as_array().is_some_and(Vec::is_empty)
}

/// The template hash, salted with the collision count.
pub(super) fn hash(template: &Value, collisions: u64) -> String {
    let salt = if collisions == 0 { String::new() } else { collisions.to_string() };
    encode_name(fnv(&format!("{template}{salt}")), 10)
}

/// Finds or creates the revision of the owner's template. It gets the highest revision number, even when an earlier
/// template is restored.
pub(super) fn ensure_revision(state: &mut SandboxState, kind: &'static Kind, owner: &Value) -> Arc<Value> {
    let revisions = state.dependents(owner, &REVISIONS);
    let number = |revision: &Value| revision["revision"].as_u64().unwrap_or(0);
    let highest = revisions.iter().map(|revision| number(revision)).max().unwrap_or(0);
    let mut template = owner["spec"]["template"].clone();
    let hash = hash(&template, 0);
    template["$patch"] = "replace".into();
    let data = json!({"spec": {"template": template}});
    let matching =
        revisions.into_iter().filter(|revision| revision["data"] == data).max_by_key(|revision| number(revision));
    let key = Key::new(namespace_of(owner), &format!("{}-{hash}", name_of(owner)));
    // Reuse a revision left by a deleted workload of the same name.
    if let Some(existing) = matching.or_else(|| state.get(&REVISIONS, &key)) {
        if number(&existing) >= highest {
            return existing;
        }
        let key = key_of(&existing);
        return state
            .update(&REVISIONS, &key, |revision| revision["revision"] = (highest + 1).into())
            .unwrap_or(existing);
    }
    let mut metadata = state.metadata(&key.namespace, &key.name);
    metadata["labels"] = owner["spec"]["template"]["metadata"]["labels"].clone();
    let label = if kind.plural == "daemonsets" { REVISION_HASH } else { "controller.kubernetes.io/hash" };
    metadata["labels"][label] = hash.into();
    metadata["ownerReferences"] = json!([owner_reference(kind, owner)]);
    let revision = json!({"kind": "ControllerRevision", "apiVersion": "apps/v1", "metadata": metadata, "data": data,
        "revision": highest + 1});
    state.put(&REVISIONS, revision)
}

/// The workload with the template of `revision`.
pub(super) fn at_revision(owner: &Value, revision: &Value) -> Value {
    let mut template = revision["data"]["spec"]["template"].clone();
    remove_field(&mut template, "$patch");
    let mut owner = owner.clone();
    owner["spec"]["template"] = template;
    owner
}

#[cfg(test)]
mod tests {
    use super::*;

    #[expect(clippy::needless_pass_by_value, reason = "called with json!")]
    fn template(labels: Value, memory: Value) -> Value {
        json!({"metadata": {"labels": labels}, "spec": {"containers": [
            {"name": "a", "image": "a:1", "resources": {"requests": {"cpu": "1", "memory": memory}}}]}})
    }

    #[test]
    fn templates_are_compared_semantically() {
        let base = template(json!({"app": "web"}), json!("32Mi"));
        let hashed = json!({"app": "web", TEMPLATE_HASH: "abc"});
        for memory in [json!("0.03125Gi"), json!("33554432"), json!(33_554_432)] {
            let mut other = template(hashed.clone(), memory);
            other["spec"]["volumes"] = json!([]);
            assert!(is_same(&base, &other), "{other}");
            assert!(is_same(&other, &base), "{other}");
        }
        let mut extended = base.clone();
        extended["spec"]["containers"][0]["resources"]["requests"]["storage"] = "1".into();
        let others = [template(hashed, json!("33Mi")), template(json!({"app": "api"}), json!("32Mi")), extended];
        for other in others {
            assert!(!is_same(&base, &other), "{other}");
            assert!(!is_same(&other, &base), "{other}");
        }
    }
}
