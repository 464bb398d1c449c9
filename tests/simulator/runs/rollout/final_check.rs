//! Results that must describe the cluster: after a release, another command's rollback, a failed read or an outage.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kapr::sandbox::{Fault, LoggedRequest};
use rstest::rstest;
use serde_json::json;
use tokio::time::Instant;

use super::{
    ABORT, NEW_CPU, OLD_CPU, ROLLBACK, assert_rolled_back, fail, interrupted_run, resize, resizes_pod, rollout_to,
    rollout_with, run_until_pause, web, writes_record,
};
use crate::world::World;

fn lists_pods(request: &LoggedRequest) -> bool {
    request.path.ends_with("/pods") && !request.is_watch()
}

#[tokio::test(start_paused = true)]
async fn a_rollback_restores_pods_that_a_release_created_with_the_values() {
    let shop = web(2).start().await;
    shop.kapr(&rollout_to("150m")).await.succeeds();
    let resized = shop.pod_uids();
    shop.sandbox.apply_yaml(&shop.read("web.yaml").replace("100m", "150m")).await.unwrap();
    shop.settle().await;
    assert!(shop.pod_uids().is_disjoint(&resized));

    let output = shop.kapr(ROLLBACK).await.succeeds();

    assert_rolled_back(&output, "Asked");
    shop.assert_all_at("web", OLD_CPU);
    let problem = json!({"problem": "TemplateKeepsValues", "run": 1, "source": null});
    assert_eq!(output.result()["finalCheck"]["problems"], json!([problem]));
}

#[tokio::test(start_paused = true)]
async fn a_rollback_that_changes_no_pod_and_leaves_the_values_is_partial() {
    let shop = web(2).start().await;
    // The pods already have the values, so they are also the baseline of the run.
    for pod in shop.pod_names("web") {
        resize(&shop, &pod, "150m").await;
    }
    shop.settle().await;
    shop.kapr(&rollout_to("150m")).await.succeeds();

    assert_rolled_back(&shop.kapr(ROLLBACK).await.exits_with(8), "Asked");
}

#[rstest]
#[case::rollback(ROLLBACK, 3, "RolledBack")]
#[case::abort(ABORT, 8, "Aborted")]
#[tokio::test(start_paused = true)]
async fn a_request_that_stops_before_its_first_pod_list_is_finished_by_a_rollout_that_fails(
    #[case] request: &str,
    #[case] code: u8,
    #[case] outcome: &str,
) {
    let shop = interrupted_run().await;
    let is_recorded = AtomicBool::new(false);
    let follows_record = move |request: &LoggedRequest| {
        is_recorded.fetch_or(writes_record(request), Ordering::Relaxed) && lists_pods(request)
    };
    fail(&shop, || Fault::Hang, follows_record);
    let stopped = shop.kapr(&format!("{request} --timeout 1s")).await.exits_with(5);
    assert!(stopped.events_of("Result").is_empty(), "{stopped:#?}");
    shop.sandbox.intercept(None);

    let result = shop.kapr(&rollout_to("150m")).await.exits_with(code).result();

    assert_eq!(result["outcome"], outcome);
    assert!(shop.pods_at("web", NEW_CPU) < 4);
}

#[tokio::test(start_paused = true)]
async fn the_result_is_unknown_if_the_final_read_fails() {
    let shop = web(2).start().await;
    let run = run_until_pause(&shop, &rollout_to("150m"), 0).await;
    fail(&shop, || Fault::Drop, lists_pods);

    let result = run.end().await.exits_with(1).result();

    assert_eq!(result["finalCheck"]["state"], "Unknown");
}

/// The outage begins with the first patch, or with the record's entry that follows it.
#[rstest]
#[tokio::test(start_paused = true)]
async fn a_timeout_ends_a_run_during_an_outage(#[values(true, false)] loses_patch: bool) {
    let shop = web(2).start().await;
    let has_begun = AtomicBool::new(false);
    let is_in_outage = move |request: &LoggedRequest| {
        let is_patch = resizes_pod(request);
        has_begun.fetch_or(is_patch, Ordering::Relaxed) || (is_patch && loses_patch)
    };
    fail(&shop, || Fault::Hang, is_in_outage);
    let started = Instant::now();

    let output = shop.kapr(&rollout_with("--requests cpu=150m --pause 10m --timeout 30s")).await.exits_with(5);

    assert_eq!(output.result()["outcome"], "TimedOut");
    assert!(started.elapsed() <= Duration::from_secs(30 + 20), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn pods_that_another_client_has_resized_still_exist() {
    let shop = World::new().deployment("web", 2, "requests.cpu=300m").start().await;
    shop.kapr("rollout deployment/web --requests cpu=200m --steps 100% --pause 0s --persist=adopt --yes")
        .await
        .succeeds();
    for pod in shop.pod_names("web") {
        resize(&shop, &pod, "400m").await;
    }
    shop.settle().await;

    insta::assert_snapshot!(shop.screen("status deployment/web", 0).await);
}
