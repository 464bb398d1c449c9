//! The Kubernetes 1.38 evictionrequest-controller: creates Evictions, activates their responders and updates request
//! status. It writes through the API handlers, so its writes are validated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::evictor;
use crate::sandbox::apiserver::handlers::writes;
use crate::sandbox::apiserver::registry::{EVICTION_REQUESTS, EVICTIONS, Kind, PODS};
use crate::sandbox::apiserver::request::ApiRequest;
use crate::sandbox::apiserver::route::Target;
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::clock::Clock;
use crate::sandbox::kubelet::Timer;
use crate::sandbox::state::{SandboxState, Work, condition, is_deleting};
use crate::sandbox::validation::lifecycle::{EVICTOR, in_activation_order};

const MANAGER: &str = "evictionrequest-controller";
/// A responder that sends no heartbeat for this long is interrupted.
const HEARTBEAT_DEADLINE: Duration = Duration::from_mins(20);
/// Timeout for the active responder's final report after the pod has terminated.
const FINAL_REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request waits for its pod to exist.
const POD_LOOKUP_GRACE: Duration = Duration::from_secs(3);

/// The requests and Evictions of one target pod.
pub(crate) struct EvictionTargetState {
    /// Namespace and UID of the pod.
    pub key: Key,
    pub name: String,
    pub requests: Vec<Arc<Value>>,
    pub evictions: Vec<Arc<Value>>,
    /// `None` if the pod is gone or was replaced by another with its name.
    pub pod: Option<Arc<Value>>,
}

impl EvictionTargetState {
    fn of(state: &SandboxState, key: &Key) -> Option<Self> {
        let objects_for_pod = |kind: &Kind| -> Vec<Arc<Value>> {
            let objects = state.store.list(kind.id, Some(&key.0)).map(|(_, object)| object);
            objects.filter(|o| o["spec"]["target"]["pod"]["uid"] == *key.1).cloned().collect()
        };
        let (requests, evictions) = (objects_for_pod(&EVICTION_REQUESTS), objects_for_pod(&EVICTIONS));
        let first = evictions.first().or(requests.first())?;
        let name = first["spec"]["target"]["pod"]["name"].as_str()?.to_owned();
        let pod = state.get(&PODS, &(key.0.clone(), name.clone())).filter(|pod| pod["metadata"]["uid"] == *key.1);
        Some(Self { key: key.clone(), name, requests, evictions, pod })
    }

    pub(super) fn has_ended(&self) -> bool {
        self.pod.as_ref().is_none_or(|pod| matches!(pod["status"]["phase"].as_str(), Some("Failed" | "Succeeded")))
    }

    fn has_eviction_intent(&self) -> bool {
        self.requests.iter().any(|request| request["spec"]["intent"] == "Eviction" && !is_deleting(request))
    }
}

fn is_true(object: &Value, kind: &str) -> bool {
    condition(object, kind).is_some_and(|c| c["status"] == "True")
}

fn is_final(eviction: &Value) -> bool {
    is_true(eviction, "Failed") || is_true(eviction, "TargetEvicted")
}

/// Runs one reconcile for a target pod. Each write queues the next reconcile.
pub(super) fn sync(state: &mut SandboxState, key: &Key) {
    let Some(target_state) = EvictionTargetState::of(state, key) else { return };
    for eviction in &target_state.evictions {
        apply_metadata(state, &target_state, eviction["metadata"]["name"].as_str().unwrap_or_default(), Some(eviction));
    }
    let succeeded = target_state.evictions.iter().any(|eviction| is_true(eviction, "TargetEvicted"));
    let active = target_state.evictions.iter().find(|eviction| !is_final(eviction)).cloned();
    match &active {
        Some(eviction) => {
            advance(state, &target_state, eviction);
            evictor::sync(state, &target_state, eviction);
        }
        None if !succeeded && target_state.has_eviction_intent() && target_state.pod.is_some() => {
            apply_metadata(state, &target_state, &free_name(state, &target_state), None);
        }
        None => {}
    }
    if let Some(target_state) = EvictionTargetState::of(state, key) {
        sync_request_status(state, &target_state);
    }
}

