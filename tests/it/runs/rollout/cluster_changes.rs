//! Cluster changes during a run. Each has a defined outcome.
//!
//! | event | what the run does | exit code |
//! |---|---|---|
//! | a pod is deleted, or the workload is scaled or restarted | selects other pods for the free slots | 0 |
//! | the workload has no pods | waits up to `--resize-timeout` for new ones | 0 or 3 |
//! | pods become unready during a pause | waits until they are ready or time out | 0 or 3 |
//! | another client changes a selected pod's resources | names it, and leaves that pod alone | 8 |
//! | the record is deleted | recreates it from memory, retrying until a signal, `--timeout` or a takeover; stops if another has replaced it | 0 or 6 |
//! | the API server or etcd is unreachable | reports it within 5 s, and continues afterwards | 0 |
//! | a kubelet stops | waits; after the timeout, reports its pods as `NotRestored` | 0 or 4 |
//! | the credentials expire | reloads them; stops if they are rejected again | 0 or 7 |
//! | a permission is revoked, or admission rejects the record or lease | stops, and can be resumed | 7 |
//! | the response to a patch is lost | reads the pod before retrying; a rollback waits a minute, until that patch can no longer apply | 0 |
//! | a record write gets no response | retries it; a signal or `--timeout` ends the retries after 3 s, and the run can be resumed | 0 |
//! | the process is suspended for more than 5 s | relists the pods first; stops if another process has taken over | 0 or 6 |

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kapr::core::record::run::cause::Cause;
use kapr::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use kapr::core::record::run::pod_state::PodState;
use kapr::core::record::run::policy::Policy;
use kapr::core::rollout::control::ControlError;
use kapr::core::rollout::event::Event;
use kapr::core::rollout::intent::Declined;
use kapr::core::rollout::wait_reason::WaitReason;
use kapr::engine::RunError;
use kapr::sandbox::{Fault, LoggedRequest, Phase, SandboxConfig, StatusError};
use serde_json::{Value, json};

use crate::runs::harness::{NAMESPACE, RunHarness, TestCommand, policy};

const MERGE: &str = "application/merge-patch+json";

/// Sends one request after this many seconds. A null `body` is sent as an empty one.
fn request_after(harness: &RunHarness, seconds: u64, method: &'static str, path: String, body: Value) {
    let sandbox = harness.sandbox.clone();
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let body = if body.is_null() { Bytes::new() } else { Bytes::from(body.to_string()) };
        sandbox.request(method, &path, MERGE, body).await.unwrap();
    });
}

fn deployment_path() -> String {
    "/apis/apps/v1/namespaces/shop/deployments/web".to_owned()
}

async fn rollout(harness: &RunHarness) -> kapr::core::rollout::run_result::RunResult {
    harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_deleted_selected_pod_gets_a_substitute() {
    let harness = RunHarness::with_eleven_pods().await;
    let sandbox = harness.sandbox.clone();
    tokio::spawn(async move {
        let view = sandbox.wait_until(Duration::from_mins(1), |view| resized_pod(view).is_some()).await.unwrap();
        let path = format!("/api/v1/namespaces/shop/pods/{}", resized_pod(&view).unwrap());
        sandbox.request("DELETE", &path, MERGE, Bytes::new()).await.unwrap();
    });
    let result = rollout(&harness).await;
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert_eq!(result.pods.iter().filter(|pod| pod.state == PodState::Gone).count(), 1);
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());
}

/// The name of a pod at the new values.
fn resized_pod(view: &kapr::sandbox::ClusterSnapshot) -> Option<String> {
    let pods = view.list("pods", NAMESPACE);
    let pod = pods.into_iter().find(|pod| {
        pod["status"]["containerStatuses"][0]["resources"]["requests"]["cpu"] == "150m"
            && pod["metadata"]["deletionTimestamp"].is_null()
    })?;
    pod["metadata"]["name"].as_str().map(str::to_owned)
}

