//! Runs during which pods are resized by others, scaled or deleted, or the workload or namespace is deleted.

use kapr::core::record::journal::PodDisposition;
use rstest::rstest;
use serde_json::json;

use crate::e2e::Version::{self, V1_38};
use crate::e2e::workloads::{CPU, deployment};
use crate::e2e::{TestNamespace, wait_for};

const SET: &str = "app=requests.cpu=25m";

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_pod_that_another_client_resized_is_left_alone(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "foreign");
    ns.start(&deployment("web", 3), 3);
    let mut running = ns.spawn_rollout("web", SET, &["--steps=2,100%", "--pause=3s"]);
    let selected = running.wait_event("step", |event| event["kind"] == "StepStarted")["pods"][0].clone();
    let selected = selected.as_str().unwrap();
    running.wait_at_target(0);
    ns.resize_with_kubectl(selected, "app", &json!({"requests": {"cpu": "33m"}}));
    let output = running.wait().expect(8);

    let result = output.result();
    let pods = result["pods"].as_array().unwrap();
    let foreign = pods.iter().filter(|pod| pod["state"] == "Foreign").collect::<Vec<_>>();
    assert_eq!(foreign.len(), 1, "{pods:?}");
    assert_eq!(foreign[0]["name"], selected);
    assert!(foreign[0]["message"].as_str().unwrap().contains("requests.cpu to 33m"), "{foreign:?}");
    assert_eq!(ns.count_at("web", "requests.cpu", "25m"), 2);

    // A rollback also skips the pod that the other client resized.
    ns.kapr(&["rollback", "deploy/web", "--yes"]).expect(8);
    assert_eq!(ns.count_at("web", "requests.cpu", CPU), 2);
    assert_eq!(ns.count_at("web", "requests.cpu", "33m"), 1);
    let run = ns.last_run("web");
    assert_eq!(run.pods.values().filter(|intent| intent.disposition == PodDisposition::Foreign).count(), 1);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn scaled_up_pods_are_resized(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "scaled");
    ns.start(&deployment("web", 2), 2);
    let mut running = ns.spawn_rollout("web", SET, &["--steps=1,100%", "--pause=20s"]);
    running.wait_at_target(0);
    ns.kubectl(&["scale", "deployment/web", "--replicas=5"]);
    ns.ready_pods("web", 5);
    running.wait().expect(0);
    ns.assert_all_at("web", "requests.cpu", "25m");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_deleted_selected_pod_gets_a_substitute(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "replaced");
    ns.start(&deployment("web", 4), 4);
    let mut running = ns.spawn_rollout("web", SET, &["--steps=2,3", "--pause=4s"]);
    let selected = running.wait_event("step", |event| event["kind"] == "StepStarted")["pods"][0].clone();
    running.wait_at_target(0);
    ns.kubectl(&["delete", "pod", selected.as_str().unwrap(), "--wait=false"]);
    running.wait().expect(0);
    wait_for("three of four at target", || (ns.count_at("web", "requests.cpu", "25m") == 3).then_some(()));
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_workload_that_is_deleted_ends_the_run(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "deleted");
    ns.start(&deployment("web", 2), 2);
    let mut running = ns.spawn_rollout("web", SET, &["--steps=1,100%", "--pause=120s"]);
    running.wait_at_target(0);
    ns.kubectl(&["delete", "deployment/web", "--wait=false"]);
    let output = running.wait().expect(3);
    assert!(output.elapsed.as_secs() < 60, "{:?}", output.elapsed);
    assert_eq!(output.result()["cause"]["reason"], "WorkloadGone");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn orphaned_pods_are_restored(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "orphans");
    ns.start(&deployment("web", 3), 3);
    let mut running = ns.spawn_rollout("web", SET, &["--steps=2,100%", "--pause=120s"]);
    running.wait_at_target(0);
    ns.kubectl(&["delete", "deployment/web", "--cascade=orphan"]);
    let output = running.wait().expect(3);
    assert_eq!(output.result()["cause"]["reason"], "WorkloadGone");
    assert_eq!(output.pod_messages("Restored").len(), 2);
    ns.assert_all_at("web", "requests.cpu", CPU);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_namespace_that_is_deleted_ends_the_run(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "namespace");
    ns.start(&deployment("web", 2), 2);
    let mut running = ns.spawn_rollout("web", SET, &["--steps=1,100%", "--pause=120s"]);
    running.wait_at_target(0);
    ns.kubectl(&["delete", "namespace", &ns.namespace, "--wait=false"]);
    let output = running.wait().expect(3);
    // Long before the pause is over.
    assert!(output.elapsed.as_secs() < 110, "{:?}", output.elapsed);
    assert_eq!(output.result()["cause"]["reason"], "WorkloadGone");
}
