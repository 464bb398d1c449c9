//! Generic API behavior that kapr relies on: compare-and-swap, create conflicts, lists, watches, deletion, access
//! reviews, and how a Deployment and a StatefulSet name their pods.

use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ListParams, WatchEvent, WatchParams};
use serde_json::{Value, json};

use super::cluster::{Cluster, TIMEOUT, WATCH_TIMEOUT_SECONDS, burstable, container, cpu_patch, resource_version};
use crate::support::eventually::eventually;

/// A ConfigMap with the label `n=NAME` and `value` under the key `k`.
fn config_map(name: &str, value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "labels": {"n": name}}, "data": {"k": value}})
}

pub async fn config_map_compare_and_swap(cluster: &Cluster) {
    let created = cluster.create(config_map("c", "1")).await.expect("a ConfigMap");
    let old = resource_version(&created).to_owned();
    let swap = |version: &str, value: &str| json!({"metadata": {"resourceVersion": version}, "data": {"k": value}});
    let second = cluster.patch_config_map("c", swap(&old, "2")).await.expect("the version is right");
    assert_ne!(resource_version(&second), old);
    let stale = cluster.patch_config_map("c", swap(&old, "3")).await;
    let expected = "Operation cannot be fulfilled on configmaps \"c\": the object has been modified; please apply your changes to the latest version and try again";
    assert!(
        matches!(stale, Err(kube::Error::Api(s)) if s.code == 409 && s.reason == "Conflict" && s.message == expected)
    );
    let path = format!("{}/c", cluster.collection(&object_of_kind("ConfigMap")));
    let mut replacement = config_map("c", "4");
    replacement["metadata"]["resourceVersion"] = old.into();
    let refusal = cluster.send("PUT", &path, "application/json", &replacement).await.expect_err("stale");
    assert_eq!(refusal.summary(), (409, "Conflict", expected));
    let unchanged = cluster.patch_config_map("c", json!({"data": {"k": "2"}})).await.expect("no change");
    assert_eq!(resource_version(&unchanged), resource_version(&second), "a patch that changes nothing writes nothing");
    let refusal = cluster.create(config_map("c", "5")).await.expect_err("the name is in use");
    assert_eq!(refusal.summary(), (409, "AlreadyExists", "configmaps \"c\" already exists"));
}

fn object_of_kind(kind: &str) -> Value {
    json!({"kind": kind})
}

pub async fn lease_conflict(cluster: &Cluster) {
    let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "l"},
        "spec": {"holderIdentity": "a", "leaseDurationSeconds": 60, "renewTime": "2026-01-01T00:00:00.123456Z"}});
    let created = cluster.create(lease.clone()).await.expect("a Lease");
    assert_eq!(created["spec"]["renewTime"], "2026-01-01T00:00:00.123456Z");
    let refusal = cluster.create(lease).await.expect_err("the name is in use");
    assert_eq!(refusal.summary(), (409, "AlreadyExists", "leases.coordination.k8s.io \"l\" already exists"));
    let path = format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases/l", cluster.namespace);
    let patch = json!({"metadata": {"resourceVersion": resource_version(&created)}, "spec": {"holderIdentity": "b"}});
    let acquired = cluster.send("PATCH", &path, "application/merge-patch+json", &patch).await.expect("taken over");
    assert_eq!(acquired["spec"]["holderIdentity"], "b");
    let refusal = cluster.send("PATCH", &path, "application/merge-patch+json", &patch).await.expect_err("stale");
    assert_eq!((refusal.code, refusal.reason()), (409, "Conflict"));

    // Acquire without a prior read: a `test` for null passes on a missing field.
    let acquire_if_free = json!([{"op": "test", "path": "/spec/holderIdentity", "value": null},
        {"op": "add", "path": "/spec/holderIdentity", "value": "c"}]);
    let refusal =
        cluster.send("PATCH", &path, "application/json-patch+json", &acquire_if_free).await.expect_err("lease held");
    assert_eq!((refusal.code, refusal.reason()), (422, "Invalid"));
    let release = json!({"spec": {"holderIdentity": null}});
    cluster.send("PATCH", &path, "application/merge-patch+json", &release).await.expect("the lease is released");
    let acquired =
        cluster.send("PATCH", &path, "application/json-patch+json", &acquire_if_free).await.expect("lease free");
    assert_eq!(acquired["spec"]["holderIdentity"], "c");
}

