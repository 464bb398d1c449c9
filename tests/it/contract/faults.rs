//! Failures after an accepted resize, and expired watches.

use kube::api::{WatchEvent, WatchParams};
use serde_json::{Value, json};

use super::cluster::{Cluster, app_status, applied, condition, pod, to, version};

pub async fn memory_limit_below_usage(cluster: &Cluster) {
    let resources = json!({"requests": {"cpu": "10m", "memory": "16Mi"}, "limits": {"memory": "100Mi"}});
    let mut new = pod("a", resources);
    new["metadata"]["annotations"] = json!({"sandbox.kapr.dev/memory-usage": "50Mi"});
    let script = "dd if=/dev/zero of=/dev/shm/x bs=1M count=48; touch /tmp/full; trap 'exit 0' TERM; while true; do sleep 0.2; done";
    new["spec"]["containers"][0]["command"] = json!(["sh", "-c", script]);
    new["spec"]["containers"][0]["readinessProbe"] =
        json!({"exec": {"command": ["test", "-e", "/tmp/full"]}, "periodSeconds": 1});
    cluster.create_ready_pod(new).await;
    let (pod, observed) = lower_until_refused(cluster).await;
    let first = observed.iter().find_map(|p| condition(p, "PodResizeInProgress")).expect("a resize condition");
    assert_eq!(first.get("reason"), None, "the initial condition has no reason");
    let progress = condition(&pod, "PodResizeInProgress").expect("the resize is still in progress");
    assert_eq!(progress["reason"], "Error");
    let message = progress["message"].as_str().expect("a message");
    let container_error = "attempting to set container \"app\" memory limit (33554432) below current usage (";
    // The kubelet may also mention the pod-level limit, depending on the age of its stats.
    let pod_error = "[attempting to set pod memory limit (33554432) below current usage (";
    let rest = message.strip_prefix("cannot decrease memory limits: ").expect("the expected prefix");
    assert!(
        rest.starts_with(container_error) || (rest.starts_with(pod_error) && rest.contains(container_error)),
        "{message}"
    );
    assert_eq!(app_status(&pod)["resources"]["limits"]["memory"], "100Mi", "the old limit stays");
    assert_eq!(pod["status"]["observedGeneration"], pod["metadata"]["generation"]);
    let restored =
        cluster.resize("a", &to(json!({"limits": {"memory": "100Mi"}}))).await.expect("the resize is reverted");
    let generation = &restored["metadata"]["generation"];
    let done = |p: &Value| p["status"]["observedGeneration"] == *generation && applied(p, "10m");
    let (pod, _) = cluster.follow("a", version(&restored), done).await;
    assert_eq!(app_status(&pod)["restartCount"], 0);
}

/// Lowers the memory limit below usage. The kubelet's stats lag by seconds, so it may apply the limit; in that case
/// revert and retry.
async fn lower_until_refused(cluster: &Cluster) -> (Value, Vec<Value>) {
    for _ in 0..10 {
        let response =
            cluster.resize("a", &to(json!({"limits": {"memory": "32Mi"}}))).await.expect("the resize is accepted");
        let refused = |p: &Value| {
            let message = condition(p, "PodResizeInProgress").map_or("", |c| c["message"].as_str().unwrap_or(""));
            message.contains("below current usage")
        };
        let lowered = |p: &Value| app_status(p)["resources"]["limits"]["memory"] == "32Mi" && applied(p, "10m");
        let (pod, observed) = cluster.follow("a", version(&response), |p| refused(p) || lowered(p)).await;
        if refused(&pod) {
            return (pod, observed);
        }
        let restored =
            cluster.resize("a", &to(json!({"limits": {"memory": "100Mi"}}))).await.expect("the resize is reverted");
        let is_restored = |p: &Value| app_status(p)["resources"]["limits"]["memory"] == "100Mi" && applied(p, "10m");
        cluster.follow("a", version(&restored), is_restored).await;
    }
    panic!("the kubelet applied a limit below usage 10 times");
}

pub async fn watch_too_old(cluster: &Cluster) {
    let sandbox = cluster.sandbox.as_ref().expect("a sandbox case");
    let old = version(&cluster.pod("a", json!({})).await).to_owned();
    cluster.resize("a", &json!({"metadata": {}})).await.expect("nothing changes");
    sandbox.apply_yaml("{apiVersion: v1, kind: ConfigMap, metadata: {name: later}}").await.expect("a later write");
    sandbox.compact();
    let mut stream = Box::pin(cluster.pods().watch(&WatchParams::default(), &old).await.expect("a watch"));
    let event = futures::StreamExt::next(&mut stream).await.expect("an event").expect("an event");
    assert!(matches!(event, WatchEvent::Error(status) if status.code == 410));
}