/// `pod-N-NAME` with the next unused number.
fn free_name(state: &SandboxState, target_state: &EvictionTargetState) -> String {
    let number = |name: &str| {
        let rest = name.strip_prefix("pod-")?.strip_suffix(&format!("-{}", target_state.name))?;
        rest.parse::<u32>().ok()
    };
    let highest_used =
        state.store.list(EVICTIONS.id, Some(&target_state.key.0)).filter_map(|((_, name), _)| number(name)).max();
    format!("pod-{}-{}", highest_used.unwrap_or(0) + 1, target_state.name)
}

/// Applies an Eviction's labels and owners, creating it if needed.
fn apply_metadata(state: &mut SandboxState, target_state: &EvictionTargetState, name: &str, old: Option<&Value>) {
    let mut labels: BTreeMap<String, &str> = BTreeMap::new();
    let mut responders = vec![EVICTOR.0.to_owned()];
    let declared = target_state.pod.as_ref().and_then(|pod| pod["spec"]["evictionResponders"].as_array());
    responders.extend(declared.into_iter().flatten().filter_map(|r| r["name"].as_str().map(str::to_owned)));
    if target_state.pod.is_none() {
        let existing = old.and_then(|old| old["metadata"]["labels"].as_object()).into_iter().flatten();
        responders.extend(existing.filter(|(_, role)| *role != "requester").map(|(name, _)| name.clone()));
    }
    labels.extend(responders.into_iter().map(|name| (name, "responder")));
    let mut owners = Vec::new();
    for request in target_state.requests.iter().filter(|request| !is_deleting(request)) {
        let requester = request["spec"]["requester"].as_str().unwrap_or_default().to_owned();
        let is_responder = labels.get(&requester).is_some_and(|role| *role != "requester");
        labels.insert(requester, if is_responder { "requester-responder" } else { "requester" });
        owners.push(json!({"apiVersion": EVICTION_REQUESTS.api_version(), "kind": EVICTION_REQUESTS.kind,
            "name": request["metadata"]["name"], "uid": request["metadata"]["uid"]}));
    }
    let mut metadata = json!({"labels": labels, "ownerReferences": owners});
    if let Some(old) = old {
        metadata["uid"] = old["metadata"]["uid"].clone();
    }
    let target = json!({"target": {"pod": {"name": target_state.name, "uid": target_state.key.1}}});
    apply(state, MANAGER, &EVICTIONS, None, (&target_state.key.0, name), json!({"metadata": metadata, "spec": target}));
}

fn time(value: &Value) -> Option<Timestamp> {
    value.as_str()?.parse().ok()
}

/// The `Failed` and `TargetEvicted` conditions, keeping `lastTransitionTime` where the status is unchanged.
fn conditions(state: &SandboxState, old: &Value, states: [(&str, &str, &str); 2]) -> Value {
    let condition = |kind: &str, (status, reason, message): (&str, &str, &str)| {
        let since = condition(old, kind).filter(|c| c["status"] == status).map(|c| c["lastTransitionTime"].clone());
        json!({"type": kind, "status": status, "reason": reason, "message": message,
            "lastTransitionTime": since.unwrap_or_else(|| state.clock.stamp().into())})
    };
    json!([condition("Failed", states[0]), condition("TargetEvicted", states[1])])
}

const AWAITING: (&str, &str, &str) = ("False", "AwaitingEviction", "");

