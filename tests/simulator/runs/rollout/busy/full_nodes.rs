//! Full nodes: pods that run below their template's requests, and replacements that cannot be scheduled.

use std::time::Duration;

use kapr::sandbox::{Fault, Phase};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::command_line::items;
use crate::environment::NAMESPACE;
use crate::runs::rollout::{
    OLD_CPU, bare_pod, budget, count_pods, denials, inject, is_deferred, pods_in_state, resize, rollout_with,
    run_until_pause, run_until_printed, scale,
};
use crate::world::{Shop, World};

const TEMPLATE_CPU: &str = "requests.cpu=500m";

/// Pods at 100m whose template requests 500m, on a full node. A second node is optional.
async fn full_node(replicas: usize, second_node_cpu: Option<&str>) -> Shop {
    let mut world = World::new().node("node-1", "1600m", "8Gi").deployment("web", replicas, TEMPLATE_CPU);
    if let Some(cpu) = second_node_cpu {
        world = world.node("node-2", cpu, "8Gi");
    }
    let shop = world.start().await;

    for pod in shop.pod_names("web") {
        resize(&shop, &pod, "100m").await;
    }
    shop.settle().await;
    shop.sandbox.apply(bare_pod("batch", "1250m")).await.unwrap();
    shop.settle().await;
    assert_eq!(shop.get("pods", "batch")["spec"]["nodeName"], "node-1");
    shop
}

fn rollout_to_template(flags: &str) -> String {
    rollout_with(&format!("--requests cpu=500m --min-ready 1s --resize-timeout 15s {flags}"))
}

/// The replacement is ready in time only if the outage is not counted.
#[tokio::test(start_paused = true)]
async fn an_outage_does_not_count_toward_timeouts() {
    let shop = full_node(3, Some("2")).await;
    shop.sandbox.behave(NAMESPACE, "web", |pod| pod.ready_delay = Duration::from_secs(35));
    let mut run = shop.spawn(&rollout_to_template("--steps 1 --on-deferred evict --deferred-timeout 20s"));
    run_until_printed(&mut run, &["Waiting", "Successor"]).await;

    let outage_end = Instant::now() + Duration::from_secs(30);
    inject(&shop, move |phase, _| {
        let remaining = outage_end.saturating_duration_since(Instant::now());
        if phase == Phase::Before && !remaining.is_zero() { Fault::Delay(remaining) } else { Fault::None }
    });

    run.end().await.succeeds();
    assert_eq!(shop.pods_at("web", OLD_CPU), 2);
    assert_eq!(shop.pods_at("web", TEMPLATE_CPU), 1);
    assert_eq!(denials(&shop).await, [] as [Value; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_unschedulable_scale_up_pod_does_not_block_the_run() {
    let shop = full_node(3, Some("1600m")).await;
    let line = rollout_to_template("--steps 100% --on-deferred evict --deferred-timeout 20s --pause 40s");
    let run = run_until_pause(&shop, &line, 0).await;

    scale(&shop, 4).await;

    let ended = run.end().await;
    let pods = shop.pods("web");
    let unscheduled = pods.iter().filter(|pod| pod["spec"]["nodeName"].is_null()).collect::<Vec<_>>();
    assert_eq!(unscheduled.len(), 1);
    assert_eq!(shop.pods_at("web", TEMPLATE_CPU), 3);
    assert_eq!(denials(&shop).await, [] as [Value; 0]);

    // The pod is either ignored or listed in the result.
    let result = ended.output.result();
    let is_listed = items(&result["pods"]).iter().any(|pod| pod["name"] == unscheduled[0]["metadata"]["name"]);
    ended.exits_with(if is_listed { 8 } else { 0 });
}

/// Each of three pods has a Deferred resize from another client. The run must wait for them, and then cancel them.
async fn run_with_deferred_pods(shop: &Shop, flags: &str) -> Value {
    for pod in shop.pod_names("web") {
        resize(shop, &pod, "500m").await;
    }
    shop.until("all pods are deferred", |view| count_pods(view, is_deferred) == 3).await;
    let started = Instant::now();

    let ended = shop.kapr(&rollout_to_template(&format!("--steps 100% --deferred-timeout 20s {flags}"))).await;

    let result = ended.output.result();
    assert!(started.elapsed() >= Duration::from_secs(20), "ended after {:?}: {result}", started.elapsed());
    shop.assert_all_at("web", OLD_CPU);
    result
}

#[tokio::test(start_paused = true)]
async fn already_deferred_pods_are_awaited() {
    let shop = full_node(3, None).await;

    let result = run_with_deferred_pods(&shop, "").await;

    assert!(matches!(result["exitCode"].as_u64(), Some(3 | 4)), "{result}");
    assert_eq!(items(&result["pods"]).len(), 3, "{result}");
    let [cause] = &denials(&shop).await[..] else { panic!("{result}") };
    assert_eq!(cause["reason"], "DeferredTooLong");
}

#[tokio::test(start_paused = true)]
async fn already_deferred_pods_are_listed_when_skipped() {
    let shop = full_node(3, None).await;

    let result = run_with_deferred_pods(&shop, "--on-deferred skip").await;

    assert_ne!(result["exitCode"], 0, "{result}");
    assert_eq!(pods_in_state(&result, "Skipped").len(), 3, "{result}");
}

/// The first pod is evicted, and a PDB then blocks the second.
#[tokio::test(start_paused = true)]
async fn an_eviction_blocked_by_a_pdb_times_out() {
    let shop = full_node(2, Some("2")).await;
    shop.sandbox.behave(NAMESPACE, "web", |pod| pod.stop_delay = Duration::from_secs(8));
    let started = Instant::now();
    let mut run = shop.spawn(&rollout_to_template("--steps 100% --on-deferred evict --deferred-timeout 40s"));
    let is_terminating = |pod: &Value| !pod["metadata"]["deletionTimestamp"].is_null();
    run.during(shop.until("a pod is evicted", |view| count_pods(view, is_terminating) > 0)).await;

    shop.sandbox.apply(budget(json!({"minAvailable": 2}))).await.unwrap();

    run.end().await.exits_with(3);
    assert!(started.elapsed() < Duration::from_mins(3), "{:?}", started.elapsed());
    assert_eq!(shop.pods_at("web", OLD_CPU), 1);
    assert_eq!(shop.pods_at("web", TEMPLATE_CPU), 1);
    assert_eq!(denials(&shop).await.len(), 1);
}
