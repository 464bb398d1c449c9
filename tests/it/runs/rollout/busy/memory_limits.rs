//! Memory limits: resizes that restart pods, their PDBs, and applications that use the added memory.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kapr::core::record::run::pod_state::PodState;
use kapr::core::record::run::policy::Policy;
use kapr::core::rollout::event::Event;
use kapr::sandbox::{Behavior, SandboxConfig};
use serde_json::Value;

use super::{
    ROLLBACK_INCOMPLETE, ROLLED_BACK, all_resized, final_state, pod_values, pod_with_cpu, policy, resize,
    run_and_interrupt, run_to_end, web_pods,
};
use crate::runs::eviction::track_min_ready_pods;
use crate::runs::harness::{NAMESPACE, RunHarness, TestCommand, WEB};

const BUDGET: &str = "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web, namespace: shop}, \
                      spec: {maxUnavailable: 1, selector: {matchLabels: {app: web}}}}";

/// Pods that restart when their memory changes.
async fn restarting_pods(replicas: usize, behavior: Behavior) -> RunHarness {
    let image = "image: kapr.test/busybox:1";
    let resize_policy = "resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]";
    let manifest = WEB
        .replace("replicas: 11", &format!("replicas: {replicas}"))
        .replace(image, &format!("{image}\n        {resize_policy}"));
    RunHarness::start(SandboxConfig { behavior, ..SandboxConfig::default() }, &manifest, replicas).await
}

