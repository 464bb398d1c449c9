//! The lifecycle API (`lifecycle.k8s.io`) as 1.37 serves it with the feature gate on: status validation, field
//! ownership and error messages. The server does not check that an Eviction's target pod exists.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::cluster::{ApiErrorResponse, Cluster, burstable, pod};
use crate::support::eventually::eventually;

const API_PATH: &str = "/apis/lifecycle.k8s.io/v1alpha1";
/// The UID of the target pod, which does not exist. It also serves as a wrong UID for an Eviction.
const POD_UID: &str = "11111111-1111-4111-8111-111111111111";
/// The names of two custom responders, and of the built-in one that calls the Eviction API.
pub const A: &str = "a.example.com/x";
pub const B: &str = "b.example.com/x";
pub const EVICTOR: &str = "imperative-eviction.k8s.io/evictor";
const APPLY: &str = "application/apply-patch+yaml";

/// The API path of a resource in the test's namespace, such as `evictions/e/status`.
pub fn lifecycle_path(cluster: &Cluster, resource: &str) -> String {
    format!("{API_PATH}/namespaces/{}/{resource}", cluster.namespace)
}

/// The current time plus `seconds`, in API format.
fn from_now(seconds: i64) -> String {
    let at = Timestamp::now() + SignedDuration::from_secs(seconds);
    Timestamp::from_second(at.as_second()).expect("a time").to_string()
}

/// Adds the API version, kind and name to a lifecycle object.
pub fn lifecycle_object(kind: &str, name: &str, mut object: Value) -> Value {
    object["apiVersion"] = "lifecycle.k8s.io/v1alpha1".into();
    object["kind"] = kind.into();
    object["metadata"]["name"] = name.into();
    object
}

/// Server-side applies `body` as the field manager `manager`. `resource` is an Eviction (`e`) or its status
/// (`e/status`).
pub async fn apply(cluster: &Cluster, resource: &str, manager: &str, body: Value) -> Result<Value, ApiErrorResponse> {
    send_apply(cluster, resource, &format!("fieldManager={manager}"), body).await
}

/// Like [`apply`], but takes over the fields that another manager owns.
pub async fn force_apply(
    cluster: &Cluster,
    resource: &str,
    manager: &str,
    body: Value,
) -> Result<Value, ApiErrorResponse> {
    send_apply(cluster, resource, &format!("fieldManager={manager}&force=true"), body).await
}

async fn send_apply(cluster: &Cluster, resource: &str, query: &str, body: Value) -> Result<Value, ApiErrorResponse> {
    let name = resource.trim_end_matches("/status");
    let path = lifecycle_path(cluster, &format!("evictions/{resource}?{query}"));
    cluster.send("PATCH", &path, APPLY, &lifecycle_object("Eviction", name, body)).await
}

fn eviction_spec() -> Value {
    json!({"target": {"pod": {"name": "web", "uid": POD_UID}}})
}

/// The two conditions of an eviction. `failed` is the status of `Failed`: "True" or "False".
fn conditions(failed: &str, reason: &str) -> Value {
    let condition = |kind: &str, status: &str| json!({"type": kind, "status": status, "reason": reason, "message": "", "lastTransitionTime": from_now(0)});
    json!([condition("Failed", failed), condition("TargetEvicted", "False")])
}

/// The complete Eviction status, as the controller or kapr in drive mode writes it. The tests apply it as the field
/// manager `driver`. The arrays are in the order `A`, `B`, `EVICTOR`. `failed` is the status of the `Failed` condition.
fn status(states: [&str; 3], start_times: [Option<&str>; 3], failed: &str) -> Value {
    let targets: Vec<Value> = [(A, 1001), (B, 1000), (EVICTOR, 100)]
        .iter()
        .zip(states)
        .map(|((name, priority), state)| json!({"name": name, "priority": priority, "state": state}))
        .collect();
    let reports: Vec<Value> = [A, B, EVICTOR]
        .iter()
        .zip(start_times)
        .map(|(name, start)| start.map_or(json!({"name": name}), |start| json!({"name": name, "startTime": start})))
        .collect();
    let reason = if failed == "True" { "CanceledDueToNoRequesters" } else { "AwaitingEviction" };
    json!({"status": {"observedGeneration": 1, "conditions": conditions(failed, reason),
        "requesters": [{"name": "kapr.dev/cli", "intent": "Eviction"}], "targetResponders": targets,
        "responders": reports}})
}

