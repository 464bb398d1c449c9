//! `managedFields` for `lifecycle.k8s.io` objects: field ownership after creates and updates, and server-side apply
//! with its conflicts and removal of omitted fields.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::sandbox::apiserver::error::{Cause, StatusError};
use crate::sandbox::object::{copy_field, items_of, remove_field, str_of};

/// A field path in `fieldsV1` syntax: `f:NAME`, `k:{"KEY":"VALUE"}`, and `.` for a list item itself.
type Path = Vec<String>;
type Fields = BTreeSet<Path>;

/// A write as `managedFields` records it: the field manager, operation, endpoint and time.
pub(crate) struct FieldManagerWrite {
    pub manager: String,
    /// `Apply` or `Update`.
    pub operation: &'static str,
    pub subresource: Option<String>,
    pub api_version: String,
    /// An RFC 3339 timestamp, truncated to whole seconds.
    pub time: String,
}

impl FieldManagerWrite {
    /// The `managedFields` entry for this write, without `fieldsV1`.
    pub(crate) fn entry(&self) -> Value {
        let mut entry = json!({"manager": self.manager, "operation": self.operation, "apiVersion": self.api_version,
            "time": self.time, "fieldsType": "FieldsV1"});
        if let Some(sub) = &self.subresource {
            entry["subresource"] = sub.as_str().into();
        }
        entry
    }
}

/// A list's merge key, and whether its items merge field by field. Lists without a key are atomic.
fn list_merge_key(field: &str) -> Option<(&'static str, bool)> {
    Some(match field {
        "ownerReferences" => ("uid", false),
        "requesters" | "targetResponders" => ("name", false),
        "responders" => ("name", true),
        "conditions" => ("type", true),
        _ => return None,
    })
}

/// The fields that one manager owns.
struct Entry {
    /// The `managedFields` entry, without `fieldsV1`.
    header: Value,
    fields: Fields,
}

impl Entry {
    fn belongs_to(&self, write: &FieldManagerWrite) -> bool {
        self.header["manager"] == write.manager.as_str()
            && self.header["operation"] == write.operation
            && self.header["subresource"].as_str() == write.subresource.as_deref()
    }

    /// The manager as a conflict message names it.
    fn display(&self) -> String {
        let manager = &self.header["manager"];
        let sub = self.header["subresource"].as_str().map_or(String::new(), |sub| format!(" with subresource {sub:?}"));
        let version = str_of(&self.header["apiVersion"]);
        let using = if self.header["operation"] == "Update" { format!(" using {version}") } else { String::new() };
        format!("{manager}{sub}{using}")
    }
}

/// The object after an apply, with updated `managedFields`. Returns 409 if it changes another manager's field without
/// `force`.
pub(crate) fn apply(
    live: &Value,
    applied: &Value,
    write: &FieldManagerWrite,
    force: bool,
) -> Result<Value, StatusError> {
    let applied = managed_part(applied, write.subresource.as_deref());
    let applied_fields = fields_of(&applied);
    let mut entries = read_entries(live);
    let is_changed = |path: &Path| value_at(live, path) != value_at(&applied, path);
    let mut conflicts: Vec<(Path, String)> = Vec::new();
    for entry in entries.iter_mut().filter(|e| !e.belongs_to(write)) {
        let contested: Fields = entry.fields.intersection(&applied_fields).filter(|p| is_changed(p)).cloned().collect();
        if !force {
            conflicts.extend(contested.iter().map(|path| (path.clone(), entry.display())));
        }
        entry.fields.retain(|path| !contested.contains(path));
    }
    if !conflicts.is_empty() {
        return Err(conflict(conflicts));
    }
    let mut merged = live.clone();
    merge(&mut merged, &applied, "");
    let owned_before = entries.iter().position(|e| e.belongs_to(write)).map(|at| entries.remove(at).fields);
    let owned_by_others: Fields = entries.iter().flat_map(|e| e.fields.iter().cloned()).collect();
    let omitted: Vec<&Path> = owned_before
        .iter()
        .flatten()
        .filter(|p| !applied_fields.contains(*p) && !owned_by_others.contains(*p))
        .collect();
    // Remove whole items first: an item cannot be found once its key field is gone.
    for path in omitted.iter().filter(|p| is_list_item(p)).chain(omitted.iter().filter(|p| !is_list_item(p))) {
        remove(&mut merged, path);
    }
    let is_same_ownership = owned_before.as_ref() == Some(&applied_fields);
    if is_same_ownership && without_managed_fields(&merged) == without_managed_fields(live) {
        return Ok(live.clone());
    }
    entries.push(Entry { header: write.entry(), fields: applied_fields });
    write_entries(&mut merged, entries);
    Ok(merged)
}

