//! The Kubernetes 1.38 evictionrequest-controller: creates Evictions, activates their responders and updates request
//! status. It writes through the API handlers, so its writes are validated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::evictor;
use crate::sandbox::apiserver::handlers::writes;
use crate::sandbox::apiserver::registry::{EVICTION_REQUESTS, EVICTIONS, Kind, PODS};
use crate::sandbox::apiserver::request::{self, ApiRequest};
use crate::sandbox::apiserver::route::Target;
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::kubelet::Timer;
use crate::sandbox::object::{
    find_condition, is_condition_true, is_deleting, is_terminated, items_of, key_of, name_of, namespace_of, str_of,
    time_of, transition_time, uid_of,
};
use crate::sandbox::state::{SandboxState, Work};
use crate::sandbox::validation::lifecycle::{EVICTOR_NAME, EVICTOR_PRIORITY, HEARTBEAT_DEADLINE, in_activation_order};

const MANAGER: &str = "evictionrequest-controller";
/// Timeout for the active responder's final report after the pod has terminated.
const FINAL_REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request waits for its pod to exist.
const POD_LOOKUP_GRACE: Duration = Duration::from_secs(3);

/// A condition's status, reason and message.
type ConditionState<'a> = (&'a str, &'a str, &'a str);

/// The states of the `Failed` and `TargetEvicted` conditions, in that order.
type FailedAndEvicted<'a> = [ConditionState<'a>; 2];

const AWAITING: ConditionState<'static> = ("False", "AwaitingEviction", "");

/// One target pod, with its `EvictionRequest`s and Evictions.
pub(crate) struct EvictionTarget {
    /// The pod's key.
    pub key: Key,
    pub uid: String,
    pub requests: Vec<Arc<Value>>,
    pub evictions: Vec<Arc<Value>>,
    /// `None` if the pod is gone or was replaced by another with its name.
    pub pod: Option<Arc<Value>>,
}

impl EvictionTarget {
    fn of(state: &SandboxState, namespace: &str, uid: &str) -> Option<Self> {
        let objects_for_pod = |kind: &Kind| -> Vec<Arc<Value>> {
            state.list(kind, namespace).filter(|o| o["spec"]["target"]["pod"]["uid"] == uid).cloned().collect()
        };
        let (requests, evictions) = (objects_for_pod(&EVICTION_REQUESTS), objects_for_pod(&EVICTIONS));
        let first = evictions.first().or(requests.first())?;
        let key = Key::new(namespace, first["spec"]["target"]["pod"]["name"].as_str()?);
        let pod = state.get(&PODS, &key).filter(|pod| uid_of(pod) == uid);
        Some(Self { key, uid: uid.to_owned(), requests, evictions, pod })
    }

    pub(super) fn requeue_after(&self, state: &mut SandboxState, wait: Duration) {
        let work = Work::Eviction { namespace: self.key.namespace.clone(), pod_uid: self.uid.clone() };
        state.schedule_timer(wait, Timer::Queue(work));
    }

    /// Whether the pod is gone or terminated.
    pub(super) fn has_ended(&self) -> bool {
        self.pod.as_ref().is_none_or(|pod| is_terminated(pod))
    }

    fn has_eviction_intent(&self) -> bool {
        self.requests.iter().any(|request| wants_eviction(request))
    }
}

fn wants_eviction(request: &Value) -> bool {
    request["spec"]["intent"] == "Eviction" && !is_deleting(request)
}

fn is_final(eviction: &Value) -> bool {
    is_condition_true(eviction, "Failed") || is_condition_true(eviction, "TargetEvicted")
}

/// Runs one reconcile for a target pod. Each write queues the next reconcile.
pub(super) fn sync(state: &mut SandboxState, namespace: &str, pod_uid: &str) {
    let Some(target_state) = EvictionTarget::of(state, namespace, pod_uid) else { return };
    for eviction in &target_state.evictions {
        apply_metadata(state, &target_state, name_of(eviction), Some(eviction));
    }
    let succeeded = target_state.evictions.iter().any(|eviction| is_condition_true(eviction, "TargetEvicted"));
    let active = target_state.evictions.iter().find(|eviction| !is_final(eviction)).cloned();
    match &active {
        Some(eviction) => {
            advance(state, &target_state, eviction);
            evictor::sync(state, &target_state, eviction);
        }
        None if !succeeded && target_state.has_eviction_intent() && target_state.pod.is_some() => {
            apply_metadata(state, &target_state, &next_eviction_name(state, &target_state), None);
        }
        None => {}
    }
    if let Some(target_state) = EvictionTarget::of(state, namespace, pod_uid) {
        sync_request_status(state, &target_state);
    }
}

