//! Basic rollouts: steps, failed resizes, signals, resume, rollback, abort and denied revisions.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kapr::sandbox::{Behavior, Version};
use rstest::rstest;
use serde_json::json;

use super::{
    ABORT, NEW_CPU, OLD_CPU, RESUME, ROLLBACK, assert_contains, assert_rolled_back, assert_validates, bare_pod,
    count_requests, denials, entries_of, hide_nodes, interrupted_run, resizes_pod, restart_counts, restarts_for,
    rollout_to, rollout_with, run_until_pause, run_until_printed, status, track_fewest_ready, waits_for, web,
    writes_record,
};
use crate::command_line::{items, text};
use crate::environment::NAMESPACE;
use crate::runs::eleven_pods;
use crate::world::World;
use crate::world::process::{SIGINT, SIGTERM};

#[tokio::test(start_paused = true)]
async fn eleven_pods_are_validated_in_steps_of_2_3_and_11_with_few_writes() {
    let shop = eleven_pods().await;

    let output = assert_validates(&shop, shop.spawn(&rollout_with("--requests cpu=150m")), NEW_CPU, 11).await;

    let passed = output.events_of("StepPassed").into_iter().map(|event| event["pods"].clone());
    assert_eq!(passed.collect::<Vec<_>>(), [2, 3, 11]);
    assert_eq!(output.result()["bornWith"]["app"], json!({"requests": {"cpu": "100m"}}));
    assert!(shop.leases_are_free());

    assert_eq!(count_requests(&shop, resizes_pod), 11);
    // One write to start, and three per step. Passing the last step and ending the run share a write.
    let record_writes = count_requests(&shop, writes_record);
    assert!(record_writes <= 1 + 3 * 3, "{record_writes} writes of the record");
}

/// No node has 200 cores.
#[rstest]
#[tokio::test(start_paused = true)]
async fn an_infeasible_resize_is_rolled_back_and_denied(
    #[values(Version::V1_33, Version::V1_34, Version::V1_37)] version: Version,
) {
    let shop = web(2).version(version).start().await;
    hide_nodes(&shop);

    let output = shop.kapr(&rollout_to("200")).await.exits_with(3);

    assert_contains(&assert_rolled_back(&output, "Infeasible")["message"], "cpu");
    shop.assert_all_at("web", OLD_CPU);
    assert_eq!(denials(&shop).await.len(), 1);

    let shown = status(&shop).await;
    assert_eq!(shown["run"]["state"], "RolledBack");
    assert_eq!(shown["run"]["result"]["cause"], output.result()["cause"]);

    let repeated = shop.kapr(&rollout_to("200")).await.exits_with(7);
    assert_contains(&repeated.events_of("Error")[0]["message"], "Infeasible");
}

/// The node has no room for a second pod of 500m.
fn small_node() -> World {
    web(3).node("small", "1", "8Gi")
}

#[tokio::test(start_paused = true)]
async fn a_deferred_resize_continues_when_capacity_is_freed() {
    let shop = small_node().object(bare_pod("other", "600m")).start().await;
    let mut run = shop.spawn(&rollout_to("150m"));

    run_until_printed(&mut run, &["Waiting", "Deferred"]).await;
    shop.delete("pods/other").await;

    let output = assert_validates(&shop, run, NEW_CPU, 3).await;
    assert_contains(&waits_for(&output, "Deferred")[0]["on"]["message"], "enough resource");
}

