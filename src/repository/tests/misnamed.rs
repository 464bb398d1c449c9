//! `--file` may name another environment's manifest by mistake.

use rstest::rstest;

use super::by_hand::applied;
use super::deployed::{AFTER, LONG_BEFORE, commit, manifests, with_level};
use super::stale::{behind, changed_to, offline};
use super::*;
use crate::repository::deploy::DeployMethod;

/// `eu/web.yaml` has the level `debug`. The live workload and `us/web.yaml` have `info`.
fn environments() -> WorkTree {
    manifests(LONG_BEFORE)
}

/// The user's word counts, so the source has no doubt.
fn note_on(mut tree: WorkTree, file: &str) -> Option<String> {
    tree.options.naming.file = Some(file.to_owned());
    let source = tree.identify().unwrap();

    assert_eq!(source.doubts.text(), None);
    source.note
}

#[test]
fn a_source_that_fits_better_is_named() {
    assert_eq!(
        note_on(environments(), "eu/web.yaml").unwrap(),
        "us/web.yaml fits the cluster better than eu/web.yaml in containers[log].env[LEVEL]; \
         if this cluster deploys it, name it with --file"
    );
}

#[test]
fn an_outdated_clone_recommends_no_other_source() {
    let note = note_on(offline(behind(changed_to("info"), 1)), "eu/web.yaml").unwrap();

    assert!(note.ends_with("env[LEVEL], but this clone may lack the deployed commit"), "{note}");
}

#[test]
fn several_sources_may_fit_better() {
    let mut tree = environments();
    commit(&mut tree, LONG_BEFORE, "qa/web.yaml", &with_level("info"));

    assert!(note_on(tree, "eu/web.yaml").is_some());
}

#[test]
fn the_right_file_gets_no_note() {
    assert_eq!(note_on(environments(), "us/web.yaml"), None);
}

#[test]
fn a_change_that_waits_for_its_deploy_gets_no_note() {
    assert_eq!(note_on(manifests(AFTER), "eu/web.yaml"), None);
}

#[rstest]
#[case::from_the_named_file("debug", false)]
#[case::from_the_other_file("info", true)]
fn a_setting_counts_as_it_was_applied(#[case] level: &str, #[case] has_note: bool) {
    let tree = applied(environments(), &with_level(level));

    assert_eq!(note_on(tree, "eu/web.yaml").is_some(), has_note);
}

#[test]
fn a_value_that_no_source_has_gets_no_note() {
    let mut tree = environments();
    commit(&mut tree, LONG_BEFORE, "us/web.yaml", &with_level("error"));

    assert_eq!(note_on(tree, "eu/web.yaml"), None);
}

#[rstest]
#[case::without_a_doubt("info", true)]
#[case::after_a_change_by_hand("debug", false)]
fn apply_is_not_suggested_for_a_doubted_guess(#[case] applied_level: &str, #[case] is_suggested: bool) {
    let tree = applied(environments(), &with_level(applied_level));

    assert_eq!(matches!(tree.place().unwrap().deploy, DeployMethod::KubectlApply { .. }), is_suggested);
}

#[rstest]
#[case::right_file("us/web.yaml", true)]
#[case::other_environment("eu/web.yaml", false)]
fn apply_is_suggested_only_if_no_source_fits_better(#[case] file: &str, #[case] is_suggested: bool) {
    let mut tree = environments();
    tree.options.naming.file = Some(file.to_owned());

    assert_eq!(matches!(tree.place().unwrap().deploy, DeployMethod::KubectlApply { .. }), is_suggested);
}
