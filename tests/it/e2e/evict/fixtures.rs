//! Eviction test helpers: pods with responders, responder reports through kubectl, and object normalization.

use serde_json::{Value, json};

use crate::e2e::workloads::container;
use crate::e2e::{TestNamespace, wait_for};

// Responder names.
pub const RESPONDER_A: &str = "a.example.com/x";
pub const RESPONDER_B: &str = "b.example.com/x";

/// A bare pod that terminates quickly. Its responders are activated in the given order.
pub fn pod(name: &str, responders: &[&str]) -> Value {
    let responder = |(index, name): (usize, &&str)| json!({"name": name, "priority": 9000 - index});
    let responders = responders.iter().enumerate().map(responder);
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": {
            "terminationGracePeriodSeconds": 1,
            "automountServiceAccountToken": false,
            "evictionResponders": responders.collect::<Vec<_>>(),
            "containers": [container("app")],
        },
    })
}

impl TestNamespace {
    /// Starts the pod and returns its UID.
    pub fn start_pod(&self, manifest: &Value) -> String {
        self.start(manifest, 1)[0].uid.clone()
    }

    /// The Evictions of the namespace.
    pub fn evictions(&self) -> Vec<Value> {
        self.get(&["evictions", "--show-managed-fields"])["items"].as_array().unwrap().clone()
    }

    /// The `EvictionRequest` objects of the namespace.
    pub fn eviction_requests(&self) -> Vec<Value> {
        self.get(&["evictionrequests", "--show-managed-fields"])["items"].as_array().unwrap().clone()
    }

    /// Adds a second request, which keeps the Eviction from being garbage collected when kapr finishes.
    pub fn add_second_requester(&self, pod: &str, uid: &str) {
        let target = json!({"pod": {"name": pod, "uid": uid}});
        self.apply(&json!({
            "apiVersion": "lifecycle.k8s.io/v1alpha1",
            "kind": "EvictionRequest",
            "metadata": {"name": format!("second-{pod}")},
            "spec": {"target": target, "requester": "test.example.com/second", "intent": "Eviction"},
        }));
    }

    /// Waits until a responder is active, then reports its completion.
    pub fn complete_responder(&self, responder: &str) {
        let eviction = wait_for(&format!("{responder} to be active"), || {
            self.evictions().into_iter().find(|eviction| {
                let responders = eviction["status"]["targetResponders"].as_array().cloned().unwrap_or_default();
                responders.iter().any(|entry| entry["name"] == responder && entry["state"] == "Active")
            })
        });
        let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        let entry = json!({"name": responder, "heartbeatTime": now, "completionTime": now, "message": "moved away"});
        let body = json!({
            "apiVersion": "lifecycle.k8s.io/v1alpha1",
            "kind": "Eviction",
            "metadata": {"name": eviction["metadata"]["name"], "uid": eviction["metadata"]["uid"]},
            "status": {"responders": [entry]},
        });
        let manager = format!("--field-manager={}", responder.split('.').next().unwrap());
        let apply = ["apply", "--server-side", "--subresource=status", &manager, "-f", "-"];
        self.try_kubectl(&apply, &body.to_string()).unwrap();
    }
}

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
