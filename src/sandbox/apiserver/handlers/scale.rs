//! The `scale` subresource.

use serde_json::{Value, json};

use crate::sandbox::object::str_of;

/// The Scale of a workload.
pub(crate) fn of(object: &Value) -> Value {
    let meta = &object["metadata"];
    let labels = object["spec"]["selector"]["matchLabels"].as_object();
    let selector: Vec<String> = labels.into_iter().flatten().map(|(k, v)| format!("{k}={}", str_of(v))).collect();
    json!({
        "kind": "Scale", "apiVersion": "autoscaling/v1",
        "metadata": {"name": meta["name"], "namespace": meta["namespace"], "uid": meta["uid"],
            "resourceVersion": meta["resourceVersion"], "creationTimestamp": meta["creationTimestamp"]},
        "spec": {"replicas": object["spec"]["replicas"]},
        "status": {"replicas": object["status"].get("replicas").cloned().unwrap_or_else(|| 0.into()),
            "selector": selector.join(",")},
    })
}

/// The workload with a Scale's replicas and resourceVersion applied.
pub(crate) fn applied(object: &Value, scale: &Value) -> Value {
    let mut object = object.clone();
    object["spec"]["replicas"] = scale["spec"].get("replicas").cloned().unwrap_or_else(|| 0.into());
    if let Some(version) = scale["metadata"].get("resourceVersion") {
        object["metadata"]["resourceVersion"] = version.clone();
    }
    object
}
