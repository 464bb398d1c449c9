//! Accepted resizes: the pod status while they are applied, dry runs, pod-level resources, Events and managed fields.

use serde_json::{Value, json};

use super::cluster::{
    Cluster, actual_cpu, app_patch, app_status, applied, burstable, condition, container, cpu_patch, pod,
    resource_version,
};
use super::objects::wait_for;

/// The kubelet reports the new generation and allocation first, and the new resources afterwards.
pub async fn status_order(cluster: &Cluster) {
    let before = cluster.start_pod("a", burstable()).await;
    assert_eq!(before["metadata"]["generation"], 1);
    assert_eq!(before["status"]["observedGeneration"], 1);
    let response = cluster.resize("a", &cpu_patch("20m")).await.expect("a resize");
    assert_eq!(response["metadata"]["generation"], 2);
    assert_eq!(response["status"]["observedGeneration"], 1);
    assert_eq!(actual_cpu(&response), "10m");
    let (last, observed) = cluster.follow("a", resource_version(&response), |p| applied(p, "20m")).await;
    let is_new_generation = |p: &&Value| p["status"]["observedGeneration"] == 2;
    for state in observed.iter().filter(is_new_generation).filter(|p| actual_cpu(p) == "10m") {
        // New generation, old resources: only the condition shows that the resize is in progress.
        assert_eq!(app_status(state)["allocatedResources"]["cpu"], "20m");
        let progress = condition(state, "PodResizeInProgress").expect("the resize is in progress");
        assert_eq!((&progress["status"], &progress["observedGeneration"]), (&json!("True"), &json!(2)));
        assert_eq!(progress.get("reason"), None);
    }
    if cluster.sandbox.is_some() {
        // A real kubelet under load may write both steps as one.
        let first = observed.iter().find(is_new_generation).expect("a status for generation 2");
        assert_eq!(actual_cpu(first), "10m");
    }
    assert_eq!(app_status(&last)["restartCount"], 0);
    assert_eq!(app_status(&last)["containerID"], app_status(&before)["containerID"]);
    assert_eq!(
        app_status(&last)["resources"],
        json!({"requests": {"cpu": "20m", "memory": "16Mi"}, "limits": {"memory": "32Mi"}})
    );
}

pub async fn no_change(cluster: &Cluster) {
    let before = cluster.start_pod("a", burstable()).await;
    let response = cluster.resize("a", &cpu_patch("0.01")).await.expect("an equivalent quantity");
    assert_eq!(response["metadata"]["generation"], 1);
    assert_eq!(response["spec"]["containers"][0]["resources"], before["spec"]["containers"][0]["resources"]);
}

pub async fn dry_run(cluster: &Cluster) {
    cluster.start_pod("a", burstable()).await;
    let path = cluster.pod_path("a/resize?dryRun=All");
    let response = cluster.send("PATCH", &path, "application/strategic-merge-patch+json", &cpu_patch("20m")).await;
    let response = response.expect("the dry run is accepted");
    assert_eq!(response["spec"]["containers"][0]["resources"]["requests"]["cpu"], "20m");
    assert_eq!(response["metadata"]["generation"], 2);
    let stored = cluster.get_pod("a").await;
    assert_eq!(stored["metadata"]["generation"], 1);
    assert_eq!(stored["spec"]["containers"][0]["resources"]["requests"]["cpu"], "10m");
    let path = cluster.pod_path("a/resize?dryRun=wrong");
    let response = cluster.send("PATCH", &path, "application/strategic-merge-patch+json", &json!({})).await;
    assert_eq!(response.expect_err("an invalid dryRun value").code, 422);
}

/// Creates two pods on a 2-CPU node, and resizes the first so that it is deferred.
async fn defer_a_resize(cluster: &Cluster) -> Value {
    cluster.start_pod("a", json!({"requests": {"cpu": "10m"}})).await;
    cluster.start_pod("big", json!({"requests": {"cpu": "800m"}})).await;
    let response = cluster.resize("a", &cpu_patch("1300m")).await.expect("the resize is accepted");
    // A busy kubelet may write the condition before it updates observedGeneration.
    let reported = |p: &Value| condition(p, "PodResizePending").is_some() && p["status"]["observedGeneration"] == 2;
    let (pod, observed) = cluster.follow("a", resource_version(&response), reported).await;
    let pending = condition(&pod, "PodResizePending").expect("the resize is pending");
    assert_eq!(pending["reason"], "Deferred");
    let message = pending["message"].as_str().expect("a message");
    assert!(message.starts_with("Node didn't have enough resource: cpu, requested: 1300, used: "), "{message}");
    assert!(message.ends_with("capacity: 2000"), "{message}");
    assert_eq!(pending["observedGeneration"], 2);
    assert_eq!(actual_cpu(&pod), "10m");
    assert_eq!(app_status(&pod)["allocatedResources"]["cpu"], "10m");
    assert!(observed.iter().all(|p| condition(p, "PodResizeInProgress").is_none()));
    pod
}

