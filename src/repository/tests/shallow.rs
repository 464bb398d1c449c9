//! A shallow clone gives the answer of a full one if its remote sends the history, and a doubt if not.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rstest::rstest;

use super::deployed::{AFTER, BEFORE, INSTALLED, LONG_BEFORE, commit, git, manifests, publish};
use super::followed::Step::{Eu, Rollback, Set, Unrelated, Us};
use super::followed::{
    ADD, CHANGE, DEPLOY, NAME_EU, NAME_US, Outcome, SCALE, Step, TAG, doubted, helmfile, outcome, plain_helm, verified,
};
use super::sizes::declare;
use super::*;

/// The remote, in a place that git does not take for a part of the work tree.
pub(super) const REMOTE: &str = ".git/remote";

/// Leaves the clone only its last commit.
pub(super) fn shallow(mut tree: WorkTree) -> WorkTree {
    git(&tree, AFTER, &["clone", "--quiet", "--bare", "--no-local", ".", REMOTE]);
    git(&tree, AFTER, &["remote", "add", "origin", REMOTE]);
    git(&tree, AFTER, &["fetch", "--quiet", "--depth=1", "origin", "HEAD"]);
    drop_unreachable_commits(&tree);

    tree.tools = Tools { is_offline: false, fetches_history: true, ..tree.tools };
    tree
}

pub(super) fn drop_unreachable_commits(tree: &WorkTree) {
    git(tree, AFTER, &["reflog", "expire", "--expire=all", "--all"]);
    git(tree, AFTER, &["gc", "--quiet", "--prune=all"]);
}

pub(super) fn without_remote(mut tree: WorkTree) -> WorkTree {
    std::fs::remove_dir_all(tree.directory.path().join(REMOTE)).unwrap();
    tree.tools.downloads = Arc::default();
    tree
}

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for path in directory.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            all.extend(contents(&path));
        } else {
            all.insert(path.clone(), std::fs::read(path).unwrap());
        }
    }
    all
}

/// The release is installed from `eu.yaml`. Without the history, each case that favors `us` looks like a harmless one.
#[rstest]
#[case::an_undeployed_setting(&[DEPLOY, Eu(ADD)], Outcome::Asked, "us")]
#[case::two_undeployed_settings(&[DEPLOY, Eu(CHANGE), Eu(ADD)], Outcome::Asked, "us")]
#[case::its_undeployed_name(&[DEPLOY, Eu(NAME_EU)], Outcome::Asked, "us")]
#[case::an_undeployed_resize(&[DEPLOY, Eu(SCALE)], Outcome::Asked, "us")]
#[case::a_rollback(&[DEPLOY, Eu(ADD), DEPLOY, Rollback, Unrelated], Outcome::Asked, "us")]
#[case::a_hotfix(&[Us(CHANGE), DEPLOY, Set(CHANGE), Unrelated], Outcome::Asked, "us")]
#[case::reused_values(&[DEPLOY, Eu(ADD), Set(TAG)], doubted("us"), "us")]
#[case::a_deployed_change(&[DEPLOY, Eu(CHANGE), DEPLOY], verified("eu"), "eu")]
#[case::deployed_changes(&[DEPLOY, Eu(NAME_EU), Eu(ADD), Eu(SCALE), DEPLOY], verified("eu"), "eu")]
#[case::another_environment(&[Us(NAME_US), DEPLOY, Us(ADD)], verified("eu"), "eu")]
#[case::other_sizes(&[Us(SCALE), DEPLOY, Unrelated], verified("eu"), "eu")]
fn a_source_is_verified_only_with_its_history(#[case] steps: &[Step], #[case] want: Outcome, #[case] favored: &str) {
    for tree in [plain_helm(steps), helmfile(steps)] {
        assert_eq!(outcome(&tree), want);

        let tree = shallow(tree);
        assert_eq!(outcome(&tree), want);
        assert_eq!(outcome(&without_remote(tree)), doubted(favored));
    }
}

#[rstest]
#[case::an_undeployed_change(AFTER, Outcome::Asked)]
#[case::another_environment(BEFORE, verified("us"))]
fn a_manifest_is_verified_only_with_its_history(#[case] changed_at: &str, #[case] want: Outcome) {
    let tree = shallow(manifests(changed_at));
    assert_eq!(outcome(&tree), want);

    let mut tree = without_remote(tree);
    assert_eq!(outcome(&tree), doubted("us"));

    tree.options.strict = true;
    assert_eq!(tree.choices(), [""; 0]);

    tree.options.naming.file = Some("us/web.yaml".to_owned());
    assert_eq!(outcome(&tree), verified("us"));
}

/// Only the default branch shows that `eu/web.yaml` has got the live setting too.
#[test]
fn a_clone_of_an_older_branch_gets_the_default_one() {
    let mut tree = manifests(LONG_BEFORE);
    let promoted = std::fs::read_to_string(tree.directory.path().join("us/web.yaml")).unwrap();
    git(&tree, BEFORE, &["branch", "older"]);
    commit(&mut tree, BEFORE, "eu/web.yaml", &promoted);

    let mut tree = shallow(tree);
    git(&tree, AFTER, &["fetch", "--quiet", "--depth=1", "origin", "older"]);
    git(&tree, AFTER, &["reset", "--quiet", "--hard", "older"]);

    assert_eq!(outcome(&tree), Outcome::Asked);

    tree.tools.is_offline = true;
    assert_eq!(outcome(&tree), doubted("us"));

    // The command that the doubt suggests does not fetch the default branch.
    git(&tree, AFTER, &["fetch", "--quiet", "--unshallow", "origin", "older"]);
    tree.tools = Tools { is_offline: false, downloads: Arc::default(), ..tree.tools };
    assert_eq!(outcome(&tree), Outcome::Asked);
}