/// The part of the status that responder `name` applies: its own entry, with these fields.
pub fn report(name: &str, mut fields: Value) -> Value {
    fields["name"] = name.into();
    json!({"status": {"responders": [fields]}})
}

/// Creates the Eviction `e` with its first responder active, and returns the start time.
async fn start_eviction(cluster: &Cluster) -> String {
    apply(cluster, "e", "driver", json!({"spec": eviction_spec()})).await.expect("an Eviction");
    let start = from_now(0);
    let first = status(["Active", "Inactive", "Inactive"], [Some(&start), None, None], "False");
    apply(cluster, "e/status", "driver", first).await.expect("the first status");
    start
}

#[track_caller]
fn assert_refused(response: Result<Value, ApiErrorResponse>, code: u16, expected: &str) {
    let refusal = response.expect_err(expected);
    assert_eq!(refusal.code, code, "{refusal:?}");
    assert!(refusal.message().ends_with(expected), "expected the suffix\n{expected}\nin\n{}", refusal.message());
}

/// The API's resources, and the validation of a pod's `evictionResponders`. Neither exists before 1.37.
pub async fn lifecycle_discovery(cluster: &Cluster) {
    let discovery = cluster.send("GET", API_PATH, "application/json", &Value::Null).await;
    let mut with_responders = pod("p", burstable());
    with_responders["spec"]["evictionResponders"] = json!([{"name": A, "priority": 1000}]);
    let created = cluster.create(with_responders.clone()).await.expect("a pod");
    if cluster.minor < 37 {
        assert_eq!(discovery.expect_err("the API is not served before 1.37").code, 404);
        assert_eq!(created["spec"].get("evictionResponders"), None);
        return;
    }
    let discovery = discovery.expect("a list");
    let names: Vec<&str> =
        discovery["resources"].as_array().into_iter().flatten().filter_map(|r| r["name"].as_str()).collect();
    assert_eq!(names, ["evictionrequests", "evictionrequests/status", "evictions", "evictions/status"]);
    assert_eq!(created["spec"]["evictionResponders"], json!([{"name": A, "priority": 1000}]));
    for (name, priority, expected) in [
        ("plain", 1000, "name: Invalid value: \"plain\": must include a prefix (e.g. 'example.com/key')"),
        (
            "a.k8s.io/x",
            1000,
            "name: Invalid value: \"a.k8s.io/x\": domain names *.k8s.io, *.kubernetes.io are reserved",
        ),
        (A, 100, "priority: Invalid value: 100: priorities 0-999 are reserved for responders with *.k8s.io suffix"),
        (A, 100_001, "priority: Invalid value: 100001: must be less than or equal to 100000"),
    ] {
        with_responders["metadata"]["name"] = "q".into();
        with_responders["spec"]["evictionResponders"] = json!([{"name": name, "priority": priority}]);
        assert_refused(cluster.create(with_responders.clone()).await, 422, expected);
    }
}

