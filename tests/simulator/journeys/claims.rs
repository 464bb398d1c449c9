//! kapr states only what it has observed.

use insta::assert_snapshot;

use super::cluster::{CPU, RESOURCES, deployment, web};
use super::journey::Journey;

#[tokio::test(start_paused = true)]
async fn a_second_rollback_names_the_run_that_still_stands() {
    let mut journey = Journey::start(&[web()]).await;
    for amount in ["150m", "200m"] {
        journey.json(&format!("rollout deployment/web --requests cpu={amount} --yes")).await;
    }
    journey.json("rollback deployment/web --yes").await;

    journey.kapr("rollback deployment/web --yes", 7).await;
    assert_eq!(journey.pods("web", CPU), ["150m"; 3]);
    journey.kapr("rollback deployment/web --to-run 0 --yes", 0).await;
    assert_eq!(journey.pods("web", CPU), ["100m"; 3]);
    journey.kapr("rollback deployment/web --yes", 7).await;
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_result_names_one_of_several_containers() {
    let sidecar = format!("      - name: proxy\n        image: proxy:1\n        resources: {RESOURCES}\n");
    let mut journey = Journey::start(&[web() + &sidecar]).await;

    journey.kapr("rollout deployment/web -c proxy --limits memory=256Mi --yes", 0).await;
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_pending_pod_without_usage_gets_no_amount() {
    let mut journey = Journey::start(&[web()]).await;
    let nodes = journey.sandbox.view().list("nodes", "").len();
    let large = "{requests: {memory: 50Gi}}";
    journey.apply("hog fills the nodes", &deployment("hog", nodes).replace(RESOURCES, large)).await;
    journey.apply("db is deployed", &deployment("db", 1).replace(RESOURCES, large)).await;
    assert_eq!(journey.pods("db", "/status/phase"), ["Pending"]);

    journey.kapr("status deployment/db", 0).await;
    assert_snapshot!(journey.transcript());
}
