//! Makes the objects of two evictions comparable. The simulator's tests use this file too.

use serde_json::{Value, json};

/// kapr's field managers and their controller equivalents.
const MANAGERS: [(&str, &str); 2] = [
    ("kapr-evictionrequest-controller", "evictionrequest-controller"),
    ("kapr-imperative-evictor", "imperative-eviction-responder-controller"),
];

/// Normalizes an object for comparison: removes UIDs, versions, timestamps and timing-dependent text, and gives
/// kapr's field managers the names of the controllers.
pub fn comparable(object: &Value) -> Value {
    let mut object = object.clone();
    let metadata = object["metadata"].as_object_mut().unwrap();
    for key in ["uid", "resourceVersion", "creationTimestamp", "namespace", "annotations"] {
        metadata.remove(key);
    }
    if let Some(fields) = object["metadata"]["managedFields"].as_array_mut() {
        for entry in fields.iter_mut() {
            entry["time"] = json!("");
            let manager = MANAGERS.iter().find(|(kapr_manager, _)| entry["manager"] == *kapr_manager);
            if let Some((_, cluster_manager)) = manager {
                entry["manager"] = json!(cluster_manager);
            }
        }
        fields.sort_by_key(|entry| format!("{}{}", entry["manager"], entry["subresource"]));
    }
    // Requests created in the same second are ordered by name, which varies between runs.
    if let Some(requesters) = object["status"]["requesters"].as_array_mut() {
        requesters.sort_by_key(|requester| requester["name"].to_string());
    }
    normalize(&mut object);
    object
}

/// Pairs of timing-dependent text and its replacement. The text depends on whether the pod's terminal phase was seen
/// before its deletion, and on whether the evictor's first message was read before the second was written.
const TIMING_DEPENDENT_TEXT: [(&str, &str); 4] = [
    ("PodDeleted", "PodTerminal"),
    ("Target pod has been deleted.", "Pod has reached terminal state."),
    (" (pod phase=\"Failed\")", ""),
    (" via the /eviction subresource", ""),
];

fn normalize(value: &mut Value) {
    match value {
        Value::Object(map) => {
            // In `managedFields`, the key of an owner reference contains its UID.
            let keys = map.keys().filter(|key| key.starts_with("k:{\"uid\"")).cloned().collect::<Vec<_>>();
            for key in keys {
                let fields = map.remove(&key).unwrap();
                map.insert("k:uid".to_owned(), fields);
            }
            for (key, value) in map.iter_mut() {
                if key == "uid" {
                    *value = json!("");
                }
                normalize(value);
            }
        }
        Value::Array(list) => list.iter_mut().for_each(normalize),
        Value::String(text) => {
            if text.parse::<jiff::Timestamp>().is_ok() {
                *text = "a time".to_owned();
            }
            for (variant, canonical) in TIMING_DEPENDENT_TEXT {
                *text = text.replace(variant, canonical);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
