//! What follows a value outside its workload. A chart may copy or hash its values into a ConfigMap or Secret, and restart
//! the pods that read it, with a checksum or a new name. No description has any content, which may be secret.

use std::collections::BTreeSet;

use serde_json::Value;

use super::changes::Changes;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::suggestion::{Hint, hint};
use crate::manifest::path::Segment;
use crate::repository::committed::update::{is_hook, new_pods_of};
use crate::repository::followers::{checksum, is_miscomputed};
use crate::repository::json::{self, key, last_key, string};

/// The names of a changed ConfigMap or Secret.
struct Names<'a> {
    old: &'a str,
    new: &'a str,
}

/// Removes those changes from `changes`, and describes each object. `before` and `after` are the edited workload.
pub(super) fn take(changes: &mut Changes<'_>, before: &Value, after: &Value) -> BTreeSet<Hint> {
    let mut described = BTreeSet::new();
    let mut copies = Vec::new();
    for (position, (old, new)) in changes.objects().enumerate() {
        let taken = changes.take_named(position, |path| {
            let is_readable = old["kind"] == "ConfigMap" && path.starts_with(&[key("data")]);
            let is_wrong = is_readable && is_miscomputed(before, after, json::get(old, path), json::get(new, path));
            (is_copy(old, new, path) && !is_wrong).then(|| label(old))
        });
        if !taken.is_empty() {
            copies.push(Names { old: json::name(old), new: json::name(new) });
        }
        described.extend(taken.into_iter().map(Hint::from));
    }

    for (position, (old, new)) in changes.objects().enumerate() {
        let taken = changes.take_named(position, |path| is_trigger(old, new, path, &copies).then(|| label(old)));
        if !taken.is_empty() || has_checksum_of(old, new, &copies) {
            let effect = match new_pods_of(new) {
                NewPods::Replaced if taken.is_empty() => ", which may restart".into(),
                NewPods::Replaced => ", which restarts".into(),
                other => hint!["; ", other.message()],
            };
            described.insert(hint![format!("the pod template of {}", label(old)), effect]);
        }

        // A hook, such as a migration, often shares the key. It has no usage of its own, and its limits stay as they are.
        let of_hook = changes.take_named(position, |path| {
            let is_request = json::resource_key(path).is_some_and(|key| !key.is_limit());
            (is_hook(old) && is_request && is_valid(new)).then(|| format!("the requests of the hook {}", label(old)))
        });
        described.extend(of_hook.into_iter().map(Hint::from));
    }
    described
}

/// The same for the amounts of a `ResourceQuota` that a chart derives from its requests.
pub(super) fn take_quotas(changes: &mut Changes<'_>) -> BTreeSet<String> {
    let mut described = BTreeSet::new();
    for (position, (old, new)) in changes.objects().enumerate() {
        let is_quota = [old, new].iter().all(|object| object["kind"] == "ResourceQuota");
        described.extend(changes.take_named(position, |path| {
            (is_quota && path.starts_with(&["spec", "hard"].map(key))).then(|| format!("spec.hard of {}", label(old)))
        }));
    }
    described
}

fn is_valid(workload: &Value) -> bool {
    json::containers(workload).all(|(_, one)| json::resources(&one["resources"]).request_above_limit().is_none())
}

fn label(object: &Value) -> String {
    format!("{} {}", string(&object["kind"]), json::name(object))
}

fn is_copy(old: &Value, new: &Value, path: &[Segment]) -> bool {
    let is_config = ["ConfigMap", "Secret"].contains(&string(&old["kind"])) && old["kind"] == new["kind"];
    // The API server rejects new content under the old name.
    let is_immutable = old["immutable"] == true && json::name(old) == json::name(new);
    let is_content = ["data", "stringData", "binaryData"].iter().any(|field| path.starts_with(&[key(field)]));
    let is_hash = path == ["metadata", "name"].map(key) || path.starts_with(&["metadata", "annotations"].map(key));
    is_config && !is_immutable && (is_content || is_hash)
}

/// Whether a changed field of a workload only makes its pods read a copy again.
fn is_trigger(old: &Value, new: &Value, path: &[Segment], copies: &[Names<'_>]) -> bool {
    let is_reference = copies.iter().any(|name| json::get(old, path) == name.old && json::get(new, path) == name.new);
    checksum(old, new, path).is_some() || is_reference && path.starts_with(&json::template_path(old))
}

/// The checksum of a Secret with a generated password differs in every render, and so is not among the changes.
fn has_checksum_of(old: &Value, new: &Value, copies: &[Names<'_>]) -> bool {
    let reads_copy = json::leaves(&json::template(old)["spec"]).iter().any(|(path, value)| {
        ["name", "secretName"].contains(&last_key(path)) && copies.iter().any(|name| **value == name.old)
    });
    reads_copy && json::differences(old, new).iter().any(|path| checksum(old, new, path).is_some())
}