pub async fn eviction_requests(cluster: &Cluster) {
    let request = |requester: &str, uid: &str| {
        let spec =
            json!({"target": {"pod": {"name": "web", "uid": uid}}, "requester": requester, "intent": "Eviction"});
        lifecycle_object("EvictionRequest", "r", json!({"spec": spec}))
    };
    let expected = "spec.target.pod.uid: Invalid value: \"x\": must be a lowercase UUID in 8-4-4-4-12 format";
    assert_refused(cluster.create(request("kapr.dev/cli", "x")).await, 422, expected);
    assert_refused(cluster.create(request("", POD_UID)).await, 422, "spec.requester: Required value");
    let created = cluster.create(request("kapr.dev/cli", POD_UID)).await.expect("a request");
    assert_eq!((&created["metadata"]["generation"], &created["status"]), (&json!(1), &json!({})));
    let merge = "application/merge-patch+json";
    let request_path = lifecycle_path(cluster, "evictionrequests/r");
    let changed = cluster.send("PATCH", &request_path, merge, &json!({"spec": {"requester": "b.io/c"}})).await;
    assert_refused(changed, 422, "spec.requester: Invalid value: null: field is immutable");
    let withdrawn = cluster.send("PATCH", &request_path, merge, &json!({"spec": {"intent": "Withdrawn"}})).await;
    assert_eq!(withdrawn.expect("the intent is mutable")["metadata"]["generation"], 2);
    let request_status = |generation: Value, failed: &str| {
        let status = json!({"observedGeneration": generation, "conditions": conditions(failed, "AwaitingEviction")});
        lifecycle_object("EvictionRequest", "r", json!({"status": status}))
    };
    let status_path = lifecycle_path(cluster, "evictionrequests/r/status?fieldManager=driver");
    for failed in ["True", "False"] {
        let body = request_status(json!(2), failed);
        cluster.send("PATCH", &status_path, APPLY, &body).await.expect("a request's conditions can be reverted");
    }
    let expected = "status.observedGeneration: Invalid value: 1: may not be decreased from 2";
    let decreased = request_status(json!(1), "False");
    assert_refused(cluster.send("PATCH", &status_path, APPLY, &decreased).await, 422, expected);
    let expected = "status.observedGeneration: Invalid value: null: field cannot be cleared once set";
    let cleared = request_status(Value::Null, "False");
    assert_refused(cluster.send("PATCH", &status_path, APPLY, &cleared).await, 422, expected);
}

pub async fn first_status_of_an_eviction(cluster: &Cluster) {
    apply(cluster, "e", "driver", json!({"spec": eviction_spec()})).await.expect("an Eviction");
    let waiting = ["Inactive", "Inactive", "Inactive"];
    let active = ["Active", "Inactive", "Inactive"];
    let (now, old) = (from_now(0), from_now(-60));
    let next = "must be one of: Active, because this responder is next in line";
    let when_finished = "must be one of: Inactive, because the eviction request has finished processing";
    for (states, start, failed, expected) in [
        (waiting, None, "False", format!("status.targetResponders[0].state: Invalid value: \"Inactive\": {next}")),
        (
            active,
            None,
            "False",
            "responders[0].startTime: Required value: is required for an active responder".to_owned(),
        ),
        (active, Some(&old), "False", format!("startTime: Invalid value: \"{old}\": must be set to the present time")),
        (
            active,
            Some(&now),
            "True",
            format!("status.targetResponders[0].state: Invalid value: \"Active\": {when_finished}"),
        ),
    ] {
        let body = status(states, [start.map(String::as_str), None, None], failed);
        assert_refused(apply(cluster, "e/status", "driver", body).await, 422, &expected);
    }
    let mut partial = status(active, [Some(&now), None, None], "False");
    partial["status"].as_object_mut().map(|s| s.remove("responders"));
    let expected = "status.responders: Invalid value: null: must be the same length as status.targetResponders and contain \
        the same keys]";
    assert_refused(apply(cluster, "e/status", "driver", partial).await, 422, expected);
    let canceled = status(waiting, [None, None, None], "True");
    let written = apply(cluster, "e/status", "driver", canceled).await.expect("canceled before it began");
    assert_eq!(written["status"]["conditions"][0]["status"], "True");
}

