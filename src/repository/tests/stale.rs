//! A clone may lack the commit that was deployed, because it is not up to date, or has only another branch.

use rstest::rstest;

use super::deployed::{AFTER, BEFORE, LONG_BEFORE, commit, git, manifests, publish, with_level};
use super::followed::Step::{Eu, Us};
use super::followed::{CHANGE, DEPLOY, Outcome, doubted, helmfile, outcome, plain_helm, verified};
use super::shallow::{REMOTE, drop_unreachable_commits, without_remote};
use super::*;

/// Gives all commits to a remote of that name, and then takes the last ones from the clone.
fn with_remote(mut tree: WorkTree, name: &str, lacking: usize) -> WorkTree {
    git(&tree, AFTER, &["clone", "--quiet", "--bare", "--no-local", ".", REMOTE]);
    git(&tree, AFTER, &["-C", REMOTE, "branch", "--move", "--force", "main"]);
    git(&tree, AFTER, &["remote", "add", name, REMOTE]);
    git(&tree, AFTER, &["reset", "--quiet", "--hard", &format!("HEAD~{lacking}")]);
    drop_unreachable_commits(&tree);

    tree.remote.name = name.to_owned();
    tree.tools = Tools { is_offline: false, fetches_history: true, ..tree.tools };
    tree
}

fn behind(tree: WorkTree, lacking: usize) -> WorkTree {
    let mut tree = with_remote(tree, "origin", lacking);
    publish(&mut tree);
    tree
}

/// Only `us/web.yaml` has the live setting, until the last commit gives `eu/web.yaml` this level before the deploy.
fn changed_to(level: &str) -> WorkTree {
    let mut tree = manifests(LONG_BEFORE);
    commit(&mut tree, BEFORE, "eu/web.yaml", &with_level(level));
    tree
}

fn is_noted(tree: &WorkTree) -> bool {
    tree.identify().unwrap().note.is_some()
}

#[test]
fn a_clone_that_is_behind_gets_the_deployed_commit() {
    assert_eq!(outcome(&behind(changed_to("info"), 1)), Outcome::Asked);

    for tree in [plain_helm, helmfile].map(|layout| layout(&[Us(CHANGE), Eu(CHANGE), DEPLOY])) {
        assert_eq!(outcome(&behind(tree, 1)), Outcome::Asked);
    }
}

#[rstest]
#[case::up_to_date(0)]
#[case::behind(1)]
fn a_commit_that_leaves_the_choice_alone_raises_no_doubt(#[case] lacking: usize) {
    let tree = behind(changed_to("error"), lacking);

    assert_eq!(outcome(&tree), verified("us"));
    assert!(!is_noted(&tree));
}

/// Nothing shows that the clone lacks a commit, and most such clones do not.
#[test]
fn a_remote_that_does_not_answer_gets_a_note() {
    let mut tree = without_remote(behind(changed_to("error"), 0));
    assert_eq!(outcome(&tree), verified("us"));
    assert!(is_noted(&tree));

    tree.options.naming.file = Some("us/web.yaml".to_owned());
    assert!(!is_noted(&tree));
}

#[test]
fn a_clone_with_a_commit_from_after_the_deploy_needs_no_remote() {
    let mut tree = changed_to("error");
    commit(&mut tree, AFTER, "README.md", "");

    assert!(!is_noted(&without_remote(behind(tree, 0))));
}

#[test]
fn a_new_commit_that_the_remote_does_not_send_raises_a_doubt() {
    let tree = behind(changed_to("info"), 1);
    let upload_pack = format!("mkdir {REMOTE}/first && git upload-pack");
    git(&tree, AFTER, &["config", "remote.origin.uploadPack", &upload_pack]);

    assert_eq!(outcome(&tree), doubted("us"));
}

#[test]
fn a_rewritten_remote_raises_a_doubt_in_a_clone_from_before_the_deploy() {
    let tree = behind(changed_to("info"), 1);
    git(&tree, BEFORE, &["checkout", "--quiet", "--orphan", "squashed"]);
    git(&tree, BEFORE, &["commit", "--quiet", "--message", "Squash the history"]);
    git(&tree, BEFORE, &["push", "--quiet", "--force", "origin", "squashed:refs/heads/main"]);

    assert_eq!(outcome(&tree), doubted("us"));
}

