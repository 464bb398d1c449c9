//! Every kind of workload, and pods with more than one container.

use rstest::rstest;
use serde_json::json;

use crate::e2e::TestNamespace;
use crate::e2e::Version::{self, V1_34, V1_37, V1_38};
use crate::e2e::workloads::{CPU, MEMORY, container, workload};

#[rstest]
#[case::stateful_set("StatefulSet", 3)]
#[case::daemon_set("DaemonSet", 1)]
#[case::replica_set("ReplicaSet", 3)]
#[ignore = "needs a cluster: tests/cluster test"]
fn every_kind(#[case] kind: &str, #[case] pods: usize, #[values(V1_38, V1_37, V1_34)] version: Version) {
    let ns = TestNamespace::open(version, &kind.to_lowercase());
    ns.start(&workload(kind, "web", pods, vec![container("app")]), pods);
    let name = format!("{}/web", kind.to_lowercase());
    let output = ns.rollout(&name, "app=requests.cpu=25m,requests.memory=20Mi", &["--steps=1,100%"]).expect(0);
    assert_eq!(output.result()["workload"]["kind"], kind);
    ns.assert_all_at("web", "requests.cpu", "25m");
    ns.assert_all_at("web", "requests.memory", "20Mi");
    ns.kapr(&["rollback", &name, "--yes"]).expect(0);
    ns.assert_all_at("web", "requests.cpu", CPU);
    ns.assert_all_at("web", "requests.memory", MEMORY);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_partial_recommendation_for_a_pod_with_a_sidecar(#[values(V1_38, V1_37, V1_34)] version: Version) {
    let ns = TestNamespace::open(version, "sidecar");
    let mut manifest = workload("Deployment", "web", 2, vec![container("app"), container("log")]);
    let mut proxy = container("proxy");
    proxy["restartPolicy"] = json!("Always");
    manifest["spec"]["template"]["spec"]["initContainers"] = json!([proxy]);
    ns.start(&manifest, 2);
    let flags = ["--steps=100%", "--set=proxy=requests.memory=20Mi"];
    ns.rollout("web", "app=requests.cpu=25m", &flags).expect(0);
    let assert_values = |expected: &[(&str, &str, &str)]| {
        for pod in ns.pods("web") {
            for (container, key, value) in expected {
                assert!(pod.has(container, key, value), "{container} {key}: {:?}", pod.values(container, key));
            }
        }
    };
    assert_values(&[
        ("app", "requests.cpu", "25m"),
        ("app", "requests.memory", MEMORY),
        ("proxy", "requests.cpu", CPU),
        ("proxy", "requests.memory", "20Mi"),
        ("log", "requests.cpu", CPU),
        ("log", "requests.memory", MEMORY),
    ]);
    ns.kapr(&["rollback", "deploy/web", "--yes"]).expect(0);
    for container in ["app", "proxy", "log"] {
        assert_values(&[(container, "requests.cpu", CPU), (container, "requests.memory", MEMORY)]);
    }
}
