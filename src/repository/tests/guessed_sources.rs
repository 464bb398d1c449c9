//! A source that only fits the cluster best is named, together with the flag that corrects it.

use rstest::rstest;

use super::deployed::{BEFORE, LONG_BEFORE, commit, manifests, release};
use super::followed::Step::Us;
use super::followed::{ADD, DEPLOY, NAME_US, Outcome, helmfile, outcome, plain_helm, verified};
use super::*;

fn flag_of_guess(tree: &WorkTree) -> Option<&'static str> {
    GuessedSource::of(&tree.identify().unwrap()).map(|guess| guess.flag)
}

#[test]
fn a_choice_among_manifests_is_named() {
    let placement = manifests(LONG_BEFORE).place().unwrap();

    assert_eq!(placement.unverified(), None);
    assert_eq!(placement.guessed_source, Some(GuessedSource { label: "us/web.yaml".to_owned(), flag: "--file" }));
}

#[test]
fn a_choice_among_helm_values_is_named() {
    let steps = [Us(NAME_US), Us(ADD), DEPLOY];

    assert_eq!(flag_of_guess(&plain_helm(&steps)), Some("--values-file"));
    assert_eq!(flag_of_guess(&helmfile(&steps)), Some("--environment"));
}

#[test]
fn the_only_source_is_no_guess() {
    let mut tree = manifests(LONG_BEFORE);
    tree.names.remove("eu/web.yaml");

    assert_eq!(flag_of_guess(&tree), None);
}

#[test]
fn a_named_source_is_no_guess() {
    let mut tree = manifests(LONG_BEFORE);
    tree.options.naming.file = Some("us/web.yaml".to_owned());

    assert_eq!(flag_of_guess(&tree), None);
}

#[test]
fn the_source_of_an_owner_is_no_guess() {
    let mut tree = manifests(LONG_BEFORE).flux("kustomize", "web");
    tree.live.owners = json_documents(&flux_kustomization("web", "us"));

    assert_eq!(flag_of_guess(&tree), None);
}

/// The files have no value in common.
fn with_sites(earlier_site: Option<&str>) -> WorkTree {
    let mut tree = release("site: us\n");
    commit(&mut tree, LONG_BEFORE, "eu.yaml", "site: eu\n");

    let earlier = earlier_site.map(|site| json!({"config": {"site": site}, "revision": 1, "deployedAt": BEFORE}));
    let release = tree.live.release.as_mut().unwrap();
    release["config"] = json!({"site": "us"});
    release["revision"] = json!(2);
    release["earlier"] = json!(Vec::from_iter(earlier));
    tree
}

#[rstest]
#[case::without_an_earlier_revision(None, verified("us"))]
#[case::after_a_value_of_no_file(Some("www"), verified("us"))]
#[case::after_the_values_of_the_other_file(Some("eu"), Outcome::Asked)]
fn a_values_file_needs_no_installed_value_to_be_a_rival(#[case] earlier_site: Option<&str>, #[case] want: Outcome) {
    assert_eq!(outcome(&with_sites(earlier_site)), want);
}

/// This cluster may have had the chart's defaults, until `--set` has given it the values of another one.
#[test]
fn even_the_only_values_file_is_a_guess() {
    let mut tree = with_sites(None);
    tree.names.remove("eu.yaml");
    assert_eq!(flag_of_guess(&tree), Some("--values-file"));

    tree.options.naming.values_file = Some("us.yaml".to_owned());
    assert_eq!(flag_of_guess(&tree), None);
}
