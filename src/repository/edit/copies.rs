//! What follows a value outside its workload. A chart may copy or hash its values into a ConfigMap or Secret, and restart
//! the pods that read it, with a checksum or a new name. No description has any content, which may be secret.

use std::collections::BTreeSet;

use serde_json::Value;

use super::changes::Changes;
use crate::manifest::path::Segment;
use crate::repository::followers::checksum;
use crate::repository::json::{self, key, last_key, string};

/// The names of a changed ConfigMap or Secret.
struct Names<'a> {
    old: &'a str,
    new: &'a str,
}

/// Removes those changes from `changes`, and describes each object.
pub(super) fn take(changes: &mut Changes<'_>) -> BTreeSet<String> {
    let mut described = BTreeSet::new();
    let mut copies = Vec::new();
    for (position, (old, new)) in changes.objects().enumerate() {
        let taken = changes.take_named(position, |path| is_copy(old, new, path).then(|| label(old)));
        if !taken.is_empty() {
            copies.push(Names { old: json::name(old), new: json::name(new) });
        }
        described.extend(taken);
    }

    for (position, (old, new)) in changes.objects().enumerate() {
        let taken = changes.take_named(position, |path| is_trigger(old, new, path, &copies).then(|| label(old)));
        if !taken.is_empty() || has_checksum_of(old, new, &copies) {
            let is_job = string(&old["kind"]).ends_with("Job");
            let effect = if is_job { "" } else { ", which restarts as its update strategy allows" };
            described.insert(format!("the pod template of {}{effect}", label(old)));
        }
    }
    described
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
