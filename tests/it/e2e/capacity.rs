//! Resizes that are deferred or fail for lack of node capacity, and a memory limit below usage. These tests fill the
//! node, so they run one at a time.

use rstest::rstest;
use serde_json::{Value, json};

use super::Version::{self, V1_34, V1_38};
use super::workloads::{CPU, container, deployment, script, workload};
use super::{Running, TestNamespace, wait_for};

/// A one-pod Deployment that requests this much of the node's two CPUs.
fn blocker(cpu: &str) -> Value {
    let mut app = container("app");
    app["resources"]["requests"]["cpu"] = json!(cpu);
    workload("Deployment", "blocker", 1, vec![app])
}

/// Fits on the node, but not together with the `blocker` pod.
const LARGE_REQUEST: &str = "app=requests.cpu=900m";

/// Waits until a pod's resize is deferred, and returns the kubelet's message.
fn wait_deferred(running: &mut Running) -> String {
    let event = running.wait_event("Deferred", |event| event["kind"] == "Pod" && event["state"] == "Deferred");
    event["message"].as_str().unwrap().to_owned()
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn deferred_continues_when_capacity_is_freed(#[values(V1_38, V1_34)] version: Version) {
    let ns = TestNamespace::open_exclusive(version, "freed");
    ns.start(&deployment("web", 1), 1);
    ns.start(&blocker("1200m"), 1);
    let mut running = ns.spawn_rollout("web", LARGE_REQUEST, &[]);
    let message = wait_deferred(&mut running);
    assert!(message.contains("Node didn't have enough resource: cpu"), "{message}");
    let waiting =
        running.wait_event("the wait", |event| event["kind"] == "Waiting" && event["on"]["reason"] == "Deferred");
    assert_eq!(waiting["on"]["message"], message);
    assert!(waiting["on"]["until"].is_string(), "{waiting}");

    ns.kubectl(&["scale", "deployment/blocker", "--replicas=0"]);
    let output = running.wait().expect(0);
    assert_eq!(output.result()["outcome"], "ValidatedWithoutPersistence");
    ns.assert_all_at("web", "requests.cpu", "900m");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn deferred_for_too_long_is_rolled_back(#[values(V1_38, V1_34)] version: Version) {
    let ns = TestNamespace::open_exclusive(version, "deferred");
    ns.start(&deployment("web", 2), 2);
    ns.start(&blocker("1100m"), 1);
    let output = ns.rollout("web", LARGE_REQUEST, &["--steps=100%", "--deferred-timeout=3s"]).expect(3);
    assert!(
        output.pod_messages("Deferred")[0].contains("Node didn't have enough resource: cpu"),
        "{:?}",
        output.pod_messages("Deferred")
    );
    assert_eq!(output.result()["cause"]["reason"], "DeferredTooLong");
    assert_eq!(output.pod_messages("Restored").len(), 2);
    ns.assert_all_at("web", "requests.cpu", CPU);
    // The failed revision is denied, so the same rollout is refused.
    ns.rollout("web", LARGE_REQUEST, &[]).expect(7);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn deferred_for_too_long_can_be_skipped(#[values(V1_38, V1_34)] version: Version) {
    let ns = TestNamespace::open_exclusive(version, "skip");
    ns.start(&deployment("web", 2), 2);
    // Leaves capacity for exactly one of the two resizes.
    ns.start(&blocker("650m"), 1);
    let flags = ["--steps=100%", "--deferred-timeout=3s", "--on-deferred=skip"];
    let output = ns.rollout("web", "app=requests.cpu=700m", &flags).expect(8);
    assert_eq!(output.result()["outcome"], "ValidatedWithoutPersistence");
    let skipped = output.result()["pods"].as_array().unwrap().iter().filter(|pod| pod["state"] == "Skipped").count();
    assert_eq!((skipped, ns.count_at("web", "requests.cpu", "700m")), (1, 1));
    wait_for("the skipped pod to return to its old values", || {
        (ns.count_at("web", "requests.cpu", CPU) == 1).then_some(())
    });
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_rollback_without_capacity_leaves_no_pending_resize(#[values(V1_38, V1_34)] version: Version) {
    let ns = TestNamespace::open_exclusive(version, "rollback");
    let mut app = container("app");
    app["resources"]["requests"]["cpu"] = json!("700m");
    ns.start(&workload("Deployment", "web", 2, vec![app]), 2);
    let warning = "node localhost: the resize frees 1350m of requests.cpu; if other pods take that capacity, a rollback is Deferred";
    let planned = ns.kapr(&["plan", "deploy/web", "--set=app=requests.cpu=25m"]).expect(0);
    assert!(planned.stdout.contains(warning), "{}", planned.stdout);
    ns.rollout("web", "app=requests.cpu=25m", &["--steps=100%", "--deferred-timeout=3s"]).expect(0);

    ns.start(&blocker("1400m"), 1);
    let rollback = ns.kapr(&["rollback", "deploy/web", "--yes"]).expect(4);
    assert!(rollback.stderr.contains("node localhost has capacity for none of 2 pods"), "{}", rollback.stderr);
    assert!(ns.pods("web").iter().all(|pod| rollback.stderr.contains(&pod.name)), "{}", rollback.stderr);
    // A pending resize would block new pods from the node.
    ns.assert_all_at("web", "requests.cpu", "25m");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_memory_limit_below_usage_fails_with_the_kubelets_message(#[values(V1_38, V1_34)] version: Version) {
    let ns = TestNamespace::open_exclusive(version, "memory");
    let mut app = script("app", "dd if=/dev/zero of=/dev/shm/held bs=1M count=40 2>/dev/null; exec sleep 100000");
    app["resources"]["limits"] = json!({"memory": "96Mi"});
    ns.start(&workload("Deployment", "web", 3, vec![app]), 3);
    // The kubelet only sees the usage after its next stats collection.
    wait_for("every pod to use 40 MiB", || {
        let pods = ns.pods("web");
        pods.iter()
            .all(|pod| ns.kubectl(&["exec", &pod.name, "--", "du", "-m", "/dev/shm/held"]).starts_with("40"))
            .then_some(())
    });
    let output = ns.rollout("web", "app=limits.memory=24Mi", &["--steps=2,100%"]).expect(3);
    let message = output.pod_messages("Failed").pop().unwrap_or_else(|| panic!("never Failed: {}", output.stdout));
    assert!(message.contains("below current usage"), "{message}");
    let cause = output.result()["cause"].clone();
    assert_eq!(cause["reason"], "ResizeFailed");
    assert!(cause["message"].as_str().unwrap().contains("below current usage"), "{cause}");
    ns.assert_all_at("web", "limits.memory", "96Mi");
    assert!(ns.pods("web").iter().all(|pod| pod.restarts("app") == 0));
}
