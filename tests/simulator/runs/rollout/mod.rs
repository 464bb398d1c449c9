//! Rollouts: steps and approvals, and their behavior under faults, crashes, takeovers and cluster changes.

mod api_load;
mod approval;
mod basic;
mod boost_and_preemption;
mod busy;
mod cluster_changes;
mod crashes;
mod deleted_record;
mod faults;
mod fencing;
mod final_check;
mod supersede;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kapr::sandbox::{ClusterSnapshot, DenyRule, Fault, LoggedRequest, Phase, StatusError};
use serde_json::{Value, json};

use super::{ROLLOUT, VALUES};
use crate::command_line::{items, text};
use crate::environment::NAMESPACE;
use crate::world::process::{ACTOR_PREFIX, Output, Process, SIGINT};
use crate::world::{Shop, World, values_of};

const RESUME: &str = "resume deployment/web --yes -o json";
const ROLLBACK: &str = "rollback deployment/web --yes -o json";
const ABORT: &str = "abort deployment/web --yes -o json";

const OLD_CPU: &str = "requests.cpu=100m";
const NEW_CPU: &str = "requests.cpu=150m";
const VALIDATED: &str = "ValidatedWithoutPersistence";

fn web(replicas: usize) -> World {
    World::new().deployment("web", replicas, VALUES)
}

/// A flag overrides the same one in [`ROLLOUT`].
fn rollout_with(flags: &str) -> String {
    format!("{ROLLOUT} {flags}")
}

/// Its steps end at 1, 2 and 4 of four pods.
fn rollout_to(cpu: &str) -> String {
    rollout_with(&format!("--requests cpu={cpu} --steps 25%,50%,100%"))
}

/// Starts the command, and lets it run until the pause of that step begins.
async fn run_until_pause(shop: &Shop, line: &str, step: usize) -> Process {
    let mut process = shop.spawn(line);
    let step = format!(r#""step":{step},"#);
    run_until_printed(&mut process, &["StepAtTarget", &step]).await;
    process
}

/// Lets the command run until one of its events has all these parts.
async fn run_until_printed(process: &mut Process, parts: &[&str]) {
    let is_awaited = |event: &str| parts.iter().all(|part| event.contains(part));
    while !process.handle.output().stdout.lines().any(is_awaited) {
        process.run_for(Duration::from_millis(200)).await;
    }
}

/// The command has passed its preflight and holds the lease. It begins its run once it is awaited again.
async fn run_preflight(shop: &Shop, line: &str) -> Process {
    fail(shop, etcd_timeout, creates_record);
    let mut process = shop.spawn(line);
    process.run_for(Duration::from_secs(1)).await;
    assert!(!shop.leases_are_free());
    shop.sandbox.intercept(None);
    process
}

/// Four pods, two of which an interrupted run has resized to 150m.
async fn interrupted_run() -> Shop {
    let shop = web(4).start().await;
    run_until_pause(&shop, &rollout_to("150m"), 1).await.stop(SIGINT).await.exits_with(130);
    shop
}

/// Injects faults into the requests of kapr only.
fn inject(shop: &Shop, fault: impl Fn(Phase, &LoggedRequest) -> Fault + Send + Sync + 'static) {
    shop.sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
        if request.user_agent.starts_with(ACTOR_PREFIX) { fault(phase, request) } else { Fault::None }
    })));
}

/// The requests of kapr that match get the fault before the server applies them.
fn fail(shop: &Shop, fault: fn() -> Fault, matches: impl Fn(&LoggedRequest) -> bool + Send + Sync + 'static) {
    inject(shop, move |phase, request| if phase == Phase::Before && matches(request) { fault() } else { Fault::None });
}

fn etcd_timeout() -> Fault {
    Fault::Error(StatusError::new(500, "InternalError", "etcdserver: request timed out"))
}

fn is_real_write(request: &LoggedRequest) -> bool {
    request.is_write() && !request.query.contains("dryRun")
}

fn resizes_pod(request: &LoggedRequest) -> bool {
    is_real_write(request) && request.path.ends_with("/resize")
}

fn writes_record(request: &LoggedRequest) -> bool {
    is_real_write(request) && request.path.contains("/configmaps")
}

fn creates_record(request: &LoggedRequest) -> bool {
    writes_record(request) && request.method == "POST"
}

fn writes_lease(request: &LoggedRequest) -> bool {
    is_real_write(request) && request.path.contains("/leases/kapr-")
}

fn count_requests(shop: &Shop, matches: impl Fn(&LoggedRequest) -> bool) -> usize {
    shop.requests().into_iter().filter(matches).count()
}

/// The name of a pod whose spec has a value such as `requests.cpu=150m`.
fn pod_with(shop: &Shop, value: &str) -> String {
    let pod = shop.pods("web").into_iter().find(|pod| values_of(pod).contains(value)).expect(value);
    text(&pod["metadata"]["name"]).to_owned()
}

