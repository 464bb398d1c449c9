//! What a kustomization may refer to. kubectl is missing, so a build that is not stopped reports that.

use rstest::rstest;

use super::*;
use crate::repository::render::build::Build;

const OUTSIDE: &str = "outside the repository";
const OFFLINE: &str = "--offline is set";
const PLUGIN: &str = "{apiVersion: builtin, kind: PatchTransformer, metadata: {name: size}, path: TARGET}";

fn repository(field: &str, target: &str) -> (WorkTree, Repository) {
    let kustomization =
        format!("resources: [../base]\n{}\n", field.replace("PLUGIN", PLUGIN).replace("TARGET", target));
    let mut tree = WorkTree::new(&BASE).without_tools().with(&[
        ("prod/kustomization.yaml", &kustomization),
        ("prod/size.yaml", WEB),
        ("prod/plugins/kustomization.yaml", "resources: [plugin.yaml]"),
        ("prod/plugins/plugin.yaml", &PLUGIN.replace("TARGET", target)),
    ]);
    tree.tools.is_untrusted = true;
    let (repository, ..) = tree.request();
    (tree, repository)
}

#[track_caller]
fn assert_stopped(field: &str, target: &str, want: &str) {
    let (_tree, repository) = repository(field, target);
    let output =
        repository.catalog.renderer.render(repository.snapshot(), &Build::of_file("prod/kustomization.yaml"), None);
    assert!(output.incomplete_reason.as_ref().unwrap().contains(want), "{target}: {output:?}");
    assert_eq!(repository.renders(), 0);
    assert!(want != OUTSIDE || output.objects.is_empty());
}

#[rstest]
fn every_kind_of_reference_is_resolved(
    #[values(
        "bases: [TARGET]",
        "components: [TARGET]",
        "crds: [TARGET]",
        "configurations: [TARGET]",
        "openapi: {path: TARGET}",
        "patches: [{path: TARGET}]",
        "Patches: [{PATH: TARGET}]",
        "patches: [{<<: {path: TARGET}}]",
        "patchesJson6902: [{path: TARGET}]",
        "patchesStrategicMerge: [TARGET]",
        "replacements: [{path: TARGET}]",
        "configMapGenerator: [{files: [key=TARGET]}]",
        "secretGenerator: [{envs: [TARGET]}]",
        "generators: [TARGET]",
        "validators: [plugins/plugin.yaml]",
        "transformers: [plugins]",
        "transformers: ['PLUGIN']"
    )]
    field: &str,
) {
    assert_stopped(field, "/outside.yaml", OUTSIDE);
    assert_stopped(field, "../../outside.yaml", OUTSIDE);
    assert_stopped(field, "HTTP://127.0.0.1/a=b", OFFLINE);
    let (_tree, repository) = repository(field, "size.yaml");
    assert!(repository.catalog.inputs(&Build::of_file("prod/kustomization.yaml")).files.contains("prod/size.yaml"));
}

#[rstest]
#[case("bases: [TARGET]", "file:///other.git//base", OUTSIDE)]
#[case("bases: [TARGET]", "deploy@localhost:team/base", OFFLINE)]
#[case("patches: [{path: !!binary TARGET}]", "L291dHNpZGU=", OUTSIDE)]
#[case("patches: [{path: size.yaml, <<: {path: TARGET}}]", "/outside", OUTSIDE)]
#[case("includes: [TARGET]", "size.yaml", "a field that kustomize 5 does not have")]
fn kustomize_does_not_run_on_what_is_not_resolved(#[case] field: &str, #[case] target: &str, #[case] reason: &str) {
    assert_stopped(field, target, reason);
}

/// As when an undo renders a commit from before the overlay was moved.
#[test]
fn a_missing_kustomization_is_not_called_invalid() {
    let tree = WorkTree::new(&BASE).without_tools();
    let (repository, ..) = tree.request();

    let output =
        repository.catalog.renderer.render(repository.snapshot(), &Build::of_file("gone/kustomization.yaml"), None);

    assert_eq!(
        output.incomplete_reason.as_deref(),
        Some("gone/kustomization.yaml is missing from a commit that kapr must render")
    );
}
