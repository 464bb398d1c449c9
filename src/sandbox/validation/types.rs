//! Type checks of written objects. The sandbox has no schemas, so it checks only the fields that it modifies:
//! assigning to a key of a JSON value that is not an object would panic.

use serde_json::Value;

use crate::sandbox::object::items_of;

/// Checks that a body and its known fields are objects, lists of objects, or null.
pub(crate) fn check(body: &Value) -> Result<(), String> {
    check_object(body, "body")
}

/// Checks `value` recursively. `field` is its key in the parent, or the key of its list, and selects the children to
/// check.
fn check_object(value: &Value, field: &str) -> Result<(), String> {
    if value.is_null() {
        return Ok(());
    }
    if !value.is_object() {
        return Err(format!("json: cannot unmarshal {value} into {field}"));
    }
    let object_fields: &[&str] = match field {
        "body" | "template" => &["metadata", "spec", "status"],
        "metadata" => &["labels", "annotations"],
        "spec" => &["template", "selector", "strategy", "updateStrategy", "resources"],
        "selector" => &["matchLabels"],
        "strategy" | "updateStrategy" => &["rollingUpdate"],
        "containers" | "initContainers" => &["resources"],
        "resources" => &["requests", "limits"],
        _ => &[],
    };
    if field == "spec" {
        for list in ["containers", "initContainers"] {
            items_of(&value[list]).iter().try_for_each(|container| check_object(container, list))?;
        }
    }
    object_fields.iter().try_for_each(|child| check_object(&value[child], child))
}
