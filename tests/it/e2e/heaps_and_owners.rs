//! Preflight checks for runtime heaps and operator-owned workloads, on a real cluster.

use rstest::rstest;
use serde_json::json;

use super::Version::{self, V1_38};
use super::workloads::{container, deployment, workload};
use super::{TestNamespace, wait_for};

/// The limit at startup is derived from real `managedFields` and start times.
#[rstest]
#[ignore = "needs a cluster: tests/e2e.sh"]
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
    let expected = "the JVM will not use the higher limit: the heap stays at 300Mi";
    assert!(grown.stderr.contains(expected), "{}", grown.stderr);
    let refused = ns.rollout("web", "app=limits.memory=280Mi", &[]).expect(7);
    assert!(
        refused.stderr.contains("limits.memory 280Mi, but the heap of the JVM may grow to 300Mi"),
        "{}",
        refused.stderr
    );
    ns.assert_all_at("web", "limits.memory", "600Mi");
    let record = ns.get(&["configmap/kapr-deployment-web"]).to_string();
    assert!(![grown.stderr, refused.stderr, record].concat().contains("hunter2"));
}

#[rstest]
#[ignore = "needs a cluster: tests/e2e.sh"]
fn the_refusal_names_the_owning_custom_resource(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "owner");
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    ns.apply(&json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "poolers.postgresql.cnpg.io"},
        "spec": {
            "group": "postgresql.cnpg.io", "scope": "Namespaced", "names": {"kind": "Pooler", "plural": "poolers"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    }));
    let pooler = json!({"apiVersion": "postgresql.cnpg.io/v1", "kind": "Pooler", "metadata": {"name": "pg"}});
    wait_for("the new kind", || ns.try_kubectl(&["apply", "-f", "-"], &pooler.to_string()).ok());
    let uid = ns.get(&["poolers.postgresql.cnpg.io/pg"])["metadata"]["uid"].clone();
    let mut owned = deployment("web", 1);
    owned["metadata"]["ownerReferences"] = json!([{"apiVersion": "postgresql.cnpg.io/v1", "kind": "Pooler", "name": "pg", "uid": uid, "controller": true}]);
    ns.start(&owned, 1);
    let refused = ns.rollout("web", "app=requests.cpu=25m", &[]).expect(7);
    let field = "change spec.template.spec.containers[].resources of Pooler pg";
    assert!(refused.stderr.contains(field), "{}", refused.stderr);
}
