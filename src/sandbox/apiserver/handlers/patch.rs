//! Patch formats: strategic merge patch, JSON merge patch and JSON patch.

use serde_json::{Map, Value};

use crate::sandbox::apiserver::error::{Cause, StatusError};
use crate::sandbox::validation::types;

/// A list's strategic merge key; `None` if the list is replaced.
fn merge_key(parent: &str, field: &str) -> Option<&'static str> {
    Some(match (parent, field) {
        (_, "containers" | "initContainers" | "ephemeralContainers" | "volumes" | "env" | "imagePullSecrets") => "name",
        ("containers" | "initContainers", "ports") => "containerPort",
        ("spec", "ports") => "port",
        (_, "volumeMounts") => "mountPath",
        (_, "volumeDevices") => "devicePath",
        (_, "conditions" | "addresses") => "type",
        (_, "ownerReferences") => "uid",
        (_, "hostAliases") => "ip",
        (_, "taints") => "key",
        (_, "topologySpreadConstraints") => "topologyKey",
        _ => return None,
    })
}

/// Applies a patch according to its content type.
pub(crate) fn apply(content_type: &str, object: &Value, body: &[u8]) -> Result<Value, StatusError> {
    let invalid = |_| StatusError::bad_request("invalid JSON patch");
    let mut result = object.clone();
    match content_type {
        "application/strategic-merge-patch+json" => {
            strategic_merge(&mut result, Value::Object(serde_json::from_slice(body).map_err(invalid)?), "");
        }
        "application/merge-patch+json" => {
            json_patch::merge(&mut result, &serde_json::from_slice(body).map_err(invalid)?);
        }
        "application/json-patch+json" => apply_json_patch(&mut result, serde_json::from_slice(body).map_err(invalid)?)?,
        _ => {
            let rejected = StatusError::new(415, "UnsupportedMediaType", "415: Unsupported Media Type");
            return Err(StatusError { details: serde_json::json!({}), ..rejected });
        }
    }
    types::check(&result).map_err(|reason| {
        // The error is about the patch, so it names no group, kind or object.
        StatusError::invalid("", "", "", &[Cause::invalid("patch", &String::from_utf8_lossy(body), &reason)])
    })?;
    Ok(result)
}

/// The value's map. A value that is not an object is first replaced with an empty one.
fn ensure_map(value: &mut Value) -> &mut Map<String, Value> {
    if !value.is_object() {
        *value = Value::Object(Map::new());
    }
    value.as_object_mut().expect("the value was just set to an object")
}

/// Like a JSON merge, but lists with a merge key are merged item by item. `parent` is the name of the field that holds
/// `target`, or empty for the root.
pub(crate) fn strategic_merge(target: &mut Value, patch: Value, parent: &str) {
    let Value::Object(mut patch) = patch else {
        *target = patch;
        return;
    };
    if patch.remove("$patch").as_ref().and_then(Value::as_str) == Some("replace") {
        *target = Value::Object(patch);
        return;
    }
    if let Some(Value::Array(retained)) = patch.remove("$retainKeys") {
        ensure_map(target).retain(|key, _| retained.iter().any(|k| k == key));
    }
    let map = ensure_map(target);
    for (key, value) in patch {
        if let Some(field) = key.strip_prefix("$deleteFromPrimitiveList/") {
            delete_primitives(map.get_mut(field), &value);
        } else if key.starts_with("$setElementOrder/") {
            // Element order does not affect the sandbox.
        } else if value.is_null() {
            map.remove(&key);
        } else if let Value::Array(items) = value {
            let list = map.entry(key.clone()).or_insert_with(|| Value::Array(Vec::new()));
            merge_list(list, items, parent, &key);
        } else {
            strategic_merge(map.entry(key.clone()).or_insert(Value::Null), value, &key);
        }
    }
}

fn delete_primitives(list: Option<&mut Value>, deleted: &Value) {
    if let (Some(Value::Array(list)), Value::Array(deleted)) = (list, deleted) {
        list.retain(|item| !deleted.contains(item));
    }
}

fn merge_list(list: &mut Value, items: Vec<Value>, parent: &str, field: &str) {
    // The only list of primitives that is merged.
    if field == "finalizers" {
        let Value::Array(old) = list else { return };
        for item in items {
            if !old.contains(&item) {
                old.push(item);
            }
        }
        return;
    }
    let (Some(key), Value::Array(old)) = (merge_key(parent, field), &mut *list) else {
        *list = Value::Array(items);
        return;
    };
    if items.iter().any(|i| i["$patch"] == "replace") {
        *old = items.into_iter().filter(|i| i.get("$patch").is_none()).collect();
        return;
    }
    let patch_order: Vec<Value> =
        items.iter().filter(|i| i.get("$patch").is_none()).filter_map(|i| i.get(key).cloned()).collect();
    let original_order: Vec<Value> = old.iter().filter_map(|o| o.get(key).cloned()).collect();
    for item in items {
        merge_item(old, item, key, field);
    }
    reorder(old, key, &patch_order, &original_order);
}

fn merge_item(list: &mut Vec<Value>, item: Value, key: &str, field: &str) {
    let at = list.iter().position(|o| o.get(key).is_some() && o.get(key) == item.get(key));
    let deletes = item["$patch"] == "delete";
    match (at, deletes) {
        (Some(at), true) => {
            list.remove(at);
        }
        (None, true) => {}
        (Some(at), false) => strategic_merge(&mut list[at], item, field),
        (None, false) => {
            let mut fresh = Value::Null;
            strategic_merge(&mut fresh, item, field);
            list.push(fresh);
        }
    }
}

