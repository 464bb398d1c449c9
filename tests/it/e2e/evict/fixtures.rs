//! Eviction test helpers: pods with responders, and responder reports through kubectl.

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