#[test]
fn the_download_leaves_the_clone_alone() {
    let mut tree = shallow(plain_helm(&[DEPLOY, Eu(CHANGE), DEPLOY]));
    commit(&mut tree, "2026-04-01T12:00:00Z", "README.md", "The remote lacks this commit.");
    git(&tree, AFTER, &["tag", "only-local"]);
    git(&tree, AFTER, &["config", "fetch.prune", "true"]);
    git(&tree, AFTER, &["config", "fetch.pruneTags", "true"]);
    let before = contents(tree.directory.path());

    assert_eq!(outcome(&tree), verified("eu"));
    assert_eq!(contents(tree.directory.path()), before);
}

#[rstest]
#[case::offline(Tools { is_offline: true, fetches_history: true, ..Tools::default() })]
#[case::not_commit(Tools::default())]
fn the_remote_is_not_asked(#[case] tools: Tools) {
    let tree = WorkTree { tools, ..shallow(plain_helm(&[DEPLOY, Eu(CHANGE), DEPLOY])) }.without_tools();
    assert_eq!(outcome(&tree), doubted("eu"));
}

#[test]
fn a_rewritten_remote_does_not_replace_the_history_of_the_clone() {
    let mut tree = shallow(plain_helm(&[DEPLOY, Eu(CHANGE)]));
    publish(&mut tree);
    git(&tree, AFTER, &["switch", "--quiet", "--create", "review"]);
    git(&tree, AFTER, &["checkout", "--quiet", "--orphan", "squashed"]);
    git(&tree, AFTER, &["commit", "--quiet", "--message", "Squash the history"]);
    git(&tree, AFTER, &["push", "--quiet", "--force", "origin", "squashed:refs/heads/main"]);
    git(&tree, AFTER, &["switch", "--quiet", "review"]);

    assert_eq!(outcome(&tree), Outcome::Asked);
}

#[test]
fn a_shallow_remote_leaves_the_doubt() {
    let tree = shallow(plain_helm(&[DEPLOY, Eu(CHANGE)]));
    git(&tree, AFTER, &["clone", "--quiet", "--bare", "--no-local", ".", ".git/shallow-remote"]);
    git(&tree, AFTER, &["remote", "set-url", "origin", ".git/shallow-remote"]);

    assert_eq!(outcome(&tree), doubted("us"));
}

#[test]
fn a_clone_that_starts_before_the_first_deploy_needs_no_remote() {
    let mut tree = without_remote(shallow(plain_helm(&[Us(ADD), DEPLOY])));
    commit(&mut tree, "2026-12-01T12:00:00Z", "README.md", "");
    publish(&mut tree);
    assert_eq!(outcome(&tree), verified("eu"));
}

#[test]
fn the_only_source_needs_no_remote() {
    let mut tree = plain_helm(&[DEPLOY]);
    commit(&mut tree, LONG_BEFORE, "us.yaml", "");
    commit(&mut tree, AFTER, "README.md", "");

    assert_eq!(outcome(&without_remote(shallow(tree))), verified("eu"));
}

#[test]
fn a_declaration_needs_no_remote() {
    let mut tree = without_remote(shallow(plain_helm(&[Us(NAME_US), DEPLOY, Unrelated])));

    declare(&mut tree, "eu.yaml");
    assert_eq!(outcome(&tree), verified("eu"));

    declare(&mut tree, "us.yaml");
    assert!(matches!(tree.identify(), Err(PlacementError::OtherEnvironment { .. })));
}

#[test]
fn a_source_with_an_undeployed_change_can_be_declared() {
    let mut tree = shallow(plain_helm(&[DEPLOY, Eu(CHANGE)]));
    declare(&mut tree, "eu.yaml");
    assert_eq!(outcome(&tree), verified("eu"));

    let refusal = without_remote(tree).identify();
    assert!(matches!(refusal, Err(PlacementError::OtherEnvironment { is_clone_cut_off: true, .. })));
}

#[test]
fn a_partial_clone_gets_the_old_files_with_the_history() {
    // Without the comment, the clone would have the old contents of `eu.yaml` under another name.
    let mut tree = plain_helm(&[DEPLOY, Eu(CHANGE)]);
    commit(&mut tree, "2026-04-01T12:00:00Z", "us.yaml", &format!("{INSTALLED}# us\n"));

    let tree = shallow(tree);
    git(&tree, AFTER, &["-C", REMOTE, "config", "uploadpack.allowFilter", "true"]);
    git(&tree, AFTER, &["config", "remote.origin.promisor", "true"]);
    git(&tree, AFTER, &["config", "remote.origin.partialCloneFilter", "blob:none"]);

    // The remote answers only the two requests of the download.
    let upload_pack = format!("(mkdir {REMOTE}/first || mkdir {REMOTE}/second) && git upload-pack");
    git(&tree, AFTER, &["config", "remote.origin.uploadPack", &upload_pack]);

    assert_eq!(outcome(&tree), Outcome::Asked);
}

/// Nothing shows whether the setting that `us.yaml` lacks is a hotfix.
#[test]
fn a_declaration_that_lacks_a_live_setting_is_not_verified() {
    let steps = [DEPLOY, Eu(ADD), DEPLOY, Unrelated];

    let mut tree = without_remote(shallow(plain_helm(&steps)));
    declare(&mut tree, "us.yaml");
    let mut other = without_remote(shallow(helmfile(&steps)));
    other.options.naming.declaration = Some(Declaration::Environment("us".to_owned()));

    for tree in [tree, other] {
        let doubts = tree.identify().unwrap().doubts.into_iter().collect::<Vec<_>>();
        assert!(doubts.contains(&Doubt::DeclarationDiffers { fields: "cache".to_owned() }), "{doubts:?}");
    }
}
