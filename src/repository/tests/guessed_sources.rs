//! A source that only fits the cluster best is named, together with the flag that corrects it.

use rstest::rstest;

use super::by_hand::applied;
use super::deployed::{AFTER, BEFORE, LONG_BEFORE, commit, git, manifests, release, with_level};
use super::followed::Step::Us;
use super::followed::{ADD, DEPLOY, NAME_US, Outcome, doubted, helmfile, outcome, plain_helm, verified};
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

/// Only `us/web.yaml` names the namespace. `eu/web.yaml` has the level `debug`, and needs `kubectl apply -n`.
#[rstest]
#[case::that_fits_better("debug", doubted("us"))]
#[case::that_fits_worse("info", verified("us"))]
#[case::that_differs_too("error", verified("us"))]
fn a_manifest_without_a_namespace_is_a_rival(#[case] live_level: &str, #[case] want: Outcome) {
    let mut tree = manifests(LONG_BEFORE);
    let in_shop = with_level("info").replace("name: web", "name: web\n  namespace: shop");
    commit(&mut tree, LONG_BEFORE, "us/web.yaml", &in_shop);
    tree.live.workload["metadata"]["namespace"] = json!("shop");
    tree.live.workload["spec"] = json_documents(&with_level(live_level))[0]["spec"].clone();

    assert_eq!(outcome(&tree), want);
    assert_eq!(flag_of_guess(&tree), Some("--file"));

    // The same setting may come from a change by hand.
    assert_eq!(outcome(&applied(tree, &in_shop)), verified("us"));
}

/// `staging` builds on `lower`, and changes its level from `debug` to the live `info`.
#[rstest]
#[case::production_after_a_change_by_hand("prod", "debug", true, false)]
#[case::staging("prod", "info", true, true)]
#[case::an_ordinary_base("base", "debug", false, true)]
#[ignore = "needs kubectl"]
fn an_environment_below_the_overlay_is_a_rival(
    #[case] lower: &str,
    #[case] applied_level: &str,
    #[case] is_guess: bool,
    #[case] is_verified: bool,
) {
    let overlay = format!("resources: [../{lower}]\npatches: [{{path: level.yaml}}]\n");
    let mut tree = WorkTree::new(&[
        (&format!("{lower}/kustomization.yaml"), "resources: [web.yaml]\n"),
        (&format!("{lower}/web.yaml"), &with_level("debug")),
        ("staging/kustomization.yaml", &overlay),
        ("staging/level.yaml", &with_level("info")),
    ]);
    tree.live.workload = json_documents(&with_level("info")).remove(0);

    let source = applied(tree, &with_level(applied_level)).identify().unwrap();

    assert_eq!(source.pipeline.label(), "staging/kustomization.yaml");
    assert_eq!([source.is_best_of_several, source.doubts.is_empty()], [is_guess, is_verified]);
}

/// The overlay sets a request, and perhaps a namespace. The base has 100m.
#[rstest]
#[case::only_the_base_has_the_live_sizes("", "50m", "100m", true, false)]
#[case::the_same_with_a_namespace("namespace: shop", "50m", "100m", true, false)]
#[case::both_have_them("", "100m", "100m", true, true)]
#[case::only_the_overlay_has_them("", "50m", "50m", false, true)]
#[case::neither_has_them("namespace: shop", "50m", "70m", true, true)]
#[case::only_the_overlay_has_the_namespace("namespace: shop", "100m", "100m", false, true)]
#[ignore = "needs kubectl"]
fn a_base_may_have_been_applied(
    #[case] namespace: &str,
    #[case] in_overlay: &str,
    #[case] deployed: &str,
    #[case] is_guess: bool,
    #[case] is_verified: bool,
) {
    let mut tree = with_overlay(namespace, in_overlay);
    tree.live.workload = json_documents(&WEB.replace("100m", deployed)).remove(0);
    tree.live.workload["metadata"]["namespace"] = json!("shop");

    let source = tree.identify().unwrap();

    assert_eq!([source.is_best_of_several, source.doubts.is_empty()], [is_guess, is_verified]);
}

