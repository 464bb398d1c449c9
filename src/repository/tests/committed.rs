//! What can be read of a branch whose source is not rendered completely.

use rstest::rstest;

use super::lineage::{committed, query};
use super::*;
use crate::repository::committed::{Before, settings};

/// The values of `app` once the branch has written these files, or why the source is unreadable.
fn values_after(tree: WorkTree, files: &[(&str, &str)]) -> String {
    let base = committed(&tree).read(&query(&tree), None).unwrap();
    let tree = tree.with(files);
    match committed(&tree).read(&query(&tree), Some(&base)) {
        Ok(head) => head.values["app"].to_string(),
        Err(error) => error.to_string(),
    }
}

#[rstest]
#[case::lowered_value("cpu: 100m", "cpu: 50m", "requests.cpu=50m")]
#[case::other_version("1.0.0", "2.0.0", "another version of the chart")]
#[case::removed_value("requests: {cpu: 100m}, ", "", "the chart's default")]
#[case::uncertain_container("cpu: 2", "cpu: 3", "may belong to another container")]
fn the_values_of_a_remote_chart_count_only_where_they_are_certain(
    #[case] from: &str,
    #[case] to: &str,
    #[case] want: &str,
    #[values(true, false)] has_repository: bool,
) {
    let release = helm_release(
        "  chart: {spec: {chart: web, version: 1.0.0, sourceRef: {kind: HelmRepository, name: charts}}}
  values:
    api: {resources: {requests: {cpu: 100m}, limits: {memory: 128Mi}}}
    db: {resources: {requests: {cpu: 2}}}
",
    );
    let charts = "apiVersion: source.toolkit.fluxcd.io/v1\nkind: HelmRepository\nmetadata: {name: charts}\n\
        spec: {url: 'https://example.invalid'}\n";
    let charts = if has_repository { charts } else { "" };
    let tree = WorkTree::new(&[("web.yaml", &release), ("charts.yaml", charts)]).without_tools().flux("helm", "web");
    let result = values_after(tree, &[("web.yaml", &release.replace(from, to))]);
    assert!(result.contains(want), "{result}");
}

#[rstest]
#[case::outside_the_repository("resources: [web.yaml, ../../other.yaml]", false)]
#[case::remote_patch("resources: [web.yaml]\npatches: [{path: 'https://example.invalid/a.yaml'}]", false)]
#[case::remote_component("resources: [web.yaml]\ncomponents: ['https://example.invalid/a']", false)]
#[case::remote_transformer("resources: [web.yaml]\ntransformers: ['https://example.invalid/a.yaml']", false)]
#[case::remote_base("resources: [web.yaml, 'https://example.invalid/a']", true)]
#[ignore = "needs kubectl"]
fn offline_a_missing_input_that_may_set_resources_is_unreadable(#[case] kustomization: &str, #[case] is_read: bool) {
    let mut tree = WorkTree::new(&BASE).with(&[("base/kustomization.yaml", kustomization)]);
    tree.tools.is_untrusted = true;
    let is_unverified = committed(&tree).read(&query(&tree), None).ok().map(|read| read.is_approximate());
    assert_eq!(is_unverified, is_read.then_some(true));
}

#[rstest]
#[case::same_values("100m", "requests.cpu=100m")]
#[case::other_values("50m", "matches several sources")]
fn without_an_owner_a_new_source_must_agree_with_the_old_one(#[case] cpu: &str, #[case] want: &str) {
    let tree = WorkTree::new(&[("old/web.yaml", WEB)]).without_tools();
    let result = values_after(tree, &[("new/web.yaml", &WEB.replace("100m", cpu))]);
    assert!(result.contains(want), "{result}");
}

#[rstest]
#[case::owner_stays(&application("web", "{path: web}"), true)]
#[case::owner_is_removed("", false)]
#[case::other_owner(&application("shop", "{path: web}"), false)]
fn a_removal_is_certain_only_under_the_same_owner(#[case] owner: &str, #[case] is_certain: bool) {
    let files = [("web/web.yaml", WEB), ("argo.yaml", &application("web", "{path: web}"))];
    let tree = WorkTree::new(&files).without_tools().argo("web");
    let base = committed(&tree);
    let earlier = base.read(&query(&tree), None).unwrap();
    let before = base.documents(&tree.names);

    let tree = tree.with(&[("web/web.yaml", &WEB.replace("name: web", "name: api")), ("argo.yaml", owner)]);
    assert_eq!(committed(&tree).proves_removal(&query(&tree), &earlier, &before), is_certain);
}

