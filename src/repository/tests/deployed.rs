//! The cluster is compared with what may have been deployed, and not with a change that waits for its deploy.

use rstest::rstest;

use super::*;

const INSTALLED: &str = "site: www\nreplicas: 2\nresources:\n  requests:\n    cpu: 100m\n";
const LONG_BEFORE: &str = "2026-01-01T12:00:00Z";
const BEFORE: &str = "2026-03-01T11:00:00Z";
const DEPLOYED_AT: &str = "2026-03-01T12:00:00Z";
const AFTER: &str = "2026-03-01T13:00:00Z";

/// A release that was installed from `eu.yaml`.
fn release(us: &str) -> WorkTree {
    let mut tree = WorkTree::new(&[("eu.yaml", INSTALLED), ("us.yaml", us)]).without_tools();
    tree.live.workload = json_documents(WEB).remove(0);
    tree.live.workload["metadata"] = json!({"annotations": {"meta.helm.sh/release-name": "web"}});
    tree.live.release = Some(json!({"config": json_documents(INSTALLED).pop(), "deployedAt": DEPLOYED_AT}));

    git(&tree, LONG_BEFORE, &["init", "--quiet"]);
    commit(&mut tree, LONG_BEFORE, "eu.yaml", INSTALLED);
    tree
}

fn git(tree: &WorkTree, date: &str, arguments: &[&str]) {
    let mut command = Command::new("git");
    command.args(["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]);
    command.args(arguments).current_dir(tree.directory.path()).env("GIT_COMMITTER_DATE", date);
    assert!(command.status().unwrap().success());
}

fn commit(tree: &mut WorkTree, date: &str, file: &str, text: &str) {
    tree.put(file, text);
    git(tree, date, &["add", "."]);
    git(tree, date, &["commit", "--quiet", "--message", "Change the values"]);
}

/// `None` if several sources fit.
fn source(tree: &WorkTree) -> Option<String> {
    let (repository, workload, desired) = tree.request();
    match repository.lookup(&workload, &tree.live, &desired, &tree.options).select() {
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