/// Computes and writes an Eviction's next status.
fn advance(state: &mut SandboxState, target_state: &EvictionTargetState, eviction: &Value) {
    let mut targets = target_responders(target_state, eviction);
    let reports = eviction["status"]["responders"].as_array().cloned().unwrap_or_default();
    let report = |name: &Value| reports.iter().find(|report| report["name"] == *name).cloned().unwrap_or_default();
    let mut started: Vec<Value> = targets.iter().map(|target| report(&target["name"])["startTime"].clone()).collect();
    let active = targets.iter().position(|target| target["state"] == "Active");
    let active_report = active.map(|at| report(&targets[at]["name"])).unwrap_or_default();
    let is_done = !active_report["completionTime"].is_null();
    let heartbeat = time(&active_report["heartbeatTime"]).or_else(|| time(&active_report["startTime"]));
    let now = state.clock.wall();
    let mut next = None;
    let condition_states = if target_state.has_ended() {
        let should_wait = active.is_some() && !is_done && awaits_final_report(state, target_state);
        if let Some(at) = active.filter(|_| !should_wait) {
            targets[at]["state"] = if is_done { "Completed" } else { "Interrupted" }.into();
        }
        let message = "Target is evicted, but waiting for the last active responder update.";
        let evicted = match &target_state.pod {
            _ if should_wait => ("False", "AwaitingEviction", message),
            None => ("True", "PodDeleted", "Target pod has been deleted."),
            Some(_) => ("True", "PodTerminal", "Pod has reached terminal state."),
        };
        [if should_wait { AWAITING } else { ("False", "Succeeded", "") }, evicted]
    } else if !target_state.has_eviction_intent() {
        if let Some(at) = active {
            targets[at]["state"] = "Canceled".into();
        }
        let reason = "No active requesters with eviction intent.";
        [("True", "CanceledDueToNoRequesters", reason), ("False", "EvictionFailed", "")]
    } else if let Some(at) = active {
        if is_done || heartbeat.is_some_and(|heartbeat| now >= heartbeat + HEARTBEAT_DEADLINE) {
            targets[at]["state"] = if is_done { "Completed" } else { "Interrupted" }.into();
            next = Some(at + 1);
        } else {
            let remaining = heartbeat.map_or(HEARTBEAT_DEADLINE, |heartbeat| {
                Duration::try_from((heartbeat + HEARTBEAT_DEADLINE).duration_since(now)).unwrap_or_default()
            });
            state.after(remaining, Timer::Queue(Work::Eviction(target_state.key.clone())));
        }
        [AWAITING, AWAITING]
    } else if targets.iter().all(|target| target["state"] == "Inactive") {
        next = Some(0);
        [AWAITING, AWAITING]
    } else {
        let reason = "All responders have completed without evicting the target.";
        [("True", "NoFurtherResponder", reason), ("False", "EvictionFailed", "")]
    };
    if let Some(target) = next.and_then(|at| targets.get_mut(at)) {
        target["state"] = "Active".into();
        started[next.unwrap_or_default()] = state.clock.stamp().into();
    }
    write_status(state, target_state, eviction, &targets, &started, condition_states);
}

/// The Eviction's `targetResponders`. Before the first status, these are the pod's responders and the evictor.
fn target_responders(target_state: &EvictionTargetState, eviction: &Value) -> Vec<Value> {
    let mut targets = eviction["status"]["targetResponders"].as_array().cloned().unwrap_or_default();
    if targets.is_empty()
        && let Some(pod) = &target_state.pod
    {
        let declared = pod["spec"]["evictionResponders"].as_array().cloned().unwrap_or_default();
        let responders: Vec<Value> =
            declared.into_iter().chain([json!({"name": EVICTOR.0, "priority": EVICTOR.1})]).collect();
        targets = in_activation_order(&responders)
            .into_iter()
            .map(|r| json!({"name": r["name"], "priority": r["priority"], "state": "Inactive"}))
            .collect();
    }
    targets
}

/// Whether the active responder still has time for its final report.
fn awaits_final_report(state: &mut SandboxState, target_state: &EvictionTargetState) -> bool {
    let terminated_at = *state.terminated_at.entry(target_state.key.1.clone()).or_insert_with(Clock::instant);
    let remaining = FINAL_REPORT_TIMEOUT.saturating_sub(terminated_at.elapsed());
    if !remaining.is_zero() {
        state.after(remaining, Timer::Queue(Work::Eviction(target_state.key.clone())));
    }
    !remaining.is_zero()
}

fn write_status(
    state: &mut SandboxState,
    target_state: &EvictionTargetState,
    eviction: &Value,
    targets: &[Value],
    started: &[Value],
    condition_states: [(&str, &str, &str); 2],
) {
    let mut requesters: Vec<Value> = Vec::new();
    let mut intents: Vec<(bool, Value)> = Vec::new();
    for request in &target_state.requests {
        let wants_eviction = request["spec"]["intent"] == "Eviction" && !is_deleting(request);
        intents.push((wants_eviction, request["spec"]["requester"].clone()));
    }
    intents.sort_by_key(|(wants_eviction, _)| !wants_eviction);
    let previous = eviction["status"]["requesters"].as_array().into_iter().flatten();
    intents.extend(previous.map(|requester| (false, requester["name"].clone())));
    for (wants_eviction, name) in intents {
        if requesters.iter().all(|requester| requester["name"] != name) {
            requesters.push(json!({"name": name, "intent": if wants_eviction { "Eviction" } else { "Withdrawn" }}));
        }
    }
    let reports: Vec<Value> = targets
        .iter()
        .zip(started)
        .map(|(target, start)| match start {
            Value::Null => json!({"name": target["name"]}),
            start => json!({"name": target["name"], "startTime": start}),
        })
        .collect();
    let mut status = json!({"observedGeneration": 1, "conditions": conditions(state, eviction, condition_states),
        "requesters": requesters});
    if !targets.is_empty() {
        (status["targetResponders"], status["responders"]) = (targets.into(), reports.into());
    }
    let name = eviction["metadata"]["name"].as_str().unwrap_or_default();
    let body = json!({"metadata": {"uid": eviction["metadata"]["uid"]}, "status": status});
    apply(state, MANAGER, &EVICTIONS, Some("status"), (&target_state.key.0, name), body);
}

