//! Field accessors and state predicates for objects stored as JSON. A missing string, list or map reads as empty, like
//! a zero value in Go.

use jiff::Timestamp;
use serde_json::Value;

use super::apiserver::storage::Key;

pub(super) fn str_of(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn items_of(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn entries_of(map: &Value) -> impl Iterator<Item = (&String, &Value)> {
    map.as_object().into_iter().flatten()
}

pub(super) fn time_of(value: &Value) -> Option<Timestamp> {
    value.as_str()?.parse().ok()
}

pub(super) fn remove_field(map: &mut Value, field: &str) {
    if let Some(map) = map.as_object_mut() {
        map.remove(field);
    }
}

/// Copies a field, or removes it from `to` if `from` lacks it.
pub(super) fn copy_field(from: &Value, to: &mut Value, field: &str) {
    match from.get(field) {
        Some(value) => to[field] = value.clone(),
        None => remove_field(to, field),
    }
}

pub(super) fn name_of(object: &Value) -> &str {
    str_of(&object["metadata"]["name"])
}

pub(super) fn namespace_of(object: &Value) -> &str {
    str_of(&object["metadata"]["namespace"])
}

pub(super) fn uid_of(object: &Value) -> &str {
    str_of(&object["metadata"]["uid"])
}

pub(super) fn generation_of(object: &Value) -> i64 {
    object["metadata"]["generation"].as_i64().unwrap_or(1)
}

pub(super) fn key_of(object: &Value) -> Key {
    Key::new(namespace_of(object), name_of(object))
}

/// The owner reference of the controller.
pub(super) fn controller_of(object: &Value) -> Option<&Value> {
    items_of(&object["metadata"]["ownerReferences"]).iter().find(|owner| owner["controller"] == true)
}

pub(super) fn is_deleting(object: &Value) -> bool {
    object["metadata"].get("deletionTimestamp").is_some()
}

pub(super) fn has_finalizers(object: &Value) -> bool {
    !items_of(&object["metadata"]["finalizers"]).is_empty()
}

pub(super) fn find_condition<'a>(object: &'a Value, condition_type: &str) -> Option<&'a Value> {
    items_of(&object["status"]["conditions"]).iter().find(|condition| condition["type"] == condition_type)
}

pub(super) fn is_condition_true(object: &Value, condition_type: &str) -> bool {
    find_condition(object, condition_type).is_some_and(|condition| condition["status"] == "True")
}

/// The `lastTransitionTime` of a condition that is set to `status`: the stored one if the status is unchanged.
pub(super) fn transition_time(object: &Value, condition_type: &str, status: &str, now: &str) -> Value {
    let unchanged = find_condition(object, condition_type).filter(|condition| condition["status"] == status);
    unchanged.map_or_else(|| now.into(), |condition| condition["lastTransitionTime"].clone())
}

pub(super) fn is_ready(pod_or_node: &Value) -> bool {
    is_condition_true(pod_or_node, "Ready")
}

pub(super) fn is_terminated(pod: &Value) -> bool {
    matches!(str_of(&pod["status"]["phase"]), "Failed" | "Succeeded")
}

/// Whether a pod is neither terminating nor terminated.
pub(super) fn is_alive(pod: &Value) -> bool {
    !is_terminated(pod) && !is_deleting(pod)
}

/// Whether a pod is alive and ready.
pub(super) fn is_healthy(pod: &Value) -> bool {
    is_alive(pod) && is_ready(pod)
}
