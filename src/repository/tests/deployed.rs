//! The cluster is compared with what may have been deployed, and not with a change that waits for its deploy.

use rstest::rstest;

use super::*;

pub(super) const INSTALLED: &str = "site: www\nreplicas: 2\nresources:\n  requests:\n    cpu: 100m\n";
pub(super) const LONG_BEFORE: &str = "2026-01-01T12:00:00Z";
pub(super) const BEFORE: &str = "2026-03-01T11:00:00Z";
pub(super) const DEPLOYED_AT: &str = "2026-03-01T12:00:00Z";
pub(super) const AFTER: &str = "2026-03-01T13:00:00Z";

/// A release that was installed from `eu.yaml`.
pub(super) fn release(us: &str) -> WorkTree {
    let mut tree = WorkTree::new(&[("eu.yaml", INSTALLED), ("us.yaml", us)]).without_tools();
    tree.live.workload = json_documents(WEB).remove(0);
    tree.live.workload["metadata"] = json!({"annotations": {"meta.helm.sh/release-name": "web"}});
    tree.live.release = Some(json!({"config": json_documents(INSTALLED).pop(), "deployedAt": DEPLOYED_AT}));

    git(&tree, LONG_BEFORE, &["init", "--quiet"]);
    commit(&mut tree, LONG_BEFORE, "eu.yaml", INSTALLED);
    tree
}

