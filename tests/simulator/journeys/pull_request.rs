//! The text of a pull request, and `rollback --from git`.

use insta::assert_snapshot;
use kapr::sandbox::PROMETHEUS_SERVICE;

use super::cluster::CPU;
use super::journey::Journey;

#[tokio::test(start_paused = true)]
async fn the_text_follows_the_branch_and_its_canary() {
    let mut journey = Journey::on_branch().await;
    let plan = "plan --from git -o markdown --cpu-price=20 --history=7d";
    journey.apply("The cluster has a Prometheus.", PROMETHEUS_SERVICE).await;
    journey.kapr(plan, 0).await;

    journey.kapr("rollout --from git --yes", 0).await;
    journey.kapr(plan, 0).await;
    journey.kapr("rollback deploy/web --yes", 0).await;
    journey.kapr(&format!("{plan} --require-canary"), 7).await;
    journey.kapr("commit --from git --yes", 0).await;
    journey.kapr(plan, 0).await;

    journey.push_edit("100m", "60m");
    journey.push_edit("app:1", "app:2");
    journey.kapr(plan, 0).await;
    journey.push_edit("replicas: 3", "replicas: 4\n  paused: true");
    journey.kapr(plan, 0).await;

    assert_eq!(journey.pods("web", CPU), ["100m"; 3]);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn only_the_unmerged_decreases_of_a_branch_are_rolled_back() {
    let mut journey = Journey::on_branch().await;
    journey.kapr("rollout --from git --yes", 0).await;
    journey.kapr("rollback --from git -n default", 8).await;
    journey.git("switch main");
    journey.kapr("rollback --from git", 8).await;
    journey.git("switch -c another");
    journey.kapr("rollback --from git", 8).await;
    journey.edit("api.yaml", "100m", "70m");
    journey.push_all();
    journey.kapr("rollback --from git", 0).await;
    assert_eq!(journey.pods("web", CPU), ["50m"; 3]);

    journey.git("switch resize");
    journey.kapr("rollback --from git", 0).await;
    journey.kapr("denied deploy/web", 0).await;
    journey.kapr("rollback --from git -n default", 0).await;
    assert_eq!(journey.pods("web", CPU), ["100m"; 3]);

    journey.push_edit("50m", "200m");
    journey.kapr("rollout --from git --yes", 0).await;
    journey.kapr("rollback --from git", 0).await;

    journey.push_edit("200m", "50m");
    journey.kapr("rollout --from git --yes", 0).await;
    journey.git("switch main");
    journey.git("merge --squash resize");
    journey.push_all();
    journey.kapr("rollback --from git", 0).await;
    journey.git("switch resize");
    journey.kapr("rollback --from git", 0).await;

    assert_eq!(journey.pods("web", CPU), ["50m"; 3]);
    assert_snapshot!(journey.transcript());
}