/// Copies the Eviction's conditions to each request.
fn sync_request_status(state: &mut SandboxState, target_state: &EvictionTargetState) {
    let succeeded = target_state.evictions.iter().find(|eviction| is_true(eviction, "TargetEvicted"));
    let eviction =
        succeeded.or_else(|| target_state.evictions.iter().find(|e| !is_final(e))).or(target_state.evictions.last());
    for request in &target_state.requests {
        let condition_of = |kind: &str| -> Option<(String, String, String)> {
            let c = condition(eviction?, kind)?;
            let text = |field: &str| c[field].as_str().unwrap_or_default().to_owned();
            Some((text("status"), text("reason"), text("message")))
        };
        let (failed, evicted) = (condition_of("Failed"), condition_of("TargetEvicted"));
        let missing_pod = missing_pod_reason(state, target_state, request);
        let condition_states = match (&failed, &evicted, &missing_pod) {
            (Some(f), Some(e), _) => [(&*f.0, &*f.1, &*f.2), (&*e.0, &*e.1, &*e.2)],
            (_, _, Some(reason)) if eviction.is_none() => {
                [("True", "EvictionInvalid", reason.as_str()), ("False", "EvictionFailed", "")]
            }
            _ => [("False", "AwaitingEviction", "waiting for an Eviction to report on progress"); 2],
        };
        let status = json!({"observedGeneration": request["metadata"]["generation"],
            "conditions": conditions(state, request, condition_states)});
        let name = request["metadata"]["name"].as_str().unwrap_or_default();
        let body = json!({"metadata": {"uid": request["metadata"]["uid"]}, "status": status});
        apply(state, MANAGER, &EVICTION_REQUESTS, Some("status"), (&target_state.key.0, name), body);
    }
}

/// The reason a request has no target pod, once the wait for the pod has expired.
fn missing_pod_reason(state: &mut SandboxState, target_state: &EvictionTargetState, request: &Value) -> Option<String> {
    if target_state.pod.is_some() {
        return None;
    }
    if let Some(other) = state.get(&PODS, &(target_state.key.0.clone(), target_state.name.clone())) {
        let uid = other["metadata"]["uid"].as_str().unwrap_or_default();
        return Some(format!("Target pod UID mismatch: expected {}, got {uid}.", target_state.key.1));
    }
    let age = time(&request["metadata"]["creationTimestamp"]).map(|at| state.clock.wall().duration_since(at));
    let remaining =
        POD_LOOKUP_GRACE.saturating_sub(age.and_then(|age| Duration::try_from(age).ok()).unwrap_or_default());
    if remaining.is_zero() {
        return Some("Target pod not found.".to_owned());
    }
    state.after(remaining, Timer::Queue(Work::Eviction(target_state.key.clone())));
    None
}

/// A forced server-side apply. Errors are ignored; the next sync retries.
pub(super) fn apply(
    state: &mut SandboxState,
    manager: &str,
    kind: &'static Kind,
    sub: Option<&str>,
    (namespace, name): (&str, &str),
    mut body: Value,
) {
    body["kind"] = kind.kind.into();
    body["apiVersion"] = kind.api_version().into();
    body["metadata"]["name"] = name.into();
    let target = Target {
        kind,
        namespace: Some(namespace.to_owned()),
        name: Some(name.to_owned()),
        sub: sub.map(str::to_owned),
    };
    let req = ApiRequest {
        method: http::Method::PATCH,
        target,
        query: BTreeMap::from(
            [("fieldManager", manager), ("force", "true")].map(|(k, v)| (k.to_owned(), v.to_owned())),
        ),
        content_type: "application/apply-patch+yaml".to_owned(),
        accept: String::new(),
        agent: manager.to_owned(),
        body: Bytes::from(body.to_string()),
    };
    let _ = writes::patch(state, &req);
}
