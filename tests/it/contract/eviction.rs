//! The eviction subresource and PDBs.

use serde_json::{Value, json};

use super::cluster::{ApiErrorResponse, Cluster, burstable};
use super::objects::wait_for;

/// Creates a PDB and waits until it allows `allowed` disruptions.
async fn create_budget(cluster: &Cluster, min_available: usize, allowed: u64) {
    let budget = json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "p"},
        "spec": {"minAvailable": min_available, "selector": {"matchLabels": {"app": "contract"}}}});
    cluster.create(budget).await.expect("a budget");
    let path = format!("/apis/policy/v1/namespaces/{}/poddisruptionbudgets/p", cluster.namespace);
    let is_ready = |p: &Value| p["status"]["observedGeneration"] == 1 && p["status"]["disruptionsAllowed"] == allowed;
    wait_for(cluster, &path, is_ready).await;
}

async fn evict(cluster: &Cluster, name: &str, options: Value) -> Result<Value, ApiErrorResponse> {
    let body = json!({"apiVersion": "policy/v1", "kind": "Eviction",
        "metadata": {"name": name, "namespace": cluster.namespace}, "deleteOptions": options});
    cluster.send("POST", &cluster.pod_path(&format!("{name}/eviction")), "application/json", &body).await
}

pub async fn budget_allows_none(cluster: &Cluster) {
    cluster.pod("a", burstable()).await;
    create_budget(cluster, 1, 0).await;
    let refusal = evict(cluster, "a", json!({})).await.expect_err("the budget allows none");
    let expected = "Cannot evict pod as it would violate the pod's disruption budget.";
    assert_eq!(refusal.all(), (429, "TooManyRequests", expected));
    assert_eq!(refusal.cause(), "DisruptionBudget");
    let cause = &refusal.status["details"]["causes"][0]["message"];
    assert_eq!(cause, "The disruption budget p needs 1 healthy pods and has 1 currently");
}

pub async fn budget_counts_down(cluster: &Cluster) {
    cluster.pod("a", burstable()).await;
    cluster.pod("b", burstable()).await;
    create_budget(cluster, 1, 1).await;
    evict(cluster, "a", json!({})).await.expect("the budget allows one eviction");
    let refusal = evict(cluster, "b", json!({})).await.expect_err("the budget is exhausted");
    assert_eq!((refusal.code, refusal.cause()), (429, "DisruptionBudget"));
}

pub async fn uid_precondition(cluster: &Cluster) {
    let pod = cluster.pod("a", burstable()).await;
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
    let refusal = evict(cluster, "nobody", json!({})).await.expect_err("the pod does not exist");
    assert_eq!(refusal.all(), (404, "NotFound", "pods \"nobody\" not found"));
}

pub async fn dry_run_of_an_eviction(cluster: &Cluster) {
    cluster.pod("a", burstable()).await;
    evict(cluster, "a", json!({"dryRun": ["All"]})).await.expect("the dry run succeeds");
    let pod = cluster.get("a").await;
    assert_eq!(pod["metadata"].get("deletionTimestamp"), None);
}