/// `pod-N-NAME` with the next unused number.
fn next_eviction_name(state: &SandboxState, target_state: &EvictionTarget) -> String {
    let number = |name: &str| {
        let rest = name.strip_prefix("pod-")?.strip_suffix(&format!("-{}", target_state.key.name))?;
        rest.parse::<u32>().ok()
    };
    let highest_used =
        state.list(&EVICTIONS, &target_state.key.namespace).filter_map(|eviction| number(name_of(eviction))).max();
    format!("pod-{}-{}", highest_used.unwrap_or(0) + 1, target_state.key.name)
}

/// Applies an Eviction's labels and owners, creating it if needed.
fn apply_metadata(state: &mut SandboxState, target_state: &EvictionTarget, name: &str, old: Option<&Value>) {
    // One label per requester and responder, whose value is its role.
    let mut labels: BTreeMap<String, &str> = BTreeMap::new();
    let mut responders = vec![EVICTOR_NAME.to_owned()];
    let declared = target_state.pod.as_ref().and_then(|pod| pod["spec"]["evictionResponders"].as_array());
    responders.extend(declared.into_iter().flatten().filter_map(|r| r["name"].as_str().map(str::to_owned)));
    // Once the pod is gone, only the existing labels name its responders.
    if target_state.pod.is_none() {
        let existing = old.and_then(|old| old["metadata"]["labels"].as_object()).into_iter().flatten();
        responders.extend(existing.filter(|(_, role)| *role != "requester").map(|(name, _)| name.clone()));
    }
    labels.extend(responders.into_iter().map(|name| (name, "responder")));
    let mut owners = Vec::new();
    for request in target_state.requests.iter().filter(|request| !is_deleting(request)) {
        let requester = str_of(&request["spec"]["requester"]).to_owned();
        let is_responder = labels.get(&requester).is_some_and(|role| *role != "requester");
        labels.insert(requester, if is_responder { "requester-responder" } else { "requester" });
        owners.push(json!({"apiVersion": EVICTION_REQUESTS.api_version(), "kind": EVICTION_REQUESTS.kind,
            "name": request["metadata"]["name"], "uid": request["metadata"]["uid"]}));
    }
    let namespace = &target_state.key.namespace;
    let mut metadata = json!({"namespace": namespace, "name": name, "labels": labels, "ownerReferences": owners});
    if let Some(old) = old {
        metadata["uid"] = old["metadata"]["uid"].clone();
    }
    let spec = json!({"target": {"pod": {"name": target_state.key.name, "uid": target_state.uid}}});
    apply(state, MANAGER, &EVICTIONS, None, &json!({"metadata": metadata, "spec": spec}));
}

/// The `Failed` and `TargetEvicted` conditions, keeping `lastTransitionTime` where the status is unchanged.
fn conditions(state: &SandboxState, old: &Value, states: FailedAndEvicted<'_>) -> Value {
    let condition = |kind: &str, (status, reason, message): ConditionState<'_>| {
        json!({"type": kind, "status": status, "reason": reason, "message": message,
            "lastTransitionTime": transition_time(old, kind, status, &state.clock.timestamp())})
    };
    json!([condition("Failed", states[0]), condition("TargetEvicted", states[1])])
}

