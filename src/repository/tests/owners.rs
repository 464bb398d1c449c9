//! Finding a workload's source and deploy method from its live owner, labels and annotations.

use rstest::rstest;

use super::*;
use crate::repository::deploy::DeployMethod;

/// A clone of the repository `shop`, which the live Application deploys from these `spec.sources`.
fn multi_source(sources: &str) -> WorkTree {
    let mut tree = WorkTree::new(&[("app/web.yaml", WEB)]).without_tools().argo("web");
    tree.remotes = vec!["git@example.invalid:team/shop.git".to_owned()];
    tree.live.owners = json_documents(&application("web", sources).replace("source:", "sources:"));
    tree
}

#[rstest]
#[case::this_repository("[{repoURL: x/lib, path: lib}, {repoURL: x/shop, path: app}]", false)]
#[case::another_repository("[{repoURL: x/fork, path: app}]", true)]
#[case::chart_repository_of_the_same_name("[{repoURL: x/shop, chart: db}, {repoURL: x/fork, path: app}]", true)]
fn an_edit_is_verified_only_if_a_source_is_this_repository(#[case] sources: &str, #[case] is_foreign: bool) {
    let reason = "Argo CD syncs from fork, which is not a remote of this work tree";
    assert_eq!(multi_source(sources).edit(&["app/web.yaml"]).unverified().as_deref(), is_foreign.then_some(reason));
}

#[test]
fn an_artifact_directory_matches_whole_path_components() {
    let generator = "apiVersion: source.extensions.fluxcd.io/v1beta1\nkind: ArtifactGenerator\nmetadata: {name: all}\n\
        spec:\n  artifacts:\n  - name: all\n    copy:\n    - {from: '@git/other/**', to: '@artifact/app/'}\n    \
        - {from: '@git/prod/**', to: '@artifact/apps/'}\n";
    let owner = flux_kustomization("web", "apps") + "  sourceRef: {kind: ExternalArtifact, name: all}\n";
    // As a string prefix, `app` would map `apps` to `other/s`.
    let files =
        [("prod/web.yaml", WEB), ("other/s/web.yaml", WEB), ("generator.yaml", generator), ("flux.yaml", &owner)];
    WorkTree::new(&files).without_tools().flux("kustomize", "web").edit(&["prod/web.yaml"]);
}

#[rstest]
#[case("web-1.0.0", true)]
#[case("web-v1.0.0", true)]
#[case("web-v2-1.0.0", false)]
#[case("web-2fa-1.0.0", false)]
fn the_chart_label_selects_a_local_chart(#[case] label: &str, #[case] is_match: bool) {
    let mut tree = WorkTree::new(&[("chart/Chart.yaml", "name: web\n")]).without_tools();
    tree.live.workload["metadata"]["labels"]["helm.sh/chart"] = json!(label);
    let refusal = tree.refusal();
    let want = if is_match { "helm is not installed" } else { "no tracked file produces" };
    assert!(refusal.contains(want), "{refusal}");
}

#[rstest]
#[case::branch("[{repoURL: x/shop, path: app, targetRevision: refs/heads/prod}]", "prod")]
#[case::default_branch("[{repoURL: x/shop, path: app}]", "HEAD")]
#[case::beside_a_chart("[{chart: db, targetRevision: 1.0.0}, {repoURL: x/shop, path: app, targetRevision: a}]", "a")]
#[case::beside_another_repository("[{repoURL: x/lib}, {repoURL: x/shop, path: app, targetRevision: a}]", "a")]
fn the_synced_revision_is_that_of_the_source_in_this_repository(#[case] sources: &str, #[case] want: &str) {
    assert_eq!(multi_source(sources).place().unwrap().deploy, DeployMethod::Sync([want.to_owned()].into()));
}

#[rstest]
#[case::git("prod@sha1:0a1b", "prod")]
#[case::oci("latest@sha256:0a1b", "HEAD")]
fn flux_syncs_the_branch_of_its_last_applied_revision(#[case] applied: &str, #[case] want: &str) {
    let mut tree = WorkTree::new(&[("app/web.yaml", WEB)]).without_tools().flux("kustomize", "web");
    tree.live.owners = json_documents(&flux_kustomization("web", "app"));
    tree.live.owners[0]["status"]["lastAppliedRevision"] = json!(applied);
    assert_eq!(tree.place().unwrap().deploy, DeployMethod::Sync([want.to_owned()].into()));
}

#[rstest]
#[case::fixed_destination("in-cluster", true)]
#[case::one_for_each_cluster("'{{name}}'", false)]
fn a_cluster_generator_has_other_environments_only_with_other_destinations(
    #[case] cluster: &str,
    #[case] is_edited: bool,
) {
    let spec =
        |cluster: &str| format!("spec: {{source: {{path: app}}, destination: {{name: {cluster}, namespace: shop}}}}");
    let set = format!(
        "apiVersion: argoproj.io/v1alpha1\nkind: ApplicationSet\nmetadata: {{name: web}}\nspec:\n  generators: [clusters: {{}}]\n  \
         template:\n    metadata: {{name: 'web-{{{{name}}}}'}}\n    {}\n",
        spec(cluster)
    );
    let mut tree = WorkTree::new(&[("app/web.yaml", WEB), ("set.yaml", &set)]).without_tools().argo("web-eu");
    let live = format!(
        "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata: {{name: web-eu}}\n{}\n",
        spec("in-cluster")
    );
    tree.live.owners = json_documents(&live);
    assert_eq!(tree.place().is_ok(), is_edited, "{:?}", tree.place());
}

#[test]
fn a_workload_is_no_side_effect_of_its_own_edit_where_its_application_is_listed() {
    let owner = application("web", "{repoURL: x/shop, path: apps/web}");
    let files = [
        ("apps/kustomization.yaml", "resources: [application.yaml, web/web.yaml]\n"),
        ("apps/application.yaml", &owner),
        ("apps/web/web.yaml", WEB),
    ];
    WorkTree::new(&files).without_tools().argo("web").edit(&["apps/web/web.yaml"]);

    let hub = application("hub", "{repoURL: x/shop, path: apps}").replace("namespace: shop", "namespace: hub");
    let deployed_twice = WorkTree::new(&files).with(&[("hub.yaml", &hub)]).without_tools().argo("web");
    assert!(matches!(deployed_twice.place(), Err(PlacementError::SideEffect { .. })));
}
