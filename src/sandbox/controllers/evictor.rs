//! The Kubernetes 1.38 imperative evictor: calls the eviction subresource, retries while a PDB blocks it, and reports
//! its status.

use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};

use super::eviction_request::{EvictionTargetState, apply};
use crate::sandbox::apiserver::handlers::eviction;
use crate::sandbox::apiserver::registry::{EVICTIONS, PODS};
use crate::sandbox::apiserver::request::ApiRequest;
use crate::sandbox::apiserver::route::Target;
use crate::sandbox::clock::Clock;
use crate::sandbox::kubelet::Timer;
use crate::sandbox::state::{SandboxState, Work, is_deleting};
use crate::sandbox::validation::lifecycle::EVICTOR;

const MANAGER: &str = "imperative-eviction-responder-controller";
const BACKOFF_INITIAL: Duration = Duration::from_secs(5);
const BACKOFF_MAX: Duration = Duration::from_mins(10);
const HEARTBEAT_INTERVAL: Duration = Duration::from_mins(3);

/// Runs one step if the evictor is the active responder.
pub(super) fn sync(state: &mut SandboxState, target_state: &EvictionTargetState, eviction: &Value) {
    let name = eviction["metadata"]["name"].as_str().unwrap_or_default();
    let Some(eviction) = state.get(&EVICTIONS, &(target_state.key.0.clone(), name.to_owned())) else { return };
    let own_entry = |list: &str| -> Option<Value> {
        eviction["status"][list].as_array()?.iter().find(|entry| entry["name"] == EVICTOR.0).cloned()
    };
    let (Some(target), Some(mut report)) = (own_entry("targetResponders"), own_entry("responders")) else { return };
    if target["state"] != "Active" || !report["completionTime"].is_null() {
        return;
    }
    let now = Value::from(state.clock.stamp());
    let old_message = report["message"].as_str().unwrap_or_default().to_owned();
    let pod = &target_state.name;
    let message = match &target_state.pod {
        _ if target_state.has_ended() => {
            report["completionTime"] = now.clone();
            report["expectedCompletionTime"] = now.clone();
            format!("{pod:?} pod has been deleted and fully terminated")
        }
        Some(live) if is_deleting(live) => {
            report["expectedCompletionTime"] = live["metadata"]["deletionTimestamp"].clone();
            format!("{pod:?} pod has been marked for deletion and is being terminated gracefully")
        }
        _ => match attempt(state, target_state, &old_message) {
            Some(message) => message,
            None => old_message.clone(),
        },
    };
    let heartbeat = report["heartbeatTime"].as_str().and_then(|at| at.parse::<jiff::Timestamp>().ok());
    let is_heartbeat_due = heartbeat.is_none_or(|heartbeat| state.clock.wall() >= heartbeat + HEARTBEAT_INTERVAL);
    if message == old_message && !is_heartbeat_due {
        return;
    }
    report["heartbeatTime"] = now;
    report["message"] = message.into();
    state.after(HEARTBEAT_INTERVAL, Timer::Queue(Work::Eviction(target_state.key.clone())));
    let body = json!({"metadata": {"uid": eviction["metadata"]["uid"]}, "status": {"responders": [report]}});
    apply(state, MANAGER, &EVICTIONS, Some("status"), (&target_state.key.0, name), body);
}

/// Attempts the eviction once the backoff has expired, and returns the status message.
fn attempt(state: &mut SandboxState, target_state: &EvictionTargetState, old_message: &str) -> Option<String> {
    let count = old_message.split_once("(attempts=").and_then(|(_, rest)| rest.split(')').next()?.parse::<u32>().ok());
    let attempts = count.unwrap_or(0);
    if let (Some(last_attempt), 1..) = (state.last_evict_attempt.get(&target_state.key.1), attempts) {
        let backoff = BACKOFF_INITIAL.saturating_mul(1 << (attempts - 1).min(10)).min(BACKOFF_MAX);
        if last_attempt.elapsed() < backoff {
            return None;
        }
    }
    let name = &target_state.name;
    let body = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name, "namespace": target_state.key.0},
        "deleteOptions": {"preconditions": {"uid": target_state.key.1}}});
    let target = Target {
        kind: &PODS,
        namespace: Some(target_state.key.0.clone()),
        name: Some(name.clone()),
        sub: Some("eviction".to_owned()),
    };
    let req = ApiRequest {
        method: http::Method::POST,
        target,
        query: std::collections::BTreeMap::new(),
        content_type: "application/json".to_owned(),
        accept: String::new(),
        agent: MANAGER.to_owned(),
        body: Bytes::from(body.to_string()),
    };
    state.last_evict_attempt.insert(target_state.key.1.clone(), Clock::instant());
    Some(match eviction::evict(state, &req) {
        Ok(_) => format!(
            "{name:?} pod has been marked for deletion via the /eviction subresource and will be terminated gracefully"
        ),
        Err(failure) => {
            let backoff = BACKOFF_INITIAL.saturating_mul(1 << attempts.min(10)).min(BACKOFF_MAX);
            state.after(backoff, Timer::Queue(Work::Eviction(target_state.key.clone())));
            let reason = &failure.message;
            format!("{name:?} pod deletion via the /eviction subresource failed (attempts={}): {reason}", attempts + 1)
        }
    })
}
