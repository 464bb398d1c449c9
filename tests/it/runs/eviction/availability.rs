//! `--max-unavailable` for unusual owners, and while the workload changes during an eviction.

use std::time::Duration;

use kapr::core::eviction::mode::Mode;
use kapr::core::eviction::outcome::EvictResult;
use kapr::core::model::pod::Target;
use kapr::sandbox::{NodeConfig, SandboxConfig};
use rstest::rstest;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{current_targets, four_pods, lifecycle};
use crate::runs::harness::{NAMESPACE, RunHarness, WEB};
use crate::support::crashing_lifecycle::run_evictions;

const WAIT: Duration = Duration::from_mins(3);

async fn evict(harness: &RunHarness, targets: &[Target], mode: Mode) -> EvictResult {
    Box::pin(run_evictions(&lifecycle(harness), &harness.clock, NAMESPACE, targets, mode, &mut |_, _| {})).await
}

fn object(api_version: &str, kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "namespace": NAMESPACE}, "spec": spec})
}

fn workload(kind: &str, name: &str, replicas: usize, labels: &Value) -> Value {
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "app", "image": "app:1"}]}});
    object(
        "apps/v1",
        kind,
        name,
        &json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}),
    )
}

async fn start(workload: Value, ready: usize) -> (RunHarness, Vec<Target>) {
    let namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}";
    let harness = RunHarness::start(SandboxConfig::default(), namespace, 0).await;
    harness.sandbox.apply(workload).await.unwrap();
    await_ready(&harness, ready).await;
    let targets = current_targets(&harness);
    (harness, targets)
}

async fn await_ready(harness: &RunHarness, count: usize) {
    assert!(harness.sandbox.wait_until(WAIT, |view| view.ready_pods(NAMESPACE, "web") == count).await.is_ok());
}

async fn forbid_new_pods(harness: &RunHarness) {
    harness.sandbox.apply(object("v1", "ResourceQuota", "none", &json!({"hard": {"pods": "0"}}))).await.unwrap();
}

async fn delete(harness: &RunHarness, api: &str, name: &str, options: &'static str) {
    let path = format!("/{api}/namespaces/{NAMESPACE}/{name}");
    harness.sandbox.request("DELETE", &path, "application/json", options.into()).await.unwrap();
}

fn remaining(harness: &RunHarness, targets: &[Target]) -> usize {
    current_targets(harness).iter().filter(|target| targets.contains(target)).count()
}

/// The replacement takes longer than the 20 minutes after which a silent evictor would be interrupted.
#[rstest]
#[tokio::test(start_paused = true)]
async fn a_pod_that_fails_during_an_eviction_holds_its_deletion(#[values(Mode::Api, Mode::Drive)] mode: Mode) {
    let (harness, targets) = four_pods(Duration::ZERO).await;
    harness.sandbox.behave(NAMESPACE, "web", |pod| pod.start_delay = Duration::from_mins(25));
    let budget = json!({"maxUnavailable": 0, "selector": {"matchLabels": {"app": "web"}}});
    harness.sandbox.apply(object("policy/v1", "PodDisruptionBudget", "web", &budget)).await.unwrap();
    let mut evicting = Box::pin(evict(&harness, &targets[..1], mode));
    assert!(timeout(Duration::from_secs(12), &mut evicting).await.is_err(), "the budget blocks it");
    delete(&harness, "api/v1", &format!("pods/{}", targets[1].name), "{}").await;
    delete(&harness, "apis/policy/v1", "poddisruptionbudgets/web", "{}").await;
    assert!(timeout(Duration::from_mins(24), &mut evicting).await.is_err(), "the replacement is not ready");
    assert_eq!(remaining(&harness, &targets), 3);
    assert_eq!(timeout(WAIT, evicting).await.unwrap().exit_code, 0);
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_replacement_that_cannot_be_created_ends_the_wait(#[values("Deployment", "StatefulSet")] kind: &str) {
    let (harness, targets) = start(workload(kind, "web", 3, &json!({"app": "web"})), 3).await;
    forbid_new_pods(&harness).await;
    let result = timeout(WAIT, evict(&harness, &targets, Mode::Api)).await.expect("the command ends");
    assert_eq!((result.exit_code, remaining(&harness, &targets)), (8, 2), "{result:?}");
    assert_eq!(result.warnings, ["pods of the selected workloads: 2 of 3 ready"]);
}

#[tokio::test(start_paused = true)]
async fn a_new_deployment_does_not_stand_in_for_the_orphans_of_its_name() {
    let (harness, orphans) = start(workload("Deployment", "web", 3, &json!({"app": "old"})), 3).await;
    delete(&harness, "apis/apps/v1", "deployments/web", r#"{"propagationPolicy": "Orphan"}"#).await;
    let is_deleted = harness.sandbox.wait_until(WAIT, |view| view.list("deployments", NAMESPACE).is_empty());
    assert!(is_deleted.await.is_ok());
    harness.sandbox.apply(workload("Deployment", "web", 3, &json!({"app": "new"}))).await.unwrap();
    await_ready(&harness, 6).await;
    forbid_new_pods(&harness).await;
    let result = timeout(WAIT, evict(&harness, &orphans, Mode::Api)).await;
    assert_eq!(remaining(&harness, &orphans), 2, "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn the_replica_sets_of_an_argo_rollout_count_together() {
    let set = |hash| workload("ReplicaSet", &format!("web-{hash}"), 1, &json!({"rollouts-pod-template-hash": hash}));
    let (harness, stable) = start(set("stable"), 1).await;
    harness.sandbox.behave(NAMESPACE, "web-canary", |pod| pod.never_ready = true);
    harness.sandbox.apply(set("canary")).await.unwrap();
    assert!(harness.sandbox.wait_until(WAIT, |view| view.list("pods", NAMESPACE).len() == 2).await.is_ok());
    let result = timeout(WAIT, evict(&harness, &stable, Mode::Api)).await;
    assert_eq!(remaining(&harness, &stable), 1, "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_is_stuck_terminating_does_not_block_the_others() {
    let nodes = ["node-1", "node-2"].map(|name| NodeConfig::new(name, "4", "8Gi")).into();
    let manifest = WEB.replace("replicas: 11", "replicas: 2");
    let harness = RunHarness::start(SandboxConfig { nodes, ..SandboxConfig::default() }, &manifest, 2).await;
    let (targets, view) = (current_targets(&harness), harness.sandbox.view());
    let node = view.list("pods", NAMESPACE)[0]["spec"]["nodeName"].as_str().unwrap();
    harness.sandbox.stop_kubelet(node);
    harness.sandbox.set_node_ready(node, false);
    let result = timeout(WAIT, evict(&harness, &targets, Mode::Api)).await;
    assert!(result.is_err(), "the command waits for the stuck pod: {result:?}");
    let second = harness.sandbox.view().get("pods", NAMESPACE, &targets[1].name).cloned();
    assert!(second.is_none_or(|pod| pod["metadata"]["deletionTimestamp"].is_string()));
}