#[tokio::test(start_paused = true)]
async fn a_pdb_limits_concurrent_restarts() {
    let slow = Behavior {
        actuation_delay: Duration::from_secs(8),
        restart_delay: Duration::from_secs(10),
        ..Behavior::default()
    };
    let harness = restarting_pods(6, slow).await;
    harness.sandbox.apply_yaml(BUDGET).await.unwrap();
    let min_ready_pods = track_min_ready_pods(&harness);
    let policy = Policy { max_unavailable: 6, resize_timeout: Duration::from_mins(5), ..policy("100%") };
    let result = run_to_end(&harness.process("ann"), TestCommand::Rollout("app=limits.memory=100Mi", policy)).await;
    assert_eq!(min_ready_pods.load(Ordering::Relaxed), 5, "ready pods at the worst moment");
    assert_eq!(final_state(&harness, &result, "limits.memory").await, all_resized("100Mi", 6));
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_stays_unready_blocks_further_restarts() {
    let harness = restarting_pods(3, Behavior::default()).await;
    harness.sandbox.behave(NAMESPACE, "web", |pod| pod.never_ready = true);
    let min_ready_pods = track_min_ready_pods(&harness);
    let policy =
        Policy { min_ready: Duration::from_secs(30), resize_timeout: Duration::from_secs(12), ..policy("100%") };
    let result = run_to_end(&harness.process("ann"), TestCommand::Rollout("app=limits.memory=100Mi", policy)).await;
    assert_eq!(min_ready_pods.load(Ordering::Relaxed), 2, "ready pods at the worst moment");
    let (exit_code, denied, pods) = final_state(&harness, &result, "limits.memory").await;
    assert_eq!((exit_code, pods), (ROLLED_BACK, vec!["128Mi".to_owned(); 3]), "{result:?}");
    let view = harness.sandbox.view();
    let unready = web_pods(&view).into_iter().find(|pod| pod["status"]["containerStatuses"][0]["ready"] == false);
    let unready = unready.expect("a restarted pod is unready")["metadata"]["name"].as_str().unwrap();
    assert!(denied.len() == 1 && denied[0].contains(unready), "{unready} is not ready: {denied:?}");
}

/// Restarting a pod that is already unavailable is not a disruption.
#[tokio::test(start_paused = true)]
async fn the_unready_pod_that_exhausts_the_pdb_is_restored_at_once() {
    let harness = restarting_pods(4, Behavior::default()).await;
    harness.sandbox.apply_yaml(BUDGET).await.unwrap();
    harness.sandbox.behave(NAMESPACE, "web", |pod| pod.never_ready = true);
    let ann = harness.process("ann");
    let result = run_to_end(&ann, TestCommand::Rollout("app=limits.memory=100Mi", policy("1,100%"))).await;
    assert_eq!(
        (result.exit_code(), pod_values(&harness, "limits.memory")),
        (ROLLED_BACK, vec!["128Mi".to_owned(); 4]),
        "{result:?}"
    );
    let events = ann.events.lock().unwrap();
    let at = |predicate: fn(&Event) -> bool| events.iter().find(|(_, event)| predicate(event)).unwrap().0;
    let restored =
        at(|e| matches!(e, Event::Pod(pod) if pod.state == kapr::core::record::run::pod_state::PodState::Restored));
    let took = restored.duration_since(at(|e| matches!(e, Event::RollbackStarted { .. })));
    assert!(took.as_secs() < 5, "{took}");
}

/// A pod is OOM-killed at its old limit, which the run is about to raise.
#[tokio::test(start_paused = true)]
async fn an_oom_kill_before_the_patch_does_not_fail_the_run() {
    let slow = Behavior { restart_delay: Duration::from_secs(10), ..Behavior::default() };
    let harness = restarting_pods(4, slow).await;
    // Each CPU resize below schedules an OOM kill 12 s later, when the run has not yet patched every pod.
    harness.sandbox.behave(NAMESPACE, "web", |pod| pod.oom_after_resize = Some(Duration::from_secs(12)));
    for _ in 0..4 {
        let pod = pod_with_cpu(&harness, "100m");
        resize(&harness.sandbox, &pod, "101m").await;
    }
    harness.sandbox.wait_until(Duration::from_secs(5), |_| harness.all_have("101m")).await.unwrap();
    harness.sandbox.behave_normally();
    let result =
        run_to_end(&harness.process("ann"), TestCommand::Rollout("app=limits.memory=256Mi", policy("100%"))).await;
    assert_eq!(final_state(&harness, &result, "limits.memory").await, all_resized("256Mi", 4));
    // One restart for the resize, and one more for the OOM kill.
    let view = harness.sandbox.view();
    let restarts = |pod: &Value| pod["status"]["containerStatuses"][0]["restartCount"].as_u64().unwrap();
    assert!(web_pods(&view).into_iter().map(restarts).max() == Some(2), "a pod must be killed before its patch");
}

#[tokio::test(start_paused = true)]
async fn an_impossible_rollback_ends_and_lists_the_pods() {
    let harness = super::harness_with_replicas(4).await;
    let two_in_flight = Policy { max_in_flight: 2, ..policy("100%") };
    let done =
        run_to_end(&harness.process("ann"), TestCommand::Rollout("app=limits.memory=256Mi", two_in_flight)).await;
    assert_eq!(final_state(&harness, &done, "limits.memory").await, all_resized("256Mi", 4));
    // The application uses the added memory.
    harness.sandbox.behave(NAMESPACE, "web", |pod| pod.memory_usage = 200 << 20);
    harness.sandbox.clear_requests();
    let result = run_to_end(&harness.process("ann"), TestCommand::RollBack).await;
    let requests = harness.sandbox.requests();
    let tried = requests.iter().filter(|request| request.path.ends_with("/resize")).map(|request| &request.path);
    assert_eq!(tried.collect::<std::collections::BTreeSet<_>>().len(), 4, "every pod is tried");
    // The failed resizes are cancelled.
    let state = final_state(&harness, &result, "limits.memory").await;
    assert_eq!(state, (ROLLBACK_INCOMPLETE, Vec::new(), vec!["256Mi".to_owned(); 4]));
    assert_eq!(result.pods.len(), 4);
    for pod in &result.pods {
        assert!(pod.state == PodState::NotRestored && pod.message.contains("below current usage"), "{pod:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_superseded_pod_does_not_shrink_before_it_grows() {
    let harness = super::harness_with_replicas(4).await;
    run_and_interrupt(&harness, "app=limits.memory=256Mi", policy("3,100%")).await;
    // The application uses the added memory.
    harness.sandbox.behave(NAMESPACE, "web", |pod| pod.memory_usage = 200 << 20);
    let result =
        run_to_end(&harness.process("ann"), TestCommand::Rollout("app=limits.memory=512Mi", policy("1,100%"))).await;
    assert_eq!(final_state(&harness, &result, "limits.memory").await, all_resized("512Mi", 4));
}
