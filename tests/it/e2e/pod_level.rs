//! Resizes of pods that have pod-level resources (`spec.resources`).

use rstest::rstest;
use serde_json::{Value, json};

use super::TestNamespace;
use super::Version::{self, V1_34, V1_37, V1_38};
use super::workloads::{CPU, MEMORY, container, workload};

/// Starts two pods of two containers, with these pod-level resources.
fn start(ns: &TestNamespace, pod_level: Value) {
    let mut web = workload("Deployment", "web", 2, vec![container("app"), container("log")]);
    web["spec"]["template"]["spec"]["resources"] = pod_level;
    ns.start(&web, 2);
}

/// Asserts that every pod has these pod-level resources in its spec and status.
#[track_caller]
fn assert_pod_level(ns: &TestNamespace, expected: &Value) {
    for pod in ns.pods("web") {
        let (desired, actual) = (&pod.json["spec"]["resources"], &pod.json["status"]["resources"]);
        assert_eq!((desired, actual), (expected, expected), "{}", pod.name);
    }
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn defaulted_values_follow_a_resize_and_its_rollback(#[values(V1_37, V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "pod");
    start(&ns, json!({"limits": {"memory": "64Mi"}}));
    // The pod-level requests default to the sum of both containers' requests.
    let with_cpu = |cpu: &str| json!({"requests": {"cpu": cpu, "memory": "32Mi"}, "limits": {"memory": "64Mi"}});
    assert_pod_level(&ns, &with_cpu("40m"));
    for (cpu, pod_cpu) in [("30m", "50m"), ("10m", "30m")] {
        ns.rollout("web", &format!("app=requests.cpu={cpu}"), &["--steps=1,100%"]).expect(0);
        ns.assert_all_at("web", "requests.cpu", cpu);
        assert_pod_level(&ns, &with_cpu(pod_cpu));
        ns.kapr(&["rollback", "deploy/web", "--yes"]).expect(0);
        ns.assert_all_at("web", "requests.cpu", CPU);
        assert_pod_level(&ns, &with_cpu("40m"));
    }
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn exceeding_pod_level_resources_is_refused(#[values(V1_37, V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "pod");
    let pod_level = json!({"requests": {"cpu": "50m", "memory": "40Mi"}, "limits": {"cpu": "100m", "memory": "64Mi"}});
    start(&ns, pod_level.clone());
    let cases = [
        ("app=requests.cpu=31m", "would need requests.cpu 51m in total across its containers"),
        ("app=limits.memory=65Mi", "container \"app\" would have limits.memory 65Mi"),
    ];
    for (set, message) in cases {
        let refused = ns.rollout("web", set, &["--allow-one-way"]).expect(7);
        assert!(refused.stderr.contains(message), "{}", refused.stderr);
    }
    assert!(ns.pods("web").iter().all(|pod| pod.json["metadata"]["generation"] == 1), "nothing was changed");
    // Exactly at the pod-level request.
    ns.rollout("web", "app=requests.cpu=30m", &["--steps=100%"]).expect(0);
    ns.assert_all_at("web", "requests.cpu", "30m");
    ns.kapr(&["rollback", "deploy/web", "--yes"]).expect(0);
    ns.assert_all_at("web", "requests.cpu", CPU);
    ns.assert_all_at("web", "requests.memory", MEMORY);
    assert_pod_level(&ns, &pod_level);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn pod_level_resources_are_refused_on_1_34(#[values(V1_34)] version: Version) {
    let ns = TestNamespace::open(version, "pod");
    start(&ns, json!({"limits": {"memory": "64Mi"}}));
    let refused = ns.rollout("web", "app=requests.cpu=30m", &[]).expect(7);
    assert!(refused.stderr.contains("resizing it requires Kubernetes 1.36"), "{}", refused.stderr);
}
