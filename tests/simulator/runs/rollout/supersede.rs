//! Superseding a run with a new revision, and takeovers between processes.

use std::time::Duration;

use kapr::sandbox::Fault;
use rstest::rstest;
use serde_json::json;
use tokio::time::Instant;

use super::{
    ABORT, NEW_CPU, OLD_CPU, RESUME, ROLLBACK, VALIDATED, assert_contains, assert_rolled_back, assert_validates,
    entries_of, fail, interrupted_run, rollout_to, rollout_with, run_until_pause, web, writes_lease,
};
use crate::command_line::items;
use crate::world::Shop;
use crate::world::process::{Output, Process};

/// A command of this user. Its operator is `USER@PROCESS`.
fn spawn_as(shop: &Shop, user: &str, line: &str) -> Process {
    let mut launch = shop.launch();
    launch.variables.insert("USER".to_owned(), user.to_owned());
    launch.spawn(line)
}

#[tokio::test(start_paused = true)]
async fn a_new_revision_restarts_the_steps_and_keeps_the_first_baselines() {
    let shop = interrupted_run().await;
    assert_eq!(shop.pods_at("web", NEW_CPU), 2);

    let output = assert_validates(&shop, shop.spawn(&rollout_to("170m")), "requests.cpu=170m", 4).await;

    assert_eq!(output.result()["run"], 2);
    let is_any_restored = output.events_of("Pod").iter().any(|event| event["state"] == "Restored");
    assert!(!is_any_restored, "pods keep their values until their turn");

    shop.kapr(ROLLBACK).await.succeeds();
    shop.assert_all_at("web", OLD_CPU);
}

#[tokio::test(start_paused = true)]
async fn a_second_process_is_refused_and_told_who_holds_the_lease() {
    let shop = web(4).start().await;
    let mut holder = spawn_as(&shop, "ann", &rollout_to("150m"));
    holder.run_for(Duration::from_secs(3)).await;

    let (held, refused) = tokio::join!(holder.end(), shop.spawn(&rollout_to("170m")).end());

    held.succeeds();
    let message = &refused.exits_with(6).events_of("Error")[0]["message"];
    assert_contains(message, "locked by ann@actor-1 (pid ");
    assert_contains(message, " since 2");
    shop.assert_all_at("web", NEW_CPU);
}

#[tokio::test(start_paused = true)]
async fn a_stale_lease_is_taken_over() {
    let shop = web(2).start().await;
    drop(run_until_pause(&shop, &rollout_to("150m"), 0).await);
    assert!(!shop.leases_are_free());
    let started = Instant::now();

    let output = assert_validates(&shop, shop.spawn(&rollout_to("150m")), NEW_CPU, 2).await;

    assert!(started.elapsed() >= Duration::from_mins(1));
    assert_eq!(output.result()["run"], 1, "it is the same run");
}

#[tokio::test(start_paused = true)]
async fn a_suspended_process_reports_what_happened_to_its_run() {
    let shop = web(4).start().await;
    let suspended = run_until_pause(&shop, &rollout_to("150m"), 1).await;
    spawn_as(&shop, "bob", ROLLBACK).end().await.succeeds();

    let result = suspended.end().await.exits_with(6).result();

    assert_eq!(result["outcome"], "LostLock");
    assert_contains(&result["became"], "bob@actor-2 rolled this run back at 2026-12-01 08:");
    assert_eq!(result["pods"], json!([]), "stale pod states must not be reported");
}

/// Bob takes over an active run with this command, which must succeed.
async fn take_over(shop: &Shop, line: &str) -> Output {
    let holder = run_until_pause(shop, &rollout_to("150m"), 0).await;
    let started = Instant::now();

    let (stopped, taken) = tokio::join!(holder.end(), spawn_as(shop, "bob", &format!("{line} --supersede")).end());

    assert!(started.elapsed() < Duration::from_secs(40), "took {:?}", started.elapsed());
    let stopped = stopped.exits_with(6).result();
    assert_eq!(stopped["outcome"], "SupersedeWished");
    assert_eq!(stopped["by"], "bob@actor-2");
    assert!(shop.leases_are_free());
    taken.succeeds()
}