#[tokio::test(start_paused = true)]
async fn scaled_up_pods_are_selected_by_later_steps() {
    let harness = RunHarness::with_eleven_pods().await;
    request_after(&harness, 4, "PATCH", deployment_path(), json!({"spec": {"replicas": 20}}));
    let result = rollout(&harness).await;
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert_eq!(harness.cpus().len(), 20);
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());
}

#[tokio::test(start_paused = true)]
async fn scaled_down_pods_are_not_waited_for() {
    let harness = RunHarness::with_eleven_pods().await;
    request_after(&harness, 4, "PATCH", deployment_path(), json!({"spec": {"replicas": 3}}));
    let result = rollout(&harness).await;
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert_eq!(harness.cpus().len(), 3);
    assert!(harness.all_have("150m"));
}

#[tokio::test(start_paused = true)]
async fn a_scale_to_zero_during_a_pause_is_reported_as_a_wait() {
    let manifest = crate::runs::harness::WEB.replace("replicas: 11", "replicas: 1");
    let harness = RunHarness::start(SandboxConfig::default(), &manifest, 1).await;
    let process = harness.process("ann");
    request_after(&harness, 10, "PATCH", deployment_path(), json!({"spec": {"replicas": 0}}));
    request_after(&harness, 40, "PATCH", deployment_path(), json!({"spec": {"replicas": 3}}));
    let long_pause = Policy { pause: Duration::from_secs(20).into(), ..policy() };
    let result = process.execute(TestCommand::Rollout("app=requests.cpu=150m", long_pause)).await.unwrap();
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert!(harness.all_have("150m") && harness.cpus().len() == 3, "{:?}", harness.cpus());
    // Reported once, while the workload has no pods.
    let events = process.events.lock().unwrap();
    let waits = events.iter().enumerate().filter_map(|(index, (_, event))| match event {
        Event::Waiting { on: Some(on) } if on.reason == WaitReason::NoPods => Some(index),
        _ => None,
    });
    let last_start = events.iter().rposition(|(_, event)| matches!(event, Event::StepStarted { step: 0, .. })).unwrap();
    let waits = waits.collect::<Vec<_>>();
    assert!(waits.len() == 1 && waits[0] < last_start, "NoPods at indexes {waits:?}, StepStarted at {last_start}");
}