/// The overlay sets two replicas, and the base leaves them out. The workload has the base's request.
#[rstest]
#[case::the_deploy_has_set_other_replicas("100m", 5, true)]
#[case::the_deploy_has_left_them_out("100m", 1, true)]
#[case::the_replicas_are_those_of_the_overlay("50m", 2, true)]
#[case::nothing_is_from_the_overlay("50m", 1, false)]
#[ignore = "needs kubectl"]
fn only_resources_speak_for_a_base(#[case] in_overlay: &str, #[case] replicas: u64, #[case] is_verified: bool) {
    let mut tree = with_overlay("namespace: shop\nreplicas: [{name: web, count: 2}]", in_overlay);
    tree.live.workload = json_documents(WEB).remove(0);
    tree.live.workload["metadata"]["namespace"] = json!("shop");
    tree.live.workload["spec"]["replicas"] = json!(replicas);

    let source = tree.identify().unwrap();

    assert_eq!([source.is_best_of_several, source.doubts.is_empty()], [true, is_verified]);
}

#[test]
#[ignore = "needs kubectl"]
fn a_request_that_waits_for_its_deploy_does_not_speak_for_the_base() {
    let mut tree = created_in_shop(with_overlay("namespace: shop", "100m"), BEFORE, WEB);
    commit(&mut tree, AFTER, "large/size.yaml", &WEB.replace("100m", "50m"));

    assert_eq!(tree.identify().unwrap().doubts.text(), None);
}

/// Commits the files, and later creates the workload from this manifest.
pub(super) fn created_in_shop(mut tree: WorkTree, date: &str, manifest: &str) -> WorkTree {
    git(&tree, LONG_BEFORE, &["init", "--quiet"]);
    commit(&mut tree, LONG_BEFORE, "README.md", "The shop\n");

    tree.live.workload = json_documents(manifest).remove(0);
    tree.live.workload["metadata"] = json!({"name": "web", "namespace": "shop", "creationTimestamp": date});
    tree
}

pub(super) fn with_overlay(namespace: &str, request: &str) -> WorkTree {
    let overlay = format!("resources: [../base]\npatches: [{{path: size.yaml}}]\n{namespace}\n");
    let patch = WEB.replace("100m", request);
    WorkTree::new(&BASE).with(&[("large/kustomization.yaml", &overlay), ("large/size.yaml", &patch)])
}

#[test]
fn a_directory_with_several_sources_leaves_a_guess() {
    let mut tree = manifests(LONG_BEFORE);
    commit(&mut tree, LONG_BEFORE, "all/eu.yaml", &with_level("debug"));
    commit(&mut tree, LONG_BEFORE, "all/us.yaml", &with_level("info"));
    tree.options.naming.file = Some("all".to_owned());

    assert_eq!(flag_of_guess(&tree), Some("--file"));
}

#[rstest]
#[case::for_the_guessed_directory("us", verified("us"), None)]
#[case::for_another_environment("eu", doubted("us"), Some("--file"))]
#[case::for_a_directory_without_the_workload("api", verified("us"), Some("--file"))]
fn the_entry_of_a_neighbor_confirms_or_contradicts_a_guess(
    #[case] path: &str,
    #[case] want: Outcome,
    #[case] flag: Option<&str>,
) {
    let mut tree = manifests(LONG_BEFORE);
    tree.put("api/api.yaml", &WEB.replace("name: web", "name: api"));
    tree.put(CONFIG_FILE, &format!("overlays: [{{namespace: shop, workload: deployment/api, path: {path}}}]\n"));

    assert_eq!(outcome(&tree), want);
    assert_eq!(flag_of_guess(&tree), flag);

    tree.options.naming.file = Some("us".to_owned());
    assert_eq!(outcome(&tree), verified("us"));
}
