//! The repository as git and the owner see it: unusual work trees, and clones that are behind.

use rstest::rstest;

use super::{PACE, PLAN, PROPOSE, ROLL_BACK_WEB, application, push_edit, team, tracked_by, uncommitted, words};
use crate::world::Shop;

/// `web` is linked into `prod/`, which its Application syncs.
async fn with_linked_manifest() -> Shop {
    let owner = application("web", "path: prod, targetRevision: main");
    let shop =
        tracked_by(team(), "web").file("owner.yaml", &owner).file("prod/README.md", "Production\n").start().await;

    shop.write("base/web.yaml", &shop.read("web.yaml"));
    shop.git("rm web.yaml");
    std::os::unix::fs::symlink("../base/web.yaml", shop.directory.join("prod/web.yaml")).unwrap();
    shop.push_all();
    shop
}

#[rstest]
#[case("--sparse")]
#[case("--config=core.symlinks=false")]
#[case("--config=core.autocrlf=true")]
#[tokio::test(start_paused = true)]
async fn the_kind_of_checkout_changes_no_result(#[case] option: &str) {
    let mut shop = with_linked_manifest().await;
    shop.clone_again(&format!("--branch=main {option}"));
    shop.git("switch --create resize");
    shop.recommend(&["web requests.cpu=50m"]);

    let output = shop.kapr(&format!("{PROPOSE} --strict")).await.succeeds();
    assert!(!words(&output).contains("hook"), "{output:?}");
    assert_eq!(shop.git("diff --numstat main HEAD"), "1\t1\tbase/web.yaml\n");
    assert_eq!(uncommitted(&shop), "");
    shop.kapr(PLAN).await.exits_with(10);
}

#[tokio::test(start_paused = true)]
async fn line_ends_that_git_converts_are_no_change_by_a_hook() {
    let shop = with_linked_manifest().await;
    shop.git("config core.autocrlf true");
    shop.git("switch --create resize");
    shop.recommend(&["web requests.cpu=50m"]);

    let output = shop.kapr(PROPOSE).await.succeeds();
    assert!(!words(&output).contains("hook"), "{output:?}");
}

#[tokio::test(start_paused = true)]
async fn an_undo_needs_neither_unrelated_commits_nor_a_reachable_remote() {
    let mut shop = team().start().await;
    shop.kapr(&format!("rollout deployment/web --requests cpu=50m --persist=adopt {PACE}")).await.succeeds();

    let behind = shop.directory.clone();
    shop.clone_again("--branch=main");
    push_edit(&shop, "image: x", "image: newer");
    shop.directory = behind;

    shop.kapr(ROLL_BACK_WEB).await.succeeds();
    shop.kapr("commit --yes").await.succeeds();

    shop.git("remote set-url origin ../missing.git");
    shop.kapr("commit --yes").await.succeeds();
}
