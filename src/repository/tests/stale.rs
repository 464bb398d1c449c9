//! A clone may lack the commit that was deployed, because it is not up to date, or has only another branch.

use rstest::rstest;

use super::deployed::{AFTER, BEFORE, LONG_BEFORE, commit, git, manifests, publish, with_level};
use super::followed::Step::{Eu, Us};
use super::followed::{CHANGE, DEPLOY, Outcome, doubted, helmfile, outcome, plain_helm, verified};
use super::shallow::{REMOTE, drop_unreachable_commits, without_remote};
use super::*;

/// What the reflog says after a rerun of an old CI job.
const PINNED: &str = "fetch --no-tags origin +1a2b3c:refs/remotes/origin/main: forced-update";

/// Gives all commits to a remote of that name, and then takes the last ones from the clone.
pub(super) fn with_remote(mut tree: WorkTree, name: &str, lacking: usize) -> WorkTree {
    git(&tree, AFTER, &["clone", "--quiet", "--bare", "--no-local", ".", REMOTE]);
    git(&tree, AFTER, &["-C", REMOTE, "branch", "--move", "--force", "main"]);
    git(&tree, AFTER, &["remote", "add", name, REMOTE]);
    git(&tree, AFTER, &["reset", "--quiet", "--hard", &format!("HEAD~{lacking}")]);
    drop_unreachable_commits(&tree);

    tree.remote.name = name.to_owned();
    tree.tools = Tools { is_offline: false, fetches_history: true, ..tree.tools };
    tree
}

pub(super) fn behind(tree: WorkTree, lacking: usize) -> WorkTree {
    let mut tree = with_remote(tree, "origin", lacking);
    publish(&mut tree);
    tree
}

/// Only `us/web.yaml` has the live setting, until the last commit gives `eu/web.yaml` this level before the deploy.
pub(super) fn changed_to(level: &str) -> WorkTree {
    let mut tree = manifests(LONG_BEFORE);
    commit(&mut tree, BEFORE, "eu/web.yaml", &with_level(level));
    tree
}

pub(super) fn offline(mut tree: WorkTree) -> WorkTree {
    tree.tools.is_offline = true;
    tree
}

/// The tests create their clones long after the deploy, as a copy does.
fn set_modified(tree: &WorkTree, file: &str, date: &str) {
    let file = std::fs::File::open(tree.directory.path().join(".git").join(file)).unwrap();
    file.set_modified(date.parse::<jiff::Timestamp>().unwrap().try_into().unwrap()).unwrap();
}

pub(super) fn fetch(tree: &WorkTree, date: &str, arguments: &[&str]) {
    git(tree, date, &[&["fetch", "--quiet"], arguments].concat());
    set_modified(tree, "FETCH_HEAD", date);
    set_modified(tree, "config", LONG_BEFORE);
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
    assert_eq!(outcome(&behind(changed_to("error"), lacking)), verified("us"));
}

#[test]
fn a_clone_from_before_the_deploy_raises_a_doubt_without_its_remote() {
    assert_eq!(outcome(&offline(behind(changed_to("info"), 1))), doubted("us"));

    for tree in [plain_helm, helmfile].map(|layout| layout(&[Us(CHANGE), Eu(CHANGE), DEPLOY])) {
        assert_eq!(outcome(&without_remote(behind(tree, 1))), doubted("us"));
    }
}

#[test]
fn a_named_source_needs_no_remote() {
    let mut tree = offline(behind(changed_to("error"), 0));
    tree.options.naming.file = Some("us/web.yaml".to_owned());

    assert_eq!(outcome(&tree), verified("us"));
}

#[rstest]
#[case::after_the_deploy(AFTER, &["--all"], verified("us"))]
#[case::of_the_default_branch(AFTER, &["origin", "main"], verified("us"))]
#[case::before_the_deploy(BEFORE, &["--all"], doubted("us"))]
#[case::of_another_branch(AFTER, &["origin", "other"], doubted("us"))]
#[case::of_another_repository(AFTER, &[".git/fork", "main"], doubted("us"))]
fn a_fetch_without_new_commits_counts(#[case] date: &str, #[case] arguments: &[&str], #[case] want: Outcome) {
    let tree = offline(behind(changed_to("error"), 0));
    git(&tree, BEFORE, &["-C", REMOTE, "branch", "other"]);
    git(&tree, BEFORE, &["clone", "--quiet", "--bare", REMOTE, ".git/fork"]);

    fetch(&tree, date, arguments);

    assert_eq!(outcome(&tree), want);
}

/// git empties `FETCH_HEAD` before it connects.
#[test]
fn a_failed_fetch_does_not_count() {
    let tree = behind(changed_to("error"), 0);
    fetch(&tree, BEFORE, &[]);
    let tree = without_remote(tree);

    let failed = Command::new("git").arg("fetch").current_dir(tree.directory.path()).output().unwrap();
    assert!(!failed.status.success());

    assert_eq!(outcome(&tree), doubted("us"));
}

#[test]
fn a_copy_does_not_make_an_old_fetch_new() {
    let tree = offline(behind(changed_to("error"), 0));
    fetch(&tree, BEFORE, &[]);

    for file in ["config", "FETCH_HEAD"] {
        set_modified(&tree, file, AFTER);
    }

    assert_eq!(outcome(&tree), doubted("us"));
}

