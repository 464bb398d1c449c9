//! Runs on a busy cluster: other clients edit pods, resizes do not fit, and clocks jump.

mod full_nodes;
mod memory_limits;

use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use super::{
    NEW_CPU, OLD_CPU, RESUME, assert_validates, denials, interrupted_run, pod_with, pods_in_state, resize,
    rollout_with, run_until_pause, web,
};

#[tokio::test(start_paused = true)]
async fn a_write_to_another_pod_field_is_not_a_resize() {
    let shop = web(4).start().await;
    let mut run = run_until_pause(&shop, &rollout_with("--requests cpu=150m --steps 3,100% --pause 30s"), 0).await;
    run.run_for(Duration::from_secs(20)).await;

    // `kubectl debug` and other tools write fields that are unrelated to resources.
    let deadline = json!({"spec": {"activeDeadlineSeconds": 86400}});
    shop.patch_object(&format!("pods/{}", pod_with(&shop, NEW_CPU)), &deadline).await;

    assert_validates(&shop, run, NEW_CPU, 4).await;
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_set_back_fails_no_pod() {
    let shop = web(2).start().await;
    let started = Instant::now();
    let mut run = run_until_pause(&shop, &rollout_with("--requests cpu=150m --pause 10s"), 0).await;
    run.run_for(Duration::from_secs(1)).await;

    shop.clock.jump(-300);

    assert_validates(&shop, run, NEW_CPU, 2).await;
    assert!(started.elapsed() < Duration::from_mins(1), "a pause of 10 s took {:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_pod_reverted_while_the_run_is_stopped_is_reported_on_resume() {
    let shop = interrupted_run().await;
    let pod = pod_with(&shop, NEW_CPU);
    resize(&shop, &pod, "100m").await;

    let result = shop.kapr(RESUME).await.exits_with(8).result();

    let [foreign] = &pods_in_state(&result, "Foreign")[..] else { panic!("{result}") };
    assert_eq!(foreign["name"], pod);
    assert_eq!(shop.pods_at("web", OLD_CPU), 1);
    assert_eq!(shop.pods_at("web", NEW_CPU), 3);
    assert_eq!(denials(&shop).await, [] as [serde_json::Value; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_step_that_adds_no_pod_has_no_pause() {
    let shop = web(1).start().await;
    let line = rollout_with("--requests cpu=150m --steps 10%,25%,50%,100% --pause 10s");
    let started = Instant::now();

    assert_validates(&shop, shop.spawn(&line), NEW_CPU, 1).await;

    assert!((10..20).contains(&started.elapsed().as_secs()), "expected one pause, took {:?}", started.elapsed());
}
