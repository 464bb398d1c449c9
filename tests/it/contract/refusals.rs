//! Rejected resizes and their error messages.

use serde_json::{Value, json};

use super::cluster::{Cluster, app_patch, burstable, container, cpu_patch, pod, resource_version};
use crate::support::eventually::eventually;

const IMMUTABLE: &str = "only cpu and memory resources are mutable";

pub async fn refused_by_validation(cluster: &Cluster) {
    cluster.start_pod("a", burstable()).await;
    let field = "spec.containers[0].resources";
    for (patch, cause, expected) in [
        (app_patch(json!({"requests": {"cpu": null}})), "FieldValueForbidden", format!("{field}.requests: Forbidden: resource requests cannot be removed")),
        (app_patch(json!({"limits": {"memory": null}})), "FieldValueForbidden", format!("{field}.limits: Forbidden: resource limits cannot be removed")),
        (app_patch(json!({"requests": {"memory": "64Mi"}})), "FieldValueInvalid",
            format!("{field}.requests: Invalid value: \"64Mi\": must be less than or equal to memory limit of 32Mi")),
        (app_patch(json!({"requests": {"cpu": "-5m"}})), "FieldValueInvalid",
            format!("{field}.requests[cpu]: Invalid value: \"-5m\": must be greater than or equal to 0")),
        (app_patch(json!({"requests": {"ephemeral-storage": "1Gi"}})), "FieldValueForbidden", format!("spec: Forbidden: {IMMUTABLE}")),
        (app_patch(json!({"requests": {"memory": "32Mi"}, "limits": {"cpu": "10m"}})), "FieldValueInvalid",
            "spec: Invalid value: \"Burstable\": Pod QOS Class may not change as a result of resizing".to_owned()),
        (json!({"spec": {"containers": [{"name": "app", "resizePolicy": [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]}]}}),
            "FieldValueForbidden", format!("spec: Forbidden: {IMMUTABLE}")),
        (json!({"spec": {"containers": [{"name": "nope", "resources": {"requests": {"cpu": "10m"}}}]}}), "FieldValueRequired",
            "[spec.containers[0].image: Required value, spec.containers: Forbidden: containers may not be added or removed on resize]".to_owned()),
    ] {
        let refusal = cluster.resize("a", &patch).await.expect_err("the resize is refused");
        assert_eq!(refusal.summary(), (422, "Invalid", format!("Pod \"a\" is invalid: {expected}").as_str()));
        assert_eq!(refusal.cause(), cause);
    }
    cluster.start_pod("best-effort", json!({})).await;
    let refusal = cluster.resize("best-effort", &cpu_patch("10m")).await.expect_err("the resize is refused");
    assert!(refusal.message().contains("Invalid value: \"BestEffort\": Pod QOS Class may not change"), "{refusal:?}");
}

/// Resources can be changed only through the `resize` subresource, not by a patch of the pod itself.
pub async fn refused_by_the_main_endpoint(cluster: &Cluster) {
    cluster.start_pod("a", burstable()).await;
    let path = cluster.pod_path("a");
    let response = cluster.send("PATCH", &path, "application/strategic-merge-patch+json", &cpu_patch("20m")).await;
    let refusal = response.expect_err("the resize is refused");
    assert_eq!((refusal.code, refusal.reason()), (422, "Invalid"));
    assert!(refusal.message().starts_with(
        "Pod \"a\" is invalid: spec: Forbidden: pod updates may not change fields other than `spec.containers[*].image`"
    ));
}