/// Orders a merged list as a real server does. Patched items follow the patch's order and the others keep their order.
/// The two groups are interleaved by original position, with new items first. A patch that lists two containers in
/// reverse therefore reorders them.
fn reorder(list: &mut Vec<Value>, key: &str, patch_order: &[Value], original_order: &[Value]) {
    let position = |order: &[Value], item: &Value| order.iter().position(|k| Some(k) == item.get(key));
    let (mut patched, others): (Vec<Value>, Vec<Value>) =
        std::mem::take(list).into_iter().partition(|item| position(patch_order, item).is_some());
    patched.sort_by_key(|item| position(patch_order, item));
    let (mut patched, mut others) = (patched.into_iter().peekable(), others.into_iter().peekable());
    while let Some(item) = patched.peek() {
        let is_patched_next =
            others.peek().is_none_or(|other| match (position(original_order, item), position(original_order, other)) {
                (Some(a), Some(b)) => a < b,
                _ => true,
            });
        list.extend(if is_patched_next { patched.next() } else { others.next() });
    }
    list.extend(others);
}

/// Applies an RFC 6902 patch. After an error, `object` is partly patched and must be discarded.
fn apply_json_patch(object: &mut Value, operations: Vec<Value>) -> Result<(), StatusError> {
    for operation in operations {
        let applied = match serde_json::from_value(operation) {
            // Unlike the RFC, the API server lets a test for null pass on a missing path. Acquiring a free lease
            // relies on that.
            Ok(json_patch::PatchOperation::Test(test)) => {
                (object.pointer(test.path.as_str()).unwrap_or(&Value::Null) == &test.value).then_some(())
            }
            Ok(operation) => json_patch::patch(object, &[operation]).ok(),
            Err(_) => None,
        };
        applied.ok_or_else(|| {
            let message = "the server rejected our request due to an error in our request";
            StatusError { details: serde_json::json!({}), ..StatusError::new(422, "Invalid", message) }
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod() -> Value {
        json!({"spec": {"containers": [
            {"name": "a", "resources": {"requests": {"cpu": "1", "memory": "1Gi"}}}, {"name": "b"}]}})
    }

    fn patched(content_type: &str, patch: &Value) -> Result<Value, StatusError> {
        apply(&format!("application/{content_type}"), &pod(), patch.to_string().as_bytes())
    }

    #[test]
    fn strategic_merge_joins_containers_by_name() {
        let patch =
            json!({"spec": {"containers": [{"name": "a", "resources": {"requests": {"cpu": "2", "memory": null}}}]}});
        let result = patched("strategic-merge-patch+json", &patch).expect("the patch applies");
        assert_eq!(
            result["spec"]["containers"],
            json!([{"name": "a", "resources": {"requests": {"cpu": "2"}}}, {"name": "b"}])
        );
    }

    #[test]
    fn strategic_merge_orders_as_the_patch_does() {
        let names = |patch: Value| -> Vec<String> {
            let result = patched("strategic-merge-patch+json", &json!({"spec": {"containers": patch}}))
                .expect("the patch applies");
            let list = result["spec"]["containers"].as_array().cloned().unwrap_or_default();
            list.iter().filter_map(|c| c["name"].as_str().map(str::to_owned)).collect()
        };
        assert_eq!(names(json!([{"name": "b", "x": 1}])), ["a", "b"]);
        assert_eq!(names(json!([{"name": "b"}, {"name": "a"}])), ["b", "a"]);
        assert_eq!(names(json!([{"name": "new"}])), ["new", "a", "b"]);
    }

    #[test]
    fn strategic_merge_deletes_items_and_ignores_element_order() {
        let patch = json!({"spec": {"$setElementOrder/containers": [{"name": "b"}],
            "containers": [{"name": "a", "$patch": "delete"}]}});
        let result = patched("strategic-merge-patch+json", &patch).expect("the patch applies");
        assert_eq!(result, json!({"spec": {"containers": [{"name": "b"}]}}));
    }

    #[test]
    fn json_merge_replaces_lists() {
        let result =
            patched("merge-patch+json", &json!({"spec": {"containers": []}, "x": 1})).expect("the patch applies");
        assert_eq!(result, json!({"spec": {"containers": []}, "x": 1}));
    }

    #[test]
    fn json_patch_applies_unless_a_test_fails_or_it_is_malformed() {
        let path = "/spec/containers/0/resources/requests/cpu";
        let good = json!([{"op": "test", "path": path, "value": "1"}, {"op": "replace", "path": path, "value": "3"}]);
        let result = patched("json-patch+json", &good).expect("the patch applies");
        assert_eq!(result.pointer(path), Some(&json!("3")));
        let failing = json!([{"op": "test", "path": path, "value": "9"}]);
        assert_eq!(patched("json-patch+json", &failing).map_err(|f| f.code), Err(422));
        assert_eq!(patched("json-patch+json", &json!({})).map_err(|f| f.code), Err(400));
    }

    #[test]
    fn unknown_content_types_and_invalid_json_are_rejected() {
        assert_eq!(apply("text/plain", &pod(), b"{}").map_err(|f| f.code), Err(415));
        let message = apply("application/strategic-merge-patch+json", &pod(), b"{bad").map_err(|f| f.message);
        assert_eq!(message, Err("invalid JSON patch".to_owned()));
    }
}
