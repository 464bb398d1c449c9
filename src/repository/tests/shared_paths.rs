//! Flux Kustomizations that deploy one path: to several namespaces or clusters, or twice to the same one.

use rstest::rstest;

use super::lineage::{committed, query};
use super::*;
use crate::repository::committed::objects;

const PINS_CPU: &str = "  patches:\n  - target: {name: .*}\n    patch: '- {op: replace, path: PATH, value: 1}'\n";

/// `shop` owns the workload. `big` overrides the value at `path`.
fn environments(file: &str, text: &str, path: &str) -> WorkTree {
    let owner = |name: &str| format!("{}  targetNamespace: {name}\n", flux_kustomization(name, "apps"));
    let owners = [owner("shop"), owner("test"), owner("big") + &PINS_CPU.replace("PATH", path)].join("---\n");
    WorkTree::new(&[("clusters/all.yaml", &owners), (file, text)])
}

/// The other environments that change, and the namespaces of the changed objects.
fn after_a_cut(mut tree: WorkTree, file: &str, text: &str) -> (Vec<String>, Vec<String>) {
    let base = committed(&tree);
    tree.put(file, &text.replace("100m", "50m"));
    let head = committed(&tree);
    let changed = [file.to_owned()].into();
    let query = query(&tree);

    let source = base.read(&query, None).unwrap();
    let [before, after] = [&base, &head]
        .map(|commit| commit.other_environments(&query, &source, &commit.changed_inputs(&source, &changed)));
    let pairs = objects::pairs(base.deployed_objects(&changed), &head.deployed_objects(&changed));
    let namespaces = pairs.into_iter().filter_map(|pair| pair.object.namespace).collect();
    (Vec::from_iter(after.changed_since(&before)), namespaces)
}

#[test]
#[ignore = "needs kubectl"]
fn each_owner_is_rendered_with_its_namespace_and_patches() {
    let path = "/spec/template/spec/containers/1/resources/requests/cpu";
    let tree = environments("apps/web.yaml", WEB, path).flux("kustomize", "shop");
    let (others, namespaces) = after_a_cut(tree, "apps/web.yaml", WEB);
    assert_eq!(others, ["Kustomization test (clusters/all.yaml)"]);
    assert_eq!(namespaces, ["shop", "test"]);
}

#[test]
#[ignore = "needs kubectl"]
fn the_other_environments_of_a_helm_release_are_named() {
    let release = helm_release("  values: {resources: {requests: {cpu: 100m}}}\n");
    let mut tree = environments("apps/web.yaml", &release, "/spec/values/resources/requests/cpu").flux("helm", "web");
    tree.live.workload["metadata"]["labels"]["helm.toolkit.fluxcd.io/namespace"] = json!("shop");
    let (others, _) = after_a_cut(tree, "apps/web.yaml", &release);
    assert_eq!(others, ["Kustomization test (clusters/all.yaml)"]);
}

/// The root of the cluster deploys `apps` and `team`. Both apply the directory `base`, and `apps` owns the workload.
fn applied_twice(fields_of_team: &str) -> WorkTree {
    let team = flux_kustomization("team", "base") + fields_of_team;
    WorkTree::new(&BASE).flux("kustomize", "apps").with(&[
        ("base/kustomization.yaml", "namespace: shop\nresources: [web.yaml]\n"),
        ("cluster/root.yaml", &flux_kustomization("root", "cluster")),
        ("cluster/apps.yaml", &flux_kustomization("apps", "base")),
        ("cluster/team.yaml", &team),
    ])
}

#[rstest]
#[case::same_object("", "base/web.yaml")]
#[case::other_namespace("  targetNamespace: test\n", "cluster/apps.yaml")]
#[case::other_cluster("  kubeConfig: {secretRef: {name: standby}}\n", "cluster/apps.yaml")]
#[ignore = "needs kubectl"]
fn only_owners_of_the_same_object_are_one_environment(#[case] fields: &str, #[case] file: &str) {
    assert_eq!(applied_twice(fields).edit(&[file]).unverified(), None);
}

#[test]
#[ignore = "needs kubectl"]
fn a_second_owner_that_would_keep_its_value_refuses_the_edit() {
    let pins =
        PINS_CPU.replace("PATH", "/spec/template/spec/containers/1/resources/requests/cpu").replace("1}", "100m}");
    let refusal = applied_twice(&pins).refusal();
    assert_eq!(
        refusal,
        "Kustomization team applies deployment/web too, and no edit gives the values to these two owners alone"
    );
}

#[test]
#[ignore = "needs kubectl"]
fn another_environment_of_the_second_owner_still_counts() {
    let mut tree = applied_twice("").with(&[
        ("cluster/team.yaml", &flux_kustomization("team", "all")),
        ("all/kustomization.yaml", "resources: [../base, ../test]\n"),
        ("test/kustomization.yaml", "namespace: test\nresources: [../base]\n"),
    ]);
    assert!(matches!(tree.place(), Err(PlacementError::AppliedTwice { .. })), "{:?}", tree.place());
    tree.options.allow_shared = true;
    assert_eq!(tree.edit(&["base/web.yaml"]).shared_with.len(), 1);
}

#[test]
#[ignore = "needs kubectl"]
fn a_helm_release_that_is_applied_twice_is_edited_for_both() {
    let release = helm_release("  values: {resources: {requests: {cpu: 100m}}}\n");
    let mut tree = applied_twice("").with(&[("base/web.yaml", &release)]).flux("helm", "web");
    tree.live.owners = json_documents(&release);
    tree.live.owners[0]["metadata"]["labels"]["kustomize.toolkit.fluxcd.io/name"] = json!("apps");
    tree.live.owners.extend(json_documents(&flux_kustomization("apps", "base")));
    tree.edit(&["base/web.yaml"]);
}

#[rstest]
#[case::two_names_of_one_cluster("name: in-cluster", true)]
#[case::another_cluster("name: standby", false)]
fn applications_are_one_environment_only_in_one_cluster(#[case] cluster: &str, #[case] is_one: bool) {
    let owner = |name: &str, path: &str, cluster: &str| {
        format!(
            "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata: {{name: {name}}}\n\
             spec: {{source: {{path: {path}}}, destination: {{{cluster}, namespace: shop}}}}\n"
        )
    };
    let local = "server: 'https://kubernetes.default.svc'";
    let tree = WorkTree::new(&[
        ("web/web.yaml", WEB),
        ("argo/root.yaml", &owner("root", "argo", local)),
        ("argo/a.yaml", &owner("a", "web", local)),
        ("argo/b.yaml", &owner("b", "web", cluster)),
    ]);
    let result = tree.argo("a").place();
    assert_eq!(result.is_ok(), is_one, "{result:?}");
}
