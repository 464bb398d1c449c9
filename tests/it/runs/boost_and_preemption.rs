//! Runs alongside startup CPU boosts and scheduler preemption.

use std::time::Duration;

use kapr::core::record::run::cause::Cause;
use kapr::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use kapr::core::record::run::policy::Policy;
use kapr::sandbox::{NodeConfig, Sandbox, SandboxConfig, Version};
use rstest::rstest;
use serde_json::json;

use super::harness::{NAMESPACE, RunHarness, TestCommand, WEB, policy};

/// A manifest whose pods have a startup boost, which raises their CPU request from 100m to 500m.
fn boosted_manifest() -> String {
    let metadata =
        r#"metadata: {labels: {app: web}, annotations: {vpaCpuStartupBoost/app: '{"requests":{"cpu":"100m"}}'}}"#;
    WEB.replace("metadata: {labels: {app: web}}", metadata).replace("cpu: 100m", "cpu: 500m")
}

/// Removes the boost from one pod every `interval`, like the VPA updater: the resize first, then the annotation.
async fn remove_boost(sandbox: &Sandbox, interval: Duration) {
    for pod in sandbox.view().list("pods", NAMESPACE) {
        tokio::time::sleep(interval).await;
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{}", pod["metadata"]["name"].as_str().unwrap());
        let values = json!({"spec": {"containers": [{"name": "app", "resources": {"requests": {"cpu": "100m"}}}]}});
        let remove_annotation = json!({"metadata": {"annotations": {"vpaCpuStartupBoost/app": null}}});
        for (path, body) in [(format!("{path}/resize"), values), (path, remove_annotation)] {
            let patch = "application/strategic-merge-patch+json";
            sandbox.request("PATCH", &path, patch, body.to_string().into()).await.unwrap();
        }
    }
}

#[rstest]
#[case::before_the_run(0)]
#[case::during_the_run(2)]
#[tokio::test(start_paused = true)]
async fn a_removed_startup_boost_is_never_restored(#[case] interval_seconds: u64) {
    let harness = RunHarness::start(SandboxConfig::default(), &boosted_manifest(), 11).await;
    assert!(harness.all_have("500m"), "{:?}", harness.cpus());
    let (sandbox, interval) = (harness.sandbox.clone(), Duration::from_secs(interval_seconds));
    let removal = async move { remove_boost(&sandbox, interval).await };
    if interval.is_zero() {
        removal.await;
    } else {
        tokio::spawn(removal);
    }
    let result = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert_eq!(result.exit_code(), 0, "{:?}", result.pods);
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());
    let rollback = harness.process("ann").execute(TestCommand::RollBack).await.unwrap();
    assert!(
        matches!(rollback.conclusion, Conclusion::Ended(RunOutcome::RolledBack { .. })),
        "{:?}",
        rollback.conclusion
    );
    assert!(harness.all_have("100m"), "{:?}", harness.cpus());
}

const LOW_PRIORITY_POD: &str = "
---
apiVersion: v1
kind: Pod
metadata: {name: NAME, namespace: shop}
spec: {containers: [{name: app, image: a, resources: {requests: {cpu: 400m}}}]}
";

/// Two `web` pods with 100m and two low-priority pods with 400m fill the node. Each resize to 500m preempts one pod.
async fn full_node() -> RunHarness {
    let class = "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 1000}\n---";
    let web =
        WEB.replace("    spec:\n", "    spec:\n      priorityClassName: high\n").replace("replicas: 11", "replicas: 2");
    let manifest = format!(
        "{class}{web}{}{}",
        LOW_PRIORITY_POD.replace("NAME", "low-a"),
        LOW_PRIORITY_POD.replace("NAME", "low-b")
    );
    let nodes = vec![NodeConfig::new("only", "1", "64Gi")];
    let config = SandboxConfig { version: Version::V1_38, nodes, ..SandboxConfig::default() };
    let harness = RunHarness::start(config, &manifest, 2).await;
    let ready = harness.sandbox.wait_until(Duration::from_mins(1), |view| view.ready_pods(NAMESPACE, "") == 4).await;
    ready.unwrap_or_else(|_| panic!("not all four pods became ready"));
    harness
}

/// The run would pass before the periodic read of preemption events.
#[tokio::test(start_paused = true)]
async fn a_forbidden_preemption_fails_even_a_short_run() {
    let harness = full_node().await;
    let policy =
        Policy { steps: "100%".parse().unwrap(), pause: Duration::ZERO.into(), min_ready: Duration::ZERO, ..policy() };
    let ended = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=500m", policy)).await.unwrap();
    assert!(
        matches!(ended.conclusion, Conclusion::Ended(RunOutcome::RolledBack { cause: Cause::Preempted { .. } })),
        "{:?}",
        ended.conclusion
    );
}

#[tokio::test(start_paused = true)]
async fn preemptions_are_counted_across_a_resume() {
    let harness = full_node().await;
    let policy = Policy { steps: "1,100%".parse().unwrap(), allow_preemption: true, ..policy() };

    let ann = harness.process("ann");
    let (sandbox, shutdown) = (harness.sandbox.clone(), ann.shutdown.clone());
    tokio::spawn(async move {
        let preempted = sandbox.wait_until(Duration::from_mins(1), |view| view.ready_pods(NAMESPACE, "") == 3).await;
        preempted.unwrap_or_else(|_| panic!("no pod was preempted"));
        shutdown.request(StopReason::Interrupted { signal: 2 });
    });
    let stopped = ann.execute(TestCommand::Rollout("app=requests.cpu=500m", policy)).await.unwrap();
    assert_eq!(stopped.conclusion, Conclusion::Stopped(StopReason::Interrupted { signal: 2 }));
    assert_eq!(stopped.preempted.len(), 1);
    let ended = harness.process("bob").execute(TestCommand::Resume).await.unwrap();
    assert_eq!(ended.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert_eq!(ended.preempted, ["shop/low-a", "shop/low-b"]);
    assert_eq!(harness.record().await.run.unwrap().preempted, ended.preempted);
    let status = harness.status().await;
    assert_eq!(status.inspection.unwrap().result.unwrap().preempted, ended.preempted);
}