pub async fn pagination(cluster: &Cluster) {
    for n in 0..5 {
        cluster.create(config_map(&format!("page-{n}"), "")).await.expect("a ConfigMap");
    }
    let maps: Api<ConfigMap> = cluster.api();
    let first = maps.list(&ListParams::default().limit(2)).await.expect("a page");
    assert_eq!(first.items.len(), 2);
    assert!(first.metadata.remaining_item_count.is_some_and(|n| n >= 3));
    let (mut names, mut token, list_version) =
        (Vec::new(), first.metadata.continue_.clone(), first.metadata.resource_version.clone());
    names.extend(first.items.into_iter().filter_map(|m| m.metadata.name));
    while let Some(next) = token.filter(|t| !t.is_empty()) {
        let page = maps.list(&ListParams::default().limit(2).continue_token(&next)).await.expect("a page");
        assert_eq!(page.metadata.resource_version, list_version, "every page is of the same version");
        names.extend(page.items.into_iter().filter_map(|m| m.metadata.name));
        token = page.metadata.continue_;
    }
    names.retain(|n| n.starts_with("page-"));
    assert_eq!(names, ["page-0", "page-1", "page-2", "page-3", "page-4"]);
    let path = format!("{}?limit=1&continue=abc", cluster.collection(&object_of_kind("ConfigMap")));
    let refusal = cluster.send("GET", &path, "application/json", &Value::Null).await.expect_err("an invalid token");
    assert_eq!(refusal.code, 400);
}

/// The first `count` ConfigMap watch events after the resource version `since`, as (type, name, object).
async fn events(cluster: &Cluster, params: WatchParams, since: &str, count: usize) -> Vec<(String, String, Value)> {
    let maps: Api<ConfigMap> = cluster.api();
    let stream = maps.watch(&params.timeout(WATCH_TIMEOUT_SECONDS), since).await.expect("a watch");
    let take = stream.take(count).map_ok(|event| {
        let (kind, object) = match event {
            WatchEvent::Added(o) => ("ADDED", o),
            WatchEvent::Modified(o) => ("MODIFIED", o),
            WatchEvent::Deleted(o) => ("DELETED", o),
            other => panic!("unexpected: {other:?}"),
        };
        let name = object.metadata.name.clone().unwrap_or_default();
        (kind.to_owned(), name, serde_json::to_value(object).expect("JSON"))
    });
    tokio::time::timeout(TIMEOUT, take.try_collect()).await.expect("in time").expect("a watch event")
}

pub async fn watch_from_a_version(cluster: &Cluster) {
    let created = cluster.create(config_map("w", "1")).await.expect("a ConfigMap");
    cluster.patch_config_map("w", json!({"data": {"k": "2"}})).await.expect("a patch");
    let path = format!("{}/w", cluster.collection(&object_of_kind("ConfigMap")));
    cluster.send("DELETE", &path, "application/json", &Value::Null).await.expect("a deletion");
    let params = WatchParams::default().fields("metadata.name=w");
    let received = events(cluster, params, resource_version(&created), 2).await;
    assert_eq!((received[0].0.as_str(), &received[0].2["data"]["k"]), ("MODIFIED", &json!("2")));
    assert_eq!((received[1].0.as_str(), &received[1].2["data"]["k"]), ("DELETED", &json!("2")));
    assert_ne!(resource_version(&received[1].2), resource_version(&received[0].2), "a deletion has its own version");
}

pub async fn watch_with_a_selector(cluster: &Cluster) {
    let created = cluster.create(config_map("s", "1")).await.expect("a ConfigMap");
    for on in [json!("yes"), Value::Null] {
        let patch = json!({"metadata": {"labels": {"on": on}}});
        cluster.patch_config_map("s", patch).await.expect("a patch");
    }
    let received = events(cluster, WatchParams::default().labels("on=yes"), resource_version(&created), 2).await;
    let kinds: Vec<&str> = received.iter().map(|(kind, ..)| kind.as_str()).collect();
    assert_eq!(kinds, ["ADDED", "DELETED"], "an object that stops matching is deleted for this watch");
}

/// Label selectors filter a list, and an unsupported field selector is rejected.
pub async fn selectors(cluster: &Cluster) {
    for name in ["a", "b", "c"] {
        cluster.create(config_map(name, "")).await.expect("a ConfigMap");
    }
    let maps: Api<ConfigMap> = cluster.api();
    for (selector, expected) in
        [("n in (a,c)", vec!["a", "c"]), ("n=b", vec!["b"]), ("n,n!=b", vec!["a", "c"]), ("n=x", vec![])]
    {
        let list = maps.list(&ListParams::default().labels(selector)).await.expect("a list");
        let names: Vec<String> = list.items.into_iter().filter_map(|m| m.metadata.name).collect();
        assert_eq!(names, expected, "{selector}");
    }
    let path = format!("{}?fieldSelector=foo%3Dbar", cluster.collection(&object_of_kind("Pod")));
    let refusal = cluster.send("GET", &path, "application/json", &Value::Null).await.expect_err("no such field");
    assert_eq!(refusal.summary(), (400, "BadRequest", "field label not supported: foo"));
}

