//! The renders of a chart or a kustomization with several workloads.

use rstest::rstest;

use super::helm::environments;
use super::*;

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// A Deployment for each name, and a random password. `more` is the text of a further template.
fn umbrella(more: &str) -> WorkTree {
    let deployment = |name| {
        let resources = format!("{{{{ toJson .Values.{name}.resources }}}}");
        super::helm::template(&resources).replace("{{ .Release.Name }}", name) + "---\n"
    };
    let defaults = NAMES.map(|name| format!("{name}: {{resources: {{}}}}\n")).concat();
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: web}, data: {password: x{{ randAlphaNum 9 }} }}";
    environments("{}", &defaults, "zone: a\n").with(&[
        ("chart/templates/web.yaml", &NAMES.map(deployment).concat()),
        ("chart/templates/secret.yaml", secret),
        ("chart/templates/more.yaml", more),
    ])
}

/// The result for each workload, and the number of renders.
fn place_all(tree: &WorkTree, is_ahead: bool) -> (Vec<Result<Edits, PlacementError>>, usize) {
    let before = tree.tools.runs.load(std::sync::atomic::Ordering::Relaxed);
    let (mut repository, web, desired) = tree.request();
    let requests = NAMES.map(|name| Request {
        workload: WorkloadRef { name: name.to_owned(), ..web.clone() },
        live: tree.live.clone(),
        desired: desired.clone(),
    });
    if is_ahead {
        repository.render_ahead(&requests, &tree.options, || ());
    }

    let mut results = Vec::new();
    for Request { workload, live, desired } in &requests {
        let result = repository.place(workload, live, desired, &tree.options).map(|placement| placement.files);
        repository.apply(result.clone().unwrap_or_default());
        results.push(result);
    }
    (results, repository.renders() - before)
}

#[test]
#[ignore = "needs helm"]
fn one_render_verifies_all_workloads_of_a_release() {
    let tree = umbrella("");
    let (results, renders) = place_all(&tree, true);
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    assert_eq!(results, place_all(&tree, false).0);
    assert_eq!(renders, 4, "as it is, with markers, with all edits, and once more for the random field");
}

#[rstest]
#[case::other_field("{apiVersion: v1, kind: ConfigMap, metadata: {name: c}, data: {{ toJson .Values.c.resources }} }")]
#[case::only_this_amount(
    r#"{{ if contains "250m" (toJson .Values.c) }}{apiVersion: v1, kind: ConfigMap, metadata: {name: c}}{{ end }}"#
)]
#[ignore = "needs helm"]
fn a_side_effect_that_was_not_predicted_refuses_only_its_workload(#[case] more: &str) {
    let (results, _) = place_all(&umbrella(more), true);
    assert_eq!(results.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, true, false, true, true], "{results:?}");
}

#[test]
#[ignore = "needs helm"]
fn a_step_in_which_a_workload_inherits_a_value_is_found_out() {
    let inherits = "{{ toJson (.Values.b.resources | default .Values.a.resources) }}";
    let heir = super::helm::template(inherits).replace("{{ .Release.Name }}", "heir");
    let own = super::helm::template("{{ toJson .Values.a.resources }}").replace("{{ .Release.Name }}", "a");
    let tree = umbrella("").with(&[("chart/templates/web.yaml", &format!("{own}---\n{heir}"))]);
    let (mut repository, web, desired) = tree.request();
    let requests = ["a", "heir"].map(|name| Request {
        workload: WorkloadRef { name: name.to_owned(), ..web.clone() },
        live: tree.live.clone(),
        desired: desired.clone(),
    });
    let predictions = repository.render_ahead(&requests, &tree.options, || ());
    let place = |repository: &Repository| repository.place(&requests[0].workload, &tree.live, &desired, &tree.options);

    repository.apply(place(&repository).unwrap().files);
    assert!(!repository.keeps(&predictions[0]));
    repository.check_each_edit(&predictions);
    assert!(matches!(place(&repository), Err(PlacementError::SideEffect { .. })));
}

/// An overlay of a base with a Deployment for each name. `patch` is its entry for each `NAME`, and `more` follows them.
fn overlay(patch: &str, more: &str) -> WorkTree {
    let deployments = NAMES.map(|name| WEB.replace("web", name)).join("---\n");
    let patches = NAMES.map(|name| patch.replace("NAME", name)).concat();
    WorkTree::new(&BASE).with(&[
        ("base/web.yaml", &deployments),
        ("prod/kustomization.yaml", &format!("resources: [../base]\nnamespace: shop\npatches:\n{patches}{more}")),
    ])
}

const MERGE_PATCH: &str = "- patch: |-
    {apiVersion: apps/v1, kind: Deployment, metadata: {name: NAME},
     spec: {template: {spec: {containers: [{name: app, resources: {requests: {cpu: 200m}}}]}}}}
";
const JSON_PATCH: &str = "- target: {name: NAME}
  patch: |-
    - {op: replace, path: /spec/template/spec/containers/1/resources/requests/cpu, value: 200m}
";

#[rstest]
#[case::base("")]
#[case::merge_patches(MERGE_PATCH)]
#[case::equal_json_patches(JSON_PATCH)]
#[ignore = "needs kubectl"]
fn one_build_verifies_all_workloads_of_a_kustomization(#[case] patch: &str) {
    let tree = overlay(patch, "");
    let (results, renders) = place_all(&tree, true);
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    assert_eq!(results, place_all(&tree, false).0);
    assert_eq!(renders, 2, "as it is, and with all edits");
}

#[test]
#[ignore = "needs kubectl"]
fn an_overlay_that_shares_the_base_is_built_once() {
    let tree = overlay("", "").with(&[("dev/kustomization.yaml", "resources: [../base]\nnamespace: dev\n")]);
    let (results, renders) = place_all(&tree, true);
    assert!(results.into_iter().all(|files| files.unwrap().keys().all(|file| file.starts_with("prod/"))));
    assert_eq!(renders, 3);
}

#[test]
#[ignore = "needs kubectl"]
fn a_replacement_that_was_not_predicted_refuses_only_its_workload() {
    let copy = "replacements:
- source: {name: c, fieldPath: spec.template.spec.containers.1.resources.requests.cpu}
  targets: [{select: {name: a}, fieldPaths: [metadata.annotations.cpu], options: {create: true}}]
";
    let (results, _) = place_all(&overlay("", copy), true);
    assert_eq!(results.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, true, false, true, true], "{results:?}");
}

#[rstest]
#[case::shared_patch(&JSON_PATCH.replace("NAME", "'a|b'"))]
#[case::replacement(
    "replacements:
- source: {name: b, fieldPath: spec.template.spec.containers.1.resources}
  targets: [{select: {name: a}, fieldPaths: [spec.template.spec.containers.1.resources]}]
"
)]
#[ignore = "needs kubectl"]
fn an_edit_that_reaches_a_neighbor_does_not_hide_one_without_an_effect(#[case] more: &str) {
    let tree = overlay("", more);
    assert_eq!(place_all(&tree, true).0, place_all(&tree, false).0);
}