#[tokio::test(start_paused = true)]
async fn pods_from_a_rollout_restart_are_resized() {
    let harness = RunHarness::with_eleven_pods().await;
    let restart = json!({"spec": {"template": {"metadata": {"annotations": {"restartedAt": "now"}}}}});
    request_after(&harness, 4, "PATCH", deployment_path(), restart);
    let result = rollout(&harness).await;
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert_eq!(harness.cpus().len(), 11);
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_another_client_resizes_is_left_alone() {
    let harness = RunHarness::with_eleven_pods().await;
    let sandbox = harness.sandbox.clone();
    tokio::spawn(async move {
        let view = sandbox.wait_until(Duration::from_mins(1), |view| resized_pod(view).is_some()).await.unwrap();
        let path = format!("/api/v1/namespaces/shop/pods/{}/resize?fieldManager=tuner", resized_pod(&view).unwrap());
        let patch = json!({"spec": {"containers": [{"name": "app", "resources": {"requests": {"cpu": "777m"}}}]}});
        let strategic = "application/strategic-merge-patch+json";
        sandbox.request("PATCH", &path, strategic, patch.to_string().into()).await.unwrap();
    });
    let result = rollout(&harness).await;
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert_eq!(result.exit_code(), 8);
    assert_eq!(result.pods.iter().filter(|pod| pod.state == PodState::Foreign).count(), 1);
    let edited = result.pods.iter().find(|pod| pod.state == PodState::Foreign).unwrap();
    assert_eq!(edited.message, "field manager \"tuner\" set container app requests.cpu to 777m");
    let foreign = harness.cpus().into_iter().filter(|(desired, actual)| desired == "777m" && actual == "777m").count();
    assert_eq!(foreign, 1, "{:?}", harness.cpus());
    // A rollback also skips the pod that the other client resized.
    let rollback = harness.process("ann").execute(TestCommand::RollBack).await.unwrap();
    assert_eq!(rollback.exit_code(), 8);
    assert_eq!(harness.cpus().iter().filter(|(desired, _)| desired == "777m").count(), 1);
    assert_eq!(harness.cpus().iter().filter(|(desired, _)| desired == "100m").count(), 10);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_workload_ends_the_run_without_a_denial() {
    let harness = RunHarness::with_eleven_pods().await;
    request_after(&harness, 4, "DELETE", deployment_path(), Value::Null);
    let result = rollout(&harness).await;
    let Conclusion::Ended(RunOutcome::RolledBack { cause }) = &result.conclusion else {
        panic!("{:?}", result.conclusion)
    };
    assert!(matches!(cause, Cause::WorkloadGone { .. }), "{cause:?}");
    assert!(!cause.denies_revision());
}

#[tokio::test(start_paused = true)]
async fn a_namespace_that_is_deleted_ends_the_run_without_a_denial() {
    let harness = RunHarness::with_eleven_pods().await;
    request_after(&harness, 4, "DELETE", "/api/v1/namespaces/shop".to_owned(), Value::Null);
    let result = rollout(&harness).await;
    let Conclusion::Ended(RunOutcome::RolledBack { cause }) = &result.conclusion else {
        panic!("{:?}", result.conclusion)
    };
    assert!(matches!(cause, Cause::WorkloadGone { .. }), "{cause:?}");
    assert!(!cause.denies_revision());
    assert_eq!(result.exit_code(), 3);
}

#[tokio::test(start_paused = true)]
async fn replacements_of_drained_pods_are_resized() {
    let harness = RunHarness::with_eleven_pods().await;
    let sandbox = harness.sandbox.clone();
    tokio::spawn(async move {
        let view = sandbox.wait_until(Duration::from_mins(1), |view| resized_pod(view).is_some()).await.unwrap();
        for pod in view.list("pods", NAMESPACE) {
            let name = pod["metadata"]["name"].as_str().unwrap();
            let body = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
            let path = format!("/api/v1/namespaces/shop/pods/{name}/eviction");
            sandbox.request("POST", &path, "application/json", body.to_string().into()).await.unwrap();
        }
    });
    let result = rollout(&harness).await;
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert_eq!(harness.cpus().len(), 11);
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());
}

#[tokio::test(start_paused = true)]
async fn a_deleted_record_is_recreated_and_the_run_continues() {
    for seconds in 1..12 {
        let harness = RunHarness::with_eleven_pods().await;
        let path = "/api/v1/namespaces/shop/configmaps/kapr-deployment-web".to_owned();
        request_after(&harness, seconds, "DELETE", path, Value::Null);
        let ann = harness.process("ann");
        let result = ann.execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
        assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence), "after {seconds} s");
        assert!(ann.events_json().iter().any(|event| event.to_string().contains("has been recreated")), "{seconds} s");
        assert!(harness.all_have("150m"), "after {seconds} s: {:?}", harness.cpus());
        let run = harness.record().await.run.unwrap();
        assert!(run.is_ended() && run.pods.len() == 11, "after {seconds} s: {run:?}");
        // The rewritten record still has the original baselines.
        harness.process("bob").execute(TestCommand::RollBack).await.unwrap();
        assert!(harness.all_have("100m"), "after {seconds} s: {:?}", harness.cpus());
    }
}

/// Deletes the record after 3 s, and fails every attempt to create it for the next five minutes.
fn delete_record_and_fail_creates(harness: &RunHarness) {
    let path = "/api/v1/namespaces/shop/configmaps/kapr-deployment-web".to_owned();
    request_after(harness, 3, "DELETE", path, Value::Null);
    let started = tokio::time::Instant::now();
    harness.sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
        let is_create = phase == Phase::Before && request.method == "POST" && request.path.ends_with("/configmaps");
        if is_create && (3..300).contains(&started.elapsed().as_secs()) {
            Fault::Error(StatusError::new(500, "InternalError", "etcdserver: request timed out"))
        } else {
            Fault::None
        }
    })));
}