/// A workload named `web` whose pods request 10m of CPU.
pub fn workload(kind: &str, replicas: usize) -> Value {
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "web"},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": "web"}}, "template": {
            "metadata": {"labels": {"app": "web"}},
            "spec": {"terminationGracePeriodSeconds": 1, "containers": [container("app", burstable())]}}}})
}

/// Polls an object until it satisfies the predicate.
pub async fn wait_for(cluster: &Cluster, path: &str, predicate: impl Fn(&Value) -> bool) -> Value {
    let get = async || cluster.send("GET", path, "application/json", &Value::Null).await.expect("the object exists");
    eventually(path, async || Some(get().await).filter(&predicate)).await
}

/// Only a spec change bumps the generation. The ReplicaSet and its pods are named after the template hash.
pub async fn deployment_generations(cluster: &Cluster) {
    let created = cluster.create(workload("Deployment", 2)).await.expect("a Deployment");
    assert_eq!(created["metadata"]["generation"], 1);
    let path = format!("/apis/apps/v1/namespaces/{}/deployments/web", cluster.namespace);
    let has_ready = |n: u64| move |d: &Value| d["status"]["readyReplicas"] == n && d["status"]["updatedReplicas"] == n;
    let object = wait_for(cluster, &path, has_ready(2)).await;
    assert_eq!(object["status"]["observedGeneration"], 1);
    let labels = json!({"metadata": {"labels": {"x": "y"}}});
    let response = cluster.send("PATCH", &path, "application/merge-patch+json", &labels).await.expect("a patch");
    assert_eq!(response["metadata"]["generation"], 1, "a label change does not bump the generation");
    let scale = json!({"spec": {"replicas": 1}});
    let response = cluster.send("PATCH", &format!("{path}/scale"), "application/merge-patch+json", &scale).await;
    let response = response.expect("a scale");
    assert_eq!((&response["kind"], &response["spec"]["replicas"]), (&json!("Scale"), &json!(1)));
    let object = wait_for(cluster, &path, |d| d["status"]["observedGeneration"] == 2 && has_ready(1)(d)).await;
    assert_eq!(object["metadata"]["generation"], 2);
    let pods = cluster.pods().list(&ListParams::default().labels("app=web")).await.expect("pods");
    let pod = pods.items.iter().find(|p| p.metadata.deletion_timestamp.is_none()).expect("a live pod");
    let labels = pod.metadata.labels.as_ref().expect("labels");
    let hash = labels.get("pod-template-hash").expect("the hash of the template");
    let owner = &pod.metadata.owner_references.as_ref().expect("an owner")[0];
    assert_eq!((owner.kind.as_str(), owner.controller), ("ReplicaSet", Some(true)));
    assert_eq!(owner.name, format!("web-{hash}"));
    let name = pod.metadata.name.clone().expect("a name");
    assert!(name.starts_with(&format!("web-{hash}-")), "{name}");
}

pub async fn stateful_set_reuses_pod_names(cluster: &Cluster) {
    let mut set = workload("StatefulSet", 2);
    set["spec"]["serviceName"] = "web".into();
    cluster.create(set).await.expect("a StatefulSet");
    let path = format!("/apis/apps/v1/namespaces/{}/statefulsets/web", cluster.namespace);
    let set = wait_for(cluster, &path, |s| s["status"]["readyReplicas"] == 2).await;
    let first = cluster.get_pod("web-0").await;
    assert_eq!(first["metadata"]["labels"]["controller-revision-hash"], set["status"]["updateRevision"]);
    let uid = first["metadata"]["uid"].clone();
    cluster.send("DELETE", &cluster.pod_path("web-0"), "application/json", &Value::Null).await.expect("a deletion");
    let recreated = cluster.wait("web-0", |p| p["metadata"]["uid"] != uid && super::cluster::ready(p)).await;
    let mut patch = cpu_patch("20m");
    patch["metadata"] = json!({"uid": uid});
    let refusal = cluster.resize("web-0", &patch).await.expect_err("the patch has the deleted pod's UID");
    assert!(refusal.message().contains("metadata.uid: Invalid value"), "{refusal:?}");
    assert_eq!(recreated["metadata"]["generation"], 1);
}

