//! `--max-unavailable` for unusual owners, and while the workload changes during an eviction.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kapr::sandbox::ClusterSnapshot;
use rstest::rstest;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{EVICT, budget, notices, object, track_min_ready_pods};
use crate::command_line::text;
use crate::environment::NAMESPACE;
use crate::world::process::Process;
use crate::world::{Shop, World};

const WAIT: Duration = Duration::from_mins(3);

async fn forbid_new_pods(shop: &Shop) {
    shop.sandbox.apply(object("v1", "ResourceQuota", "none", &json!({"hard": {"pods": "0"}}))).await.unwrap();
}

fn remaining(shop: &Shop, uids: &BTreeSet<String>) -> usize {
    shop.pod_uids().intersection(uids).count()
}

fn has_terminating_pod(view: &ClusterSnapshot) -> bool {
    view.list("pods", NAMESPACE).iter().any(|pod| pod["metadata"]["deletionTimestamp"].is_string())
}

/// Starts to evict the pods of `web`, and patches it when the first is terminating.
async fn evict_and_patch(shop: &Shop, patch: &Value) -> Process {
    let mut evict = shop.spawn(&format!("{EVICT} deployment/web --mode drive"));
    evict.during(shop.until("a pod terminates", has_terminating_pod)).await;
    shop.patch_object("deployments/web", patch).await;
    evict
}

/// Gives the selector and the pods of the last workload further labels.
fn with_labels(world: World, labels: &Value) -> World {
    let world = world.with(&json!({"spec": {"selector": {"matchLabels": labels}}}));
    world.with_template(&json!({"metadata": {"labels": labels}}))
}

