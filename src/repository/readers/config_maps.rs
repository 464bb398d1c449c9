//! What an edit does through the `valuesFrom` of the workload's `HelmRelease`.
//!
//! Other objects of the cluster may read the same key of a `ConfigMap`. They refer to it by name, so they need not read its
//! file, and their own render does not change.

use std::collections::BTreeSet;

use serde_json::Value;

use super::co_owners::in_same_cluster;
use crate::repository::discovery::pipeline::{ResolvedPipeline, narrow};
use crate::repository::discovery::values_from::ValuesReference;
use crate::repository::files::Snapshot;
use crate::repository::identify::Scope;
use crate::repository::json::{self, last_key, string};
use crate::repository::render::build::Build;

/// The other objects that read a key whose value differs `after` the edit, as `KIND NAME`.
pub(super) fn other_readers(scope: Scope<'_>, after: Snapshot<'_>) -> BTreeSet<String> {
    let mut readers = BTreeSet::new();
    let Some(old) = scope.source.resolved.parents.last() else { return readers };
    let Some(new) = edited(scope, after).and_then(|mut pipeline| pipeline.parents.pop()) else { return readers };

    for reference in ValuesReference::all(&old.owner) {
        let Some(config_map) = old.output.objects.iter().find(|object| reference.refers_to(object)) else { continue };
        if reference.data(&old.output.objects) == reference.data(&new.output.objects) {
            continue;
        }

        let elsewhere = objects_that_mention(scope, json::name(config_map));
        let others = old.output.objects.iter().chain(&elsewhere).filter(|object| {
            let is_own = object["kind"] == old.owner["kind"] && json::name(object) == json::name(&old.owner);
            !is_own && reads(object, config_map, reference.key())
        });
        readers.extend(others.map(|object| format!("{} {}", string(&object["kind"]), json::name(object))));
    }
    readers
}

/// Whether an optional entry, whose object is not in the render, would override a value that the edit changes.
pub(crate) fn may_be_overridden(scope: Scope<'_>, after: Snapshot<'_>) -> bool {
    let old = &scope.source.resolved;
    let Some((stage, new)) = old.parents.last().zip(edited(scope, after)) else { return false };
    let (Build::Helm(old_helm), Build::Helm(new_helm)) = (&old.leaf, &new.leaf) else { return false };

    ValuesReference::all(&stage.owner)
        .filter(|reference| reference.is_optional() && reference.data(&stage.output.objects).is_none())
        .filter_map(|reference| reference.target_path())
        .any(|path| json::get(&old_helm.values, &path) != json::get(&new_helm.values, &path))
}

/// `None` if the workload has no `valuesFrom`.
fn edited(Scope { subject, source, .. }: Scope<'_>, after: Snapshot<'_>) -> Option<ResolvedPipeline> {
    ValuesReference::all(&source.resolved.parents.last()?.owner).next()?;
    source.pipeline.resolve(subject.catalog, after).ok()
}

/// What the owners of the workload's cluster render from the files that may refer to a `ConfigMap`.
fn objects_that_mention(scope @ Scope { subject, snapshot, .. }: Scope<'_>, name: &str) -> Vec<Value> {
    let catalog = subject.catalog;
    let mut objects = Vec::new();
    for owner in catalog.environments() {
        let inputs = catalog.inputs(&owner.leaf);
        let files = inputs.files.iter().map(String::as_str).filter(|file| {
            let text = snapshot.masked_text(file);
            text.contains(name) && (text.contains("valuesFrom") || text.contains("configMapKeyRef"))
        });
        let files = files.collect::<BTreeSet<_>>();

        if let Some(resolved) = (!files.is_empty()).then(|| in_same_cluster(scope, owner)).flatten() {
            let output = catalog.renderer.render(snapshot, &narrow(catalog, &resolved.leaf, &files), None);
            objects.extend(output.objects.iter().cloned());
        }
    }
    objects
}

fn reads(object: &Value, config_map: &Value, key: &str) -> bool {
    let mut reads = ValuesReference::all(object).any(|entry| entry.refers_to(config_map) && entry.key() == key);
    json::walk(object, &mut Vec::new(), &mut |path, node| {
        reads |= last_key(path) == "configMapKeyRef" && node["name"] == json::name(config_map) && node["key"] == key;
    });
    reads && json::namespace(object) == json::namespace(config_map)
}
