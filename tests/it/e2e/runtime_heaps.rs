//! Preflight checks for runtime heaps, on a real cluster.

use rstest::rstest;
use serde_json::json;

use super::TestNamespace;
use super::Version::{self, V1_38};
use super::workloads::{container, workload};

/// The limit at startup is derived from real `managedFields` and start times.
#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn max_ram_percentage_uses_the_limit_at_startup(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "heap");
    ns.apply(&json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "jvm"},
        "data": {"JAVA_TOOL_OPTIONS": "-Dtoken=hunter2 -XX:MaxRAMPercentage=75"},
    }));
    let mut app = container("app");
    app["envFrom"] = json!([{"configMapRef": {"name": "jvm"}}]);
    app["resources"]["limits"] = json!({"memory": "400Mi"});
    ns.start(&workload("Deployment", "web", 2, vec![app]), 2);

    let grown = ns.rollout("web", "app=limits.memory=600Mi", &["--steps=100%"]).expect(0);
    let expected = "the JVM will not use the higher limit until its next start: the heap stays at 300Mi";
    assert!(grown.stderr.contains(expected), "{}", grown.stderr);
    let refused = ns.rollout("web", "app=limits.memory=280Mi", &[]).expect(7);
    assert!(
        refused.stderr.contains("limits.memory 280Mi, but the heap of the JVM may grow to 300Mi"),
        "{}",
        refused.stderr
    );
    ns.assert_all_at("web", "limits.memory", "600Mi");
    let record = format!("{} {:?}", ns.get(&["configmap/kapr-deployment-web"]), ns.record("deployment-web"));
    assert!(![grown.stderr, refused.stderr, record].concat().contains("hunter2"));
}