/// Computes and writes an Eviction's next status. `status.targetResponders` holds each responder's state, and
/// `status.responders` holds its report.
fn advance(state: &mut SandboxState, target_state: &EvictionTarget, eviction: &Value) {
    let mut responders = target_responders(target_state, eviction);
    let reports = items_of(&eviction["status"]["responders"]);
    let report = |name: &Value| reports.iter().find(|report| report["name"] == *name).cloned().unwrap_or_default();
    let mut start_times: Vec<Value> = responders.iter().map(|r| report(&r["name"])["startTime"].clone()).collect();
    let active_index = responders.iter().position(|responder| responder["state"] == "Active");
    let active_report = active_index.map_or_default(|at| report(&responders[at]["name"]));
    let has_completed = !active_report["completionTime"].is_null();
    let heartbeat = time_of(&active_report["heartbeatTime"]).or_else(|| time_of(&active_report["startTime"]));
    let now = state.clock.wall();
    let mut to_activate = None;
    let condition_states = if target_state.has_ended() {
        let should_wait = active_index.is_some() && !has_completed && awaits_final_report(state, target_state);
        if let Some(at) = active_index.filter(|_| !should_wait) {
            responders[at]["state"] = if has_completed { "Completed" } else { "Interrupted" }.into();
        }
        let message = "Target is evicted, but waiting for the last active responder update.";
        let evicted = match &target_state.pod {
            _ if should_wait => ("False", "AwaitingEviction", message),
            None => ("True", "PodDeleted", "Target pod has been deleted."),
            Some(_) => ("True", "PodTerminal", "Pod has reached terminal state."),
        };
        [if should_wait { AWAITING } else { ("False", "Succeeded", "") }, evicted]
    } else if !target_state.has_eviction_intent() {
        if let Some(at) = active_index {
            responders[at]["state"] = "Canceled".into();
        }
        let message = "No active requesters with eviction intent.";
        [("True", "CanceledDueToNoRequesters", message), ("False", "EvictionFailed", "")]
    } else if let Some(at) = active_index {
        if has_completed || heartbeat.is_some_and(|heartbeat| now >= heartbeat + HEARTBEAT_DEADLINE) {
            responders[at]["state"] = if has_completed { "Completed" } else { "Interrupted" }.into();
            to_activate = Some(at + 1);
        } else {
            let remaining = heartbeat.map_or(HEARTBEAT_DEADLINE, |heartbeat| {
                Duration::try_from((heartbeat + HEARTBEAT_DEADLINE).duration_since(now)).unwrap_or_default()
            });
            target_state.requeue_after(state, remaining);
        }
        [AWAITING, AWAITING]
    } else if responders.iter().all(|responder| responder["state"] == "Inactive") {
        to_activate = Some(0);
        [AWAITING, AWAITING]
    } else {
        let message = "All responders have completed without evicting the target.";
        [("True", "NoFurtherResponder", message), ("False", "EvictionFailed", "")]
    };
    if let Some(at) = to_activate.filter(|at| *at < responders.len()) {
        responders[at]["state"] = "Active".into();
        start_times[at] = state.clock.timestamp().into();
    }
    write_eviction_status(state, target_state, eviction, &responders, &start_times, condition_states);
}

/// The Eviction's `targetResponders`. Before the first status, these are the pod's responders and the evictor.
fn target_responders(target_state: &EvictionTarget, eviction: &Value) -> Vec<Value> {
    let mut responders = items_of(&eviction["status"]["targetResponders"]).to_vec();
    if responders.is_empty()
        && let Some(pod) = &target_state.pod
    {
        let declared = items_of(&pod["spec"]["evictionResponders"]).to_vec();
        let unordered: Vec<Value> =
            declared.into_iter().chain([json!({"name": EVICTOR_NAME, "priority": EVICTOR_PRIORITY})]).collect();
        responders = in_activation_order(&unordered)
            .into_iter()
            .map(|r| json!({"name": r["name"], "priority": r["priority"], "state": "Inactive"}))
            .collect();
    }
    responders
}

/// Whether the active responder still has time for its final report. If so, requeues for when that time ends.
fn awaits_final_report(state: &mut SandboxState, target_state: &EvictionTarget) -> bool {
    let terminated_at = *state.terminated_at.entry(target_state.uid.clone()).or_insert_with(Instant::now);
    let remaining = FINAL_REPORT_TIMEOUT.saturating_sub(terminated_at.elapsed());
    if !remaining.is_zero() {
        target_state.requeue_after(state, remaining);
    }
    !remaining.is_zero()
}

/// The Eviction's `requesters`: those with eviction intent first, then all other current and previous ones.
fn requesters(target_state: &EvictionTarget, eviction: &Value) -> Vec<Value> {
    let mut intents: Vec<(bool, &Value)> =
        target_state.requests.iter().map(|request| (wants_eviction(request), &request["spec"]["requester"])).collect();
    intents.sort_by_key(|(is_wanted, _)| !is_wanted);
    intents.extend(items_of(&eviction["status"]["requesters"]).iter().map(|requester| (false, &requester["name"])));
    let mut requesters: Vec<Value> = Vec::new();
    for (is_wanted, name) in intents {
        if requesters.iter().all(|requester| requester["name"] != *name) {
            requesters.push(json!({"name": name, "intent": if is_wanted { "Eviction" } else { "Withdrawn" }}));
        }
    }
    requesters
}

