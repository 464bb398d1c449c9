//! A record that is deleted during its run, which recreates it from memory.

use std::time::Duration;

use kapr::sandbox::LoggedRequest;
use tokio::time::Instant;

use super::{
    NEW_CPU, OLD_CPU, ROLLBACK, VALIDATED, assert_contains, assert_validates, count_requests, creates_record,
    etcd_timeout, fail, rollout_to, run_until_pause, web, writes_lease,
};
use crate::effort::write_stride;
use crate::world::Shop;
use crate::world::process::{Process, SIGINT};

const RECORD: &str = "configmaps/kapr-deployment-web";

#[tokio::test(start_paused = true)]
async fn a_deleted_record_is_recreated_and_the_run_continues() {
    for seconds in (1..12).step_by(write_stride()) {
        println!("deleted after {seconds} s");
        let shop = web(4).start().await;
        let mut run = shop.spawn(&rollout_to("150m"));
        run.run_for(Duration::from_secs(seconds)).await;

        shop.delete(RECORD).await;

        let output = assert_validates(&shop, run, NEW_CPU, 4).await;
        assert!(output.stdout.contains("has been recreated"));
        let history = shop.kapr("history deployment/web -o json").await.succeeds().document();
        assert_eq!(history["runs"][0]["state"], VALIDATED);
        assert_eq!(history["runs"][0]["pods"], 4);

        // The rewritten record still has the original baselines.
        shop.kapr(ROLLBACK).await.succeeds();
        shop.assert_all_at("web", OLD_CPU);
    }
}

/// Deletes the record in the first pause. The requests that match fail for the next five minutes.
async fn run_without_record(shop: &Shop, fails: fn(&LoggedRequest) -> bool) -> Process {
    let run = run_until_pause(shop, &rollout_to("150m"), 0).await;
    let end = Instant::now() + Duration::from_mins(5);
    fail(shop, etcd_timeout, move |request| fails(request) && Instant::now() < end);
    shop.delete(RECORD).await;
    run
}

#[tokio::test(start_paused = true)]
async fn a_signal_ends_the_attempts_to_recreate_the_record() {
    let shop = web(2).start().await;
    let mut run = run_without_record(&shop, creates_record).await;
    run.run_for(Duration::from_secs(17)).await;

    let stopped = tokio::time::timeout(Duration::from_secs(10), run.stop(SIGINT)).await;

    let output = stopped.expect("the process stops").exits_with(130);
    assert_eq!(output.result()["outcome"], "Interrupted");
    assert!(output.stdout.contains("may not have been recreated"));
    assert!(shop.leases_are_free());
}

#[tokio::test(start_paused = true)]
async fn the_lease_is_renewed_until_the_record_can_be_recreated() {
    let shop = web(2).start().await;
    let run = run_without_record(&shop, creates_record).await;

    let output = assert_validates(&shop, run, NEW_CPU, 2).await;

    assert!(output.events_of("Waiting").iter().any(|event| event.to_string().contains("etcdserver")));
    let renewals = count_requests(&shop, writes_lease);
    assert!(renewals >= 15, "{renewals} renewals in five minutes");

    shop.kapr(ROLLBACK).await.succeeds();
    shop.assert_all_at("web", OLD_CPU);
}

#[tokio::test(start_paused = true)]
async fn a_run_stops_if_its_record_is_deleted_and_its_workload_is_unreadable() {
    let shop = web(2).start().await;
    let run = run_without_record(&shop, |request| request.path.ends_with("/deployments/web")).await;

    let result = run.end().await.exits_with(7).result();

    assert_eq!(result["outcome"], "Refused");
    assert_contains(&result["message"], "cannot be recreated");
    assert!(shop.pods_at("web", NEW_CPU) < 2);
}
