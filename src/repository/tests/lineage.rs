//! Changes of a workload's owners, of their parents and of their values, which its own render does not show.

use rstest::rstest;

use super::*;
use crate::repository::committed::lineage::Comparison;
use crate::repository::committed::{CommitFiles, SourceQuery, objects};

const SET: &str = "apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
metadata: {name: web}
spec:
  generators: [{clusters: {values: {size: 2Gi}}}]
  template:
    metadata: {name: 'web-{{name}}'}
    spec:
      syncPolicy: {automated: {prune: true}}
      destination: {namespace: shop}
      source: {path: web, targetRevision: v1, helm: {valuesObject: {tag: old, memory: 1Gi}}}
";

pub(super) fn committed(tree: &WorkTree) -> CommitFiles {
    CommitFiles::new(
        Files::read(tree.directory.path(), tree.names.clone()),
        Renderer::new(tree.tools.clone()).unwrap(),
        &[],
    )
}

pub(super) fn query(tree: &WorkTree) -> SourceQuery {
    SourceQuery { workload: tree.request().1, live: tree.live.clone(), options: PlacementOptions::default() }
}

/// What follows from replacing a text in a file.
fn finding(mut tree: WorkTree, file: &str, from: &str, to: &str) -> &'static str {
    let base = &committed(&tree);
    let text = std::fs::read_to_string(tree.directory.path().join(file)).unwrap();
    assert!(text.contains(from));
    tree.put(file, &text.replace(from, to));
    let head = &committed(&tree);
    let changed_files = &[file.to_owned()].into();
    let changed_objects = &objects::pairs(base.objects_reading(changed_files), &head.objects_reading(changed_files));
    let changes = Comparison { base, head, query: &query(&tree), changed_files, changed_objects }.lineage_changes();
    match changes.owner {
        _ if changes.unreadable.is_some() => "unreadable",
        _ if !changes.revisions.is_empty() => "compare revisions",
        Some(owner) if owner.revision.is_some() => "render revision",
        Some(owner) if owner.after.to_string().contains(to) => "render owner",
        _ => "nothing",
    }
}

#[rstest]
#[case("1Gi", "128Mi", "render owner", "unreadable")]
#[case("1Gi", "'{{values.size}}'", "unreadable", "unreadable")]
#[case("2Gi", "128Mi", "unreadable", "unreadable")]
#[case("Revision: v1", "Revision: v2", "render revision", "compare revisions")]
#[case("old", "new", "render owner", "nothing")]
#[case("true", "false", "render owner", "nothing")]
fn a_change_of_an_application_set(
    #[case] from: &str,
    #[case] to: &str,
    #[case] with_owner: &str,
    #[case] without: &str,
) {
    let tree = |name| WorkTree::new(&[("web/web.yaml", WEB), ("set.yaml", SET)]).without_tools().argo(name);
    let mut readable = tree("web-prod");
    readable.live.owners = json_documents(&application("web-prod", SET.rsplit("source: ").next().unwrap()));
    assert_eq!(finding(readable, "set.yaml", from, to), with_owner);
    assert_eq!(finding(tree("web-prod"), "set.yaml", from, to), without);
    assert_eq!(finding(tree("api-prod"), "set.yaml", from, to), "nothing");
}

#[rstest]
#[case("release: v1", "release: v2", "compare revisions")]
#[case("size: small", "size: tiny", "unreadable")]
#[case("size: large", "size: tiny", "nothing")]
fn a_parameter_is_followed_into_the_template(#[case] from: &str, #[case] to: &str, #[case] want: &str) {
    let generators = "{release: v0, size: large}}}, {clusters: {values: {release: v1, size: small}";
    let set = SET
        .replace("{size: 2Gi}", generators)
        .replace("Revision: v1", "Revision: '{{values.release}}'")
        .replace("1Gi", "'{{values.size}}'");
    let mut tree = WorkTree::new(&[("web/web.yaml", WEB), ("set.yaml", &set)]).without_tools().argo("web-prod");
    let source = SET.rsplit("source: ").next().unwrap().replace("1Gi", "small");
    tree.live.owners = json_documents(&application("web-prod", &source));
    assert_eq!(finding(tree, "set.yaml", from, to), want);
}

