//! Several workloads of one command, in both orders.

use rstest::rstest;

use super::declarations::{central, declare};
use super::helm::{BLOCK, template};
use super::*;

/// What happens to each workload, by its name.
type Results = BTreeMap<&'static str, Result<Vec<String>, PlacementError>>;

fn place_in_order(tree: &WorkTree, live: &[(&'static str, LiveSource)]) -> Results {
    let (mut repository, web, desired) = tree.request();
    let named = |name: &str| WorkloadRef { name: name.to_owned(), ..web.clone() };

    let mut results = Results::new();
    for (name, live) in live {
        let files = repository.place(&named(name), live, &desired, &tree.options).map(|placement| placement.files);
        repository.apply(files.clone().unwrap_or_default());
        results.insert(name, files.map(|files| files.into_keys().collect()));
    }
    results
}

/// Only `web` shows that this cluster is production. `worker` looks the same everywhere.
fn release_of_two(declared_file: &str) -> (WorkTree, [(&'static str, LiveSource); 2]) {
    let worker = template(&BLOCK.replace("Values", "Values.worker")).replace("{{ .Release.Name }}", "worker");
    let mut tree = central("env: {SITE: www}\n", "env: {SITE: test}\n")
        .with(&[("chart/templates/worker.yaml", &worker), ("chart/values.yaml", "worker: {resources: {}}\n")]);
    declare(&mut tree, declared_file);

    let mut of_worker = tree.live.clone();
    of_worker.workload["spec"] = tree.render("helm template web chart -s templates/worker.yaml")[0]["spec"].clone();
    let live = [("web", tree.live.clone()), ("worker", of_worker)];
    (tree, live)
}

#[rstest]
#[ignore = "needs helm"]
fn the_declaration_of_this_environment_serves_all_workloads(#[values(false, true)] is_reversed: bool) {
    let (tree, mut live) = release_of_two("env/prod.yaml");
    live.rotate_left(is_reversed.into());

    let results = place_in_order(&tree, &live);
    assert!(results.values().all(|files| files.as_ref().unwrap().contains(&"env/prod.yaml".to_owned())));
}

#[rstest]
#[ignore = "needs kubectl"]
fn each_workload_of_a_shared_base_gets_a_patch(#[values(false, true)] is_reversed: bool) {
    let tree = WorkTree::new(&BASE).with(&[
        ("base/web.yaml", &[WEB, &WEB.replace("web", "worker")].join("---\n")),
        ("prod/kustomization.yaml", "resources: [../base]\nnamespace: shop\n"),
        ("test/kustomization.yaml", "resources: [../base]\nnamespace: test\n"),
        (CONFIG_FILE, "overlays: [{namespace: shop, path: prod}]\n"),
    ]);
    let mut live = ["web", "worker"].map(|name| (name, tree.live.clone()));
    live.rotate_left(is_reversed.into());

    let results = place_in_order(&tree, &live);
    assert!(results.into_values().flat_map(Result::unwrap).all(|file| file.starts_with("prod/")));
}
