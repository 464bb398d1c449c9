//! One plan for several workloads: their order, and what refuses them.

use super::{assert_outcomes, fleet, roll_out_all};

#[tokio::test(start_paused = true)]
async fn a_fleet_plan_includes_the_server_dry_run() {
    let range = "{apiVersion: v1, kind: LimitRange, metadata: {name: floor, namespace: shop}, \
                 spec: {limits: [{type: Container, min: {cpu: 80m}}]}}";
    let shop = fleet(1).manifest(range).start().await;

    shop.kapr("plan -f all.yaml --parallel=2 --exit-code").await.exits_with(7);
    assert_outcomes(roll_out_all(&shop, "--parallel=2 --dry-run=server").await, 0, &["refused"]);
}

/// Four pods of 100m fill the node. `w0` grows, so `w1`, which shrinks, must go first.
#[tokio::test(start_paused = true)]
async fn a_decrease_frees_capacity_before_the_increase_that_needs_it() {
    let shop = fleet(2).node("node", "400m", "8Gi").start().await;
    shop.write("all.yaml", &shop.read("all.yaml").replacen("50m", "150m", 1));

    let result = assert_outcomes(roll_out_all(&shop, "--parallel=1").await, 0, &["validated"; 2]);
    assert_eq!(result["items"][0]["workload"]["name"], "w1");
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_check_of_a_missing_namespace_fails() {
    let shop = fleet(1).start().await;
    shop.kapr("status --exit-code -n shop").await.succeeds();
    shop.kapr("status --exit-code -n shpo").await.exits_with(7);
}

#[tokio::test(start_paused = true)]
async fn verify_refuses_a_named_prometheus_that_does_not_answer() {
    let shop = fleet(2).prometheus().start().await;
    roll_out_all(&shop, "--verify --prometheus-service=monitoring/absent:web").await.exits_with(7);

    let result = assert_outcomes(roll_out_all(&shop, "--parallel=2").await, 0, &["validated"; 2]);
    assert_eq!(result["asks"]["millicores"], -200);
}

#[tokio::test(start_paused = true)]
async fn verify_cannot_be_added_to_a_run_in_progress() {
    let shop = fleet(1).start().await;
    let start = "rollout -f all.yaml --pause=manual --min-ready=0s --yes";
    shop.kapr(start).await.exits_with(9);

    shop.kapr(&format!("{start} --verify")).await.fails_with(7, &["was started without --verify,"]);
}
