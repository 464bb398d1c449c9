//! Flux Kustomizations that deploy one path to several namespaces.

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
    let [before, after] = [&base, &head].map(|commit| commit.other_environments(&query, &source, &changed));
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