#[test]
fn a_renamed_default_branch_is_found() {
    let tree = behind(changed_to("info"), 1);
    git(&tree, AFTER, &["-C", REMOTE, "branch", "--move", "trunk"]);
    assert_eq!(outcome(&tree), Outcome::Asked);
}

/// The workload was created before the last commit, and `kubectl replace` has left its selector alone.
#[test]
fn the_clone_must_be_newer_than_the_last_deploy() {
    let mut tree = behind(changed_to("error"), 0);
    tree.live.workload["metadata"]["creationTimestamp"] = json!("2026-02-01T12:00:00Z");
    tree.live.workload["metadata"]["managedFields"] = json!([{"manager": "kubectl-replace", "time": AFTER}]);

    assert!(is_noted(&without_remote(tree)));
}

/// The clone lacks `qa/web.yaml`, which has the live level and these resources.
#[rstest]
#[case::with_the_live_resources(BEFORE, "900m", doubted("us"))]
#[case::with_the_same_resources(BEFORE, "100m", verified("us"))]
#[case::from_after_the_deploy(AFTER, "900m", verified("us"))]
fn a_new_environment_may_be_the_source(#[case] added_at: &str, #[case] cpu: &str, #[case] want: Outcome) {
    let mut tree = manifests(LONG_BEFORE);
    tree.live.workload["spec"] = json_documents(&with_level("info").replace("100m", "900m"))[0]["spec"].clone();
    commit(&mut tree, added_at, "qa/web.yaml", &with_level("info").replace("100m", cpu));
    tree.names.remove("qa/web.yaml");

    assert_eq!(outcome(&behind(tree, 1)), want);
}

#[test]
fn a_branch_may_move_and_resize_its_source() {
    let mut tree = behind(manifests(LONG_BEFORE), 0);
    git(&tree, AFTER, &["rm", "--quiet", "us/web.yaml"]);
    tree.names.remove("us/web.yaml");
    commit(&mut tree, AFTER, "envs/us/web.yaml", &with_level("info").replace("100m", "900m"));

    assert_eq!(outcome(&tree), verified("us"));
}

/// The default branch has swapped the levels. The checkout still has `us/web.yaml` as it was added.
#[test]
fn an_outdated_checkout_may_have_been_deployed() {
    let mut tree = manifests(LONG_BEFORE);
    commit(&mut tree, BEFORE, "us/web.yaml", &with_level("debug"));
    commit(&mut tree, BEFORE, "eu/web.yaml", &with_level("info"));
    publish(&mut tree);
    git(&tree, AFTER, &["reset", "--quiet", "--hard", "HEAD~2"]);

    assert_eq!(outcome(&tree), Outcome::Asked);
}

#[rstest]
#[case::without_commits_of_its_own("HEAD~1", "upstream")]
#[case::with_commits_of_its_own("HEAD", "origin")]
#[tokio::test]
async fn a_fork_stands_for_its_upstream(#[case] origin: &str, #[case] want: &str) {
    let tree = manifests(BEFORE);
    git(&tree, AFTER, &["remote", "add", "origin", "fork"]);
    git(&tree, AFTER, &["update-ref", "refs/remotes/origin/main", origin]);
    git(&tree, AFTER, &["update-ref", "refs/remotes/upstream/main", "HEAD~1"]);

    let repository = git::Git::open(tree.directory.path()).await.unwrap();
    assert_eq!(repository.known_remote().await.name, want);
}

/// The clone has the remote's branch `other`, and does not know which one is the default.
#[rstest]
#[case::a_single_branch("origin", "other", doubted("us"))]
#[case::another_remote("upstream", "other", doubted("us"))]
#[case::all_branches("origin", "*", verified("us"))]
fn a_clone_of_another_branch_gets_the_default_one(#[case] name: &str, #[case] tracked: &str, #[case] offline: Outcome) {
    let mut tree = with_remote(changed_to("info"), name, 1);
    git(&tree, AFTER, &["remote", "set-branches", name, tracked]);
    git(&tree, AFTER, &["update-ref", &format!("refs/remotes/{name}/other"), "HEAD"]);
    assert_eq!(outcome(&tree), Outcome::Asked);

    tree.tools.is_offline = true;
    assert_eq!(outcome(&tree), offline);
}
