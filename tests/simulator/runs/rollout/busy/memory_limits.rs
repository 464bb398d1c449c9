//! Memory limits: resizes that restart pods, their PDBs, and applications that use the added memory.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::json;

use crate::command_line::{items, text};
use crate::environment::NAMESPACE;
use crate::runs::rollout::{
    ROLLBACK, assert_contains, assert_validates, budget, denials, pod_with, pods_in_state, resizes_pod, restart_counts,
    restarts_for, rollout_with, run_until_pause, time_of, track_fewest_ready, web,
};
use crate::world::World;
use crate::world::process::SIGINT;

const OLD_LIMIT: &str = "limits.memory=128Mi";

/// Pods that restart when their memory changes.
fn restarting_pods(replicas: usize) -> World {
    web(replicas).with_container(&restarts_for("memory"))
}

#[tokio::test(start_paused = true)]
async fn a_pdb_limits_concurrent_restarts() {
    let world = restarting_pods(3).object(budget(json!({"maxUnavailable": 1})));
    let world = world.behavior(|pod| pod.actuation_delay = Duration::from_secs(8));
    let shop = world.behavior(|pod| pod.restart_delay = Duration::from_secs(10)).start().await;
    let fewest_ready = track_fewest_ready(&shop);
    let line = rollout_with("--limits memory=100Mi --steps 100% --max-unavailable 3 --resize-timeout 5m");

    assert_validates(&shop, shop.spawn(&line), "limits.memory=100Mi", 3).await;

    assert_eq!(fewest_ready.load(Ordering::Relaxed), 2);
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_stays_unready_blocks_further_restarts() {
    let shop = restarting_pods(3).start().await;
    shop.sandbox.behave(NAMESPACE, "web", |pod| pod.never_ready = true);
    let fewest_ready = track_fewest_ready(&shop);
    let line = rollout_with("--limits memory=100Mi --steps 100% --min-ready 30s --resize-timeout 12s --verify=false");

    shop.kapr(&line).await.exits_with(3);

    assert_eq!(fewest_ready.load(Ordering::Relaxed), 2);
    shop.assert_all_at("web", OLD_LIMIT);
    let [cause] = &denials(&shop).await[..] else { panic!("expected one denial") };
    assert_eq!(shop.get("pods", text(&cause["pod"]))["status"]["containerStatuses"][0]["ready"], false);
}

/// Restarting a pod that is already unavailable is not a disruption.
#[tokio::test(start_paused = true)]
async fn the_unready_pod_that_exhausts_the_pdb_is_restored_at_once() {
    let shop = restarting_pods(3).object(budget(json!({"maxUnavailable": 1}))).start().await;
    shop.sandbox.behave(NAMESPACE, "web", |pod| pod.never_ready = true);

    let output =
        shop.kapr(&rollout_with("--limits memory=100Mi --resize-timeout 15s --verify=false")).await.exits_with(3);

    shop.assert_all_at("web", OLD_LIMIT);
    let restored = output.events_of("Pod").into_iter().find(|event| event["state"] == "Restored").unwrap();
    let took = time_of(&restored).duration_since(time_of(&output.events_of("RollbackStarted")[0]));
    assert!(took.as_secs() < 5, "{took}");
}

/// A pod is OOM-killed at its old limit, which the run is about to raise.
#[tokio::test(start_paused = true)]
async fn an_oom_kill_before_the_patch_does_not_fail_the_run() {
    let shop = restarting_pods(3).behavior(|pod| pod.restart_delay = Duration::from_secs(10)).start().await;
    let mut run = shop.spawn(&rollout_with("--limits memory=256Mi --steps 100% --resize-timeout 15s"));
    run.run_for(Duration::from_secs(5)).await;

    shop.sandbox.oom_kill(NAMESPACE, &pod_with(&shop, OLD_LIMIT));

    assert_validates(&shop, run, "limits.memory=256Mi", 3).await;
    // One restart for the resize, and one more for the OOM kill.
    assert_eq!(restart_counts(&shop).into_iter().max(), Some(2));
}

#[tokio::test(start_paused = true)]
async fn an_impossible_rollback_ends_and_lists_the_pods() {
    let shop = web(4).start().await;
    let line = rollout_with("--limits memory=256Mi --steps 100% --max-in-flight 2 --resize-timeout 15s");
    assert_validates(&shop, shop.spawn(&line), "limits.memory=256Mi", 4).await;
    // The application uses the added memory.
    shop.sandbox.behave(NAMESPACE, "web", |pod| pod.memory_usage = 200 << 20);
    shop.sandbox.clear_requests();

    let result = shop.kapr(ROLLBACK).await.exits_with(4).result();

    let tried = shop.requests().into_iter().filter(resizes_pod).map(|request| request.path);
    assert_eq!(tried.collect::<BTreeSet<_>>().len(), 4, "every pod is tried");
    // The failed resizes are cancelled.
    shop.assert_all_at("web", "limits.memory=256Mi");
    assert_eq!(denials(&shop).await, [] as [serde_json::Value; 0]);
    assert_eq!(pods_in_state(&result, "NotRestored").len(), 4, "{result}");
    for pod in items(&result["pods"]) {
        assert_contains(&pod["message"], "below current usage");
    }
}

#[tokio::test(start_paused = true)]
async fn a_superseded_pod_does_not_shrink_before_it_grows() {
    let shop = web(4).start().await;
    let first = run_until_pause(&shop, &rollout_with("--limits memory=256Mi --steps 3,100%"), 0).await;
    first.stop(SIGINT).await.exits_with(130);
    // The application uses the added memory.
    shop.sandbox.behave(NAMESPACE, "web", |pod| pod.memory_usage = 200 << 20);

    let second = shop.spawn(&rollout_with("--limits memory=512Mi --steps 1,100%"));

    assert_validates(&shop, second, "limits.memory=512Mi", 4).await;
}