/// Records a create or update. Its manager becomes the sole owner of the changed fields.
pub(crate) fn record_update(old: Option<&Value>, new: &mut Value, write: &FieldManagerWrite) {
    let sub = write.subresource.as_deref();
    let before = old.map_or(Value::Null, |old| managed_part(old, sub));
    let after = managed_part(new, sub);
    let present = fields_of(&after);
    let changed: Fields =
        present.iter().filter(|path| value_at(&before, path) != value_at(&after, path)).cloned().collect();
    let is_removed = |path: &Path| value_at(&before, path).is_some() && !present.contains(path);
    let mut entries = old.map_or_default(read_entries);
    for entry in &mut entries {
        entry.fields.retain(|path| !changed.contains(path) && !is_removed(path));
    }
    if !changed.is_empty() {
        let owned = entries.iter().position(|e| e.belongs_to(write)).map(|at| entries.remove(at).fields);
        let fields = owned.into_iter().flatten().chain(changed).collect();
        entries.push(Entry { header: write.entry(), fields });
    }
    write_entries(new, entries);
}

/// The part of an object that this endpoint accepts, without identifying metadata.
fn managed_part(object: &Value, subresource: Option<&str>) -> Value {
    if subresource == Some("status") {
        return json!({"status": object["status"]});
    }
    let mut part = json!({"metadata": {}, "spec": object["spec"]});
    for field in ["labels", "annotations", "ownerReferences", "finalizers"] {
        copy_field(&object["metadata"], &mut part["metadata"], field);
    }
    part
}

fn is_list_item(path: &Path) -> bool {
    path.last().is_some_and(|step| step == "." || step.starts_with("k:"))
}

/// The paths of an object's leaf fields.
fn fields_of(object: &Value) -> Fields {
    let mut fields = Fields::new();
    collect_leaves(object, "", &mut Vec::new(), &mut fields);
    // An empty or absent top-level section has no owner.
    fields.retain(|path| path.len() > 1);
    fields
}

/// `field` is the name of the field that holds `value`, which determines a list's merge key. It is empty for the root
/// and for list items.
fn collect_leaves(value: &Value, field: &str, path: &mut Path, fields: &mut Fields) {
    match (value, list_merge_key(field)) {
        (Value::Null, _) => {}
        (Value::Object(map), _) if !map.is_empty() => {
            for (key, value) in map {
                path.push(format!("f:{key}"));
                collect_leaves(value, key, path, fields);
                path.pop();
            }
        }
        (Value::Array(items), Some((key, merges_by_field))) => {
            for item in items {
                path.push(format!("k:{}", json!({key: item[key]})));
                if merges_by_field {
                    path.push(".".to_owned());
                    fields.insert(path.clone());
                    path.pop();
                    collect_leaves(item, "", path, fields);
                } else {
                    fields.insert(path.clone());
                }
                path.pop();
            }
        }
        _ => {
            fields.insert(path.clone());
        }
    }
}

fn item_position(items: &[Value], step: &str) -> Option<usize> {
    let key: Map<String, Value> = serde_json::from_str(step.strip_prefix("k:")?).ok()?;
    items.iter().position(|item| key.iter().all(|(name, value)| item.get(name) == Some(value)))
}

/// The value at a path. For a `.` path, null means that the item exists.
fn value_at<'a>(object: &'a Value, path: &[String]) -> Option<&'a Value> {
    static ITEM_EXISTS: Value = Value::Null;
    path.iter().try_fold(object, |value, step| match step.strip_prefix("f:") {
        Some(field) => value.get(field).filter(|v| !v.is_null()),
        None if step == "." => Some(&ITEM_EXISTS),
        None => value.as_array().and_then(|items| items.get(item_position(items, step)?)),
    })
}