pub(super) fn git(tree: &WorkTree, date: &str, arguments: &[&str]) {
    let mut command = Command::new("git");
    command.args(["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]);
    command.args(arguments).current_dir(tree.directory.path()).env("GIT_COMMITTER_DATE", date);
    assert!(command.status().unwrap().success());
}

pub(super) fn commit(tree: &mut WorkTree, date: &str, file: &str, text: &str) {
    tree.put(file, text);
    git(tree, date, &["add", "."]);
    git(tree, date, &["commit", "--quiet", "--message", "Change the values"]);
}

/// `None` if several sources fit.
pub(super) fn source(tree: &WorkTree) -> Option<String> {
    match tree.identify() {
        Ok(selected) => Some(selected.pipeline.label()),
        Err(PlacementError::Ambiguous { .. }) => None,
        Err(other) => panic!("{other}"),
    }
}

#[rstest]
#[case::replicas("replicas: 2", "replicas: 3")]
#[case::a_fact("site: www", "site: eu")]
#[case::a_new_setting("site: www", "site: www\ncache: true")]
fn an_undeployed_change_does_not_select_another_environment(#[case] old: &str, #[case] new: &str) {
    let mut tree = release(INSTALLED);
    commit(&mut tree, AFTER, "eu.yaml", &INSTALLED.replace(old, new));
    assert_eq!(source(&tree), None);
}

#[rstest]
#[case::other_replicas_long_ago(LONG_BEFORE, "replicas: 2", "replicas: 3")]
#[case::another_fact_before_the_deploy(BEFORE, "site: www", "site: us")]
fn a_copy_that_differed_at_the_deploy_is_no_rival(#[case] date: &str, #[case] old: &str, #[case] new: &str) {
    let mut tree = release(INSTALLED);
    commit(&mut tree, date, "us.yaml", &INSTALLED.replace(old, new));
    assert_eq!(source(&tree).as_deref(), Some("eu.yaml"));
}

#[test]
fn the_only_file_that_has_had_the_values_is_the_source() {
    let mut tree = release(&INSTALLED.replace("replicas: 2", "replicas: 9"));
    commit(&mut tree, AFTER, "eu.yaml", &INSTALLED.replace("replicas: 2", "replicas: 3"));
    assert_eq!(source(&tree).as_deref(), Some("eu.yaml"));
}

/// The installed values after `helm upgrade --set` has changed one. Helm keeps the revision from before.
pub(super) fn with_hotfix(mut tree: WorkTree, old: &str, new: &str) -> WorkTree {
    let release = tree.live.release.as_mut().unwrap();
    release["earlier"] = json!([{"config": release["config"], "deployedAt": DEPLOYED_AT}]);
    release["config"] = json_documents(&INSTALLED.replace(old, new)).remove(0);
    tree
}

pub(super) fn suggested_files(tree: &WorkTree) -> Vec<String> {
    match tree.advice().question {
        Some(Question::Release { values_files, .. }) => values_files,
        other => panic!("{other:?}"),
    }
}

#[rstest]
#[case::like_no_file("replicas: 5")]
#[case::like_the_other_file("replicas: 9")]
fn a_hotfix_and_an_undeployed_change_do_not_select_another_environment(#[case] hotfix: &str) {
    let mut tree = with_hotfix(release(&INSTALLED.replace("replicas: 2", "replicas: 9")), "replicas: 2", hotfix);
    commit(&mut tree, AFTER, "eu.yaml", &format!("{INSTALLED}cache: true\n"));

    assert_eq!(source(&tree), None);
    assert_eq!(suggested_files(&tree), [""; 0]);
}

#[test]
fn a_former_version_that_contradicts_the_release_is_no_rival() {
    let mut tree = with_hotfix(release("site: us\n"), "replicas: 2", "replicas: 5");
    commit(&mut tree, AFTER, "us.yaml", "site: us\ncache: true\n");
    assert_eq!(source(&tree).as_deref(), Some("eu.yaml"));
}

#[test]
fn a_later_change_of_another_environment_leaves_the_identical_file() {
    let other = INSTALLED.replace("replicas: 2", "replicas: 9");
    let mut tree = release(&other);
    commit(&mut tree, AFTER, "us.yaml", &format!("{other}cache: true\n"));
    assert_eq!(source(&tree).as_deref(), Some("eu.yaml"));
}

/// No file is identical, because the deploy sets the tag. The other environment's replicas may be a hotfix.
#[rstest]
#[case::only_replicas_differ("replicas: 2", "replicas: 9", &[])]
#[case::a_fact_differs("site: www", "site: us", &["eu.yaml"])]
fn only_a_fact_suggests_a_file(#[case] old: &str, #[case] new: &str, #[case] want: &[&str]) {
    let tree = release(&INSTALLED.replace(old, new));
    let tree = with_hotfix(tree, "replicas: 2", "replicas: 9\nimage: {tag: v7}\nkey: secret");
    assert_eq!(suggested_files(&tree), want);
}

#[test]
fn identical_layers_are_suggested() {
    let mut tree = release(&INSTALLED.replace("replicas: 2", "replicas: 9"));
    tree.live.release.as_mut().unwrap()["config"]["team"] = json!("a");
    commit(&mut tree, LONG_BEFORE, "common.yaml", "team: a\n");
    assert_eq!(suggested_files(&tree), ["common.yaml", "eu.yaml"]);
}

#[rstest]
#[case::that_was_equal("site: www\n", &[])]
#[case::that_differed("site: eu\n", &["common.yaml", "us.yaml"])]
fn a_layer_is_not_suggested_beside_a_changed_one(#[case] at_deploy: &str, #[case] want: &[&str]) {
    let mut tree = release("site: www\n");
    tree.live.release.as_mut().unwrap()["config"] = json!({"site": "www", "team": "a"});
    commit(&mut tree, LONG_BEFORE, "common.yaml", "team: a\n");
    commit(&mut tree, LONG_BEFORE, "eu.yaml", at_deploy);

    commit(&mut tree, AFTER, "eu.yaml", &format!("{at_deploy}cache: true\n"));

    assert_eq!(suggested_files(&tree), want);
}

/// `us.yaml` had the installed replicas at the deploy, and so it may be a later layer, but only on top of a common file.
#[rstest]
#[case::a_common_file("common.yaml", AFTER, false)]
#[case::a_layer_from_before_the_deploy("common.yaml", BEFORE, true)]
#[case::the_file_of_an_environment("eu.yaml", AFTER, true)]
fn an_undeployed_change_does_not_hide_a_layer(#[case] file: &str, #[case] date: &str, #[case] is_source: bool) {
    let mut tree = with_hotfix(release("replicas: 9\n"), "replicas: 2", "replicas: 9");
    commit(&mut tree, LONG_BEFORE, "eu.yaml", "site: other\n");
    commit(&mut tree, LONG_BEFORE, file, INSTALLED);

    commit(&mut tree, date, "us.yaml", "replicas: 9\ncache: true\n");

    if is_source {
        assert_eq!(source(&tree).as_deref(), Some(file));
    } else {
        assert!(matches!(tree.place(), Err(PlacementError::Unconfirmed { .. })));
        assert_eq!(suggested_files(&tree), [""; 0]);
    }
}

/// The deploy has set the tag, so no file is identical to the installed values.
fn tagged_release(us: &str) -> WorkTree {
    let mut tree = release(us);
    tree.live.release.as_mut().unwrap()["config"]["image"] = json!({"tag": "v7"});
    tree
}

#[rstest]
#[case::with_other_replicas("replicas: 9", Some("eu.yaml"))]
#[case::with_the_same_replicas("replicas: 2", None)]
fn a_file_that_agreed_at_the_deploy(#[case] replicas: &str, #[case] want: Option<&str>) {
    let other = INSTALLED.replace("replicas: 2", replicas);
    let mut tree = tagged_release(&other);
    commit(&mut tree, AFTER, "us.yaml", &other.replace("www", "us"));
    assert_eq!(source(&tree).as_deref(), want);

    commit(&mut tree, AFTER, "eu.yaml", &INSTALLED.replace("100m", "300m"));
    assert_eq!(source(&tree).as_deref(), want);
}

#[test]
fn a_copy_from_after_the_deploy_is_no_rival() {
    let mut tree = tagged_release("site: us\n");
    commit(&mut tree, AFTER, "qa.yaml", INSTALLED);
    commit(&mut tree, AFTER, "qa.yaml", &INSTALLED.replace("www", "qa"));
    assert_eq!(source(&tree).as_deref(), Some("eu.yaml"));
}

#[test]
fn the_file_of_another_application_is_no_former_layer() {
    let mut tree = tagged_release("site: us\n");
    commit(&mut tree, LONG_BEFORE, "eu.yaml", "site: eu\n");
    commit(&mut tree, LONG_BEFORE, "web/values.yaml", INSTALLED);
    commit(&mut tree, LONG_BEFORE, "worker/values.yaml", "image: {tag: v7}\n");

    commit(&mut tree, AFTER, "worker/values.yaml", "image: {tag: v8}\n");

    assert_eq!(source(&tree).as_deref(), Some("web/values.yaml"));
}

#[test]
fn a_changed_common_file_is_neither_suggested_alone_nor_left_out() {
    let mut tree = tagged_release("site: us\n");
    tree.live.release.as_mut().unwrap()["config"]["team"] = json!("a");
    commit(&mut tree, LONG_BEFORE, "common.yaml", "team: a\n");

    commit(&mut tree, AFTER, "common.yaml", "team: a\ncache: true\n");
    assert_eq!(suggested_files(&tree), [""; 0]);

    commit(&mut tree, AFTER, "eu.yaml", &format!("{INSTALLED}debug: true\n"));
    assert_eq!(suggested_files(&tree), [""; 0]);
}

/// The key comes from a file that only the deploy host has.
#[rstest]
#[case::after_the_deploy(AFTER, true)]
#[case::before_the_deploy(BEFORE, false)]
#[ignore = "needs helm"]
fn an_undeployed_value_may_replace_one_from_outside_git(#[case] date: &str, #[case] is_confirmed: bool) {
    let files = [("prod.yaml", "site: www\n"), ("test.yaml", "site: test\n")];
    let mut tree = super::declarations::helmfile(&files, "{site: www, key: a, mail: b}");
    tree.live.release.as_mut().unwrap()["deployedAt"] = json!(DEPLOYED_AT);
    git(&tree, LONG_BEFORE, &["init", "--quiet"]);
    commit(&mut tree, LONG_BEFORE, "prod.yaml", "site: www\n");

    commit(&mut tree, date, "prod.yaml", "site: www\nmail: c\n");

    assert_eq!(tree.place().is_ok_and(|placement| placement.unverified().is_none()), is_confirmed);
}

/// Makes the last commit the tip of the deployed branch.
pub(super) fn publish(tree: &mut WorkTree) {
    let output = Command::new("git").args(["rev-parse", "HEAD"]).current_dir(tree.directory.path()).output().unwrap();
    let commit = String::from_utf8(output.stdout).unwrap().trim().to_owned();
    tree.remote.default_branch =
        Some(git_commits::RemoteBranch { remote: "origin".into(), branch: "main".into(), commit });
}

#[test]
fn a_branch_does_not_make_another_environment_a_rival() {
    let mut tree = release(&INSTALLED.replace("100m", "300m"));
    publish(&mut tree);
    commit(&mut tree, AFTER, "us.yaml", INSTALLED);
    assert_eq!(source(&tree).as_deref(), Some("eu.yaml"));
}

#[test]
fn the_source_stays_however_often_a_branch_changes_it() {
    let mut tree = release(&INSTALLED.replace("replicas: 2", "replicas: 9"));
    publish(&mut tree);
    for cpu in 1..=12 {
        commit(&mut tree, AFTER, "eu.yaml", &INSTALLED.replace("100m", &format!("{cpu}m")));
    }
    assert_eq!(source(&tree).as_deref(), Some("eu.yaml"));
}

#[test]
fn a_branch_may_correct_a_source_that_contradicts_the_cluster() {
    let mut tree = release("site: us\n");
    commit(&mut tree, LONG_BEFORE, "eu.yaml", &INSTALLED.replace("www", "old"));
    publish(&mut tree);
    commit(&mut tree, AFTER, "eu.yaml", INSTALLED);
    assert_eq!(source(&tree).as_deref(), Some("eu.yaml"));
}

pub(super) fn with_level(level: &str) -> String {
    WEB.replace("image: log", &format!("image: log\n        env: [{{name: LEVEL, value: {level}}}]"))
}

/// Both environments have had the live manifest, until a commit at that date has changed `eu/web.yaml`.
pub(super) fn manifests(changed_at: &str) -> WorkTree {
    let mut tree = WorkTree::new(&[("us/web.yaml", &with_level("info"))]).without_tools();
    tree.live.workload = json_documents(&with_level("info")).remove(0);
    tree.live.workload["metadata"]["creationTimestamp"] = json!(DEPLOYED_AT);
    git(&tree, LONG_BEFORE, &["init", "--quiet"]);
    commit(&mut tree, LONG_BEFORE, "eu/web.yaml", &with_level("info"));

    commit(&mut tree, changed_at, "eu/web.yaml", &with_level("debug"));
    tree
}

#[rstest]
#[case::after_the_deploy(AFTER, None)]
#[case::before_the_deploy(BEFORE, Some("us/web.yaml"))]
fn a_manifest_is_compared_in_each_revision_since_the_deploy(#[case] date: &str, #[case] expected: Option<&str>) {
    let tree = manifests(date);
    assert_eq!(source(&tree).as_deref(), expected);
}