fn write_eviction_status(
    state: &mut SandboxState,
    target_state: &EvictionTarget,
    eviction: &Value,
    responders: &[Value],
    start_times: &[Value],
    condition_states: FailedAndEvicted<'_>,
) {
    let reports: Vec<Value> = responders
        .iter()
        .zip(start_times)
        .map(|(responder, start)| match start {
            Value::Null => json!({"name": responder["name"]}),
            start => json!({"name": responder["name"], "startTime": start}),
        })
        .collect();
    let mut status = json!({"observedGeneration": 1, "conditions": conditions(state, eviction, condition_states),
        "requesters": requesters(target_state, eviction)});
    if !responders.is_empty() {
        (status["targetResponders"], status["responders"]) = (responders.into(), reports.into());
    }
    apply_status(state, MANAGER, &EVICTIONS, eviction, &status);
}

/// Copies an Eviction's conditions to each request. It prefers a succeeded Eviction, then an active one, then the last.
fn sync_request_status(state: &mut SandboxState, target_state: &EvictionTarget) {
    let succeeded = target_state.evictions.iter().find(|eviction| is_condition_true(eviction, "TargetEvicted"));
    let eviction =
        succeeded.or_else(|| target_state.evictions.iter().find(|e| !is_final(e))).or(target_state.evictions.last());
    for request in &target_state.requests {
        let condition_of = |kind: &str| {
            let condition = find_condition(eviction?, kind)?;
            Some((str_of(&condition["status"]), str_of(&condition["reason"]), str_of(&condition["message"])))
        };
        let missing_pod = missing_pod_reason(state, target_state, request);
        let condition_states = match (condition_of("Failed"), condition_of("TargetEvicted"), &missing_pod) {
            (Some(failed), Some(evicted), _) => [failed, evicted],
            (_, _, Some(reason)) if eviction.is_none() => {
                [("True", "EvictionInvalid", reason.as_str()), ("False", "EvictionFailed", "")]
            }
            _ => [("False", "AwaitingEviction", "waiting for an Eviction to report on progress"); 2],
        };
        let status = json!({"observedGeneration": request["metadata"]["generation"],
            "conditions": conditions(state, request, condition_states)});
        apply_status(state, MANAGER, &EVICTION_REQUESTS, request, &status);
    }
}

/// Why a request has no target pod. `None` if the pod exists, or until `POD_LOOKUP_GRACE` expires, when it requeues.
fn missing_pod_reason(state: &mut SandboxState, target_state: &EvictionTarget, request: &Value) -> Option<String> {
    if target_state.pod.is_some() {
        return None;
    }
    if let Some(other) = state.get(&PODS, &target_state.key) {
        let uid = uid_of(&other);
        return Some(format!("Target pod UID mismatch: expected {}, got {uid}.", target_state.uid));
    }
    let age = time_of(&request["metadata"]["creationTimestamp"]).map(|at| state.clock.wall().duration_since(at));
    let remaining =
        POD_LOOKUP_GRACE.saturating_sub(age.and_then(|age| Duration::try_from(age).ok()).unwrap_or_default());
    if remaining.is_zero() {
        return Some("Target pod not found.".to_owned());
    }
    target_state.requeue_after(state, remaining);
    None
}

pub(super) fn apply_status(state: &mut SandboxState, manager: &str, kind: &'static Kind, old: &Value, status: &Value) {
    let metadata = json!({"namespace": namespace_of(old), "name": name_of(old), "uid": uid_of(old)});
    apply(state, manager, kind, Some("status"), &json!({"metadata": metadata, "status": status}));
}

/// A forced server-side apply. Errors are ignored; the next sync retries.
fn apply(state: &mut SandboxState, manager: &str, kind: &'static Kind, sub: Option<&str>, body: &Value) {
    let Key { namespace, name } = key_of(body);
    let req = ApiRequest {
        method: http::Method::PATCH,
        target: Target { kind, namespace: Some(namespace), name: Some(name), subresource: sub.map(str::to_owned) },
        query: request::query(&format!("fieldManager={manager}&force=true")),
        content_type: "application/apply-patch+yaml".to_owned(),
        accept: String::new(),
        user_agent: manager.to_owned(),
        body: body.to_string().into(),
    };
    let _ = writes::patch(state, &req);
}