fn with_variable(post_build: &str) -> WorkTree {
    let own = flux_kustomization("web", "./web")
        + "  sourceRef: {kind: GitRepository, name: fleet}\n  postBuild: "
        + post_build;
    let web = WEB.replace("128Mi", "${LIMIT:=128Mi}");
    WorkTree::new(&[("web/web.yaml", &web), ("apps/web.yaml", &own)]).without_tools().flux("kustomize", "web")
}

#[rstest]
#[case("root.yaml", "1Gi", "64Mi", "unreadable")]
#[case("root.yaml", "2Gi", "64Mi", "nothing")]
#[case::preset("root.yaml", "interval: 1h", "postBuild: {substitute: {PRESET: small}}", "unreadable")]
#[case::other_files("root.yaml", "./apps", "./others", "unreadable")]
#[case("root.yaml", "1h", "10m", "nothing")]
#[case("settings.yaml", "1Gi", "64Mi", "unreadable")]
#[case("settings.yaml", "2Gi", "64Mi", "nothing")]
#[case("source.yaml", "tag: v1", "tag: v2", "render revision")]
fn a_change_above_a_flux_kustomization(#[case] file: &str, #[case] from: &str, #[case] to: &str, #[case] want: &str) {
    let patches = "  patches: [{target: {name: web}, patch: 'LIMIT: 1Gi'}, {target: {name: api}, patch: 'LIMIT: 2Gi'}]";
    let tree = with_variable("{substituteFrom: [{kind: ConfigMap, name: settings}]}").with(&[
        ("root.yaml", &(flux_kustomization("root", "./apps") + patches)),
        ("settings.yaml", "{kind: ConfigMap, metadata: {name: settings}, data: {LIMIT: 1Gi, OTHER: 2Gi}}"),
        ("source.yaml", "{kind: GitRepository, metadata: {name: fleet}, spec: {ref: {tag: v1}}}"),
    ]);
    assert_eq!(finding(tree, file, from, to), want);
}

#[rstest]
#[case("{substitute: {STAGE: prod}}", true)]
#[case("{substitute: {STAGE: prod}, substituteFrom: [{kind: Secret, name: settings}]}", false)]
#[case("{}", false)]
fn a_default_counts_if_nothing_can_override_it(#[case] post_build: &str, #[case] is_read: bool) {
    let tree = with_variable(post_build);
    let values = committed(&tree).read(&query(&tree), None).ok().map(|rendition| rendition.values);
    assert_eq!(values, is_read.then(|| query(&tree).live_values()));
}

#[rstest]
#[case("128Mi", "64Mi", "unreadable")]
#[case("old", "new", "nothing")]
fn a_file_may_feed_a_workload_whose_owner_is_unknown(#[case] from: &str, #[case] to: &str, #[case] want: &str) {
    let tree = WorkTree::new(&[("values/prod.yaml", "{tag: old, limits: {memory: 128Mi}}")]).flux("helm", "web");
    assert_eq!(finding(tree, "values/prod.yaml", from, to), want);
}

#[test]
fn a_default_does_not_count_if_a_parent_patches_the_variables() {
    let root = flux_kustomization("root", "./apps") + "  patches: [{patch: 'spec: {postBuild: {}}'}]";
    let tree = with_variable("{substitute: {STAGE: prod}}").with(&[("root.yaml", &root)]);
    assert!(committed(&tree).read(&query(&tree), None).is_err());
}

#[rstest]
#[case::own_application("web-1", "render revision")]
#[case::other_application("api-1", "nothing")]
fn the_applications_of_one_file_are_compared_separately(#[case] revision: &str, #[case] want: &str) {
    let owners = ["web", "api"].map(|name| application(name, &format!("{{path: {name}, targetRevision: {name}-1}}")));
    let tree = WorkTree::new(&[("web/web.yaml", WEB), ("argo.yaml", &owners.join("---\n"))]);
    assert_eq!(finding(tree.without_tools().argo("web"), "argo.yaml", revision, "next"), want);
}