pub async fn delete_preconditions(cluster: &Cluster) {
    let created = cluster.create(config_map("d", "1")).await.expect("a ConfigMap");
    let path = format!("{}/d", cluster.collection(&object_of_kind("ConfigMap")));
    let other = "00000000-0000-0000-0000-000000000000";
    let options = json!({"preconditions": {"uid": other}});
    let refusal = cluster.send("DELETE", &path, "application/json", &options).await.expect_err("the UID differs");
    assert_eq!((refusal.code, refusal.reason()), (409, "Conflict"));
    assert!(refusal.message().starts_with(&format!(
        "Operation cannot be fulfilled on ConfigMap \"d\": the UID in the precondition ({other}) does not match"
    )));
    let options = json!({"preconditions": {"resourceVersion": "1"}});
    let refusal =
        cluster.send("DELETE", &path, "application/json", &options).await.expect_err("the resourceVersion differs");
    assert!(refusal.message().contains("the ResourceVersion in the precondition (1) does not match"));
    let options = json!({"preconditions": {"uid": created["metadata"]["uid"]}});
    let response = cluster.send("DELETE", &path, "application/json", &options).await.expect("the UID matches");
    assert_eq!((&response["kind"], &response["status"]), (&json!("Status"), &json!("Success")));
}

pub async fn delete_with_a_body_ignores_the_query(cluster: &Cluster) {
    let path = |name: &str| format!("{}/{name}?dryRun=All", cluster.collection(&object_of_kind("ConfigMap")));
    for name in ["kept", "gone"] {
        cluster.create(config_map(name, "")).await.expect("a ConfigMap");
    }
    cluster.send("DELETE", &path("kept"), "application/json", &Value::Null).await.expect("a dry run");
    cluster.send("DELETE", &path("gone"), "application/json", &json!({})).await.expect("not a dry run");
    let maps: Api<ConfigMap> = cluster.api();
    assert!(maps.get_opt("kept").await.expect("an answer").is_some());
    assert!(maps.get_opt("gone").await.expect("an answer").is_none(), "a body overrides the query");
}

pub async fn metadata_only(cluster: &Cluster) {
    cluster.create(config_map("m", "1")).await.expect("a ConfigMap");
    let maps: Api<ConfigMap> = cluster.api();
    let metadata = maps.get_metadata("m").await.expect("an answer");
    assert_eq!(metadata.metadata.name.as_deref(), Some("m"));
    let list = maps.list_metadata(&ListParams::default().labels("n=m")).await.expect("a list");
    assert_eq!(list.items.len(), 1);
}

pub async fn access_review(cluster: &Cluster) {
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview", "spec": {
        "resourceAttributes": {"verb": "patch", "resource": "pods", "subresource": "resize", "namespace": cluster.namespace}}});
    let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    let response = cluster.send("POST", path, "application/json", &review).await.expect("an answer");
    assert_eq!(response["status"]["allowed"], true);
}

pub async fn not_found_errors(cluster: &Cluster) {
    let ns = &cluster.namespace;
    for (path, expected) in [
        (format!("/apis/apps/v1/namespaces/{ns}/deployments/x"), "deployments.apps \"x\" not found"),
        (format!("/api/v1/namespaces/{ns}/pods/x"), "pods \"x\" not found"),
        (format!("/api/v1/namespaces/{ns}/nope"), "the server could not find the requested resource"),
    ] {
        let refusal = cluster.send("GET", &path, "application/json", &Value::Null).await.expect_err("not found");
        assert_eq!(refusal.summary(), (404, "NotFound", expected));
    }
    let refusal = cluster.send("GET", "/apis/nope.example/v1", "application/json", &Value::Null).await;
    assert_eq!(refusal.expect_err("not found").code, 404);
    let path = "/api/v1/namespaces/no-such-namespace/configmaps";
    let refusal = cluster.send("POST", path, "application/json", &config_map("x", "")).await.expect_err("not found");
    assert_eq!(refusal.summary(), (404, "NotFound", "namespaces \"no-such-namespace\" not found"));
}

pub async fn aggregated_discovery(cluster: &Cluster) {
    let names = kapr::cluster::discovery::api_versions(&cluster.client).await.expect("the API versions");
    for name in ["v1", "v1/Pod", "apps/v1", "apps/v1/Deployment"] {
        assert!(names.contains(name), "{name} is not in {names:?}");
    }
}