#[tokio::test(start_paused = true)]
async fn a_signal_ends_the_attempts_to_recreate_the_record() {
    let harness = RunHarness::with_eleven_pods().await;
    delete_record_and_fail_creates(&harness);
    let ann = harness.process("ann");
    let interrupt = async {
        tokio::time::sleep(Duration::from_secs(20)).await;
        ann.shutdown.request(StopReason::Interrupted { signal: 2 });
    };
    let run = ann.execute(TestCommand::Rollout("app=requests.cpu=150m", policy()));
    let (result, ()) = tokio::join!(tokio::time::timeout(Duration::from_secs(30), run), interrupt);
    let conclusion = result.expect("the process stops").unwrap().conclusion;
    assert_eq!(conclusion, Conclusion::Stopped(StopReason::Interrupted { signal: 2 }));
    assert!(ann.events_json().iter().any(|event| event.to_string().contains("may not have been recreated")));
    assert!(harness.lease_is_free());
}

#[tokio::test(start_paused = true)]
async fn the_lease_is_renewed_until_the_record_can_be_recreated() {
    let harness = RunHarness::with_eleven_pods().await;
    delete_record_and_fail_creates(&harness);
    let ann = harness.process("ann");
    let result = ann.execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert!(
        ann.events_json().iter().any(|event| event["kind"] == "Waiting" && event.to_string().contains("etcdserver"))
    );
    let is_renewal = |request: &LoggedRequest| request.method == "PATCH" && request.path.contains("/leases/kapr-");
    let renewals = harness.sandbox.requests().into_iter().filter(is_renewal).count();
    assert!(renewals >= 15, "{renewals} renewals in five minutes");
    harness.process("bob").execute(TestCommand::RollBack).await.unwrap();
    assert!(harness.all_have("100m"), "{:?}", harness.cpus());
}

#[tokio::test(start_paused = true)]
async fn a_run_stops_if_its_record_is_deleted_and_its_workload_is_unreadable() {
    let harness = RunHarness::with_eleven_pods().await;
    let path = "/api/v1/namespaces/shop/configmaps/kapr-deployment-web".to_owned();
    request_after(&harness, 3, "DELETE", path, Value::Null);
    let started = tokio::time::Instant::now();
    harness.sandbox.intercept(Some(Arc::new(move |_, request: &LoggedRequest| {
        if request.path.ends_with("/deployments/web") && (3..120).contains(&started.elapsed().as_secs()) {
            Fault::Error(StatusError::new(500, "InternalError", "etcdserver: request timed out"))
        } else {
            Fault::None
        }
    })));
    let result = rollout(&harness).await;
    let Conclusion::Stopped(StopReason::Refused { message }) = &result.conclusion else { panic!("{result:?}") };
    assert!(message.contains("cannot be recreated"), "{message}");
    assert!(!harness.all_have("150m"), "{:?}", harness.cpus());
}

#[tokio::test(start_paused = true)]
async fn a_full_quota_rolls_back_without_a_denial() {
    let harness = RunHarness::with_eleven_pods().await;
    let quota = "{apiVersion: v1, kind: ResourceQuota, metadata: {name: most, namespace: shop}, \
                 spec: {hard: {requests.cpu: 1250m}}}";
    harness.sandbox.apply_yaml(quota).await.unwrap();
    let result = rollout(&harness).await;
    let Conclusion::Ended(RunOutcome::RolledBack { cause }) = &result.conclusion else {
        panic!("{:?}", result.conclusion)
    };
    assert!(matches!(cause, Cause::NamespaceLimit { message, .. } if message.contains("exceeded quota")), "{cause:?}");
    assert_eq!(result.exit_code(), 3);
    assert!(harness.record().await.compacted.denied.is_empty());
    assert!(harness.all_have("100m"), "{:?}", harness.cpus());
}

#[tokio::test(start_paused = true)]
async fn aborting_an_ended_run_is_refused() {
    let harness = RunHarness::with_eleven_pods().await;
    rollout(&harness).await;
    let failed = harness.process("bob").execute(TestCommand::Abort).await.unwrap_err();
    assert!(
        matches!(&failed, RunError::Declined(_, Declined::Control(_, ControlError::Ended { run: 1 }))),
        "{failed:?}"
    );
    assert!(harness.lease_is_free());
}

