//! Full nodes: pods that run below their template's requests, and replacements that cannot be scheduled.

use std::sync::Arc;
use std::time::Duration;

use kapr::core::record::run::pod_state::PodState;
use kapr::core::record::run::policy::{OnDeferred, Policy};
use kapr::core::rollout::event::Event;
use kapr::core::rollout::run_result::RunResult;
use kapr::core::rollout::wait_reason::WaitReason;
use kapr::sandbox::{Fault, NodeConfig, Phase, SandboxConfig};
use tokio::time::Instant;

use super::{
    PARTIALLY_DONE, ROLLBACK_INCOMPLETE, ROLLED_BACK, final_state, is_step_at_target, pod_with_cpu, policy, resize,
    run_to_end, run_with_change, scale, web_pods,
};
use crate::runs::eviction::{WEB_500M, shrink_and_fill};
use crate::runs::harness::{NAMESPACE, RunHarness, TestCommand};

const SET_500M: &str = "app=requests.cpu=500m";

/// Pods at 100m whose template requests 500m, on a full node. A second node is optional.
async fn full_node(replicas: usize, second_node_cpu: Option<&str>) -> RunHarness {
    let mut nodes = vec![NodeConfig::new("node-1", "1600m", "8Gi")];
    nodes.extend(second_node_cpu.map(|cpu| NodeConfig::new("node-2", cpu, "8Gi")));
    let manifest = WEB_500M.replace("replicas: 3", &format!("replicas: {replicas}"));
    let harness = RunHarness::start(SandboxConfig { nodes, ..SandboxConfig::default() }, &manifest, replicas).await;
    shrink_and_fill(&harness).await;
    harness
}

fn evict_policy(steps: &str) -> Policy {
    Policy { on_deferred: OnDeferred::Evict, ..policy(steps) }
}

/// The replacement is ready in time only if the outage is not counted.
#[tokio::test(start_paused = true)]
async fn an_outage_does_not_count_toward_timeouts() {
    let harness = full_node(3, Some("2")).await;
    let (ann, sandbox) = (harness.process("ann"), &harness.sandbox);
    sandbox.behave(NAMESPACE, "web", |pod| pod.ready_delay = Duration::from_secs(35));
    let outage = async {
        let outage_end = Instant::now() + Duration::from_secs(30);
        sandbox.intercept(Some(Arc::new(move |phase, _| {
            let remaining = outage_end.saturating_duration_since(Instant::now());
            if phase == Phase::Before && !remaining.is_zero() { Fault::Delay(remaining) } else { Fault::None }
        })));
    };
    let awaits_replacement = |event: &Event| matches!(event, Event::Waiting { on: Some(on) } if matches!(on.reason, WaitReason::EvictedReplacement { .. }));
    let command = TestCommand::Rollout(SET_500M, evict_policy("1"));
    let result = run_with_change(&ann, command, awaits_replacement, outage).await;
    let expected = ["100m", "100m", "500m"].map(str::to_owned).to_vec();
    assert_eq!(final_state(&harness, &result, "requests.cpu").await, (0, Vec::new(), expected));
}

#[tokio::test(start_paused = true)]
async fn an_unschedulable_scale_up_pod_does_not_block_the_run() {
    let harness = full_node(3, Some("1600m")).await;
    let ann = harness.process("ann");
    let policy = Policy { pause: Duration::from_secs(40).into(), ..evict_policy("100%") };
    let scale_up = scale(&harness.sandbox, 4);
    let result = run_with_change(&ann, TestCommand::Rollout(SET_500M, policy), is_step_at_target, scale_up).await;
    let (exit_code, denied, pods) = final_state(&harness, &result, "requests.cpu").await;
    let view = harness.sandbox.view();
    let unscheduled = web_pods(&view).into_iter().filter(|pod| pod["spec"]["nodeName"].is_null()).collect::<Vec<_>>();
    assert_eq!((unscheduled.len(), pods.iter().filter(|cpu| *cpu == "500m").count()), (1, 3), "{pods:?}");
    assert_eq!(denied, Vec::<String>::new());
    // The pod is either ignored or listed in the result.
    let is_listed = result.pods.iter().any(|pod| unscheduled[0]["metadata"]["name"] == *pod.name);
    assert_eq!(exit_code, if is_listed { PARTIALLY_DONE } else { 0 }, "{result:?}");
}

