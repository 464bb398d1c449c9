//! The eviction subresource and PDBs.

use serde_json::{Value, json};

use super::cluster::{ApiErrorResponse, Cluster, burstable, pod};
use super::objects::wait_for;

/// Creates a PDB and waits until its status satisfies the predicate.
async fn create_budget_from_spec(cluster: &Cluster, name: &str, spec: &Value, predicate: impl Fn(&Value) -> bool) {
    let budget =
        json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": name}, "spec": spec});
    cluster.create(budget).await.expect("a budget");
    let path = format!("/apis/policy/v1/namespaces/{}/poddisruptionbudgets/{name}", cluster.namespace);
    wait_for(cluster, &path, |pdb| pdb["status"]["observedGeneration"] == 1 && predicate(&pdb["status"])).await;
}

/// Creates PDB `p` with `min_available` for the test's pods, and waits until it allows `allowed` disruptions.
async fn create_budget(cluster: &Cluster, min_available: usize, allowed: u64) {
    let spec = json!({"minAvailable": min_available, "selector": {"matchLabels": {"app": "contract"}}});
    create_budget_from_spec(cluster, "p", &spec, |status| status["disruptionsAllowed"] == allowed).await;
}

async fn evict(cluster: &Cluster, name: &str, options: Value) -> Result<Value, ApiErrorResponse> {
    let body = json!({"apiVersion": "policy/v1", "kind": "Eviction",
        "metadata": {"name": name, "namespace": cluster.namespace}, "deleteOptions": options});
    cluster.send("POST", &cluster.pod_path(&format!("{name}/eviction")), "application/json", &body).await
}

pub async fn budget_allows_none(cluster: &Cluster) {
    cluster.start_pod("a", burstable()).await;
    create_budget(cluster, 1, 0).await;
    let refusal = evict(cluster, "a", json!({})).await.expect_err("the budget allows none");
    let expected = "Cannot evict pod as it would violate the pod's disruption budget.";
    assert_eq!(refusal.summary(), (429, "TooManyRequests", expected));
    assert_eq!(refusal.cause(), "DisruptionBudget");
    let cause = &refusal.status["details"]["causes"][0]["message"];
    assert_eq!(cause, "The disruption budget p needs 1 healthy pods and has 1 currently");
}

pub async fn budget_counts_down(cluster: &Cluster) {
    cluster.start_pod("a", burstable()).await;
    cluster.start_pod("b", burstable()).await;
    create_budget(cluster, 1, 1).await;
    evict(cluster, "a", json!({})).await.expect("the budget allows one eviction");
    let refusal = evict(cluster, "b", json!({})).await.expect_err("the budget is exhausted");
    assert_eq!((refusal.code, refusal.cause()), (429, "DisruptionBudget"));
}

/// A null selector selects no pods, and an empty one selects all pods of the namespace.
pub async fn budget_selectors(cluster: &Cluster) {
    cluster.start_pod("a", burstable()).await;
    let selects_none = |status: &Value| status["expectedPods"].as_u64().unwrap_or(0) == 0;
    create_budget_from_spec(cluster, "absent", &json!({"minAvailable": 1}), selects_none).await;
    create_budget_from_spec(cluster, "null", &json!({"minAvailable": 1, "selector": null}), selects_none).await;
    evict(cluster, "a", json!({"dryRun": ["All"]})).await.expect("no budget selects the pod");
    let spec = json!({"minAvailable": 1, "selector": {}});
    create_budget_from_spec(cluster, "empty", &spec, |status| status["currentHealthy"] == 1).await;
    let refusal = evict(cluster, "a", json!({})).await.expect_err("the budget selects the pod");
    assert_eq!((refusal.code, refusal.cause()), (429, "DisruptionBudget"));
}

/// With no healthy pods, even `minAvailable: 0` blocks the eviction of an unready pod. A pod that two PDBs select is
/// blocked whatever their `unhealthyPodEvictionPolicy`.
pub async fn budgets_block_an_unready_pod(cluster: &Cluster) {
    let mut unready = pod("a", burstable());
    unready["spec"]["readinessGates"] = json!([{"conditionType": "example.com/never"}]);
    cluster.create(unready).await.expect("a pod");
    cluster.wait("a", |p| p["status"]["phase"] == "Running").await;
    create_budget(cluster, 0, 0).await;
    let refusal = evict(cluster, "a", json!({})).await.expect_err("the budget allows none");
    assert_eq!((refusal.code, refusal.cause()), (429, "DisruptionBudget"));
    let spec = json!({"minAvailable": 0, "selector": {}, "unhealthyPodEvictionPolicy": "AlwaysAllow"});
    create_budget_from_spec(cluster, "lenient", &spec, |_| true).await;
    let refusal = evict(cluster, "a", json!({})).await.expect_err("two budgets select the pod");
    let expected = "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
    assert_eq!((refusal.code, refusal.message()), (500, expected));
}

pub async fn uid_precondition(cluster: &Cluster) {
    let pod = cluster.start_pod("a", burstable()).await;
    let other = "00000000-0000-0000-0000-000000000000";
    let refusal = evict(cluster, "a", json!({"preconditions": {"uid": other}})).await.expect_err("the UID differs");
    assert_eq!((refusal.code, refusal.reason()), (409, "Conflict"));
    assert!(refusal.message().contains("the UID in the precondition"), "{refusal:?}");
    let response = evict(cluster, "a", json!({"preconditions": {"uid": pod["metadata"]["uid"]}})).await;
    let response = response.expect("the UID matches");
    assert_eq!(
        (&response["kind"], &response["status"], &response["code"]),
        (&json!("Status"), &json!("Success"), &json!(201))
    );
    let refusal = evict(cluster, "missing", json!({})).await.expect_err("the pod does not exist");
    assert_eq!(refusal.summary(), (404, "NotFound", "pods \"missing\" not found"));
}

pub async fn dry_run_of_an_eviction(cluster: &Cluster) {
    cluster.start_pod("a", burstable()).await;
    evict(cluster, "a", json!({"dryRun": ["All"]})).await.expect("the dry run succeeds");
    let pod = cluster.get_pod("a").await;
    assert_eq!(pod["metadata"].get("deletionTimestamp"), None);
}
