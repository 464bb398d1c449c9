//! A lower limit passes its run, and a pod is killed later.

use insta::assert_snapshot;

use super::cluster::{MEMORY_LIMIT, web};
use super::journey::Journey;

#[tokio::test(start_paused = true)]
async fn a_later_oom_kill_keeps_the_values_out_of_the_template() {
    let mut journey = Journey::in_clone(&[web()]).await;
    journey.kapr("plan deploy/web --limits=memory=100Mi --parallel=2", 0).await;
    journey.kapr("rollout deploy/web --limits=memory=100Mi --yes -o wide", 0).await;
    journey.kapr("report deploy/web -o markdown", 0).await;

    journey.note("A pod is OOM-killed.");
    journey.sandbox.oom_kill("shop", &journey.first_pod("web"));
    journey.kapr("adopt deploy/web --yes", 7).await;
    journey.kapr("commit deploy/web --yes", 7).await;
    journey.kapr("rollout deploy/web --limits=memory=100Mi --persist=pods --yes", 7).await;
    journey.kapr("export deploy/web", 0).await;
    journey.kapr("inject --proven -f web.yaml", 0).await;
    journey.kapr("status deploy/web -o wide", 0).await;
    assert_eq!(journey.template("web", MEMORY_LIMIT), "128Mi");

    journey.kapr("adopt deploy/web --yes --allow-unhealthy", 0).await;
    assert_eq!(journey.template("web", MEMORY_LIMIT), "100Mi");
    assert_snapshot!(journey.transcript());
}
