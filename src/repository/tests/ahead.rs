//! The renders of a chart or a kustomization with several workloads.

use rstest::rstest;

use super::helm::environments;
use super::*;
use crate::core::model::resources::restrict_to_keys;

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
    let desired = tree.options.take_out.as_ref().map_or(desired, |undo| restrict_to_keys(&undo.base, &undo.rejected));
    let requests = NAMES.map(|name| Request {
        workload: WorkloadRef { name: name.to_owned(), ..web.clone() },
        live: tree.live.clone(),
        desired: desired.clone(),
        take_out: tree.options.take_out.clone(),
    });
    if is_ahead {
        repository.render_ahead(&requests, &tree.options, || ());
    }

    let mut results = Vec::new();
    for Request { workload, live, desired, .. } in &requests {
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
        take_out: None,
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
        (CONFIG_FILE, "overlays: [{namespace: shop, path: prod}]\n"),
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

/// An overlay with a manifest for each name, after a branch that has given each the `rejected` values. `change` returns
/// the files that the branch writes for one name.
fn to_take_out(rejected: &str, change: fn(&str) -> Vec<(String, String)>) -> WorkTree {
    let listed = NAMES.map(|name| format!("- {name}.yaml\n")).concat();
    let mut tree = WorkTree::new(&[
        ("base/kustomization.yaml", &format!("resources:\n{listed}")),
        (CONFIG_FILE, "overlays: [{namespace: shop, path: prod}]\n"),
    ]);
    let mut base_files = Edits::from([("prod/kustomization.yaml".to_owned(), PROD.to_owned())]);
    base_files.extend(NAMES.map(|name| (format!("base/{name}.yaml"), only_app(name))));

    let mut files = base_files.clone();
    for (file, text) in NAMES.into_iter().flat_map(change) {
        base_files.entry(file.clone()).or_default();
        let known = files.entry(file.clone()).or_default();
        *known = if files::is_kustomization(&file) { known.clone() + &text } else { text };
    }
    for (file, text) in &files {
        tree.put(file, text);
    }

    tree.options.take_out = Some(TakeOut {
        rejected: containers(&[("app", rejected)]),
        base: containers(&[("app", "requests.cpu=100m,limits.memory=128Mi")]),
        base_files: base_files.into(),
    });
    tree
}

const PROD: &str = "resources: [../base]\nnamespace: shop\npatches:\n";

fn only_app(name: &str) -> String {
    WEB.replace("      - name: log\n        image: log\n", "").replace("web", name)
}

fn replaced(name: &str) -> Vec<(String, String)> {
    vec![(format!("base/{name}.yaml"), only_app(name).replace("100m", "200m"))]
}

fn replaced_and_added(name: &str) -> Vec<(String, String)> {
    vec![(format!("base/{name}.yaml"), only_app(name).replace("100m", "200m") + "            cpu: 200m\n")]
}

fn patch_file(name: &str) -> Vec<(String, String)> {
    let containers =
        "      containers:\n      - name: app\n        resources:\n          requests:\n            cpu: 200m\n";
    let patch = format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata:\n  name: {name}\nspec:\n  template:\n    spec:\n{containers}"
    );
    vec![(format!("prod/{name}.yaml"), patch), ("prod/kustomization.yaml".to_owned(), format!("- path: {name}.yaml\n"))]
}

fn inline_patch(name: &str) -> Vec<(String, String)> {
    let operation =
        "- op: replace\n      path: /spec/template/spec/containers/0/resources/requests/cpu\n      value: 200m\n";
    vec![("prod/kustomization.yaml".to_owned(), format!("- target:\n    name: {name}\n  patch: |-\n    {operation}"))]
}

#[rstest]
#[case::replaced("requests.cpu=200m", replaced)]
#[case::replaced_and_added("requests.cpu=200m,limits.cpu=200m", replaced_and_added)]
#[case::patch_files("requests.cpu=200m", patch_file)]
#[case::inline_patches("requests.cpu=200m", inline_patch)]
#[ignore = "needs kubectl"]
fn one_build_verifies_the_take_out_of_all_workloads(
    #[case] rejected: &str,
    #[case] change: fn(&str) -> Vec<(String, String)>,
) {
    let mut tree = to_take_out(rejected, change);
    let (results, renders) = place_all(&tree, true);
    assert_eq!(results, place_all(&tree, false).0);
    assert!(renders <= 3, "{renders} renders");

    results.into_iter().flat_map(Result::unwrap).for_each(|(file, text)| tree.put(&file, &text));
    for (file, text) in tree.options.take_out.as_ref().unwrap().base_files.iter() {
        assert_eq!(std::fs::read_to_string(tree.directory.path().join(file)).unwrap(), *text, "{file}");
    }
}

/// The file has the name of one workload, but its target is all of them.
#[test]
#[ignore = "needs kubectl"]
fn a_patch_for_all_is_not_taken_out_as_that_of_one() {
    let tree = to_take_out("requests.cpu=200m", |name| {
        let mut files = if name == "a" { patch_file(name) } else { Vec::new() };
        files.iter_mut().skip(1).for_each(|(_, entry)| entry.push_str("  target:\n    kind: Deployment\n"));
        files
    });
    assert_eq!(place_all(&tree, true).0, place_all(&tree, false).0);
}

/// The branch has replaced the request in the JSON patch of `a`, and has added a limit of the same amount.
#[test]
#[ignore = "needs kubectl"]
fn equal_amounts_in_a_json_patch_are_told_apart() {
    let mut tree = to_take_out("requests.cpu=200m,limits.cpu=200m", |name| match name {
        "a" => Vec::new(),
        _ => replaced_and_added(name),
    });
    let patch = &inline_patch("a")[0].1;
    let limit = "    - op: add\n      path: /spec/template/spec/containers/0/resources/limits/cpu\n      value: 200m\n";
    tree.put("prod/kustomization.yaml", &format!("{PROD}{patch}{limit}"));
    let base_files = Arc::make_mut(&mut tree.options.take_out.as_mut().unwrap().base_files);
    base_files.insert("prod/kustomization.yaml".to_owned(), format!("{PROD}{}", patch.replace("200m", "100m")));

    let (results, _) = place_all(&tree, true);
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    assert_eq!(results, place_all(&tree, false).0);
}