#[tokio::test(start_paused = true)]
async fn a_recreated_workload_ends_the_run() {
    let harness = RunHarness::with_eleven_pods().await;
    let sandbox = harness.sandbox.clone();
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(4)).await;
        sandbox.request("DELETE", &deployment_path(), MERGE, Bytes::new()).await.unwrap();
        sandbox.apply_yaml(crate::runs::harness::WEB).await.unwrap();
    });
    let result = rollout(&harness).await;
    assert!(
        matches!(&result.conclusion, Conclusion::Ended(RunOutcome::RolledBack { cause: Cause::WorkloadGone { .. } })),
        "{result:?}"
    );
    harness.sandbox.wait_until(Duration::from_mins(1), |view| view.ready_pods(NAMESPACE, "web") == 11).await.unwrap();
    assert!(harness.all_have("100m"), "{:?}", harness.cpus());
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: repeats a run for each suspension"]
async fn a_suspended_process_fails_no_pod() {
    // Suspends the process, by not polling its future, at every 100 ms between 3 s and 7 s.
    for tenths in 30..70 {
        let harness = RunHarness::with_eleven_pods().await;
        // Delay responses, so that the first reconcile after the suspension sees a stale cache.
        harness.sandbox.intercept(Some(Arc::new(|_, _| Fault::Delay(Duration::from_millis(150)))));
        let process = harness.process("ann");
        let mut run = Box::pin(process.execute(TestCommand::Rollout("app=requests.cpu=150m", policy())));
        let suspended_at = Duration::from_millis(100 * tenths);
        assert!(
            tokio::time::timeout(suspended_at, &mut run).await.is_err(),
            "must still be running after {suspended_at:?}"
        );
        // Longer than --resize-timeout. No other process takes over.
        tokio::time::sleep(Duration::from_mins(3)).await;
        let result = run.await.unwrap();
        assert_eq!(
            result.conclusion,
            Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence),
            "stopped at {suspended_at:?}"
        );
        assert!(harness.all_have("150m"), "{:?}", harness.cpus());
    }
}

/// The pods need 200Mi to start. Before Kubernetes 1.37, the pod-level cgroup may keep the old limit, so a failure does
/// not deny the revision. `expected` is the exit code, the number of ready pods and the number of denied revisions.
/// The harness records no containers as already restarting, like versions up to 0.5.0.
#[rstest::rstest]
#[case::recovered(37, "256Mi", (0, 11, 0))]
#[case::still_too_low(37, "160Mi", (3, 0, 1))]
#[case::stale_pod_cgroup(34, "256Mi", (3, 0, 0))]
#[tokio::test(start_paused = true)]
async fn raising_the_memory_limit_of_crash_looping_pods(
    #[case] minor: u32,
    #[case] limit: &str,
    #[case] expected: (u8, usize, usize),
) {
    let mut config = SandboxConfig::default();
    config.version.minor = minor;
    let manifest = crate::runs::harness::WEB
        .replace("{labels:", "{annotations: {sandbox.kapr.dev/startup-memory: 200Mi}, labels:");
    let harness = RunHarness::start(config, &manifest, 0).await;
    let looping = harness.sandbox.wait_until(Duration::from_mins(1), |view| {
        view.list("pods", NAMESPACE).iter().filter(|pod| pod.to_string().contains("CrashLoopBackOff")).count() == 11
    });
    looping.await.unwrap();
    let adopting = Policy { persist: kapr::core::record::persist::Persist::Adopt, ..policy() };
    let result = harness
        .process("ann")
        .execute(TestCommand::Rollout(&format!("app=limits.memory={limit}"), adopting))
        .await
        .unwrap();
    let ready = harness.sandbox.view().ready_pods(NAMESPACE, "web");
    let denied = harness.record().await.compacted.denied.len();
    assert_eq!((result.exit_code(), ready, denied), expected, "{:?}", result.conclusion);
}
