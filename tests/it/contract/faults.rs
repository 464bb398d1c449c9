//! Failures after an accepted resize, and expired watches.

use kube::api::{WatchEvent, WatchParams};
use serde_json::{Value, json};

use super::cluster::{Cluster, app_patch, app_status, applied, condition, pod, resource_version};

fn memory_limit_patch(limit: &str) -> Value {
    app_patch(json!({"limits": {"memory": limit}}))
}

pub async fn memory_limit_below_usage(cluster: &Cluster) {
    let resources = json!({"requests": {"cpu": "10m", "memory": "16Mi"}, "limits": {"memory": "100Mi"}});
    let mut manifest = pod("a", resources);
    // The sandbox takes the usage from this annotation. A real container runs the script.
    manifest["metadata"]["annotations"] = json!({"sandbox.kapr.dev/memory-usage": "50Mi"});
    let script = "dd if=/dev/zero of=/dev/shm/x bs=1M count=48; touch /tmp/full; trap 'exit 0' TERM; while true; do sleep 0.2; done";
    manifest["spec"]["containers"][0]["command"] = json!(["sh", "-c", script]);
    manifest["spec"]["containers"][0]["readinessProbe"] =
        json!({"exec": {"command": ["test", "-e", "/tmp/full"]}, "periodSeconds": 1});
    cluster.create_ready_pod(manifest).await;
    let (pod, observed) = lower_until_refused(cluster).await;
    let first = observed.iter().find_map(|p| condition(p, "PodResizeInProgress")).expect("a resize condition");
    assert_eq!(first.get("reason"), None, "the initial condition has no reason");
    let progress = condition(&pod, "PodResizeInProgress").expect("the resize is still in progress");
    assert_eq!(progress["reason"], "Error");
    let message = progress["message"].as_str().expect("a message");
    let container_error = "attempting to set container \"app\" memory limit (33554432) below current usage (";
    // The kubelet may also mention the pod-level limit, depending on the age of its stats.
    let pod_error = "[attempting to set pod memory limit (33554432) below current usage (";
    let errors = message.strip_prefix("cannot decrease memory limits: ").expect("the expected prefix");
    assert!(
        errors.starts_with(container_error) || (errors.starts_with(pod_error) && errors.contains(container_error)),
        "{message}"
    );
    assert_eq!(app_status(&pod)["resources"]["limits"]["memory"], "100Mi", "the old limit stays");
    assert_eq!(pod["status"]["observedGeneration"], pod["metadata"]["generation"]);
    let restored = cluster.resize("a", &memory_limit_patch("100Mi")).await.expect("the resize is reverted");
    let generation = &restored["metadata"]["generation"];
    let done = |p: &Value| p["status"]["observedGeneration"] == *generation && applied(p, "10m");
    let (pod, _) = cluster.follow("a", resource_version(&restored), done).await;
    assert_eq!(app_status(&pod)["restartCount"], 0);
}

/// Lowers the memory limit below usage until the kubelet refuses it. Its stats lag by seconds, so it may apply the
/// limit, which is then restored for the next attempt. Returns the final pod and the states seen in the last attempt.
async fn lower_until_refused(cluster: &Cluster) -> (Value, Vec<Value>) {
    for _ in 0..10 {
        let response = cluster.resize("a", &memory_limit_patch("32Mi")).await.expect("the resize is accepted");
        let refused = |p: &Value| {
            let message = condition(p, "PodResizeInProgress").map_or("", |c| c["message"].as_str().unwrap_or(""));
            message.contains("below current usage")
        };
        let lowered = |p: &Value| app_status(p)["resources"]["limits"]["memory"] == "32Mi" && applied(p, "10m");
        let (pod, observed) = cluster.follow("a", resource_version(&response), |p| refused(p) || lowered(p)).await;
        if refused(&pod) {
            return (pod, observed);
        }
        let restored = cluster.resize("a", &memory_limit_patch("100Mi")).await.expect("the resize is reverted");
        let is_restored = |p: &Value| app_status(p)["resources"]["limits"]["memory"] == "100Mi" && applied(p, "10m");
        cluster.follow("a", resource_version(&restored), is_restored).await;
    }
    panic!("the kubelet applied a limit below usage 10 times");
}

pub async fn watch_too_old(cluster: &Cluster) {
    let sandbox = cluster.sandbox.as_ref().expect("a sandbox case");
    let old = resource_version(&cluster.start_pod("a", json!({})).await).to_owned();
    cluster.resize("a", &json!({"metadata": {}})).await.expect("nothing changes");
    sandbox.apply_yaml("{apiVersion: v1, kind: ConfigMap, metadata: {name: later}}").await.expect("a later write");
    sandbox.compact();
    let mut stream = Box::pin(cluster.pods().watch(&WatchParams::default(), &old).await.expect("a watch"));
    let event = futures::StreamExt::next(&mut stream).await.expect("an event").expect("an event");
    assert!(matches!(event, WatchEvent::Error(status) if status.code == 410));
}