#[tokio::test(start_paused = true)]
async fn supersede_stops_the_holder_and_takes_over() {
    let shop = web(4).start().await;

    let result = take_over(&shop, &rollout_to("170m")).await.result();

    assert_eq!(result["outcome"], VALIDATED);
    shop.assert_all_at("web", "requests.cpu=170m");
}

#[tokio::test(start_paused = true)]
async fn an_active_run_is_taken_over_and_rolled_back() {
    let shop = web(4).start().await;

    let output = take_over(&shop, ROLLBACK).await;

    assert_eq!(assert_rolled_back(&output, "Asked")["by"], "bob@actor-2");
    shop.assert_all_at("web", OLD_CPU);
}

#[tokio::test(start_paused = true)]
async fn an_active_run_is_taken_over_and_aborted() {
    let shop = web(4).start().await;

    let result = take_over(&shop, ABORT).await.result();

    assert_eq!(result["outcome"], "Aborted");
    assert_eq!(result["by"], "bob@actor-2");
    assert!(shop.pods_at("web", NEW_CPU) > 0, "the pods keep their values");
    assert!(items(&result["pods"]).iter().all(|pod| pod["state"] != "Chosen"), "pod states are reported: {result}");
}

#[tokio::test(start_paused = true)]
async fn an_active_run_is_taken_over_and_resumed() {
    let shop = web(4).start().await;

    let result = take_over(&shop, RESUME).await.result();

    assert_eq!(result["run"], 1);
    shop.assert_all_at("web", NEW_CPU);
}

/// Bob requests a takeover to resume, and Carl one to abort. Whoever acquires the lease first, Carl must not wait for
/// Bob's whole run.
#[rstest]
#[tokio::test(start_paused = true)]
async fn both_of_two_concurrent_takeovers_are_served(#[values(100, 400, 700, 1000)] carl_delay_ms: u64) {
    let shop = web(2).start().await;
    let started = Instant::now();
    let ann = run_until_pause(&shop, &rollout_with("--requests cpu=150m --pause 1m"), 0).await;
    let bob = spawn_as(&shop, "bob", &format!("{RESUME} --supersede"));
    let carl = async {
        tokio::time::sleep(Duration::from_millis(carl_delay_ms)).await;
        spawn_as(&shop, "carl", &format!("{ABORT} --supersede")).end().await
    };

    let (_, _, aborted) = tokio::join!(ann, bob, carl);

    let result = aborted.succeeds().result();
    assert_eq!(result["outcome"], "Aborted");
    assert_eq!(result["by"], "carl@actor-3");
    assert!(started.elapsed() < Duration::from_mins(1), "took {:?}", started.elapsed());
}

/// A process has validated its values, and has died before it could release its lease.
async fn ended_run_with_held_lease() -> Shop {
    let shop = web(2).start().await;
    let mut run = run_until_pause(&shop, &rollout_with("--requests cpu=150m --steps 100%"), 0).await;
    fail(&shop, || Fault::Hang, writes_lease);
    while entries_of(&shop, "ended").is_empty() {
        run.run_for(Duration::from_millis(500)).await;
    }

    drop(run);
    shop.sandbox.intercept(None);
    assert!(!shop.leases_are_free());
    shop
}

#[tokio::test(start_paused = true)]
async fn a_rollback_is_not_stopped_by_its_own_supersede_request() {
    let shop = ended_run_with_held_lease().await;

    shop.kapr(&format!("{ROLLBACK} --supersede")).await.succeeds();

    shop.assert_all_at("web", OLD_CPU);
}

#[tokio::test(start_paused = true)]
async fn no_takeover_is_requested_for_a_declined_command() {
    let shop = ended_run_with_held_lease().await;
    let started = Instant::now();

    let output = shop.kapr(&format!("{RESUME} --supersede")).await.exits_with(7);

    assert_contains(&output.events_of("Error")[0]["message"], "run 1 of deployment/web has ended");
    assert_eq!(entries_of(&shop, "wish"), [] as [serde_json::Value; 0]);
    assert!(started.elapsed() < Duration::from_secs(5), "there is nothing to wait for");
}