pub async fn reports_of_a_responder(cluster: &Cluster) {
    let start = start_eviction(cluster).await;
    let report_as = |name: &'static str, fields: Value| apply(cluster, "e/status", "responder", report(name, fields));
    let (early, late, now) = (from_now(-20), from_now(40), from_now(0));
    let field = "status.responders[0]";
    let expected = format!("{field}.heartbeatTime: Invalid value: \"{early}\": must occur after {field}.startTime");
    assert_refused(report_as(A, json!({"heartbeatTime": early})).await, 422, &expected);
    let expected = format!("{field}.heartbeatTime: Invalid value: \"{late}\": must be set to the present time");
    assert_refused(report_as(A, json!({"heartbeatTime": late})).await, 422, &expected);
    let expected = "status.responders[0].message: Too long: may not be more than 4000 characters";
    assert_refused(report_as(A, json!({"message": "x".repeat(4001)})).await, 422, expected);
    assert_refused(report_as(B, json!({"heartbeatTime": now})).await, 422, "field is immutable");
    let expected = "must be the same length as status.targetResponders and contain the same keys";
    assert_refused(report_as("c.example.com/x", json!({"heartbeatTime": now})).await, 422, expected);
    let reported =
        report_as(A, json!({"heartbeatTime": now, "expectedCompletionTime": from_now(600), "message": "half"})).await;
    let reported = &reported.expect("a report")["status"]["responders"][0];
    assert_eq!((&reported["message"], &reported["startTime"]), (&json!("half"), &json!(start)));
    assert_refused(
        report_as(A, json!({"message": "half"})).await,
        422,
        "heartbeatTime: Required value: is required once set",
    );
    let trimmed = report_as(A, json!({"heartbeatTime": now})).await.expect("omitted fields are removed");
    assert_eq!(trimmed["status"]["responders"][0], json!({"name": A, "startTime": start, "heartbeatTime": now}));
    let done = report_as(A, json!({"heartbeatTime": now, "completionTime": now})).await.expect("a completion");
    assert_eq!(done["status"]["targetResponders"][0]["state"], "Active", "the server does not advance responders");
    let expected = "completionTime: Invalid value: null: field cannot be cleared once set";
    assert_refused(report_as(A, json!({"heartbeatTime": now})).await, 422, expected);
}

pub async fn responder_state_transitions(cluster: &Cluster) {
    let start = start_eviction(cluster).await;
    let a_start = Some(start.as_str());
    let now = from_now(0);
    let drive = |states, starts, failed| apply(cluster, "e/status", "driver", status(states, starts, failed));
    let early = drive(["Interrupted", "Active", "Inactive"], [a_start, Some(&now), None], "False").await;
    let expected = "must stay Active because the responder is in progress and it should report \
        status.responders.heartbeatTime or status.responders.completionTime";
    assert_refused(early, 422, expected);
    let failed_while_active = drive(["Active", "Inactive", "Inactive"], [a_start, None, None], "True").await;
    let expected = "state: Invalid value: \"Active\": must be one of: Canceled, Completed, Interrupted, because the eviction \
        request has finished processing";
    assert_refused(failed_while_active, 422, expected);
    let done = report(A, json!({"completionTime": now}));
    apply(cluster, "e/status", "responder", done.clone()).await.expect("the first responder completes");
    let moved = drive(["Completed", "Active", "Inactive"], [a_start, Some(&now), None], "False").await;
    let moved = moved.expect("the second responder becomes active");
    let first_report = json!({"name": A, "startTime": start, "completionTime": now});
    assert_eq!(moved["status"]["responders"][0], first_report, "the responder's fields are kept");
    let late = report(A, json!({"completionTime": now, "message": "late"}));
    assert_refused(apply(cluster, "e/status", "responder", late).await, 422, "field is immutable");
    apply(cluster, "e/status", "responder", done).await.expect("repeating a report is a no-op");
    let canceled = ["Completed", "Canceled", "Inactive"];
    drive(canceled, [a_start, Some(&now), None], "True").await.expect("canceled in one write");
    let reverted = drive(canceled, [a_start, Some(&now), None], "False").await;
    assert_refused(reverted, 422, "Failed condition status cannot be reverted");
    let reactivated = drive(["Completed", "Canceled", "Active"], [a_start, Some(&now), Some(&now)], "True").await;
    assert_refused(reactivated, 422, "must be one of: Inactive, because final state is immutable");
}