#[tokio::test(start_paused = true)]
async fn deferred_for_too_long_is_rolled_back_and_denied() {
    let shop = small_node().start().await;

    let output = shop.kapr(&rollout_with("--requests cpu=500m --deferred-timeout 20s")).await.exits_with(3);

    let waited = text(&assert_rolled_back(&output, "DeferredTooLong")["waited"]).parse::<jiff::SignedDuration>();
    assert!(waited.unwrap().as_secs() >= 20);
    shop.assert_all_at("web", OLD_CPU);
    assert_eq!(denials(&shop).await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_memory_limit_below_usage_fails_and_is_rolled_back() {
    let shop = web(2).start().await;
    shop.sandbox.deny(vec![kapr::sandbox::DenyRule::new("list", "metrics.k8s.io", "pods", "")]);
    let mut run = shop.spawn(&rollout_with("--limits memory=80Mi"));

    // kapr would not send the limit if it could see this usage.
    run_until_printed(&mut run, &["StepAtTarget"]).await;
    shop.sandbox.behave(NAMESPACE, "web", |pod| pod.memory_usage = 100 << 20);

    let output = run.end().await.exits_with(3);
    assert_contains(&assert_rolled_back(&output, "ResizeFailed")["message"], "below current usage");
    shop.assert_all_at("web", "limits.memory=128Mi");
}

#[rstest]
#[case::crash(|pod: &mut Behavior| pod.crash_after_resize = Some(Duration::from_secs(3)), "Unhealthy")]
#[case::not_ready_in_time(|pod: &mut Behavior| pod.unready_after_resize = true, "NotReady")]
#[tokio::test(start_paused = true)]
async fn harm_after_the_resize_fails_the_step(#[case] harm: fn(&mut Behavior), #[case] reason: &str) {
    let shop = web(2).behavior(harm).start().await;

    let output = shop.kapr(&rollout_to("150m")).await.exits_with(3);

    assert_rolled_back(&output, reason);
    shop.assert_all_at("web", OLD_CPU);
}

#[tokio::test(start_paused = true)]
async fn pods_with_a_restarting_resize_policy_restart_once_and_one_at_a_time() {
    let shop = web(4).with_container(&restarts_for("cpu")).start().await;
    let fewest_ready = track_fewest_ready(&shop);

    assert_validates(&shop, shop.spawn(&rollout_with("--requests cpu=150m")), NEW_CPU, 4).await;

    assert!(fewest_ready.load(Ordering::Relaxed) >= 3, "two pods were unavailable at the same time");
    assert_eq!(restart_counts(&shop), [1; 4]);
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_kubelet_times_out_and_the_rollback_is_incomplete() {
    let shop = web(2).start().await;
    shop.sandbox.behave(NAMESPACE, "web", |pod| pod.ignores_updates = true);

    let result = shop.kapr(&rollout_with("--requests cpu=150m --resize-timeout 15s")).await.exits_with(4).result();

    assert_eq!(result["outcome"], "RollbackIncomplete");
    assert_eq!(result["cause"]["reason"], "ResizeTimeout");
}

#[tokio::test(start_paused = true)]
async fn a_signal_stops_and_resume_finishes() {
    let shop = web(4).start().await;

    let stopped = run_until_pause(&shop, &rollout_to("150m"), 1).await.stop(SIGINT).await.exits_with(130);

    assert_eq!(stopped.result()["outcome"], "Interrupted");
    assert_eq!(entries_of(&shop, "stopped"), [json!({"entry": "stopped", "outcome": "Interrupted", "signal": 2})]);
    assert!(shop.leases_are_free());
    assert_validates(&shop, shop.spawn(RESUME), NEW_CPU, 4).await;
}

#[tokio::test(start_paused = true)]
async fn a_run_resumed_in_a_pause_keeps_its_ready_pods() {
    let shop = web(4).start().await;
    let line = rollout_with("--requests cpu=150m --steps 2,100% --pause 20s --min-ready 10s");
    run_until_pause(&shop, &line, 0).await.stop(SIGINT).await.exits_with(130);

    let output = shop.kapr(RESUME).await.succeeds();

    assert_eq!(output.events_of("Started")[0]["begun"], json!([{"pods": 2, "passed": false}]));
    let states = output.events_of("Pod").into_iter().map(|event| event["state"].clone());
    assert_eq!(states.take(2).collect::<Vec<_>>(), ["Ready", "Ready"], "unchanged pods stay Ready");
}

#[tokio::test(start_paused = true)]
async fn the_requests_delta_of_a_resumed_run_includes_pods_resized_earlier() {
    let shop = interrupted_run().await;

    let output = shop.kapr("resume --all --yes -o json").await.succeeds();

    assert_eq!(output.events_of("FleetResult")[0]["asks"]["millicores"], 4 * 50);
}

#[tokio::test(start_paused = true)]
async fn rollback_after_validation_restores_and_does_not_deny() {
    let shop = web(2).start().await;
    shop.kapr(&rollout_to("150m")).await.succeeds();

    let output = shop.kapr(ROLLBACK).await.succeeds();

    assert_rolled_back(&output, "Asked");
    assert_eq!(output.events_of("Started")[0]["undoes"], true);
    shop.assert_all_at("web", OLD_CPU);
    assert_eq!(denials(&shop).await, [] as [serde_json::Value; 0]);
}

#[rstest]
#[case::on_all_pods("100%", "requests.cpu 150m")]
#[case::on_some_pods("50%", "requests.cpu 150m on 2 pods")]
#[tokio::test(start_paused = true)]
async fn a_rollback_lists_restored_values_that_differ_from_the_template(#[case] steps: &str, #[case] values: &str) {
    let shop = web(4).start().await;
    shop.kapr(&rollout_with(&format!("--requests cpu=150m --steps {steps}"))).await.succeeds();
    shop.kapr(&rollout_with("--requests cpu=170m --steps 100%")).await.succeeds();

    let output = shop.kapr("rollback deployment/web --yes").await.succeeds();

    let summary = format!("rolled back: every pod is back at its old values (app: {values}, as run 1 left it)");
    assert!(output.stdout.contains(&summary), "{output:#?}");
    assert!(!output.stdout.contains(OLD_CPU), "the values of run 1 stand: {output:#?}");
}

#[tokio::test(start_paused = true)]
async fn abort_leaves_the_pods_as_they_are() {
    let shop = interrupted_run().await;
    let before = shop.pod_values("web");

    let result = shop.kapr(ABORT).await.succeeds().result();

    assert_eq!(result["outcome"], "Aborted");
    assert_eq!(shop.pod_values("web"), before);
    assert_eq!(status(&shop).await["run"]["state"], "Aborted");
}

/// An abort does not fail Deferred pods, and can be rolled back.
#[tokio::test(start_paused = true)]
async fn an_abort_skips_deferred_pods() {
    let shop = small_node().start().await;
    let mut run = shop.spawn(&rollout_with("--requests cpu=500m --steps 100%"));
    run.run_for(Duration::from_secs(9)).await;
    run.stop(SIGTERM).await.exits_with(143);

    let aborted = shop.kapr(ABORT).await.output.result();

    let states = items(&aborted["pods"]).iter().map(|pod| text(&pod["state"])).collect::<BTreeSet<_>>();
    assert_eq!(states, ["Applied", "Skipped"].into(), "{aborted}");
    assert_eq!(items(&aborted["next"]).last().unwrap(), "kubectl kapr rollback deployment/web -n shop");

    shop.kapr(ROLLBACK).await.succeeds();
    shop.assert_all_at("web", OLD_CPU);
}

#[tokio::test(start_paused = true)]
async fn aborting_an_ended_run_is_refused() {
    let shop = web(1).start().await;
    shop.kapr(&rollout_to("150m")).await.succeeds();

    let output = shop.kapr(ABORT).await.exits_with(7);

    assert_contains(&output.events_of("Error")[0]["message"], "run 1 of deployment/web has ended");
    assert!(shop.leases_are_free());
}