pub async fn refused_patches(cluster: &Cluster) {
    let before = cluster.start_pod("a", burstable()).await;
    let path = cluster.pod_path("a/resize");
    let json_patch = |op: &str, value: &str| -> Value {
        json!([{"op": op, "path": "/spec/containers/0/resources/requests/cpu", "value": value}])
    };
    let response = cluster.send("PATCH", &path, "application/json-patch+json", &json_patch("test", "99m")).await;
    let refusal = response.expect_err("the JSON patch test operation fails");
    let expected = "the server rejected our request due to an error in our request";
    assert_eq!(refusal.summary(), (422, "Invalid", expected));
    let response = cluster.send("PATCH", &path, "application/merge-patch+json", &cpu_patch("20m")).await;
    let refusal = response.expect_err("a JSON merge replaces the list");
    assert!(refusal.message().contains("resource limits cannot be removed"), "{refusal:?}");
    let response = cluster.send("PATCH", &path, "text/plain", &json!({})).await;
    assert_eq!(response.expect_err("not a patch").code, 415);
    let response = cluster.send_bytes("PATCH", &path, "application/strategic-merge-patch+json", b"{bad".to_vec()).await;
    assert_eq!(response.expect_err("not JSON").code, 400);
    let response = cluster.resize("a", &cpu_patch("abc")).await.expect_err("not a quantity");
    assert_eq!(response.code, 422);
    assert!(response.message().contains("quantities must match the regular expression"), "{response:?}");
    assert_eq!(cluster.get_pod("a").await["metadata"]["generation"], before["metadata"]["generation"]);
    let response = cluster.send("PATCH", &path, "application/json-patch+json", &json_patch("replace", "20m")).await;
    assert_eq!(response.expect("a JSON patch works")["metadata"]["generation"], 2);
    let refusal = cluster.resize("missing", &cpu_patch("20m")).await.expect_err("the pod does not exist");
    assert_eq!(refusal.summary(), (404, "NotFound", "pods \"missing\" not found"));
}

pub async fn node_capacity(cluster: &Cluster) {
    cluster.start_pod("a", burstable()).await;
    let patch = cpu_patch("200");
    if cluster.minor >= 36 {
        for path in ["a/resize", "a/resize?dryRun=All"] {
            let path = cluster.pod_path(path);
            let response = cluster.send("PATCH", &path, "application/strategic-merge-patch+json", &patch).await;
            let refusal = response.expect_err("the node is too small");
            let expected = "pods \"a\" is forbidden: node didn't have enough allocatable resources: cpu, requested: 200000, allocatable: 2000";
            assert_eq!(refusal.summary(), (403, "Forbidden", expected));
            assert_eq!(refusal.cause(), "NodeCapacity");
        }
        return;
    }
    let response = cluster.resize("a", &patch).await.expect("an older server accepts it");
    let pod = cluster.wait("a", |p| super::cluster::condition(p, "PodResizePending").is_some()).await;
    let pending = super::cluster::condition(&pod, "PodResizePending").expect("the resize is pending");
    assert_eq!(pending["reason"], "Infeasible");
    assert_eq!(pending["message"], "Node didn't have enough capacity: cpu, requested: 200000, capacity: 2000");
    assert_eq!(pending["observedGeneration"], response["metadata"]["generation"]);
    assert_eq!(pod["status"].get("resize"), None);
}

pub async fn limit_range(cluster: &Cluster) {
    cluster.start_pod("a", json!({"requests": {"cpu": "10m"}, "limits": {"cpu": "50m"}})).await;
    let range = json!({"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "l"},
        "spec": {"limits": [{"type": "Container", "max": {"cpu": "100m"}, "min": {"cpu": "5m"}}]}});
    cluster.create(range).await.expect("a LimitRange");
    for (patch, expected) in [
        (
            app_patch(json!({"limits": {"cpu": "200m"}})),
            "pods \"a\" is forbidden: maximum cpu usage per Container is 100m, but limit is 200m",
        ),
        (
            app_patch(json!({"requests": {"cpu": "1m"}})),
            "pods \"a\" is forbidden: minimum cpu usage per Container is 5m, but request is 1m",
        ),
    ] {
        for query in ["", "?dryRun=All"] {
            let path = cluster.pod_path(&format!("a/resize{query}"));
            let response = eventually_refused(cluster, &path, &patch).await;
            assert_eq!((response.code, response.reason(), response.message()), (403, "Forbidden", expected));
        }
    }
}

