//! Preflight checks for operator-owned workloads, on a real cluster.

use rstest::rstest;
use serde_json::json;

use super::Version::{self, V1_38};
use super::workloads::deployment;
use super::{TestNamespace, wait_for};

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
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
