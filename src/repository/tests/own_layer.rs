//! The edit stays in the layer of the workload's own environment.

use rstest::rstest;

use super::*;

pub(super) fn render_prod(tree: &WorkTree) -> Vec<Value> {
    tree.render("kubectl kustomize prod")
}

/// The Applications `prod` and `test` on one base. `prod` is the live one, and its overlay has these fields.
pub(super) fn stages(fields: &str, files: &[(&str, &str)]) -> WorkTree {
    WorkTree::new(&BASE)
        .argo("prod")
        .with(&[
            ("prod/kustomization.yaml", &format!("resources: [../base]\n{fields}")),
            ("test/kustomization.yaml", "resources: [../base]\n"),
            ("apps/prod.yaml", &application("prod", "{path: prod}")),
            ("apps/test.yaml", &application("test", "{path: test}")),
        ])
        .with(files)
}

const HEADER: &str = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web}\n";
const REPLICAS: &str = "- op: add\n  path: /spec/replicas\n  value: 2\n";
const TARGET: &str = "target: {kind: Deployment, name: web}";

const IMAGE: &str = "spec: {template: {spec: {containers: [{name: app, image: v2}]}}}\n";
const LOG_LIMIT: &str = "spec: {template: {spec: {containers: [{name: log, resources: {limits: {cpu: 1}}}]}}}\n";
pub(super) const NEW_PATCH: [&str; 2] = ["prod/kustomization.yaml", "prod/web-resources.yaml"];

#[rstest]
#[case::named_after_the_workload("web-patch.yaml", &format!("{HEADER}{IMAGE}"), false)]
#[case::has_resources("log.yaml", &format!("{HEADER}{LOG_LIMIT}"), true)]
#[case::image("image.yaml", &format!("{HEADER}{IMAGE}"), false)]
#[case::replicas("web-replicas.yaml", REPLICAS, false)]
#[ignore = "needs kubectl"]
fn a_patch_is_extended_only_if_it_has_resources(#[case] name: &str, #[case] patch: &str, #[case] is_extended: bool) {
    let file = format!("prod/{name}");
    let edited = if is_extended { vec![file.as_str()] } else { NEW_PATCH.to_vec() };
    let mut tree = stages(&format!("patches: [{{path: {name}, {TARGET}}}]"), &[(&file, patch)]);
    tree.assert_edit(&edited, render_prod, &["kubectl kustomize test"]);
}

#[test]
#[ignore = "needs kubectl"]
fn a_new_patch_names_no_other_container() {
    let placement = stages("", &[]).edit(&["prod/kustomization.yaml", "prod/web-resources.yaml"]);
    assert!(!placement.files["prod/web-resources.yaml"].contains("log"), "{placement:?}");
}

#[test]
#[ignore = "needs kubectl"]
fn a_parked_copy_is_neither_another_source_nor_another_environment() {
    let copy = application("prod", "{path: prod}");
    let placement =
        stages("", &[("older/web.yaml", &copy)]).edit(&["prod/kustomization.yaml", "prod/web-resources.yaml"]);
    assert!(placement.unverified().unwrap().contains("older/web.yaml"));
    let mut clusters = stages("", &[("clusters/eu/web.yaml", &copy), ("clusters/us/web.yaml", &copy)]);
    clusters.options.naming.file = Some(clusters.choices().remove(0));
    assert_eq!(clusters.edit(&[CONFIG_FILE, "clusters/eu/web.yaml"]).unverified(), None);
}

#[test]
fn the_values_in_one_of_two_parked_copies_are_not_edited_on_a_guess() {
    let copy = application(
        "web",
        "{repoURL: 'https://charts.example.com', chart: web, helm: {valuesObject: {resources: {requests: {cpu: 100m}}}}}",
    );
    let mut tree = WorkTree::new(&[("a/web.yaml", &copy), ("b/web.yaml", &copy)]).argo("web").without_tools();
    tree.live.workload["spec"] = json_documents(WEB)[0]["spec"].clone();
    assert!(tree.refusal().contains("several sources"), "{}", tree.refusal());
    tree.options.naming.file = Some(tree.choices().remove(1));
    tree.edit(&[CONFIG_FILE, "b/web.yaml"]);
}

#[test]
#[ignore = "needs kubectl"]
fn allow_shared_takes_the_edit_that_changes_the_fewest_environments() {
    let generated = format!("# Do not edit.\n{}", application("prod", "{path: prod}"));
    let mut tree = stages("", &[("apps/eu.yaml", &application("eu", "{path: prod}")), ("apps/prod.yaml", &generated)]);
    assert_eq!(Vec::from_iter(tree.advice().shared_with.unwrap()), ["Application eu (apps/eu.yaml)"]);
    tree.options.allow_shared = true;
    tree.edit(&["prod/kustomization.yaml", "prod/web-resources.yaml"]);
}

#[rstest]
#[case::overridden("replace", true)]
#[case::reached("test", false)]
#[ignore = "needs kubectl"]
fn an_environment_with_a_generator_blocks_only_an_edit_that_reaches_it(#[case] op: &str, #[case] is_edited: bool) {
    let (path, value) = if op == "test" { ("name", "app") } else { ("resources/requests/cpu", "20m") };
    let test = format!(
        "resources: [../base]\nsecretGenerator: [{{name: a, envs: [.env]}}]\npatches:\n- {TARGET}\n  \
         patch: '- {{op: {op}, path: /spec/template/spec/containers/1/{path}, value: {value}}}'\n"
    );
    let files = [("apps/prod.yaml", &*application("prod", "{path: base}")), ("test/kustomization.yaml", &test)];
    stages("", &files).edit(&[if is_edited { "base/web.yaml" } else { "apps/prod.yaml" }]);
}
