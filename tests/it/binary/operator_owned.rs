//! Preflight checks for operator-owned workloads, against the sandbox.

use serde_json::Value;

use super::process::{Cluster, TestDir};

fn owned_by(version: &str, kind: &str) -> impl Fn(&str) -> String {
    let owner = format!("{{apiVersion: {version}, kind: {kind}, name: hello, uid: u-1, controller: true}}");
    move |manifest| {
        let owned = format!("{{name: web, namespace: shop, ownerReferences: [{owner}]}}");
        manifest.replace("{name: web, namespace: shop}", &owned)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_owned_workload_is_refused() {
    let workdir = TestDir::new();
    let cluster = Cluster::with_manifest(&workdir, owned_by("postgresql.cnpg.io/v1", "Pooler")).await;
    let run = |args: &[&str]| workdir.run(&[args, &["-n", "shop"]].concat());
    let expected =
        ["deployment/web belongs to Pooler hello", "spec.template.spec.containers[].resources of Pooler hello"];
    let set = "--set=app=requests.cpu=150m";
    run(&["rollout", "deploy/web", set, "--yes"]).assert_error(7, &expected);
    run(&["rollout", "deploy/web", set, "--yes", "--persist=adopt"]).assert_error(7, &expected);
    let planned = run(&["plan", "deploy/web", set]);
    assert!(planned.stdout.contains("blocked    deployment/web belongs to Pooler hello"), "{}", planned.stdout);
    let plan: Value = serde_json::from_str(&run(&["plan", "deploy/web", set, "-o", "json"]).stdout).unwrap();
    assert_eq!(plan["owner"]["writes"]["by"], "CloudNativePG");
    // kapr does not support this kind.
    run(&["rollout", "cloneset/shop", set]).assert_error(7, &["OpenKruise sets the resources of its pods"]);
    cluster.assert_untouched();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_owner_is_a_warning() {
    let workdir = TestDir::new();
    let cluster = Cluster::with_manifest(&workdir, owned_by("example.com/v1", "Widget")).await;
    let planned = workdir.run(&["plan", "deploy/web", "-n", "shop", "--set=app=requests.cpu=150m", "--exit-code"]);
    assert_eq!(planned.code, Some(10), "{planned:?}");
    let want = "note       deployment/web belongs to Widget hello (example.com), whose controller may overwrite its template, which replaces the pods";
    assert!(planned.stdout.contains(want), "{}", planned.stdout);
    cluster.assert_untouched();
}
