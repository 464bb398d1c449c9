//! Node capacity. These tests fill the node, so they run one at a time.

use rstest::rstest;
use serde_json::{Value, json};

use super::Version::{self, V1_34, V1_38};
use super::workloads::{CPU, container, deployment, script, workload};
use super::{Running, TestNamespace, wait_for};

/// A pod that requests this much of the node's two CPUs.
fn blocker(cpu: &str) -> Value {
    let mut app = container("app");
    app["resources"]["requests"]["cpu"] = json!(cpu);
    workload("Deployment", "blocker", 1, vec![app])
}

/// Fits the node, but not beside the blocker.
const LARGE: &str = "app=requests.cpu=900m";

fn wait_deferred(running: &mut Running) -> String {
    let event = running.wait_event("Deferred", |event| event["kind"] == "Pod" && event["state"] == "Deferred");
    event["message"].as_str().unwrap().to_owned()
}

#[rstest]
#[ignore = "needs a cluster: tests/e2e.sh"]
fn deferred_continues_when_capacity_is_freed(#[values(V1_38, V1_34)] version: Version) {
    let place = TestNamespace::open_exclusive(version, "room");
    place.start(&deployment("web", 1), 1);
    place.start(&blocker("1200m"), 1);
    let mut running = place.spawn_rollout("web", LARGE, &[]);
    let words = wait_deferred(&mut running);
    assert!(words.contains("Node didn't have enough resource: cpu"), "{words}");
    let waiting =
        running.wait_event("the wait", |event| event["kind"] == "Waiting" && event["on"]["reason"] == "Deferred");
    assert_eq!(waiting["on"]["message"], words);
    assert!(waiting["on"]["until"].is_string(), "{waiting}");

    place.kubectl(&["scale", "deployment/blocker", "--replicas=0"]);
    let ran = running.wait().expect(0);
    assert_eq!(ran.result()["outcome"], "ValidatedWithoutPersistence");
    place.assert_all_at("web", "requests.cpu", "900m");
}

#[rstest]
#[ignore = "needs a cluster: tests/e2e.sh"]
fn deferred_for_too_long_is_rolled_back(#[values(V1_38, V1_34)] version: Version) {
    let place = TestNamespace::open_exclusive(version, "deferred");
    place.start(&deployment("web", 2), 2);
    place.start(&blocker("1100m"), 1);
    let ran = place.rollout("web", LARGE, &["--steps=100%", "--deferred-timeout=3s"]).expect(3);
    assert!(
        ran.pod_messages("Deferred")[0].contains("Node didn't have enough resource: cpu"),
        "{:?}",
        ran.pod_messages("Deferred")
    );
    assert_eq!(ran.result()["cause"]["reason"], "DeferredTooLong");
    assert_eq!(ran.pod_messages("Restored").len(), 2);
    place.assert_all_at("web", "requests.cpu", CPU);
    place.rollout("web", LARGE, &[]).expect(7);
}

#[rstest]
#[ignore = "needs a cluster: tests/e2e.sh"]
fn deferred_for_too_long_can_be_left_out(#[values(V1_38, V1_34)] version: Version) {
    let place = TestNamespace::open_exclusive(version, "skip");
    place.start(&deployment("web", 2), 2);
    // Leaves capacity for exactly one of the two resizes.
    place.start(&blocker("650m"), 1);
    let flags = ["--steps=100%", "--deferred-timeout=3s", "--on-deferred=skip"];
    let ran = place.rollout("web", "app=requests.cpu=700m", &flags).expect(8);
    assert_eq!(ran.result()["outcome"], "ValidatedWithoutPersistence");
    let left_out = ran.result()["pods"].as_array().unwrap().iter().filter(|pod| pod["state"] == "Skipped").count();
    assert_eq!((left_out, place.count_at("web", "requests.cpu", "700m")), (1, 1));
    wait_for("the pod that was left out at its old values", || {
        (place.count_at("web", "requests.cpu", CPU) == 1).then_some(())
    });
}

#[rstest]
#[ignore = "needs a cluster: tests/e2e.sh"]
fn a_rollback_without_capacity_leaves_no_pending_resize(#[values(V1_38, V1_34)] version: Version) {
    let place = TestNamespace::open_exclusive(version, "back");
    let mut app = container("app");
    app["resources"]["requests"]["cpu"] = json!("700m");
    place.start(&workload("Deployment", "web", 2, vec![app]), 2);
    let way_back = "node localhost: the resize frees 1350m of requests.cpu; if other pods take that capacity, a rollback is Deferred";
    let planned = place.kapr(&["plan", "deploy/web", "--set=app=requests.cpu=25m"]).expect(0);
    assert!(planned.stdout.contains(way_back), "{}", planned.stdout);
    place.rollout("web", "app=requests.cpu=25m", &["--steps=100%", "--deferred-timeout=3s"]).expect(0);

    place.start(&blocker("1400m"), 1);
    let undone = place.kapr(&["rollback", "deploy/web", "--yes"]).expect(4);
    assert!(undone.stderr.contains("node localhost has capacity for none of 2 pods"), "{}", undone.stderr);
    assert!(place.pods("web").iter().all(|pod| undone.stderr.contains(&pod.name)), "{}", undone.stderr);
    // A pending resize would block new pods from the node.
    place.assert_all_at("web", "requests.cpu", "25m");
}

#[rstest]
#[ignore = "needs a cluster: tests/e2e.sh"]
fn a_memory_limit_below_usage_fails_with_the_kubelets_message(#[values(V1_38, V1_34)] version: Version) {
    let place = TestNamespace::open_exclusive(version, "memory");
    let mut app = script("app", "dd if=/dev/zero of=/dev/shm/held bs=1M count=40 2>/dev/null; exec sleep 100000");
    app["resources"]["limits"] = json!({"memory": "96Mi"});
    place.start(&workload("Deployment", "web", 3, vec![app]), 3);
    // The kubelet only sees the usage after its next stats collection.
    wait_for("40 MiB held", || {
        let pods = place.pods("web");
        pods.iter()
            .all(|pod| place.kubectl(&["exec", &pod.name, "--", "du", "-m", "/dev/shm/held"]).starts_with("40"))
            .then_some(())
    });
    let ran = place.rollout("web", "app=limits.memory=24Mi", &["--steps=2,100%"]).expect(3);
    let output = ran.pod_messages("Failed").pop().unwrap_or_else(|| panic!("never Failed: {}", ran.stdout));
    assert!(output.contains("below current usage"), "{output}");
    let cause = ran.result()["cause"].clone();
    assert_eq!(cause["reason"], "ResizeFailed");
    assert!(cause["message"].as_str().unwrap().contains("below current usage"), "{cause}");
    place.assert_all_at("web", "limits.memory", "96Mi");
    assert!(place.pods("web").iter().all(|pod| pod.restarts("app") == 0));
}
