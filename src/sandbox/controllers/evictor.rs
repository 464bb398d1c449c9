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
const HEARTBEAT: Duration = Duration::from_mins(3);

/// Runs one step if the evictor is the active responder.
pub(super) fn sync(state: &mut SandboxState, target_state: &EvictionTargetState, eviction: &Value) {
    let name = eviction["metadata"]["name"].as_str().unwrap_or_default();
    let Some(eviction) = state.get(&EVICTIONS, &(target_state.key.0.clone(), name.to_owned())) else { return };
    let of = |list: &str| -> Option<Value> {
        eviction["status"][list].as_array()?.iter().find(|entry| entry["name"] == EVICTOR.0).cloned()
    };
    let (Some(target), Some(mut report)) = (of("targetResponders"), of("responders")) else { return };
    if target["state"] != "Active" || !report["completionTime"].is_null() {
        return;
    }
    let now = Value::from(state.clock.stamp());
    let before = report["message"].as_str().unwrap_or_default().to_owned();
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
        _ => match attempt(state, target_state, &before) {
            Some(message) => message,
            None => before.clone(),
        },
    };
    let heartbeat = report["heartbeatTime"].as_str().and_then(|at| at.parse::<jiff::Timestamp>().ok());
    let is_silent = heartbeat.is_none_or(|heartbeat| state.clock.wall() >= heartbeat + HEARTBEAT);
    if message == before && !is_silent {
        return;
    }
    report["heartbeatTime"] = now;
    report["message"] = message.into();
    state.after(HEARTBEAT, Timer::Queue(Work::Eviction(target_state.key.clone())));
    let body = json!({"metadata": {"uid": eviction["metadata"]["uid"]}, "status": {"responders": [report]}});
    apply(state, MANAGER, &EVICTIONS, Some("status"), (&target_state.key.0, name), body);
}

/// Attempts the eviction once the backoff has expired, and returns the status message.
fn attempt(state: &mut SandboxState, target_state: &EvictionTargetState, before: &str) -> Option<String> {
    let count = before.split_once("(attempts=").and_then(|(_, rest)| rest.split(')').next()?.parse::<u32>().ok());
    let tries = count.unwrap_or(0);
    if let (Some(tried), 1..) = (state.last_evict_attempt.get(&target_state.key.1), tries) {
        let rest = BACKOFF_INITIAL.saturating_mul(1 << (tries - 1).min(10)).min(BACKOFF_MAX);
        if tried.elapsed() < rest {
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
            let rest = BACKOFF_INITIAL.saturating_mul(1 << tries.min(10)).min(BACKOFF_MAX);
            state.after(rest, Timer::Queue(Work::Eviction(target_state.key.clone())));
            let reason = &failure.message;
            format!("{name:?} pod deletion via the /eviction subresource failed (attempts={}): {reason}", tries + 1)
        }
    })
}
