//! Runs alongside startup CPU boosts and scheduler preemption.

use std::time::Duration;

use kapr::sandbox::Version;
use rstest::rstest;
use serde_json::{Value, json};

use super::{
    NEW_CPU, OLD_CPU, RESUME, ROLLBACK, assert_rolled_back, assert_validates, bare_pod, entries_of, resize, rollout_to,
    rollout_with, run_preflight,
};
use crate::command_line::items;
use crate::environment::NAMESPACE;
use crate::runs::VALUES;
use crate::world::process::SIGINT;
use crate::world::{Shop, World};

fn boost_annotation(value: Option<&str>) -> Value {
    json!({"metadata": {"annotations": {"vpaCpuStartupBoost/app": value}}})
}

/// The boost raises the CPU request from 100m to 500m.
#[rstest]
#[tokio::test(start_paused = true)]
async fn a_removed_startup_boost_is_never_restored(#[values(false, true)] is_removed_during_run: bool) {
    let boost = boost_annotation(Some(r#"{"requests":{"cpu":"100m"}}"#));
    let shop = World::new().deployment("web", 4, "requests.cpu=500m").with_template(&boost).start().await;
    let mut run = shop.spawn(&rollout_to("150m"));

    // Like the VPA updater: the resize first, then the annotation.
    for pod in shop.pod_names("web") {
        resize(&shop, &pod, "100m").await;
        shop.patch_object(&format!("pods/{pod}"), &boost_annotation(None)).await;
        if is_removed_during_run {
            run.run_for(Duration::from_secs(4)).await;
        }
    }

    assert_validates(&shop, run, NEW_CPU, 4).await;
    assert_rolled_back(&shop.kapr(ROLLBACK).await.output, "Asked");
    shop.assert_all_at("web", OLD_CPU);
}

async fn two_pods_of_high_priority() -> Shop {
    let world = World::new()
        .version(Version::V1_38)
        .node("only", "1", "64Gi")
        .manifest("{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 1000}")
        .deployment("web", 2, VALUES)
        .with_template(&json!({"spec": {"priorityClassName": "high"}}));
    world.start().await
}

/// Each resize to 500m then preempts one pod.
async fn fill_node(shop: &Shop) {
    for name in ["low-a", "low-b"] {
        shop.sandbox.apply(bare_pod(name, "400m")).await.unwrap();
    }
    shop.until("all pods are ready", |view| view.ready_pods(NAMESPACE, "") == 4).await;
}

/// The run would pass before the periodic read of preemption events.
#[tokio::test(start_paused = true)]
async fn a_forbidden_preemption_fails_even_a_short_run() {
    let shop = two_pods_of_high_priority().await;
    let run = run_preflight(&shop, &rollout_with("--requests cpu=500m --steps 100% --pause 0s --min-ready 0s")).await;

    fill_node(&shop).await;

    assert_rolled_back(&run.end().await.exits_with(3), "Displaces");
}

#[tokio::test(start_paused = true)]
async fn preemptions_are_counted_across_a_resume() {
    let shop = two_pods_of_high_priority().await;
    fill_node(&shop).await;
    let mut run = shop.spawn(&rollout_with("--requests cpu=500m --steps 1,100% --allow-preemption"));
    run.during(shop.until("a pod is preempted", |view| view.ready_pods(NAMESPACE, "") == 3)).await;
    let stopped = run.stop(SIGINT).await.exits_with(130).result();
    assert_eq!(items(&stopped["preempted"]).len(), 1);

    let output = assert_validates(&shop, shop.spawn(RESUME), "requests.cpu=500m", 2).await;

    let preempted = json!(["shop/low-a", "shop/low-b"]);
    assert_eq!(output.result()["preempted"], preempted);
    assert_eq!(entries_of(&shop, "ended")[0]["preempted"], preempted);
    let report = shop.kapr("report deployment/web -o json").await.succeeds().document();
    assert_eq!(report["workloads"][0]["preempted"], preempted, "{report}");
}
