//! One file with the values of several workloads, in one cluster or two.

use std::time::Duration;

use insta::assert_snapshot;
use kapr::sandbox::{Sandbox, SandboxConfig};

use super::cluster::{CPU, deployment};
use super::journey::Journey;
use crate::command_line::text;

fn workloads() -> Vec<String> {
    ["api", "cart", "web"].map(|name| deployment(name, 2)).to_vec()
}

#[tokio::test(start_paused = true)]
async fn one_workload_of_a_file_fails() {
    let mut journey = Journey::start(&workloads()).await;
    journey.recommend(&["api requests.cpu=50m", "cart requests.cpu=50m", "web limits.cpu=200m"]);
    journey.kapr("rollout -f shop.yaml --yes", 7).await;
    journey.kapr("plan -f shop.yaml", 0).await;
    journey.kapr("plan -f shop.yaml deploy/api deploy/cart", 0).await;
    journey.kapr("plan -f shop.yaml deploy/api deploy/db", 2).await;
    journey.assert_untouched();

    journey.recommend(&["api requests.cpu=50m", "cart requests.cpu=50m", "web requests.cpu=50m"]);
    journey.note("api crashes after a resize.");
    journey.sandbox.behave("shop", "api", |pod| pod.crash_after_resize = Some(Duration::from_secs(1)));
    journey.kapr("rollout -f shop.yaml --parallel=1", 3).await;
    assert_eq!(journey.pods("web", CPU), ["100m"; 2]);
    journey.kapr("rollout -f shop.yaml --parallel=3 --max-failed=1 --yes", 8).await;
    journey.kapr("rollout -f shop.yaml --parallel=3 --max-failed=1 --yes", 8).await;
    assert_eq!(journey.pods("web", CPU), ["50m"; 2]);

    journey.kapr("rollback -f shop.yaml", 0).await;
    journey.kapr("abort deploy/cart deploy/web deploy/db --yes", 8).await;
    for name in ["api", "cart", "web"] {
        assert_eq!(journey.pods(name, CPU), ["100m"; 2]);
    }
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_canary_is_killed_while_it_waits_for_approval() {
    let mut journey = Journey::start(&workloads()).await;
    journey.recommend(&["api requests.cpu=50m", "web requests.cpu=50m"]);
    journey.kapr("rollout -f shop.yaml --steps=1,100% --pause=manual --yes < /dev/null", 9).await;

    journey.note("The resized pod of api is OOM-killed.");
    let view = journey.sandbox.view();
    let canary = view.list("pods", "shop").into_iter().find(|pod| pod.pointer(CPU).unwrap() == "50m").unwrap();
    journey.sandbox.oom_kill("shop", text(&canary["metadata"]["name"]));
    journey.kapr("status deploy/api", 0).await;
    journey.kapr("resume -f shop.yaml --yes", 8).await;

    assert_eq!(journey.pods("api", CPU), ["100m"; 2]);
    assert_eq!(journey.pods("web", CPU), ["50m"; 2]);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn values_that_fail_in_staging_never_reach_production() {
    let mut journey = Journey::start(&workloads()).await;
    journey.staging =
        Sandbox::start(SandboxConfig { start_time: Some(journey.clock.now()), seed: 2, ..SandboxConfig::default() })
            .await;
    journey.staging.apply_yaml("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}").await.unwrap();
    journey.staging.apply_yaml(&workloads().join("---\n")).await.unwrap();
    journey.settle().await;

    journey.recommend(&["api requests.cpu=50m", "web requests.cpu=50m"]);
    journey.note("In staging, api crashes after a resize.");
    journey.staging.behave("shop", "api", |pod| pod.crash_after_resize = Some(Duration::ZERO));
    journey.kapr("plan -f shop.yaml --contexts=staging,live --exit-code", 10).await;
    journey.kapr("rollout -f shop.yaml --waves=staging,live --parallel=2 --max-failed=1", 8).await;
    journey.kapr("rollout -f shop.yaml --waves=staging,live --parallel=2 --max-failed=1 --yes", 8).await;
    journey.kapr("status --contexts=staging,live", 0).await;
    journey.kapr("history deploy/web --contexts=staging,live", 0).await;

    // The command runs only once both are held, although they start one at a time.
    journey.kapr("adopt -f shop.yaml --contexts=staging,live --parallel=1 --yes -- false", 1).await;
    journey.kapr("adopt -f shop.yaml --contexts=staging,live --parallel=1 --yes", 0).await;
    assert_eq!(journey.template("web", CPU), "50m");

    assert_eq!(journey.pods("api", CPU), ["100m"; 2]);
    assert_eq!(journey.pods("web", CPU), ["50m"; 2]);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn after_a_failed_first_wave_a_rerun_tries_one_other_workload_first() {
    let mut journey = Journey::start(&workloads()).await;
    journey.recommend(&["api requests.cpu=50m", "cart requests.cpu=50m", "web requests.cpu=50m"]);
    journey.sandbox.behave("shop", "", |pod| pod.crash_after_resize = Some(Duration::from_secs(1)));

    for expected in [["not tried", "not tried", "rolled back"], ["not tried", "refused", "rolled back"]] {
        let result = journey.json("rollout -f shop.yaml --waves=10%,100% --parallel=2 --yes").await;
        let mut outcomes =
            result["items"].as_array().unwrap().iter().map(|item| text(&item["outcome"])).collect::<Vec<_>>();
        outcomes.sort_unstable();
        assert_eq!(outcomes, expected);
    }
}