fn cpu_patch(cpu: &str) -> Value {
    json!({"spec": {"containers": [{"name": "app", "resources": {"requests": {"cpu": cpu}}}]}})
}

/// Resizes a pod as the field manager `tuner`.
async fn resize(shop: &Shop, pod: &str, cpu: &str) {
    shop.patch_object(&format!("pods/{pod}/resize?fieldManager=tuner"), &cpu_patch(cpu)).await;
}

async fn scale(shop: &Shop, replicas: usize) {
    shop.patch_object("deployments/web", &json!({"spec": {"replicas": replicas}})).await;
}

fn count_pods(view: &ClusterSnapshot, matches: impl Fn(&Value) -> bool) -> usize {
    view.list("pods", NAMESPACE).into_iter().filter(|pod| matches(pod)).count()
}

fn is_deferred(pod: &Value) -> bool {
    items(&pod["status"]["conditions"]).iter().any(|condition| condition["reason"] == "Deferred")
}

fn restart_counts(shop: &Shop) -> Vec<u64> {
    let pods = shop.pods("web");
    pods.iter().map(|pod| pod["status"]["containerStatuses"][0]["restartCount"].as_u64().unwrap()).collect()
}

fn restarts_for(resource: &str) -> Value {
    json!({"resizePolicy": [{"resourceName": resource, "restartPolicy": "RestartContainer"}]})
}

fn budget(mut spec: Value) -> Value {
    spec["selector"] = json!({"matchLabels": {"app": "web"}});
    let metadata = json!({"name": "web", "namespace": NAMESPACE});
    json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": metadata, "spec": spec})
}

/// A pod that has no owner and the lowest priority.
fn bare_pod(name: &str, cpu: &str) -> Value {
    let container = json!({"name": "app", "image": "x", "resources": {"requests": {"cpu": cpu}}});
    let metadata = json!({"name": name, "namespace": NAMESPACE});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container]}})
}

/// The fewest pods of `web` that are ready at one time from now on.
fn track_fewest_ready(shop: &Shop) -> Arc<AtomicUsize> {
    let fewest = Arc::new(AtomicUsize::new(usize::MAX));
    let shared = fewest.clone();
    let sandbox = shop.sandbox.clone();
    tokio::spawn(async move {
        // The condition never holds, so it sees every change.
        let watching = sandbox.wait_until(Duration::from_hours(24), |view| {
            shared.fetch_min(view.ready_pods(NAMESPACE, "web"), Ordering::Relaxed);
            false
        });
        watching.await.ok();
    });
    fewest
}

async fn status(shop: &Shop) -> Value {
    shop.kapr("status deployment/web -o json").await.succeeds().document()
}

/// The cause of each denied revision.
async fn denials(shop: &Shop) -> Vec<Value> {
    let list = shop.kapr("denied deployment/web -o json").await.succeeds().document();
    list["items"].as_array().unwrap().iter().map(|denial| denial["cause"].clone()).collect()
}

fn entries_of(shop: &Shop, kind: &str) -> Vec<Value> {
    shop.record_entries().into_iter().filter(|entry| entry["entry"] == kind).collect()
}

fn pods_in_state(result: &Value, state: &str) -> Vec<Value> {
    items(&result["pods"]).iter().filter(|pod| pod["state"] == state).cloned().collect()
}

/// The events that report a wait for this reason.
fn waits_for(output: &Output, reason: &str) -> Vec<Value> {
    output.events_of("Waiting").into_iter().filter(|event| event["on"]["reason"] == reason).collect()
}

fn time_of(event: &Value) -> jiff::Timestamp {
    text(&event["at"]).parse().unwrap()
}

/// Returns the cause.
#[track_caller]
fn assert_rolled_back(output: &Output, reason: &str) -> Value {
    let result = output.result();
    assert_eq!(result["outcome"], "RolledBack", "{result}");
    assert_eq!(result["cause"]["reason"], reason, "{result}");
    result["cause"].clone()
}

#[track_caller]
fn assert_contains(message: &Value, part: &str) {
    assert!(text(message).contains(part), "{message} lacks {part}");
}

/// The command must validate the value on this many pods, leave no other pod, and deny nothing.
async fn assert_validates(shop: &Shop, process: Process, value: &str, pods: usize) -> Output {
    let output = process.end().await.succeeds();
    assert_eq!(output.result()["outcome"], VALIDATED);
    shop.assert_all_at("web", value);
    assert_eq!(shop.pods_at("web", value), pods);
    assert_eq!(entries_of(shop, "denied"), [] as [Value; 0]);
    output
}

/// Keeps preflight from seeing that a resize cannot fit, so that the run finds out.
fn hide_nodes(shop: &Shop) {
    shop.sandbox.deny(["get", "list"].map(|verb| DenyRule::new(verb, "", "nodes", "")).into());
}
