//! A source that only fits the cluster best is named, together with the flag that corrects it.

use super::deployed::{LONG_BEFORE, manifests};
use super::followed::Step::Us;
use super::followed::{ADD, DEPLOY, NAME_US, helmfile, plain_helm};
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