/// Removes a field or item, and any parents left empty.
fn remove(object: &mut Value, path: &[String]) {
    let path = if path.last().is_some_and(|step| step == ".") { &path[..path.len() - 1] } else { path };
    let Some((step, rest)) = path.split_first() else { return };
    match object {
        Value::Object(map) => {
            let Some(field) = step.strip_prefix("f:") else { return };
            let Some(value) = map.get_mut(field) else { return };
            if !rest.is_empty() {
                remove(value, rest);
            }
            let empty = value.as_object().is_some_and(Map::is_empty) || value.as_array().is_some_and(Vec::is_empty);
            // Top-level sections are kept even if empty.
            if rest.is_empty() || (empty && !matches!(field, "status" | "spec" | "metadata")) {
                map.remove(field);
            }
        }
        Value::Array(items) => {
            let Some(at) = item_position(items, step) else { return };
            let key: Map<String, Value> = serde_json::from_str(&step[2..]).unwrap_or_default();
            let is_key_field = rest.len() == 1 && key.keys().any(|name| rest[0] == format!("f:{name}"));
            if rest.is_empty() {
                items.remove(at);
            } else if !is_key_field {
                remove(&mut items[at], rest);
            }
        }
        _ => {}
    }
}

/// Merges `applied` into `target`. `field` is as in `collect_leaves`.
fn merge(target: &mut Value, applied: &Value, field: &str) {
    match (applied, list_merge_key(field)) {
        (Value::Null, _) => {}
        (Value::Object(map), _) => {
            if !target.is_object() {
                *target = json!({});
            }
            for (key, value) in map.iter().filter(|(_, value)| !value.is_null()) {
                merge(&mut target[key], value, key);
            }
        }
        (Value::Array(items), Some((key, merges_by_field))) => {
            if !target.is_array() {
                *target = json!([]);
            }
            let Some(list) = target.as_array_mut() else { return };
            for item in items {
                match list.iter_mut().find(|old| old[key] == item[key]) {
                    Some(old) if merges_by_field => merge(old, item, ""),
                    Some(old) => *old = item.clone(),
                    None => list.push(item.clone()),
                }
            }
        }
        _ => *target = applied.clone(),
    }
}

fn conflict(mut conflicts: Vec<(Path, String)>) -> StatusError {
    conflicts.sort();
    let causes: Vec<Cause> = conflicts
        .iter()
        .map(|(path, owner)| Cause {
            reason: "FieldManagerConflict",
            message: format!("conflict with {owner}"),
            field: format_path(path),
        })
        .collect();
    let message = if let [(path, owner)] = conflicts.as_slice() {
        format!("Apply failed with 1 conflict: conflict with {owner}: {}", format_path(path))
    } else {
        let managers: BTreeSet<&String> = conflicts.iter().map(|(_, owner)| owner).collect();
        let mut lines = Vec::new();
        for manager in managers {
            lines.push(format!("conflicts with {manager}:"));
            let owned = conflicts.iter().filter(|(_, owner)| owner == manager);
            lines.extend(owned.map(|(path, _)| format!("- {}", format_path(path))));
        }
        format!("Apply failed with {} conflicts: {}", conflicts.len(), lines.join("\n"))
    };
    StatusError { details: json!({"causes": causes}), ..StatusError::new(409, "Conflict", message) }
}

/// Formats a path: `.status.responders[name="a"].message`.
fn format_path(path: &Path) -> String {
    let step = |step: &String| {
        if let Some(field) = step.strip_prefix("f:") {
            return format!(".{field}");
        }
        let key: Map<String, Value> =
            step.strip_prefix("k:").and_then(|key| serde_json::from_str(key).ok()).unwrap_or_default();
        let parts: Vec<String> = key.iter().map(|(name, value)| format!("{name}={value}")).collect();
        if parts.is_empty() { String::new() } else { format!("[{}]", parts.join(",")) }
    };
    path.iter().map(step).collect()
}

fn without_managed_fields(object: &Value) -> Value {
    let mut object = object.clone();
    remove_field(&mut object["metadata"], "managedFields");
    object
}

fn read_entries(object: &Value) -> Vec<Entry> {
    let entry = |value: &Value| {
        let mut header = value.clone();
        let tree = header.as_object_mut().and_then(|h| h.remove("fieldsV1")).unwrap_or_default();
        let mut fields = Fields::new();
        flatten(&tree, &mut Vec::new(), &mut fields);
        Entry { header, fields }
    };
    items_of(&object["metadata"]["managedFields"]).iter().map(entry).collect()
}

/// Collects the path of each leaf of a `fieldsV1` tree.
fn flatten(tree: &Value, path: &mut Path, fields: &mut Fields) {
    let Some(map) = tree.as_object().filter(|map| !map.is_empty()) else {
        if !path.is_empty() {
            fields.insert(path.clone());
        }
        return;
    };
    for (step, subtree) in map {
        path.push(step.clone());
        flatten(subtree, path, fields);
        path.pop();
    }
}

