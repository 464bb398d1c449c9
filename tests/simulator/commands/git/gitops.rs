//! A workload that Flux deploys: the hints along the review path, and what `commit` and `rollback -f` conclude from
//! git's earlier contents and the workload's revisions.

use rstest::rstest;
use serde_json::json;

use super::{PACE, ROLL_BACK_WEB, VALUES, assert_file_has, assert_says, commits, roll_out, roll_out_branch, words};
use crate::world::{Shop, World};

const COMMIT: &str = "commit --yes";
const REPLACED: &str = "were committed, and git has replaced them since";

fn with_flux() -> World {
    let labels = json!({"kustomize.toolkit.fluxcd.io/name": "shop"});
    World::new().repository().deployment("web", 3, VALUES).with(&json!({"metadata": {"labels": labels}}))
}

async fn validated_at_50m() -> Shop {
    let shop = with_flux().start().await;
    roll_out(&shop, "requests.cpu=50m").await;
    shop
}

/// Its message has none of kapr's markers.
fn commit_by_hand(shop: &Shop, from: &str, to: &str) {
    shop.edit("web.yaml", from, to);
    shop.git("commit --all --message='Right-size web (#12)'");
}

/// Replaces all pods by ones that request 50m.
async fn deploy_50m(shop: &Shop) {
    let old = shop.pod_uids();
    shop.sandbox.apply_yaml(&shop.read("web.yaml").replace("100m", "50m")).await.unwrap();
    shop.settle().await;
    assert!(shop.pod_uids().is_disjoint(&old));
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn an_early_merge_is_named_and_cannot_be_rolled_back(#[values("Deployment", "StatefulSet")] kind: &str) {
    let shop = with_flux().with(&json!({"kind": kind})).start().await;
    for restated_or_never_reached in ["web requests.cpu=100m", "web requests.cpu=50m"] {
        shop.recommend(&[restated_or_never_reached]);
        shop.edit("shop.yaml", "Deployment", kind);
        shop.kapr("rollback -f shop.yaml --yes").await.succeeds();
    }

    deploy_50m(&shop).await;
    let note = "deployed before any canary, in place of app: requests.cpu 100m";
    for fleet in ["", "--parallel=2"] {
        assert_says(&shop.kapr(&format!("rollout -f shop.yaml {PACE} {fleet}")).await.succeeds(), &[note]);
    }
    assert_says(&shop.kapr("rollback -f shop.yaml --yes").await.exits_with(8), &[note, "git revert"]);
}

#[tokio::test(start_paused = true)]
async fn a_clone_without_the_deployed_commit_has_to_pull() {
    let shop = validated_at_50m().await;
    shop.recommend(&["web requests.cpu=50m"]);
    shop.git("switch --create merged");
    commit_by_hand(&shop, "100m", "50m");
    deploy_50m(&shop).await;

    shop.git("switch main");
    shop.kapr(ROLL_BACK_WEB).await.succeeds();
    for selection in ["deployment/web", "", "-f shop.yaml"] {
        assert_says(&shop.kapr(&format!("{COMMIT} {selection}")).await.exits_with(7), &["git pull"]);
    }

    shop.git("merge --ff-only merged");
    commit_by_hand(&shop, "50m", "100m");
    assert_says(&shop.kapr("commit deployment/web --yes").await.succeeds(), &["git already has the restored values"]);
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_revert_is_found_whatever_the_messages_say(#[values(false, true)] is_moved: bool) {
    let shop = validated_at_50m().await;
    commit_by_hand(&shop, "100m", "50m");
    shop.git("revert --no-edit HEAD");
    if is_moved {
        shop.git("mv web.yaml app.yaml");
        shop.git("commit --message=Move");
    }

    let before = commits(&shop);
    assert_says(&shop.kapr(COMMIT).await.succeeds(), &[REPLACED]);
    assert_eq!(commits(&shop), before);
}

#[tokio::test(start_paused = true)]
async fn a_revert_is_found_in_the_source_that_a_flag_names() {
    let shop = validated_at_50m().await;
    shop.write("staging/web.yaml", &shop.read("web.yaml"));
    shop.git("add --all");
    commit_by_hand(&shop, "100m", "50m");
    commit_by_hand(&shop, "50m", "100m");

    let line = format!("{COMMIT} --file web.yaml");
    assert_says(&shop.kapr(&line).await.succeeds(), &[REPLACED]);
    assert_file_has(&shop, "web", "100m");
}

#[tokio::test(start_paused = true)]
async fn the_revert_of_an_undo_stands() {
    let shop = validated_at_50m().await;
    commit_by_hand(&shop, "100m", "50m");
    shop.kapr(ROLL_BACK_WEB).await.succeeds();
    commit_by_hand(&shop, "50m", "100m");
    commit_by_hand(&shop, "100m", "50m");
    shop.git("push origin main");

    assert_says(&shop.kapr(COMMIT).await.succeeds(), &[REPLACED]);
    assert_file_has(&shop, "web", "50m");
}

#[tokio::test(start_paused = true)]
async fn hand_written_values_are_taken_out_of_a_review_branch() {
    let shop = validated_at_50m().await;
    shop.kapr(ROLL_BACK_WEB).await.succeeds();
    shop.git("switch --create resize");

    // The second time, the branch has the commit that took them out.
    for _ in 0..2 {
        commit_by_hand(&shop, "100m", "50m");
        let output = shop.kapr(COMMIT).await.succeeds();
        assert!(!words(&output).contains("adopt"), "the branch is empty: {output:?}");
        assert_eq!(shop.git("diff main"), "");

        let message = shop.git("log -1 --format=%B").replace("\n  ", " ");
        assert!(message.starts_with("Restore resources of deployment/web"), "{message}");
        assert!(message.contains("rolled back run 1"), "{message}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_rollback_of_an_edit_goes_back_to_the_value_before_the_branch() {
    let shop = with_flux().start().await;
    shop.git("switch --create resize");
    for [from, to] in [["100m", "50m"], ["50m", "40m"]] {
        commit_by_hand(&shop, from, to);
        let fleet = roll_out_branch(&shop, "--parallel=2").await.succeeds();
        assert_says(&fleet, &["to keep the values kubectl kapr adopt -n shop --from git --hold"]);
    }

    assert_says(&shop.kapr(ROLL_BACK_WEB).await.succeeds(), &["also undoes the branch's earlier runs"]);
    shop.kapr(COMMIT).await.succeeds();
    assert_eq!(shop.git("diff main"), "");
}

#[tokio::test(start_paused = true)]
async fn a_fleet_says_how_to_take_denied_values_out() {
    let shop = with_flux().start().await;
    shop.git("switch --create resize");
    // No node has 100 cores.
    commit_by_hand(&shop, "100m", "100");

    let fleet = roll_out_branch(&shop, "--parallel=2").await.exits_with(3);
    assert_says(&fleet, &["to revert failures kubectl kapr commit -n shop"]);
    assert_says(&shop.kapr(COMMIT).await.succeeds(), &["taken out: run 1 denied them"]);
    assert_eq!(shop.git("diff main"), "");
}
