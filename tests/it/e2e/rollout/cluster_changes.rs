//! Cluster changes during a run.

use kapr::core::journal::PodDisposition;
use rstest::rstest;
use serde_json::json;

use crate::e2e::Version::{self, V1_38};
use crate::e2e::workloads::{CPU, deployment};
use crate::e2e::{TestNamespace, wait_for};

const SET: &str = "app=requests.cpu=25m";

#[rstest]
#[ignore = "needs a cluster: tests/e2e.sh"]
fn a_pod_that_another_client_resized_is_left_alone(#[values(V1_38)] version: Version) {
    let place = TestNamespace::open(version, "foreign");
    place.start(&deployment("web", 3), 3);
    let mut running = place.spawn_rollout("web", SET, &["--steps=2,100%", "--pause=3s"]);
    let taken = running.wait_event("step", |event| event["kind"] == "StepStarted")["pods"][0].clone();
    let taken = taken.as_str().unwrap();
    running.wait_at_target(0);
    place.resize_by_hand(taken, "app", &json!({"requests": {"cpu": "33m"}}));
    let ran = running.wait().expect(8);

    let result = ran.result();
    let pods = result["pods"].as_array().unwrap();
    let foreign = pods.iter().filter(|pod| pod["state"] == "Foreign").collect::<Vec<_>>();
    assert_eq!(foreign.len(), 1, "{pods:?}");
    assert_eq!(foreign[0]["name"], taken);
    assert!(foreign[0]["message"].as_str().unwrap().contains("requests.cpu to 33m"), "{foreign:?}");
    assert_eq!(place.count_at("web", "requests.cpu", "25m"), 2);

    // Nor is it rolled back.
    place.kapr(&["rollback", "deploy/web", "--yes"]).expect(8);
    assert_eq!(place.count_at("web", "requests.cpu", CPU), 2);
    assert_eq!(place.count_at("web", "requests.cpu", "33m"), 1);
    let run = place.last_run("web");
    assert_eq!(run.pods.values().filter(|intent| intent.disposition == PodDisposition::Foreign).count(), 1);
}

#[rstest]
#[ignore = "needs a cluster: tests/e2e.sh"]
fn scaled_up_pods_are_resized(#[values(V1_38)] version: Version) {
    let place = TestNamespace::open(version, "scaled");
    place.start(&deployment("web", 2), 2);
    let mut running = place.spawn_rollout("web", SET, &["--steps=1,100%", "--pause=20s"]);
    running.wait_at_target(0);
    place.kubectl(&["scale", "deployment/web", "--replicas=5"]);
    place.ready_pods("web", 5);
    running.wait().expect(0);
    place.assert_all_at("web", "requests.cpu", "25m");
}

#[rstest]
#[ignore = "needs a cluster: tests/e2e.sh"]
fn a_deleted_selected_pod_gets_a_substitute(#[values(V1_38)] version: Version) {
    let place = TestNamespace::open(version, "replaced");
    place.start(&deployment("web", 4), 4);
    let mut running = place.spawn_rollout("web", SET, &["--steps=2,3", "--pause=4s"]);
    let taken = running.wait_event("step", |event| event["kind"] == "StepStarted")["pods"][0].clone();
    running.wait_at_target(0);
    place.kubectl(&["delete", "pod", taken.as_str().unwrap(), "--wait=false"]);
    running.wait().expect(0);
    wait_for("three of four at target", || (place.count_at("web", "requests.cpu", "25m") == 3).then_some(()));
}

#[rstest]
#[ignore = "needs a cluster: tests/e2e.sh"]
fn a_workload_that_is_deleted_ends_the_run(#[values(V1_38)] version: Version) {
    let place = TestNamespace::open(version, "deleted");
    place.start(&deployment("web", 2), 2);
    let mut running = place.spawn_rollout("web", SET, &["--steps=1,100%", "--pause=120s"]);
    running.wait_at_target(0);
    place.kubectl(&["delete", "deployment/web", "--wait=false"]);
    let ran = running.wait().expect(3);
    assert!(ran.elapsed.as_secs() < 60, "{:?}", ran.elapsed);
    assert_eq!(ran.result()["cause"]["reason"], "WorkloadGone");
}

#[rstest]
#[ignore = "needs a cluster: tests/e2e.sh"]
fn orphaned_pods_are_restored(#[values(V1_38)] version: Version) {
    let place = TestNamespace::open(version, "orphans");
    place.start(&deployment("web", 3), 3);
    let mut running = place.spawn_rollout("web", SET, &["--steps=2,100%", "--pause=120s"]);
    running.wait_at_target(0);
    place.kubectl(&["delete", "deployment/web", "--cascade=orphan"]);
    let ran = running.wait().expect(3);
    assert_eq!(ran.result()["cause"]["reason"], "WorkloadGone");
    assert_eq!(ran.pod_messages("Restored").len(), 2);
    place.assert_all_at("web", "requests.cpu", CPU);
}

#[rstest]
#[ignore = "needs a cluster: tests/e2e.sh"]
fn a_namespace_that_is_deleted_ends_the_run(#[values(V1_38)] version: Version) {
    let place = TestNamespace::open(version, "namespace");
    place.start(&deployment("web", 2), 2);
    let mut running = place.spawn_rollout("web", SET, &["--steps=1,100%", "--pause=120s"]);
    running.wait_at_target(0);
    place.kubectl(&["delete", "namespace", &place.namespace, "--wait=false"]);
    let ran = running.wait().expect(3);
    // Long before the pause is over.
    assert!(ran.elapsed.as_secs() < 110, "{:?}", ran.elapsed);
    assert_eq!(ran.result()["cause"]["reason"], "WorkloadGone");
}