/// Writes `managedFields`, sorted as a real API server sorts it.
fn write_entries(object: &mut Value, mut entries: Vec<Entry>) {
    entries.retain(|entry| !entry.fields.is_empty());
    let text = |entry: &Entry, field: &str| str_of(&entry.header[field]).to_owned();
    entries.sort_by_key(|e| ["operation", "time", "manager", "subresource"].map(|field| text(e, field)));
    let list: Vec<Value> = entries
        .into_iter()
        .map(|Entry { mut header, fields }| {
            let mut tree = json!({});
            for path in fields {
                // Paths are sorted, so a parent comes before its children and overwrites none of them.
                *path.into_iter().fold(&mut tree, |node, step| &mut node[step]) = json!({});
            }
            header["fieldsV1"] = tree;
            header
        })
        .collect();
    object["metadata"]["managedFields"] = list.into();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply_by(manager: &str) -> FieldManagerWrite {
        let (subresource, api_version) = (Some("status".to_owned()), "lifecycle.k8s.io/v1alpha1".to_owned());
        FieldManagerWrite {
            manager: manager.to_owned(),
            operation: "Apply",
            subresource,
            api_version,
            time: "2026-01-01T00:00:00Z".to_owned(),
        }
    }

    fn status_with_responder(fields: Value) -> Value {
        let mut responder = fields;
        responder["name"] = "a.io/x".into();
        json!({"status": {"responders": [responder]}})
    }

    fn apply_unforced(live: &Value, applied: &Value, manager: &str) -> Result<Value, StatusError> {
        apply(live, applied, &apply_by(manager), false)
    }

    #[test]
    fn omitted_fields_are_removed_unless_another_manager_owns_them() {
        let empty = json!({"metadata": {}, "status": {}});
        let start = status_with_responder(json!({"startTime": "s"}));
        let started = apply_unforced(&empty, &start, "controller").expect("no other owner");
        let report = status_with_responder(json!({"message": "m", "heartbeatTime": "h"}));
        let shared = apply_unforced(&started, &report, "responder").expect("no conflict");
        assert_eq!(shared["status"]["responders"][0]["startTime"], "s");
        let heartbeat = status_with_responder(json!({"heartbeatTime": "h"}));
        let without_message = apply_unforced(&shared, &heartbeat, "responder").expect("no conflict");
        assert_eq!(
            without_message["status"],
            json!({"responders": [{"name": "a.io/x", "startTime": "s", "heartbeatTime": "h"}]})
        );
        let released = apply_unforced(&without_message, &json!({"status": {}}), "controller").expect("no conflict");
        assert_eq!(released["status"], json!({"responders": [{"name": "a.io/x", "heartbeatTime": "h"}]}));
        let unowned = apply_unforced(&released, &json!({"status": {}}), "responder").expect("no conflict");
        assert_eq!(unowned["status"], json!({}));
    }

    #[test]
    fn changing_another_managers_field_conflicts_unless_forced() {
        let empty = json!({"metadata": {}, "status": {}});
        let start = status_with_responder(json!({"startTime": "s"}));
        let started = apply_unforced(&empty, &start, "controller").expect("no other owner");
        apply_unforced(&started, &start, "responder").expect("the same value must not conflict");
        let changed = status_with_responder(json!({"startTime": "t"}));
        let rejected = apply_unforced(&started, &changed, "responder")
            .expect_err("changing another manager's field must conflict");
        let expected = "Apply failed with 1 conflict: conflict with \"controller\" with subresource \"status\": \
            .status.responders[name=\"a.io/x\"].startTime";
        assert_eq!((rejected.code, rejected.message.as_str()), (409, expected));
        let forced = apply(&started, &changed, &apply_by("responder"), true).expect("a forced apply must not conflict");
        assert_eq!(forced["status"]["responders"][0]["startTime"], "t");
    }

    #[test]
    fn an_apply_that_changes_nothing_writes_nothing() {
        let empty = json!({"metadata": {}, "status": {}});
        let report = status_with_responder(json!({"message": "m"}));
        let first = apply_unforced(&empty, &report, "responder").expect("no other owner");
        let later = FieldManagerWrite { time: "2026-01-02T00:00:00Z".to_owned(), ..apply_by("responder") };
        assert_eq!(apply(&first, &report, &later, false), Ok(first));
    }
}