pub async fn field_managers(cluster: &Cluster) {
    start_eviction(cluster).await;
    let field = format!(".status.responders[name=\"{A}\"]");
    let new_start = report(A, json!({"startTime": from_now(5)}));
    let expected = format!("conflict with \"driver\" with subresource \"status\": {field}.startTime");
    assert_refused(apply(cluster, "e/status", "responder", new_start).await, 409, &expected);
    let now = from_now(0);
    apply(cluster, "e/status", "responder", report(A, json!({"heartbeatTime": now}))).await.expect("a heartbeat");
    let expected = format!("conflict with \"responder\" with subresource \"status\": {field}.heartbeatTime");
    let foreign = report(A, json!({"heartbeatTime": from_now(9)}));
    assert_refused(apply(cluster, "e/status", "other", foreign.clone()).await, 409, &expected);
    force_apply(cluster, "e/status", "other", foreign).await.expect("forced");
    let mut wrong_uid = report(A, json!({"message": "for another Eviction"}));
    wrong_uid["metadata"]["uid"] = POD_UID.into();
    let expected = format!("metadata.uid: Invalid value: \"{POD_UID}\": field is immutable");
    assert_refused(force_apply(cluster, "e/status", "third", wrong_uid).await, 422, &expected);
    let response = apply(cluster, "missing/status", "responder", report(A, json!({}))).await;
    assert_refused(response, 404, "\"missing\" not found");
    let with_uid = json!({"metadata": {"uid": POD_UID}, "spec": eviction_spec()});
    let expected =
        format!("uid mismatch: the provided object specified uid {POD_UID}, and no existing object was found");
    assert_refused(apply(cluster, "missing", "driver", with_uid).await, 409, &expected);
    let eviction = apply(cluster, "e", "driver", json!({"spec": eviction_spec()})).await.expect("no change");
    let managers = eviction["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();
    let forced_entry = managers.iter().find(|m| m["manager"] == "other").expect("the forcing manager");
    let owned = json!({".": {}, "f:heartbeatTime": {}, "f:name": {}});
    let item = format!("k:{{\"name\":\"{A}\"}}");
    assert_eq!(forced_entry["fieldsV1"], json!({"f:status": {"f:responders": {item: owned}}}));
    assert_eq!((&forced_entry["operation"], &forced_entry["subresource"]), (&json!("Apply"), &json!("status")));
}

pub async fn evictions_are_garbage_collected(cluster: &Cluster) {
    let spec = json!({"target": eviction_spec()["target"], "requester": "kapr.dev/cli", "intent": "Eviction"});
    let request =
        cluster.create(lifecycle_object("EvictionRequest", "r", json!({"spec": spec}))).await.expect("a request");
    let owner = json!({"apiVersion": "lifecycle.k8s.io/v1alpha1", "kind": "EvictionRequest", "name": "r",
        "uid": request["metadata"]["uid"]});
    let metadata = json!({"labels": {"kapr.dev/cli": "requester"}, "ownerReferences": [owner]});
    let body = json!({"metadata": metadata, "spec": eviction_spec()});
    apply(cluster, "e", "driver", body).await.expect("an Eviction");
    let request = lifecycle_path(cluster, "evictionrequests/r");
    cluster.send("DELETE", &request, "application/json", &Value::Null).await.expect("a deletion");
    let eviction_path = lifecycle_path(cluster, "evictions/e");
    let get = async || cluster.send("GET", &eviction_path, "application/json", &Value::Null).await;
    eventually("garbage collection", async || get().await.err()).await;
}
