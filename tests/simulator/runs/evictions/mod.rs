//! Evictions, on their own and as the fallback of a rollout, and their responders. Most use drive mode, in which kapr
//! does the work of the cluster's eviction controllers.

mod api_mode;
mod availability;
#[path = "../../../it/e2e/evict/comparable.rs"]
mod comparable;
mod crashes;
mod drive_mode;
mod fallback;
#[cfg(unix)]
mod respond;
mod timeouts;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kapr::sandbox::{ClusterSnapshot, DenyRule};
use serde_json::{Value, json};

use crate::command_line::text;
use crate::environment::NAMESPACE;
use crate::world::process::{Launch, Output, Process};
use crate::world::{Shop, World};

/// Prints its events.
const EVICT: &str = "evict --yes -o json";

const RESPONDERS: [&str; 2] = ["first.acme.io/x", "second.acme.io/x"];

/// The pod `web-0`, which has no controller, and the first `responders` of [`RESPONDERS`].
fn single_pod(responders: usize) -> World {
    let entries = RESPONDERS.iter().zip([10_001, 10_000]).take(responders);
    let entries: Vec<Value> = entries.map(|(name, priority)| json!({"name": name, "priority": priority})).collect();
    World::new().object(bare_pod("web-0")).with(&json!({"spec": {"evictionResponders": entries}}))
}

fn bare_pod(name: &str) -> Value {
    let spec = json!({"terminationGracePeriodSeconds": 1, "containers": [{"name": "app", "image": "x"}]});
    object("v1", "Pod", name, &spec)
}

/// The budget `web`, with these fields in its spec.
fn budget(mut spec: Value) -> Value {
    spec["selector"] = json!({"matchLabels": {"app": "web"}});
    object("policy/v1", "PodDisruptionBudget", "web", &spec)
}

fn object(api_version: &str, kind: &str, name: &str, spec: &Value) -> Value {
    let metadata = json!({"name": name, "namespace": NAMESPACE, "labels": {"app": "web"}});
    json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec})
}

/// Creates the request `other` for the pod `web-0`, as another requester.
async fn request_eviction(shop: &Shop) {
    let target = json!({"pod": {"name": "web-0", "uid": shop.get("pods", "web-0")["metadata"]["uid"]}});
    let spec = json!({"target": target, "requester": "test.example.com/other", "intent": "Eviction"});
    shop.sandbox.apply(object("lifecycle.k8s.io/v1alpha1", "EvictionRequest", "other", &spec)).await.unwrap();
}

/// Starts a command that loses a permission once its preflight has passed.
fn spawn_and_revoke(shop: &Shop, line: &str, rule: DenyRule) -> Process {
    let sandbox = shop.sandbox.clone();
    let revoke = move |event: &Value| {
        if event["kind"] == "Started" {
            sandbox.deny(vec![rule.clone()]);
        }
    };
    Launch { on_event: Some(Arc::new(revoke)), ..shop.launch() }.spawn(line)
}

/// The requests that the server has answered with one of these statuses.
fn rejections(shop: &Shop, statuses: &[u16]) -> Vec<String> {
    let rejected = shop.sandbox.requests().into_iter().filter(|request| statuses.contains(&request.status));
    rejected.map(|request| format!("{} {} {}", request.status, request.method, request.path)).collect()
}

/// Conflicts (409) are expected in drive mode.
#[track_caller]
fn assert_no_invalid_request(shop: &Shop) {
    assert_eq!(rejections(shop, &[400, 403, 422]), [""; 0]);
}

fn notices(output: &Output) -> Vec<String> {
    output.events_of("Notice").iter().map(|notice| text(&notice["message"]).to_owned()).collect()
}

/// The lowest number of ready pods of `web` from now on.
fn track_min_ready_pods(shop: &Shop) -> Arc<AtomicUsize> {
    let minimum = Arc::new(AtomicUsize::new(usize::MAX));
    let shared = Arc::clone(&minimum);
    // The condition never holds, so `wait_until` keeps calling it.
    let record = move |view: &ClusterSnapshot| {
        shared.fetch_min(view.ready_pods(NAMESPACE, "web"), Ordering::Relaxed);
        false
    };

    let sandbox = shop.sandbox.clone();
    tokio::spawn(async move { sandbox.wait_until(Duration::from_hours(24), record).await });
    minimum
}
