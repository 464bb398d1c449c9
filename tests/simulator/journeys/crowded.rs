//! `status` with more workloads than its terminal has rows.

use std::time::Duration;

use insta::assert_snapshot;
use tokio::time::timeout;

use super::cluster::deployment;
use super::journey::Journey;

#[tokio::test(start_paused = true)]
async fn trouble_and_lost_values_stay_on_the_screen() {
    let names = (10..30).map(|number| format!("app-{number}")).collect::<Vec<_>>();
    let mut manifests = names.iter().map(|name| deployment(name, 1)).collect::<Vec<_>>();
    manifests.push(deployment("web", 1));
    let mut journey = Journey::start(&manifests).await;

    journey.note("web is OOM-killed, while a run resizes all other workloads.");
    journey.sandbox.oom_kill("shop", &journey.first_pod("web"));
    let line = format!("rollout deployment {} --requests=cpu=50m --parallel=20 --min-ready=5m --yes", names.join(" "));
    let mut run = Box::pin(journey.spawn(&line, "").finish());
    assert!(timeout(Duration::from_mins(1), &mut run).await.is_err());
    let during = journey.kapr("status", 0).await;
    assert!(during.stdout.lines().count() < 24, "{}", during.stdout);
    assert_eq!(run.await.0, 0);

    journey.note("The run has ended, and the pod of app-29 is replaced.");
    journey.patch("app-29", r#"{"spec": {"template": {"metadata": {"annotations": {"restarted": "now"}}}}}"#).await;
    journey.settle().await;
    journey.kapr("status --exit-code", 10).await;
    assert_snapshot!(journey.transcript());
}