pub async fn deferred_until_capacity_is_free(cluster: &Cluster) {
    defer_a_resize(cluster).await;
    // Restoring the old values cancels a deferred resize.
    let restored = cluster.resize("a", &cpu_patch("10m")).await.expect("the resize is reverted");
    let is_restored = |p: &Value| p["status"]["observedGeneration"] == 3 && applied(p, "10m");
    cluster.follow("a", resource_version(&restored), is_restored).await;
    let response = cluster.resize("a", &cpu_patch("1300m")).await.expect("the resize is accepted again");
    let (pod, _) =
        cluster.follow("a", resource_version(&response), |p| condition(p, "PodResizePending").is_some()).await;
    cluster.resize("big", &cpu_patch("10m")).await.expect("the other pod is resized down");
    let (done, _) = cluster.follow("a", resource_version(&pod), |p| applied(p, "1300m")).await;
    assert_eq!(done["metadata"]["generation"], 4);
}

pub async fn restart_container(cluster: &Cluster) {
    let mut manifest = pod("a", burstable());
    manifest["spec"]["containers"][0]["resizePolicy"] =
        json!([{"resourceName": "memory", "restartPolicy": "RestartContainer"}]);
    let before = cluster.create_ready_pod(manifest).await;
    let response = cluster.resize("a", &cpu_patch("20m")).await.expect("a resize of CPU");
    let (pod, _) = cluster.follow("a", resource_version(&response), |p| applied(p, "20m")).await;
    assert_eq!(app_status(&pod)["restartCount"], 0, "a CPU resize must not restart the container");
    let patch = app_patch(json!({"requests": {"memory": "20Mi"}, "limits": {"memory": "40Mi"}}));
    let response = cluster.resize("a", &patch).await.expect("a resize of memory");
    let done = |p: &Value| app_status(p)["restartCount"] == 1 && applied(p, "20m");
    let (pod, observed) = cluster.follow("a", resource_version(&response), done).await;
    assert_ne!(app_status(&pod)["containerID"], app_status(&before)["containerID"]);
    assert!(app_status(&pod)["lastState"].get("terminated").is_some());
    assert_eq!(app_status(&pod)["resources"]["limits"]["memory"], "40Mi");
    assert_eq!(pod["metadata"]["uid"], before["metadata"]["uid"]);
    // A real kubelet without a probe often writes one status for the whole restart, so unreadiness may not be visible.
    // But a running container with the new limit always has the restart counted.
    for status in observed.iter().map(app_status) {
        let has_new_limit = status["resources"]["limits"]["memory"] == "40Mi";
        if has_new_limit && status["state"].get("running").is_some() {
            assert_eq!(status["restartCount"], 1);
        }
    }
}

pub async fn sidecar(cluster: &Cluster) {
    let mut manifest = pod("a", burstable());
    let mut side = container("side", burstable());
    side["restartPolicy"] = "Always".into();
    manifest["spec"]["initContainers"] = json!([side]);
    let before = cluster.create_ready_pod(manifest).await;
    assert_eq!(before["status"]["initContainerStatuses"][0]["resources"]["requests"]["cpu"], "10m");
    let patch = json!({"spec": {"initContainers": [{"name": "side", "resources": {"requests": {"cpu": "20m"}}}]}});
    let response = cluster.resize("a", &patch).await.expect("a resize");
    let done = |p: &Value| {
        let side = &p["status"]["initContainerStatuses"][0];
        side["resources"]["requests"]["cpu"] == "20m" && applied(p, "10m")
    };
    let (pod, _) = cluster.follow("a", resource_version(&response), done).await;
    assert_eq!(pod["status"]["initContainerStatuses"][0]["restartCount"], 0);
}

pub async fn adds_a_limit(cluster: &Cluster) {
    cluster.start_pod("a", json!({"requests": {"cpu": "10m"}})).await;
    let response = cluster.resize("a", &app_patch(json!({"limits": {"cpu": "50m"}}))).await.expect("a limit is added");
    let done = |p: &Value| app_status(p)["resources"]["limits"]["cpu"] == "50m" && applied(p, "10m");
    cluster.follow("a", resource_version(&response), done).await;
    let refusal =
        cluster.resize("a", &app_patch(json!({"limits": {"cpu": null}}))).await.expect_err("cannot be removed");
    assert!(refusal.message().contains("resource limits cannot be removed"));
}