#[rstest]
#[case::image(json!({"image": {"tag": "v2"}}), true)]
#[case::environment_variable(json!({"env": {"LOG": "debug"}}), true)]
#[case::other_setting(json!({"profile": "small"}), false)]
fn without_any_render_only_images_and_variables_may_change(#[case] after: Value, #[case] passes: bool) {
    assert_eq!(settings::are_plainly_unrelated(&json!({}), &after), passes);
}

#[test]
fn the_kustomization_that_lists_the_application_is_a_source_of_its_workload() {
    let owner = application("web", "{repoURL: x/shop, path: web}");
    let files =
        [("kustomization.yaml", "resources: [app.yaml, web/web.yaml]"), ("app.yaml", &owner), ("web/web.yaml", WEB)];
    let tree = WorkTree::new(&files).without_tools().argo("web");

    let rendition = committed(&tree).read(&query(&tree), None).unwrap();

    assert!(committed(&tree).inputs_of(&rendition).contains("kustomization.yaml"));
    let commit = committed(&tree);
    let [others, earlier] = [["web/web.yaml".to_owned()].into(), BTreeSet::new()].map(|changed| {
        commit.other_environments(&query(&tree), &rendition, &commit.changed_inputs(&rendition, &changed))
    });
    assert_eq!(others.changed_since(&earlier), BTreeSet::new());
}

/// The doubts about `web` after a branch has edited its manifest, and a generated file that has the name of `api`.
#[rstest]
#[case::manifest_of_a_neighbor("resources: [web.yaml, api.yaml]", false)]
#[case::patch_of_a_neighbor("resources: [web.yaml, other.yaml]\npatches: [{path: api.yaml}]", false)]
#[case::patch_for_all("resources: [web.yaml]\npatches: [{path: api.yaml, target: {kind: Deployment}}]", true)]
#[case::patch_for_it("resources: [web.yaml]\npatches: [{path: api.yaml, target: {name: web}}]", true)]
#[case::patch_of_a_transformer(
    "resources: [web.yaml]
transformers: ['{apiVersion: builtin, kind: PatchTransformer, metadata: {name: t}, path: api.yaml, target: {name: web}}']",
    true
)]
#[case::copy_of_all_containers(
    "resources: [web.yaml, api.yaml]
replacements:
- source: {name: api, fieldPath: spec.template.spec.containers}
  targets: [{select: {name: web}, fieldPaths: [spec.template.spec.containers]}]",
    true
)]
#[case::source_of_a_replacement(
    "resources: [web.yaml, api.yaml]
replacements:
- source: {name: api, fieldPath: spec.template.spec.containers.1.resources}
  targets: [{select: {name: web}, fieldPaths: [spec.template.spec.containers.1.resources]}]",
    true
)]
#[ignore = "needs kubectl"]
fn only_a_file_that_may_set_its_values_puts_a_workload_in_doubt(#[case] kustomization: &str, #[case] is_doubted: bool) {
    let other = WEB.replace("web", "api");
    let api = format!("# Code generated by a tool. DO NOT EDIT.\n{other}");
    let manifests = [("shop/web.yaml", WEB), ("shop/api.yaml", &api)];
    let mut tree =
        WorkTree::new(&manifests).with(&[("shop/kustomization.yaml", kustomization), ("shop/other.yaml", &other)]);
    tree.options.naming.file = Some("shop".to_owned());
    let base = committed(&tree).read(&query(&tree), None).unwrap();

    let files = Edits::from(manifests.map(|(file, text)| (file.to_owned(), text.to_owned())));
    for (file, text) in &files {
        tree.put(file, &text.replace("100m", "50m"));
    }
    let head = committed(&tree).read(&query(&tree), Some(&base)).unwrap();
    let before = Before { with_resources: files.keys().cloned().collect(), files };

    let doubts = committed(&tree).doubts(&query(&tree), &head, &base.values, &before).text();
    assert_eq!(doubts.is_some(), is_doubted, "{doubts:?}");
}
