//! `--from git` on branches that were written by hand.

use std::time::Duration;

use insta::assert_snapshot;

use super::cluster::{CPU, web};
use super::journey::Journey;
use crate::command_line::text;

#[tokio::test(start_paused = true)]
async fn a_reviewed_branch_is_merged_without_replacing_a_pod() {
    let mut journey = Journey::on_branch().await;
    let pods = journey.pod_uids();
    journey.push_edit("64Mi", "60Mi");
    journey.kapr("plan --from git --exit-code", 10).await;
    journey.kapr("adopt --from git --yes -- ./deploy", 7).await;
    journey.kapr("rollout --from git", 0).await;

    journey.push_edit("cpu: 50m, memory: 60Mi", "cpu: 60m, memory: 64Mi");
    journey.kapr("adopt --from git --yes -- ./deploy", 7).await;
    journey.kapr("rollout --from git --yes", 0).await;
    journey.kapr("adopt --from git -- ./deploy", 0).await;
    assert_eq!(journey.template("web", CPU), "60m");

    journey.git("switch main");
    journey.git("merge resize");
    journey.git("push origin main");
    journey.kapr("rollback deploy/web --yes", 0).await;
    journey.kapr("commit deploy/web --yes", 0).await;

    assert_eq!(journey.committed_cpu("web"), "100m");
    assert_eq!(journey.pods("web", CPU), ["100m"; 3]);
    assert_eq!(journey.pod_uids(), pods);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_branch_is_rolled_back_allowed_and_vetoed() {
    let mut journey = Journey::on_branch().await;
    journey.kapr("rollout --from git --yes", 0).await;
    journey.kapr("rollback deploy/web --yes", 0).await;
    journey.kapr("rollout --from git --yes", 7).await;
    journey.kapr("adopt --from git --yes -- true", 7).await;
    journey.kapr("denied deploy/web", 0).await;

    let denied = journey.json("denied deploy/web").await;
    let revision = text(&denied["withdrawn"][0]["revision"]);
    journey.kapr(&format!("allow deploy/web {revision}"), 0).await;
    journey.kapr("commit --yes", 0).await;
    assert_eq!(journey.committed_cpu("web"), "50m");
    journey.kapr("rollout --from git --yes", 0).await;

    journey.edit("web.yaml", "50m", "100m");
    journey.kapr("plan --from git --exit-code", 0).await;
    journey.git("commit -am Veto");
    journey.kapr("rollout --from git", 0).await;
    journey.kapr("adopt --from git --yes -- true", 7).await;
    journey.git("push origin HEAD");
    journey.kapr("adopt --from git --yes -- true", 0).await;

    assert_eq!(journey.template("web", CPU), "100m");
    assert_eq!(journey.deploys(), 1);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_stale_or_unreadable_branch_is_refused() {
    let mut journey = Journey::on_branch().await;
    let commands = ["plan --from git --exit-code", "rollout --from git --yes", "adopt --from git --yes -- true"];
    journey.push_edit("50m", "60m");
    journey.git("reset --hard HEAD~");
    journey.kapr("rollout --from git --yes", 7).await;
    journey.git("pull origin resize");

    journey.git("switch main");
    journey.push_edit("100m", "300m");
    journey.git("switch resize");
    for command in commands {
        journey.kapr(command, 7).await;
    }

    journey.push_edit("cpu: 60m", "cpu: [");
    for command in commands {
        journey.kapr(command, 7).await;
    }

    journey.clone_again("--depth=1 --no-single-branch --branch=resize");
    for command in commands {
        journey.kapr(command, 7).await;
    }

    assert_eq!(journey.deploys(), 0);
    journey.assert_untouched();
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_conflicting_branch_starts_over_without_the_value_that_main_has_changed() {
    let mut journey = Journey::on_branch().await;
    journey.edit("api.yaml", "cpu: 100m", "cpu: 50m");
    journey.push_all();
    journey.kapr("rollout deploy/api --from git --yes", 0).await;
    let head = journey.shop.git("rev-parse --short=7 HEAD");
    let head = head.trim();

    journey.git("switch main");
    journey.push_edit("100m", "300m");
    journey.apply("The hotfix is deployed.", &journey.read("web.yaml")).await;
    journey.git("switch resize");
    journey.kapr("plan --from git --exit-code", 7).await;

    journey.git(&format!("switch --no-track -c resize-{head} origin/main"));
    journey.kapr(&format!("commit -f ./.git/kapr-{head}.yaml --yes"), 0).await;
    journey.git("push origin HEAD");
    journey.kapr("adopt --from git --hold --dry-run", 0).await;

    assert_eq!(journey.committed_cpu("api"), "50m");
    assert_eq!(journey.committed_cpu("web"), "300m");
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn changes_that_no_canary_can_test_are_named() {
    let mut journey = Journey::on_branch().await;
    journey.edit("api.yaml", "cpu: 100m, ", "");
    journey.edit("api.yaml", "app:1", "app:2");
    journey.push_all();
    journey.kapr("plan --from git --require-canary", 7).await;
    journey.kapr("rollout --from git --require-canary --yes", 7).await;
    journey.kapr("adopt --from git --require-canary --yes -- true", 7).await;
    journey.assert_untouched();

    journey.kapr("rollout --from git --yes", 0).await;
    journey.git("switch main");
    journey.decline("adopt --from git -- true", 0).await;
    journey.kapr("adopt --from git -- true < /dev/null", 2).await;
    journey.git("switch resize");
    journey.kapr("adopt --from git -- ./deploy", 0).await;

    assert_eq!(journey.template("web", CPU), "50m");
    assert_eq!(journey.deploys(), 1);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_killed_adopt_has_left_its_hold() {
    let mut journey = Journey::on_branch().await;
    journey.kapr("rollout --from git --yes", 0).await;
    journey.note("`adopt deploy/web --hold` is killed while it waits.");
    tokio::time::timeout(Duration::from_secs(30), journey.spawn("adopt deploy/web --hold", "y\n")).await.unwrap_err();

    journey.git("switch main");
    journey.kapr("adopt deploy/web --yes -- true", 6).await;
    journey.kapr("adopt --from git --yes -- true", 8).await;

    journey.git("switch -c release");
    journey.push_edit("apiVersion:", "# A comment\napiVersion:");
    journey.kapr("adopt --from git --yes -- true", 0).await;
    journey.push_edit("app:1", "app:2");
    journey.kapr("adopt --from git --yes -- true", 8).await;

    journey.git("switch resize");
    journey.apply("The branch is deployed.", &journey.read("web.yaml")).await;
    journey.kapr("adopt deploy/web --yes -- true", 8).await;
    journey.kapr("adopt -l team=shop --yes -- true", 8).await;

    assert_eq!(journey.sandbox.view().get("deployments", "shop", "web").unwrap()["spec"]["paused"], true);
    assert_eq!(journey.deploys(), 5);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn an_amount_with_a_fraction_of_a_byte_does_not_make_the_branch_stale() {
    let mut journey = Journey::in_clone(&[web().replace("64Mi", "0.12Gi")]).await;
    journey.git("switch -c resize");
    journey.push_edit("0.12Gi", "120Mi");

    journey.kapr("plan --from git --exit-code", 10).await;
}