/// Pod-level resources default from the containers, and defaulted values constrain a resize like explicit ones.
pub async fn pod_level_resources(cluster: &Cluster) {
    let mut manifest = pod("a", burstable());
    manifest["spec"]["resources"] = json!({"limits": {"cpu": "100m", "memory": "64Mi"}});
    let before = cluster.create_ready_pod(manifest).await;
    if cluster.minor < 35 {
        let refusal = cluster.resize("a", &cpu_patch("20m")).await.expect_err("unsupported before 1.35");
        assert!(refusal.message().contains("pods with pod-level resources cannot be resized"), "{}", refusal.message());
        return;
    }
    let pod_level =
        |cpu: &str| json!({"requests": {"cpu": cpu, "memory": "16Mi"}, "limits": {"cpu": "100m", "memory": "64Mi"}});
    assert_eq!((&before["spec"]["resources"], &before["status"]["resources"]), (&pod_level("10m"), &pod_level("10m")));
    for (patch, expected) in [
        (
            cpu_patch("20m"),
            "spec.resources.requests[cpu]: Invalid value: \"10m\": must be greater than or equal to aggregate container requests of 20m",
        ),
        (
            app_patch(json!({"limits": {"memory": "65Mi"}})),
            "limits: Invalid value: \"65Mi\": must be less than or equal to pod limits of 64Mi",
        ),
        (json!({"spec": {"resources": {"limits": {"cpu": null}}}}), "pod-level resource limits cannot be removed"),
    ] {
        let refusal = cluster.resize("a", &patch).await.expect_err(expected);
        assert!(refusal.message().contains(expected), "{}", refusal.message());
    }
    let mut combined = cpu_patch("20m");
    combined["spec"]["resources"] = json!({"requests": {"cpu": "20m"}});
    let response = cluster.resize("a", &combined).await.expect("a container and pod-level resize");
    let done = |p: &Value| applied(p, "20m") && p["status"]["resources"] == pod_level("20m");
    cluster.follow("a", resource_version(&response), done).await;
}

pub async fn events(cluster: &Cluster) {
    cluster.start_pod("a", burstable()).await;
    let response = cluster.resize("a", &cpu_patch("20m")).await.expect("a resize");
    cluster.follow("a", resource_version(&response), |p| applied(p, "20m")).await;
    let path = format!("/api/v1/namespaces/{}/events?fieldSelector=involvedObject.name%3Da", cluster.namespace);
    let expected: &[(&str, &str)] = if cluster.minor >= 35 {
        &[("ResizeStarted", "Pod resize started: "), ("ResizeCompleted", "Pod resize completed: ")]
    } else {
        &[("ResizeCompleted", "Pod resize completed: ")]
    };
    for (reason, prefix) in expected {
        let find = |list: &Value| list["items"].as_array()?.iter().find(|event| event["reason"] == *reason).cloned();
        let list = wait_for(cluster, &path, |list| find(list).is_some()).await;
        let event = find(&list).expect("the event exists");
        let message = event["message"].as_str().expect("a message");
        let details: Value =
            serde_json::from_str(message.strip_prefix(prefix).expect("the expected prefix")).expect("JSON");
        let generation = if cluster.minor >= 35 { json!(2) } else { Value::Null };
        assert_eq!(details["generation"], generation);
        assert_eq!(details["containers"][0]["name"], "app");
        if cluster.sandbox.is_some() {
            // A real kubelet can report the old values with the new generation, so events are not reliable.
            assert_eq!(details["containers"][0]["resources"]["requests"]["cpu"], "20m");
        }
        assert_eq!((&event["type"], &event["source"]["component"]), (&json!("Normal"), &json!("kubelet")));
    }
}

pub async fn managed_fields(cluster: &Cluster) {
    cluster.start_pod("a", burstable()).await;
    let path = cluster.pod_path("a/resize?fieldManager=contract");
    let response = cluster.send("PATCH", &path, "application/strategic-merge-patch+json", &cpu_patch("20m")).await;
    let response = response.expect("a resize");
    let entries = response["metadata"]["managedFields"].as_array().expect("entries");
    let entry = entries.iter().find(|e| e["manager"] == "contract").expect("an entry for this field manager");
    assert_eq!((&entry["operation"], &entry["subresource"]), (&json!("Update"), &json!("resize")));
    assert_eq!(entry["apiVersion"], "v1");
}
