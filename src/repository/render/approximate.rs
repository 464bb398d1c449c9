//! An approximation of kustomize for when it cannot run: names, namespaces, bases, components, strategic merge patches,
//! and JSON patches that test a container's name before they add resources. An object that any other kind of patch may affect is omitted, so that nothing is committed on a guess.

use regex::Regex;
use serde_json::{Value, json};

use super::build::Manifests;
use super::objects;
use crate::manifest::kustomization::{self, PatchEntry, PatchSource, PatchTarget};
use crate::manifest::path::json_documents;
use crate::repository::files::{Snapshot, folder, is_kustomization, join};
use crate::repository::json::{self, items, string};

struct Resource {
    object: Value,
    /// Every name that the object has had. A patch may use any of them.
    names: Vec<String>,
}

pub(super) fn approximate(snapshot: Snapshot<'_>, manifests: &Manifests) -> Vec<Value> {
    let mut resources = manifests.entries.iter().flat_map(|file| load(snapshot, file, &mut Vec::new())).collect();
    for component in &manifests.components {
        apply_kustomization(snapshot, component, &mut resources, &mut Vec::new());
    }
    let overlay = kustomization::read(&Value::Object(manifests.overlay.clone()).to_string()).unwrap_or_default();
    overlay.patches.iter().for_each(|patch| apply_patch(snapshot, "", patch, &mut resources));
    resources.into_iter().map(|resource| resource.object).collect()
}

/// `stack`: the kustomizations being loaded, to stop at a cycle.
fn load(snapshot: Snapshot<'_>, file: &str, stack: &mut Vec<String>) -> Vec<Resource> {
    let mut resources = Vec::new();
    if is_kustomization(file) {
        apply_kustomization(snapshot, file, &mut resources, stack);
        return resources;
    }
    let resource = |object: Value| Resource { names: vec![json::name(&object).to_owned()], object };
    objects(snapshot.documents(file)).into_iter().map(resource).collect()
}

fn apply_kustomization(snapshot: Snapshot<'_>, file: &str, resources: &mut Vec<Resource>, stack: &mut Vec<String>) {
    let parsed = kustomization::read(&snapshot.masked_text(file));
    let Some(parsed) = parsed.ok().filter(|_| !stack.iter().any(|open| open == file)) else { return };
    stack.push(file.to_owned());
    let resolve =
        |path: &String| join(folder(file), path).map(|path| snapshot.files.kustomization(&path).unwrap_or(path));
    for entry in parsed.resources.iter().filter_map(resolve) {
        resources.extend(load(snapshot, &entry, stack));
    }
    for component in parsed.components.iter().filter_map(resolve) {
        apply_kustomization(snapshot, &component, resources, stack);
    }
    parsed.patches.iter().for_each(|patch| apply_patch(snapshot, folder(file), patch, resources));
    for Resource { object, names } in resources {
        names.push(format!("{}{}{}", parsed.prefix, json::name(object), parsed.suffix));
        object["metadata"]["name"] = json!(names.last());
        if let Some(namespace) = &parsed.namespace {
            object["metadata"]["namespace"] = json!(namespace);
        }
    }
    stack.pop();
}

fn apply_patch(snapshot: Snapshot<'_>, directory: &str, patch: &PatchEntry, resources: &mut Vec<Resource>) {
    let documents = match &patch.source {
        PatchSource::Inline(text) => json_documents(text),
        PatchSource::File(path) => join(directory, path).map_or_default(|file| snapshot.documents(&file)),
    };
    // Label and annotation selectors are not evaluated, so a patch that has one is never merged.
    let has_selector = patch.target.as_ref().is_some_and(|target| target.has_selector);
    for mut document in documents.into_iter().filter(|document| !document.is_null()) {
        let metadata = document.as_object_mut().and_then(|fields| fields.remove("metadata")).unwrap_or_default();
        let is_deletion = document["$patch"] == "delete";
        resources.retain_mut(|resource| {
            let is_target = match &patch.target {
                Some(target) => selects(target, resource),
                None => {
                    document["kind"] == resource.object["kind"]
                        && resource.names.iter().any(|name| metadata["name"] == *name)
                }
            };
            match &document {
                _ if !is_target => true,
                Value::Array(operations) => apply_operations(&mut resource.object, operations, has_selector).is_some(),
                _ if has_selector => !is_deletion && !document.to_string().contains("\"resources\""),
                _ => {
                    merge(&mut resource.object["spec"], &document["spec"]);
                    !is_deletion
                }
            }
        });
    }
}

/// Applies the operations that can change resources. `None` if their effect is not known.
fn apply_operations(object: &mut Value, operations: &[Value], has_selector: bool) -> Option<()> {
    let mut container = None;
    for operation in operations {
        let (op, pointer, value) = (string(&operation["op"]), string(&operation["path"]), &operation["value"]);
        if op == "test" && !has_selector && object.pointer(pointer) == Some(value) {
            container = pointer.strip_suffix("name");
        } else if can_change_resources(pointer) {
            let (parent, key) = pointer.rsplit_once('/').filter(|_| op == "add")?;
            container.filter(|container| pointer.starts_with(container))?;
            object.pointer_mut(parent)?.as_object_mut()?.insert(key.to_owned(), value.clone());
        }
    }
    Some(())
}

fn selects(target: &PatchTarget, resource: &Resource) -> bool {
    let matches_pattern = |pattern: &Option<String>, text: &str| {
        pattern
            .as_ref()
            .is_none_or(|pattern| Regex::new(&format!("^(?:{pattern})$")).is_ok_and(|regex| regex.is_match(text)))
    };
    matches_pattern(&target.kind, string(&resource.object["kind"]))
        && resource.names.iter().any(|name| matches_pattern(&target.name, name))
        && matches_pattern(&target.namespace, json::written_namespace(&resource.object).unwrap_or("default"))
}

/// Whether a JSON patch operation at this pointer can change requests, limits or Helm values.
fn can_change_resources(pointer: &str) -> bool {
    let keys = pointer.split('/').skip(1).collect::<Vec<_>>();
    // A job template is laid out like a workload.
    let keys = keys.strip_prefix(&["spec", "jobTemplate"]).unwrap_or(&keys);
    match keys[..] {
        ["spec", "template", "spec", "containers" | "initContainers", _, field, ..] => field == "resources",
        ["spec", "template", "spec", list, ..] => ["containers", "initContainers"].contains(&list),
        _ => {
            ["spec", "template", "spec"].starts_with(keys)
                || keys.contains(&"resources")
                || keys.iter().any(|key| key.starts_with("values"))
        }
    }
}

/// A strategic merge, limited to merging containers by name.
fn merge(into: &mut Value, patch: &Value) {
    let Some(fields) = patch.as_object() else { return };
    if !into.is_object() {
        *into = json!({});
    }
    for (key, value) in fields {
        match (&mut into[key], value) {
            (Value::Array(containers), _) if ["containers", "initContainers"].contains(&key.as_str()) => {
                // Kustomize moves the patched containers to the front.
                for patch in items(value).iter().rev() {
                    let position = containers.iter().position(|container| container["name"] == patch["name"]);
                    let mut container = position.map_or_default(|index| containers.remove(index));
                    merge(&mut container, patch);
                    containers.insert(0, container);
                }
            }
            (field, Value::Object(_)) => merge(field, value),
            (field, _) => *field = value.clone(),
        }
    }
}
