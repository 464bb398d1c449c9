//! The Kubernetes 1.38 imperative evictor: calls the eviction subresource, retries while a PDB blocks it, and reports
//! its status.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::eviction_request::{EvictionTarget, apply_status};
use crate::sandbox::apiserver::handlers::{deletes, eviction};
use crate::sandbox::apiserver::registry::EVICTIONS;
use crate::sandbox::object::{is_deleting, key_of, str_of, time_of};
use crate::sandbox::state::SandboxState;
use crate::sandbox::validation::lifecycle::EVICTOR_NAME;

const MANAGER: &str = "imperative-eviction-responder-controller";
const BACKOFF_INITIAL: Duration = Duration::from_secs(5);
const BACKOFF_MAX: Duration = Duration::from_mins(10);
const HEARTBEAT_INTERVAL: Duration = Duration::from_mins(3);

/// Runs one step if the evictor is the active responder.
pub(super) fn sync(state: &mut SandboxState, target_state: &EvictionTarget, eviction: &Value) {
    let Some(eviction) = state.get(&EVICTIONS, &key_of(eviction)) else { return };
    let own_entry = |list: &str| -> Option<Value> {
        eviction["status"][list].as_array()?.iter().find(|entry| entry["name"] == EVICTOR_NAME).cloned()
    };
    let (Some(responder), Some(mut report)) = (own_entry("targetResponders"), own_entry("responders")) else { return };
    if responder["state"] != "Active" || !report["completionTime"].is_null() {
        return;
    }
    let now = Value::from(state.clock.timestamp());
    let old_message = str_of(&report["message"]).to_owned();
    let name = &target_state.key.name;
    let message = match &target_state.pod {
        _ if target_state.has_ended() => {
            report["completionTime"] = now.clone();
            report["expectedCompletionTime"] = now.clone();
            format!("{name:?} pod has been deleted and fully terminated")
        }
        Some(pod) if is_deleting(pod) => {
            report["expectedCompletionTime"] = pod["metadata"]["deletionTimestamp"].clone();
            format!("{name:?} pod has been marked for deletion and is being terminated gracefully")
        }
        _ => attempt(state, target_state, &old_message).unwrap_or_else(|| old_message.clone()),
    };
    let heartbeat = time_of(&report["heartbeatTime"]);
    let is_heartbeat_due = heartbeat.is_none_or(|heartbeat| state.clock.wall() >= heartbeat + HEARTBEAT_INTERVAL);
    if message == old_message && !is_heartbeat_due {
        return;
    }
    report["heartbeatTime"] = now;
    report["message"] = message.into();
    target_state.requeue_after(state, HEARTBEAT_INTERVAL);
    apply_status(state, MANAGER, &EVICTIONS, &eviction, &json!({"responders": [report]}));
}

/// Attempts the eviction and returns the status message, or `None` during the backoff. The number of failed attempts
/// is stored only in that message.
fn attempt(state: &mut SandboxState, target_state: &EvictionTarget, old_message: &str) -> Option<String> {
    let count = old_message.split_once("(attempts=").and_then(|(_, rest)| rest.split(')').next()?.parse::<u32>().ok());
    let attempts = count.unwrap_or(0);
    let last_attempt = state.last_evict_attempt.get(&target_state.uid);
    if attempts > 0 && last_attempt.is_some_and(|at| at.elapsed() < backoff(attempts)) {
        return None;
    }
    let name = &target_state.key.name;
    let options = deletes::Options { required_uid: Some(target_state.uid.clone()), ..Default::default() };
    state.last_evict_attempt.insert(target_state.uid.clone(), Instant::now());
    Some(match eviction::evict(state, &target_state.key, &options) {
        Ok(()) => format!(
            "{name:?} pod has been marked for deletion via the /eviction subresource and will be terminated gracefully"
        ),
        Err(error) => {
            target_state.requeue_after(state, backoff(attempts + 1));
            let reason = &error.message;
            format!("{name:?} pod deletion via the /eviction subresource failed (attempts={}): {reason}", attempts + 1)
        }
    })
}

/// Doubles with each failure. The exponent is capped so that the shift cannot overflow.
fn backoff(failed_attempts: u32) -> Duration {
    BACKOFF_INITIAL.saturating_mul(1 << (failed_attempts - 1).min(10)).min(BACKOFF_MAX)
}
