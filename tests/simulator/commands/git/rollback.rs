//! Undoing a branch: `rollback` and `commit` with `--from git`, and `commit --revert`.

use kapr::sandbox::DenyRule;
use rstest::rstest;
use serde_json::json;

use super::{
    PLAN, PROPOSE, ROLL_BACK_WEB, assert_says, on_branch, push_edit, roll_out, roll_out_branch, set_in_pod_spec, team,
    uncommitted,
};
use crate::world::Shop;

const ROLLBACK: &str = "rollback -n shop --from git --yes";

async fn after_the_canary() -> Shop {
    let shop = on_branch(team()).await;
    roll_out_branch(&shop, "").await.succeeds();
    shop
}

#[tokio::test(start_paused = true)]
async fn a_rejected_patch_is_removed_and_nothing_else_is_committed() {
    let shop = team()
        .file("base/kustomization.yaml", "resources: [web.yaml]\n")
        .file("shop/kustomization.yaml", "namespace: shop\nresources: [../base]\n")
        .file("staging/kustomization.yaml", "namespace: staging\nresources: [../base]\n")
        .file(".kapr.yaml", "overlays: [{namespace: shop, path: shop}]\n")
        .start()
        .await;
    shop.git("mv web.yaml base");
    shop.push_all();

    shop.git("switch --create resize");
    shop.recommend(&["web requests.cpu=50m"]);
    shop.kapr(PROPOSE).await.succeeds();
    assert_eq!(shop.git("diff --name-only main").lines().count(), 2);

    roll_out_branch(&shop, "").await.succeeds();
    shop.kapr(ROLL_BACK_WEB).await.succeeds();
    roll_out(&shop, "requests.memory=200Mi").await;

    shop.kapr("commit -n shop --from git --yes").await.succeeds();
    assert_eq!(shop.git("diff main HEAD"), "");
    assert_eq!(uncommitted(&shop), "");
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_rollback_on_a_branch_without_values_names_the_cuts_that_stay(
    #[values("--create=undo", "--detach")] checkout: &str,
) {
    let shop = after_the_canary().await;
    shop.git(&format!("switch {checkout} main"));
    shop.kapr(ROLLBACK).await.exits_with(8);

    shop.git("commit --allow-empty --message=Unrelated");
    assert_says(&shop.kapr(ROLLBACK).await.exits_with(8), &["the decrease of run 1 stays", "requests.cpu=100m"]);

    roll_out(&shop, "requests.cpu=100m").await;
    shop.kapr(ROLLBACK).await.succeeds();
}

#[tokio::test(start_paused = true)]
async fn a_decrease_stays_after_a_later_run_that_is_not_of_the_branch() {
    let shop = after_the_canary().await;
    roll_out(&shop, "requests.memory=200Mi").await;
    assert_says(&shop.kapr(ROLLBACK).await.exits_with(8), &["of run 1 stays", "requests.cpu=100m"]);
}

#[tokio::test(start_paused = true)]
async fn a_limit_that_the_branch_has_added_returns_to_the_edit_before() {
    let shop = on_branch(team()).await;
    set_in_pod_spec(&shop, "web.yaml", "/containers/0/resources/limits", &json!({"cpu": "900m"}));
    shop.push_all();
    roll_out_branch(&shop, "--allow-one-way").await.succeeds();
    push_edit(&shop, "900m", "800m");
    roll_out_branch(&shop, "--allow-one-way").await.succeeds();

    shop.kapr(ROLL_BACK_WEB).await.succeeds();
    assert_eq!(shop.pod_values("web"), ["requests.cpu=100m,requests.memory=128Mi,limits.cpu=900m"; 3]);
}

#[tokio::test(start_paused = true)]
async fn names_narrow_the_rollback_of_a_branch() {
    let shop = after_the_canary().await;

    shop.kapr("rollback shop/deployment/none --from git --yes").await.exits_with(7);
    shop.kapr("rollback shop/deployment/api --from git --yes").await.succeeds();
    shop.kapr(PLAN).await.succeeds();

    shop.kapr("rollback shop/deployment/web -n default --from git --yes").await.succeeds();
    shop.kapr(PLAN).await.exits_with(10);
}

#[tokio::test(start_paused = true)]
async fn a_clone_that_has_not_fetched_the_merge_gets_the_commands_that_undo_it() {
    let shop = after_the_canary().await;
    shop.kapr("adopt deployment/web --yes").await.succeeds();
    assert_says(&shop.kapr(ROLLBACK).await.succeeds(), &["git fetch origin", "commit -n shop --revert"]);
}

#[tokio::test(start_paused = true)]
async fn a_revert_that_cannot_list_the_cron_jobs_is_partial() {
    let shop = on_branch(team()).await;
    let revert = "commit -n shop --revert HEAD --dry-run";
    shop.kapr(revert).await.succeeds();

    shop.sandbox.deny(vec![DenyRule::new("list", "batch", "cronjobs", "")]);
    assert_says(&shop.kapr(revert).await.exits_with(8), &["not read", "cronjobs (forbidden)"]);
}