#[tokio::test(start_paused = true)]
async fn a_scale_down_lowers_the_expected_replicas() {
    let shop = World::new().deployment("web", 4, "").start().await;
    let evict = evict_and_patch(&shop, &json!({"spec": {"replicas": 2}})).await;

    let output = timeout(WAIT, evict.end()).await.expect("the command ends").succeeds();
    assert_eq!(output.result()["outcome"], "Evicted");
    assert_eq!(notices(&output), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_unschedulable_replacement_blocks_further_evictions() {
    let shop = World::new().deployment("web", 4, "").start().await;
    // More CPU than any node has.
    let container = json!({"name": "app", "resources": {"requests": {"cpu": "900"}}});
    let mut evict = evict_and_patch(&shop, &json!({"spec": {"template": {"spec": {"containers": [container]}}}})).await;
    evict.run_for(Duration::from_mins(5)).await;

    let output = evict.handle.output();
    let started = output.events_of("Pod").into_iter().filter(|pod| pod["state"] != "Queued");
    assert_eq!(started.map(|pod| pod["name"].to_string()).collect::<BTreeSet<_>>().len(), 1);
    let [notice] = &notices(&output)[..] else { panic!("{output:?}") };
    assert!(notice.starts_with("waiting for ready pods before the next eviction: 3 of 4 ready; cannot schedule web-"));
    assert!(notice.contains(" nodes are available: ") && notice.contains("Insufficient cpu"), "{notice}");
}

/// `--max-unavailable` also applies to a single named pod.
#[tokio::test(start_paused = true)]
async fn one_pod_waits_for_another_that_is_not_ready() {
    let world = World::new().behavior(|pod| pod.ready_delay = Duration::from_secs(20));
    let shop = world.deployment("web", 2, "").start().await;
    let pods = shop.pod_names("web");
    let min_ready_pods = track_min_ready_pods(&shop);
    shop.delete(&format!("pods/{}", pods[1])).await;

    let output = shop.kapr(&format!("{EVICT} {} --mode drive --surge=false", pods[0])).await.succeeds();
    assert_eq!(min_ready_pods.load(Ordering::Relaxed), 1);
    assert_eq!(notices(&output), ["waiting for ready pods before the next eviction: 1 of 2 ready"]);
}

/// The replacement takes longer than the 20 minutes after which a silent evictor would be interrupted.
#[rstest]
#[tokio::test(start_paused = true)]
async fn a_pod_that_fails_during_an_eviction_holds_its_deletion(#[values("api", "drive")] mode: &str) {
    let shop = World::new().deployment("web", 2, "").object(budget(json!({"maxUnavailable": 0}))).start().await;
    shop.sandbox.behave(NAMESPACE, "web", |pod| pod.start_delay = Duration::from_mins(25));
    let pods = shop.pod_names("web");
    let mut evict = shop.spawn(&format!("{EVICT} {} --mode {mode}", pods[0]));
    evict.run_for(Duration::from_secs(12)).await;

    shop.delete(&format!("pods/{}", pods[1])).await;
    shop.delete("poddisruptionbudgets/web").await;
    evict.run_for(Duration::from_mins(24)).await;
    assert!(shop.pod_names("web").contains(&pods[0]));
    timeout(WAIT, evict.end()).await.expect("the command ends").succeeds();
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_replacement_that_cannot_be_created_ends_the_wait(#[values("Deployment", "StatefulSet")] kind: &str) {
    let shop = World::new().deployment("web", 3, "").with(&json!({"kind": kind})).start().await;
    let uids = shop.pod_uids();
    forbid_new_pods(&shop).await;

    let output = shop.kapr(&format!("{EVICT} -l app=web --mode api --timeout 3m")).await.exits_with(8);
    assert_eq!(remaining(&shop, &uids), 2);
    assert_eq!(output.result()["warnings"], json!(["pods of the selected workloads: 2 of 3 ready"]));
}

#[tokio::test(start_paused = true)]
async fn a_new_deployment_does_not_stand_in_for_the_orphans_of_its_name() {
    let shop = with_labels(World::new().deployment("web", 3, ""), &json!({"app": "old"})).start().await;
    let orphans = shop.pod_uids();
    let path = format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments/web");
    let options = json!({"propagationPolicy": "Orphan"}).to_string();
    shop.sandbox.request("DELETE", &path, "application/json", options.into()).await.unwrap();
    shop.until("it is deleted", |view| view.list("deployments", NAMESPACE).is_empty()).await;

    shop.sandbox.apply(crate::world::deployment("web", 3, &json!({}))).await.unwrap();
    shop.until("the new pods are ready", |view| view.ready_pods(NAMESPACE, "web") == 6).await;
    forbid_new_pods(&shop).await;

    let output = shop.kapr(&format!("{EVICT} -l app=old --mode api --timeout 3m")).await.output;
    assert_eq!(remaining(&shop, &orphans), 2, "{output:?}");
}

fn with_argo_replica_set(world: World, hash: &str) -> World {
    let world = world.deployment(&format!("web-{hash}"), 1, "").with(&json!({"kind": "ReplicaSet"}));
    with_labels(world, &json!({"app": null, "rollouts-pod-template-hash": hash}))
}

#[tokio::test(start_paused = true)]
async fn the_replica_sets_of_an_argo_rollout_count_together() {
    let world = with_argo_replica_set(with_argo_replica_set(World::new(), "stable"), "canary");
    let never_ready = json!({"metadata": {"annotations": {"sandbox.kapr.dev/never-ready": "true"}}});
    let shop = world.with_template(&never_ready).start().await;
    let uids = shop.pod_uids();

    shop.spawn(&format!("{EVICT} -l rollouts-pod-template-hash=stable --mode api")).run_for(WAIT).await;
    assert_eq!(remaining(&shop, &uids), 2);
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_is_stuck_terminating_does_not_block_the_others() {
    let shop = World::new().deployment("web", 2, "").start().await;
    let names = shop.pod_names("web");
    let stuck = shop.get("pods", &names[0]);
    shop.sandbox.stop_kubelet(text(&stuck["spec"]["nodeName"]));
    shop.sandbox.set_node_ready(text(&stuck["spec"]["nodeName"]), false);

    shop.spawn(&format!("{EVICT} {} --mode api", names.join(" "))).run_for(WAIT).await;
    let view = shop.sandbox.view();
    let second = view.get("pods", NAMESPACE, &names[1]);
    assert!(second.is_none_or(|pod| pod["metadata"]["deletionTimestamp"].is_string()));
}