/// Sends a patch that must be refused. Admission reads from a cache that may not have the new rule yet, so this first
/// waits until a dry run is refused.
async fn eventually_refused(cluster: &Cluster, path: &str, patch: &Value) -> super::cluster::ApiErrorResponse {
    let dry = if path.contains('?') { path.to_owned() } else { format!("{path}?dryRun=All") };
    let dry_run = async || cluster.send("PATCH", &dry, "application/strategic-merge-patch+json", patch).await.err();
    eventually("a refusal", dry_run).await;
    let response = cluster.send("PATCH", path, "application/strategic-merge-patch+json", patch).await;
    response.expect_err("the resize is refused")
}

pub async fn quota(cluster: &Cluster) {
    cluster.start_pod("a", burstable()).await;
    let quota = json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q"},
        "spec": {"hard": {"requests.cpu": "50m", "pods": "5"}}});
    cluster.create(quota).await.expect("a quota");
    let path = cluster.pod_path("a/resize");
    let refusal = eventually_refused(cluster, &path, &cpu_patch("60m")).await;
    let expected = "pods \"a\" is forbidden: exceeded quota: q, requested: requests.cpu=50m, used: requests.cpu=10m, limited: requests.cpu=50m";
    assert_eq!(refusal.summary(), (403, "Forbidden", expected));
    cluster.resize("a", &cpu_patch("40m")).await.expect("within the quota");
}

pub async fn wrong_uid(cluster: &Cluster) {
    cluster.start_pod("a", burstable()).await;
    let mut patch = cpu_patch("20m");
    let other = "00000000-0000-0000-0000-000000000000";
    patch["metadata"] = json!({"uid": other});
    let refusal = cluster.resize("a", &patch).await.expect_err("the UID differs");
    let value = if cluster.minor < 38 { format!("\"{other}\"") } else { "null".to_owned() };
    let expected = format!("Pod \"a\" is invalid: metadata.uid: Invalid value: {value}: field is immutable");
    assert_eq!(refusal.summary(), (422, "Invalid", expected.as_str()));
    patch["metadata"]["uid"] = cluster.get_pod("a").await["metadata"]["uid"].clone();
    cluster.resize("a", &patch).await.expect("the UID matches");
}

pub async fn order_of_containers(cluster: &Cluster) {
    let mut manifest = pod("a", burstable());
    manifest["spec"]["containers"] = json!([container("app", burstable()), container("other", burstable())]);
    cluster.create_ready_pod(manifest).await;
    let resized = |name: &str| json!({"name": name, "resources": {"requests": {"cpu": "20m"}}});
    let patch = json!({"spec": {"containers": [resized("other"), resized("app")]}});
    let refusal = cluster.resize("a", &patch).await.expect_err("the patch would reorder the containers");
    let expected = "containers may not be renamed or reordered on resize";
    let expected = format!(
        "Pod \"a\" is invalid: [spec.containers[0].name: Forbidden: {expected}, spec.containers[1].name: Forbidden: {expected}]"
    );
    if cluster.minor >= 36 {
        assert_eq!(refusal.summary(), (422, "Invalid", expected.as_str()));
    } else {
        assert_eq!(refusal.code, 422);
    }
    let patch = json!({"spec": {"containers": [resized("other")]}});
    cluster.resize("a", &patch).await.expect("a patch of one container does not reorder");
}

pub async fn stale_version(cluster: &Cluster) {
    let before = cluster.start_pod("a", burstable()).await;
    let old = resource_version(&before).to_owned();
    cluster.resize("a", &cpu_patch("20m")).await.expect("a resize");
    let mut patch = cpu_patch("30m");
    patch["metadata"] = json!({"resourceVersion": old});
    let refusal = cluster.resize("a", &patch).await.expect_err("the resourceVersion is stale");
    let expected = "Operation cannot be fulfilled on pods \"a\": the object has been modified; please apply your changes to the latest version and try again";
    assert_eq!(refusal.summary(), (409, "Conflict", expected));
}
