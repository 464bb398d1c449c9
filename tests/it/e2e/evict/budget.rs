//! `evict` with PDBs and dry runs, also on clusters without the lifecycle API.

use rstest::rstest;
use serde_json::json;

use crate::e2e::TestNamespace;
use crate::e2e::Version::{self, V1_34, V1_38};
use crate::e2e::workloads::deployment;

fn budget(min_available: usize) -> serde_json::Value {
    json!({
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": "web"},
        "spec": {"minAvailable": min_available, "selector": {"matchLabels": {"app": "web"}}},
    })
}

/// The blocking PDB is reported, and the eviction succeeds once the PDB is deleted.
#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_blocking_budget_is_reported(#[values(V1_38, V1_34)] version: Version) {
    let ns = TestNamespace::open(version, "budget");
    let pods = ns.start(&deployment("web", 2), 2);
    ns.apply(&budget(2));
    let pod = format!("pod/{}", pods[0].name);
    let mut running = ns.spawn(&["evict", &pod, "--mode=api", "--surge=false", "--yes", "-o=json"]);
    let blocked = running.wait_event("the budget", |event| event["blocked"]["budgets"][0]["healthy"] == 2);
    let budget = &blocked["blocked"]["budgets"][0];
    assert_eq!((&budget["healthy"], &budget["needed"], &budget["allowed"]), (&json!(2), &json!(2), &json!(0)));
    assert!(ns.pods("web").iter().any(|pod| pod.uid == pods[0].uid));
    ns.kubectl(&["delete", "poddisruptionbudget", "web"]);
    let output = running.wait().expect(0);
    assert_eq!(output.result()["mode"], "api");
    assert!(ns.pods("web").iter().all(|pod| pod.uid != pods[0].uid));
}

/// Fails if kapr uses kube's `Api::evict`, which drops the dry-run option and so deletes the pod.
#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_dry_run_deletes_nothing(#[values(V1_38, V1_34)] version: Version) {
    let ns = TestNamespace::open(version, "dry");
    let pods = ns.start(&deployment("web", 2), 2);
    let output = ns.kapr(&["evict", "deployment/web", "--dry-run=server", "-o=json"]).expect(0);
    let plan: serde_json::Value = serde_json::from_str(&output.stdout).unwrap();
    let results = plan["pods"].as_array().unwrap().iter().map(|pod| pod["answer"].as_str().unwrap());
    assert_eq!(results.collect::<Vec<_>>(), ["would be deleted", "would be deleted"]);
    ns.apply(&budget(2));
    let output = ns.kapr(&["evict", "deployment/web", "--dry-run=server"]).expect(0);
    assert!(output.stdout.contains("web: 0 allowed, 2 healthy of 2 needed"), "{}", output.stdout);
    let remaining = ns.pods("web");
    assert!(remaining.len() == 2 && remaining.iter().zip(&pods).all(|(after, before)| after.uid == before.uid));
}