/// `publish` has moved the branch to the last commit, which is from before the deploy.
#[rstest]
#[case::a_fetch(AFTER, "main", "fetch origin: fast-forward", verified("us"))]
#[case::a_pull(AFTER, "main", "pull: fast-forward", verified("us"))]
#[case::a_push(AFTER, "main", "update by push", verified("us"))]
#[case::a_named_branch(
    AFTER,
    "main",
    "fetch origin +refs/heads/main:refs/remotes/origin/main: storing ref",
    verified("us")
)]
#[case::all_branches(AFTER, "main", "fetch origin +refs/heads/*:refs/remotes/origin/*: storing ref", verified("us"))]
#[case::a_pinned_commit(AFTER, "main", PINNED, doubted("us"))]
#[case::an_early_push(BEFORE, "main", "update by push", doubted("us"))]
#[case::a_renamed_remote(AFTER, "main", "remote: renamed refs/remotes/old/main", doubted("us"))]
#[case::a_new_default_branch(AFTER, "HEAD", "remote set-head", doubted("us"))]
fn the_reflog_dates_the_tip(#[case] date: &str, #[case] name: &str, #[case] reason: &str, #[case] want: Outcome) {
    let tree = offline(behind(changed_to("error"), 0));
    let reference = format!("refs/remotes/origin/{name}");

    git(&tree, date, &["update-ref", &reference, "HEAD~1"]);
    git(&tree, date, &["update-ref", "-m", reason, &reference, "HEAD"]);

    assert_eq!(outcome(&tree), want);
}

#[rstest]
#[case::of_the_remote(AFTER, REMOTE, "remote set-head", verified("us"))]
#[case::with_a_renamed_remote(AFTER, REMOTE, "remote: renamed refs/remotes/old/main", verified("us"))]
#[case::by_an_alias(AFTER, "alias/remote", "remote set-head", verified("us"))]
#[case::from_before_the_deploy(BEFORE, REMOTE, "remote set-head", doubted("us"))]
#[case::of_another_clone(AFTER, "../old", "remote set-head", doubted("us"))]
#[case::that_was_set_back(AFTER, REMOTE, PINNED, doubted("us"))]
fn a_new_clone_is_current(#[case] date: &str, #[case] url: &str, #[case] last_update: &str, #[case] want: Outcome) {
    let tree = offline(behind(changed_to("error"), 0));
    git(&tree, date, &["config", "url..git/.insteadOf", "alias/"]);
    git(&tree, date, &["remote", "set-url", "origin", "alias/remote"]);
    git(&tree, date, &["update-ref", "-m", &format!("clone: from {url}"), "HEAD", "HEAD"]);

    git(&tree, AFTER, &["update-ref", "refs/remotes/origin/main", "HEAD~1"]);
    git(&tree, AFTER, &["update-ref", "-m", last_update, "refs/remotes/origin/main", "HEAD"]);

    assert_eq!(outcome(&tree), want);
}

#[rstest]
#[case::another_branch("other", doubted("us"))]
#[case::the_default_branch("main", verified("us"))]
fn an_appended_fetch_renews_only_its_own_branch(
    #[case] branch: &str,
    #[case] want: Outcome,
    #[values(&["origin"], &["origin", "main"])] earlier: &[&str],
) {
    let tree = offline(behind(changed_to("error"), 0));
    fetch(&tree, BEFORE, earlier);
    git(&tree, BEFORE, &["-C", REMOTE, "branch", "other"]);

    fetch(&tree, AFTER, &["--append", "origin", branch]);

    assert_eq!(outcome(&tree), want);
}

#[test]
fn a_clone_with_a_commit_from_after_the_deploy_needs_no_remote() {
    let mut tree = changed_to("error");
    commit(&mut tree, AFTER, "README.md", "");

    assert_eq!(outcome(&without_remote(behind(tree, 0))), verified("us"));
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

    assert_eq!(outcome(&without_remote(tree)), doubted("us"));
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

/// The clone has the remote's branch `other`, and does not know which one is the default.
#[rstest]
#[case::a_single_branch("origin", "other")]
#[case::another_remote("upstream", "other")]
#[case::all_branches("origin", "*")]
fn a_clone_of_another_branch_gets_the_default_one(#[case] name: &str, #[case] tracked: &str) {
    let tree = with_remote(changed_to("info"), name, 1);
    git(&tree, AFTER, &["remote", "set-branches", name, tracked]);
    git(&tree, AFTER, &["update-ref", &format!("refs/remotes/{name}/other"), "HEAD"]);
    assert_eq!(outcome(&tree), Outcome::Asked);

    assert_eq!(outcome(&offline(tree)), doubted("us"));
}

/// None of these clones has a remote-tracking branch.
#[rstest]
#[case::a_pull_request(&["fetch", "--quiet", "origin", "refs/pull/1/head"])]
#[case::a_bare_clone(&["config", "--unset", "remote.origin.fetch"])]
#[case::a_mirror(&["config", "remote.origin.fetch", "+refs/*:refs/*"])]
fn a_checkout_of_one_commit_gets_the_default_branch(#[case] command: &[&str]) {
    for (level, want) in [("info", Outcome::Asked), ("error", verified("us"))] {
        let tree = with_remote(changed_to(level), "origin", 1);
        git(&tree, AFTER, &["-C", REMOTE, "update-ref", "refs/pull/1/head", "main~1"]);
        git(&tree, AFTER, command);
        assert_eq!(outcome(&tree), want);

        assert_eq!(outcome(&offline(tree)), doubted("us"));
    }
}

#[test]
fn a_repository_that_has_taken_nothing_from_its_remote_needs_none() {
    let tree = changed_to("error");
    git(&tree, AFTER, &["remote", "add", "origin", ".git/not-created-yet"]);
    git(&tree, AFTER, &["fetch", "--quiet", ".", "HEAD"]);

    assert_eq!(outcome(&tree), verified("us"));
}