/// Runs a rollout on three pods on a full node, each with a Deferred resize from another client. Also returns how long
/// the rollout took.
async fn run_with_deferred_pods(policy: Policy) -> (RunHarness, RunResult, Duration) {
    let harness = full_node(3, None).await;
    for _ in 0..3 {
        let pod = pod_with_cpu(&harness, "100m");
        resize(&harness.sandbox, &pod, "500m").await;
    }
    let deferred = |pod: &&serde_json::Value| {
        pod["status"]["conditions"].as_array().unwrap().iter().any(|condition| condition["reason"] == "Deferred")
    };
    let all_deferred = harness
        .sandbox
        .wait_until(Duration::from_secs(5), |view| web_pods(view).iter().filter(|pod| deferred(pod)).count() == 3);
    all_deferred.await.unwrap();
    let started = Instant::now();
    let result = run_to_end(&harness.process("ann"), TestCommand::Rollout(SET_500M, policy)).await;
    (harness, result, started.elapsed())
}

#[tokio::test(start_paused = true)]
async fn already_deferred_pods_are_awaited() {
    let (harness, result, took) = run_with_deferred_pods(policy("100%")).await;
    let (exit_code, denied, pods) = final_state(&harness, &result, "requests.cpu").await;
    assert!(matches!(exit_code, ROLLED_BACK | ROLLBACK_INCOMPLETE), "{result:?}");
    assert!(took >= Duration::from_secs(20), "ended after {took:?}, before --deferred-timeout");
    assert!(denied.len() == 1 && denied[0].contains("Deferred"), "{denied:?}");
    assert_eq!(result.pods.len(), 3, "{result:?}");
    assert_eq!(pods, vec!["100m".to_owned(); 3], "the pending resize is cancelled");
}

#[tokio::test(start_paused = true)]
async fn already_deferred_pods_are_listed_when_skipped() {
    let (harness, result, took) =
        run_with_deferred_pods(Policy { on_deferred: OnDeferred::Skip, ..policy("100%") }).await;
    assert!(took >= Duration::from_secs(20), "ended after {took:?}, before --deferred-timeout");
    let (exit_code, _, pods) = final_state(&harness, &result, "requests.cpu").await;
    assert_eq!(pods, vec!["100m".to_owned(); 3], "the pending resize is cancelled");
    assert_ne!(exit_code, 0, "{result:?}");
    assert_eq!(result.pods.iter().filter(|pod| pod.state == PodState::Skipped).count(), 3, "{result:?}");
}

/// The first pod is evicted, and a PDB then blocks the second.
#[tokio::test(start_paused = true)]
async fn an_eviction_blocked_by_a_pdb_times_out() {
    let harness = full_node(2, Some("2")).await;
    harness.sandbox.behave(NAMESPACE, "web", |pod| pod.stop_delay = Duration::from_secs(8));
    let sandbox = harness.sandbox.clone();
    let create_budget = tokio::spawn(async move {
        let has_terminating_pod = |view: &kapr::sandbox::ClusterSnapshot| {
            view.list("pods", NAMESPACE).iter().any(|pod| !pod["metadata"]["deletionTimestamp"].is_null())
        };
        sandbox.wait_until(Duration::from_mins(5), has_terminating_pod).await.expect("a pod is evicted");
        let budget = "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web, namespace: shop}, \
                      spec: {minAvailable: 2, selector: {matchLabels: {app: web}}}}";
        sandbox.apply_yaml(budget).await.unwrap();
    });
    let policy = Policy { deferred_timeout: Duration::from_secs(40), ..evict_policy("100%") };
    let started = Instant::now();
    let result = run_to_end(&harness.process("ann"), TestCommand::Rollout(SET_500M, policy)).await;
    create_budget.await.unwrap();
    let took = started.elapsed();
    let (exit_code, denied, pods) = final_state(&harness, &result, "requests.cpu").await;
    let expected = ["100m", "500m"].map(str::to_owned).to_vec();
    assert_eq!((exit_code, denied.len(), pods), (ROLLED_BACK, 1, expected), "{result:?}");
    assert!(took < Duration::from_mins(3), "{took:?}");
}
