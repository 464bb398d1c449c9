//! `origin` may be a fork that lacks the commit that was deployed from its upstream.

use rstest::rstest;

use super::deployed::{AFTER, BEFORE, git};
use super::followed::{Outcome, doubted, outcome, verified};
use super::shallow::{REMOTE, without_remote};
use super::stale::{changed_to, fetch, offline, with_remote};
use super::*;

const FORK: &str = ".git/fork";

/// The clone and its `origin` lack the last commit of `upstream`, which was never fetched.
fn fork(level: &str, default_branch: &str) -> WorkTree {
    let tree = with_remote(changed_to(level), "upstream", 1);
    git(&tree, AFTER, &["-C", REMOTE, "branch", "--move", "--force", default_branch]);
    git(&tree, AFTER, &["branch", "--move", "--force", default_branch]);

    git(&tree, AFTER, &["clone", "--quiet", "--bare", "--no-local", ".", FORK]);
    git(&tree, AFTER, &["remote", "add", "origin", FORK]);
    git(&tree, AFTER, &["fetch", "--quiet", "origin"]);
    git(&tree, AFTER, &["remote", "set-head", "origin", default_branch]);
    tree
}

async fn outcome_in(mut tree: WorkTree) -> Outcome {
    tree.remote = git::Git::open(tree.directory.path()).await.unwrap().known_remote().await;
    outcome(&tree)
}

#[rstest]
#[case::with_the_live_level("info", Outcome::Asked)]
#[case::with_another_level("error", verified("us"))]
#[tokio::test]
async fn the_upstream_adds_its_commits(
    #[case] level: &str,
    #[case] want: Outcome,
    #[values("main", "develop")] default_branch: &str,
    #[values(true, false)] is_fetched: bool,
) {
    let tree = fork(level, default_branch);
    if is_fetched {
        git(&tree, AFTER, &["fetch", "--quiet", "upstream"]);
    }

    assert_eq!(outcome_in(tree).await, want);
}

/// Such as the template from which the repository was created.
#[tokio::test]
async fn an_upstream_that_lacks_the_commits_of_the_fork_is_not_deployed() {
    let tree = fork("info", "main");
    git(&tree, BEFORE, &["commit", "--quiet", "--allow-empty", "--message", "Start a project"]);
    git(&tree, AFTER, &["push", "--quiet", "origin", "main"]);

    assert_eq!(outcome_in(tree).await, verified("us"));
}

#[rstest]
#[case::last_commit_before_the_deploy(BEFORE, doubted("us"))]
#[case::last_commit_after_the_deploy(AFTER, verified("us"))]
#[tokio::test]
async fn a_silent_upstream_matters_only_if_the_fork_may_be_behind(#[case] date: &str, #[case] want: Outcome) {
    let tree = without_remote(fork("error", "main"));
    git(&tree, date, &["commit", "--quiet", "--allow-empty", "--message", "Change nothing"]);
    git(&tree, AFTER, &["push", "--quiet", "origin", "main"]);

    assert_eq!(outcome_in(tree).await, want);
}

/// The fork was synchronized after the last fetch of its upstream. It looks as if it had commits of its own.
#[rstest]
#[case::with_an_answer(false, Outcome::Asked)]
#[case::without_an_answer(true, verified("us"))]
#[tokio::test]
async fn an_upstream_that_was_behind_may_be_ahead_by_now(#[case] is_silent: bool, #[case] want: Outcome) {
    let tree = fork(if is_silent { "error" } else { "info" }, "main");
    git(&tree, AFTER, &["update-ref", "refs/remotes/upstream/main", "HEAD~1"]);
    let tree = if is_silent { without_remote(tree) } else { tree };

    assert_eq!(outcome_in(tree).await, want);
}

#[rstest]
#[case::both_with_the_live_level("info", "--all", Outcome::Asked)]
#[case::both_with_another_level("error", "--all", verified("us"))]
#[case::only_the_upstream("error", "upstream", doubted("us"))]
#[case::only_the_fork("error", "origin", doubted("us"))]
#[tokio::test]
async fn offline_both_remotes_need_a_fetch(#[case] level: &str, #[case] remotes: &str, #[case] want: Outcome) {
    let tree = offline(fork(level, "main"));
    git(&tree, AFTER, &["reflog", "expire", "--expire=all", "--all"]);
    fetch(&tree, AFTER, &[remotes]);

    assert_eq!(outcome_in(tree).await, want);
}

/// `origin` has the deployed commit, and the template has only what the clone has.
#[rstest]
#[case::online(false, Outcome::Asked)]
#[case::offline(true, doubted("us"))]
#[tokio::test]
async fn a_fetched_template_does_not_stand_for_origin(#[case] is_offline: bool, #[case] want: Outcome) {
    let tree = fork("info", "main");
    git(&tree, AFTER, &["reflog", "expire", "--expire=all", "--all"]);
    git(&tree, AFTER, &["remote", "set-url", "origin", REMOTE]);
    git(&tree, AFTER, &["remote", "set-url", "upstream", FORK]);
    fetch(&tree, AFTER, &["upstream"]);

    assert_eq!(outcome_in(if is_offline { offline(tree) } else { tree }).await, want);
}

#[tokio::test]
async fn an_upstream_that_has_diverged_needs_no_answer() {
    let tree = fork("error", "main");
    git(&tree, BEFORE, &["commit", "--quiet", "--allow-empty", "--message", "Start a project"]);
    git(&tree, AFTER, &["push", "--quiet", "origin", "main"]);
    git(&tree, AFTER, &["fetch", "--quiet", "upstream"]);

    assert_eq!(outcome_in(without_remote(tree)).await, verified("us"));
}
