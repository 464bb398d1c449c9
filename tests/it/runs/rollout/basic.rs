//! Basic rollouts: steps, failed resizes, signals, resume, rollback, abort and denied revisions.

use std::time::Duration;

use kapr::core::record::run::cause::Cause;
use kapr::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use kapr::core::record::run::pod_state::PodState;
use kapr::core::record::run::policy::Policy;
use kapr::sandbox::{NodeConfig, SandboxConfig, Version};

use crate::runs::harness::{NAMESPACE, RunHarness, TestCommand, WEB, policy};

#[tokio::test(start_paused = true)]
async fn eleven_pods_are_validated_in_steps_of_2_3_and_11() {
    let harness = RunHarness::with_eleven_pods().await;
    let process = harness.process("ann");
    let result = process.execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert_eq!(result.exit_code(), 0);
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());
    assert!(harness.lease_is_free());
    let passed = process
        .events_json()
        .into_iter()
        .filter(|event| event["kind"] == "StepPassed")
        .map(|event| event["pods"].clone());
    assert_eq!(passed.collect::<Vec<_>>(), [2, 3, 11]);
    let new_pod_values = &result.new_pod_values["app"];
    assert_eq!(new_pod_values.to_string(), "requests.cpu=100m");
}

#[tokio::test(start_paused = true)]
async fn one_patch_per_pod_and_few_record_writes() {
    let harness = RunHarness::with_eleven_pods().await;
    harness.sandbox.clear_requests();
    let _ = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    let requests = harness.sandbox.requests();
    let resizes = requests.iter().filter(|r| r.method == "PATCH" && r.path.ends_with("/resize")).count();
    assert_eq!(resizes, 11);
    let record_writes = requests.iter().filter(|r| r.is_write() && r.path.contains("/configmaps")).count();
    // One write to start, and three per step. Passing the last step and ending the run share a write.
    assert!(record_writes <= 1 + 3 * 3, "{record_writes} writes of the record");
}

/// No node has 200 cores.
#[tokio::test(start_paused = true)]
async fn infeasible_has_the_same_outcome_on_1_34_and_1_37() {
    for version in [Version::V1_37, Version::V1_34] {
        let config = SandboxConfig { version, ..SandboxConfig::default() };
        let harness = RunHarness::start(config, WEB, 11).await;
        let result =
            harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=200", policy())).await.unwrap();
        let Conclusion::Ended(RunOutcome::RolledBack { cause: Cause::Infeasible { message, .. } }) = &result.conclusion
        else {
            panic!("{version:?}: {:?}", result.conclusion);
        };
        assert!(message.contains("cpu"), "{message}");
        assert_eq!(result.exit_code(), 3);
        assert!(harness.all_have("100m"), "{:?}", harness.cpus());
        let rerun = harness.process("bob").execute(TestCommand::Rollout("app=requests.cpu=200", policy())).await;
        assert!(
            matches!(rerun, Err(kapr::engine::RunError::Declined(_, reason)) if format!("{reason:?}").contains("Infeasible"))
        );
    }
}

fn small_node() -> SandboxConfig {
    SandboxConfig { nodes: vec![NodeConfig::new("small", "1500m", "8Gi")], ..SandboxConfig::default() }
}

#[tokio::test(start_paused = true)]
async fn a_deferred_resize_continues_when_capacity_is_freed() {
    let harness = RunHarness::start(small_node(), WEB, 11).await;
    let process = harness.process("ann");
    let sandbox = harness.sandbox.clone();
    let free_capacity = tokio::spawn(async move {
        // The node cannot fit every resized pod until the other workload is deleted.
        let deferred = sandbox.wait_until(Duration::from_mins(10), |view| {
            view.list("pods", NAMESPACE).iter().any(|pod| pod["status"]["conditions"].to_string().contains("Deferred"))
        });
        deferred.await.expect("a pod is deferred");
        sandbox
            .request(
                "DELETE",
                "/apis/apps/v1/namespaces/shop/deployments/other",
                "application/json",
                bytes::Bytes::default(),
            )
            .await
            .unwrap();
    });
    harness
        .sandbox
        .apply_yaml(
            &WEB.replace("name: web,", "name: other,")
                .replace("app: web", "app: other")
                .replace("replicas: 11", "replicas: 3"),
        )
        .await
        .unwrap();
    let slow = Policy { deferred_timeout: Duration::from_hours(1), ..policy() };
    let result = process.execute(TestCommand::Rollout("app=requests.cpu=130m", slow)).await.unwrap();
    free_capacity.await.unwrap();
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    let waits = process
        .events_json()
        .into_iter()
        .filter(|event| event["kind"] == "Waiting" && event["on"]["reason"] == "Deferred");
    let messages = waits.map(|wait| wait["on"]["message"].to_string()).collect::<Vec<_>>();
    assert!(messages.iter().any(|message| message.contains("enough resource")), "{messages:?}");
}

#[tokio::test(start_paused = true)]
async fn deferred_for_too_long_is_rolled_back_and_denied() {
    let harness = RunHarness::start(small_node(), WEB, 11).await;
    let result = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=500m", policy())).await.unwrap();
    assert!(
        matches!(&result.conclusion, Conclusion::Ended(RunOutcome::RolledBack { cause: Cause::DeferredTooLong { waited, .. } })
            if *waited >= policy().deferred_timeout),
        "{:?}",
        result.conclusion
    );
    assert!(harness.all_have("100m"), "{:?}", harness.cpus());
    assert_eq!(harness.record().await.compacted.denied.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_memory_limit_below_usage_fails_and_is_rolled_back() {
    let harness = RunHarness::with_eleven_pods().await;
    harness.sandbox.behave(NAMESPACE, "web", |behavior| behavior.memory_usage = 100 << 20);
    let process = harness.process("ann");
    let result = process.execute(TestCommand::Rollout("app=limits.memory=80Mi", policy())).await.unwrap();
    let Conclusion::Ended(RunOutcome::RolledBack { cause: Cause::ResizeFailed { message, .. } }) = &result.conclusion
    else {
        panic!("{:?}", result.conclusion);
    };
    assert!(message.contains("below current usage"), "{message}");
    let view = harness.sandbox.view();
    for pod in view.list("pods", NAMESPACE) {
        assert_eq!(pod["spec"]["containers"][0]["resources"]["limits"]["memory"], "128Mi");
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_after_the_resize_fails_the_step() {
    let harness = RunHarness::with_eleven_pods().await;
    harness.sandbox.behave(NAMESPACE, "web", |behavior| behavior.crash_after_resize = Some(Duration::from_secs(3)));
    let result = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    assert!(
        matches!(&result.conclusion, Conclusion::Ended(RunOutcome::RolledBack { cause: Cause::Unhealthy { .. } })),
        "{:?}",
        result.conclusion
    );
    assert!(harness.all_have("100m"), "{:?}", harness.cpus());
}

#[tokio::test(start_paused = true)]
async fn pods_with_a_restarting_resize_policy_restart_once_and_one_at_a_time() {
    let restarting = WEB.replace(
        "image: kapr.test/busybox:1",
        "image: kapr.test/busybox:1\n        resizePolicy: [{resourceName: cpu, restartPolicy: RestartContainer}]",
    );
    let harness = RunHarness::start(SandboxConfig::default(), &restarting, 11).await;
    let sandbox = harness.sandbox.clone();
    let disruption_detector = tokio::spawn(async move {
        let two_unavailable =
            sandbox.wait_until(Duration::from_hours(1), |view| view.ready_pods(NAMESPACE, "web") < 10);
        two_unavailable.await.is_ok()
    });
    let result = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert!(!disruption_detector.is_finished(), "two pods were unavailable at the same time");
    disruption_detector.abort();
    for pod in harness.sandbox.view().list("pods", NAMESPACE) {
        assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_is_not_ready_in_time_fails_the_step() {
    let harness = RunHarness::with_eleven_pods().await;
    harness.sandbox.behave(NAMESPACE, "web", |behavior| behavior.unready_after_resize = true);
    let result = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    assert!(
        matches!(&result.conclusion, Conclusion::Ended(RunOutcome::RolledBack { cause: Cause::NotReady { .. } })),
        "{:?}",
        result.conclusion
    );
    assert!(harness.all_have("100m"), "{:?}", harness.cpus());
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_kubelet_times_out_and_the_rollback_is_incomplete() {
    let harness = RunHarness::with_eleven_pods().await;
    harness.sandbox.behave(NAMESPACE, "web", |behavior| behavior.ignores_updates = true);
    let result = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    assert!(
        matches!(
            &result.conclusion,
            Conclusion::Ended(RunOutcome::RollbackIncomplete { cause: Cause::ResizeTimeout { .. } })
        ),
        "{:?}",
        result.conclusion
    );
    assert_eq!(result.exit_code(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_signal_stops_and_resume_finishes() {
    let harness = RunHarness::with_eleven_pods().await;
    let first = harness.process("ann");
    let shutdown = first.shutdown.clone();
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(10)).await;
        shutdown.request(StopReason::Interrupted { signal: 2 });
    });
    let stopped = first.execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    assert_eq!(stopped.conclusion, Conclusion::Stopped(StopReason::Interrupted { signal: 2 }));
    assert_eq!(stopped.exit_code(), 130);
    assert!(harness.lease_is_free());
    let record = harness.record().await;
    assert_eq!(record.active().unwrap().stopped, Some(StopReason::Interrupted { signal: 2 }));
    let result = harness.process("bob").execute(TestCommand::Resume).await.unwrap();
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert!(harness.all_have("150m"));
}

#[tokio::test(start_paused = true)]
async fn rollback_after_validation_restores_and_does_not_deny() {
    let harness = RunHarness::with_eleven_pods().await;
    let _ = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    let result = harness.process("ann").execute(TestCommand::RollBack).await.unwrap();
    assert!(matches!(result.conclusion, Conclusion::Ended(RunOutcome::RolledBack { cause: Cause::Requested { .. } })));
    assert_eq!(result.exit_code(), 0);
    assert!(harness.all_have("100m"));
    assert!(harness.record().await.compacted.denied.is_empty());
}

#[tokio::test(start_paused = true)]
async fn abort_leaves_the_pods_as_they_are() {
    let harness = RunHarness::with_eleven_pods().await;
    let first = harness.process("ann");
    let shutdown = first.shutdown.clone();
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(4)).await;
        shutdown.request(StopReason::Interrupted { signal: 15 });
    });
    let _ = first.execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    let before = harness.cpus();
    let result = harness.process("ann").execute(TestCommand::Abort).await.unwrap();
    assert!(matches!(result.conclusion, Conclusion::Ended(RunOutcome::Aborted { .. })));
    assert_eq!(harness.cpus(), before);
    assert!(harness.record().await.active().is_none());
}

/// An abort does not fail Deferred pods, and can be rolled back.
#[tokio::test(start_paused = true)]
async fn an_abort_skips_deferred_pods() {
    let harness = RunHarness::start(small_node(), WEB, 11).await;
    let first = harness.process("ann");
    let shutdown = first.shutdown.clone();
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(9)).await;
        shutdown.request(StopReason::Interrupted { signal: 15 });
    });
    let single_step = Policy { steps: "100%".parse().unwrap(), ..policy() };
    let _ = first.execute(TestCommand::Rollout("app=requests.cpu=500m", single_step)).await.unwrap();
    let aborted = harness.process("ann").execute(TestCommand::Abort).await.unwrap();
    let states = aborted.pods.iter().map(|pod| pod.state).collect::<std::collections::BTreeSet<_>>();
    assert_eq!(states, [PodState::Applied, PodState::Skipped].into());
    assert_eq!(aborted.next.last().unwrap().to_data(), "kubectl kapr rollback deployment/web -n shop");
    let _ = harness.process("ann").execute(TestCommand::RollBack).await.unwrap();
    assert!(harness.all_have("100m"), "{:?}", harness.cpus());
}

#[tokio::test(start_paused = true)]
async fn a_rollback_lists_restored_values_that_differ_from_the_template() {
    let harness = RunHarness::with_eleven_pods().await;
    for values in ["app=requests.cpu=150m", "app=requests.cpu=170m"] {
        let _ = harness.process("ann").execute(TestCommand::Rollout(values, policy())).await.unwrap();
    }
    let process = harness.process("ann");
    let rollback = process.execute(TestCommand::RollBack).await.unwrap();
    assert_eq!(process.events_json()[0]["undoes"], true);
    let (_, _, summary) = kapr::render::rollout::wording::outcome(&rollback);
    let expected = "rolled back: every pod is back at its old values (app: requests.cpu 150m, as run 1 left it)";
    assert_eq!(summary, expected);
    let takes_back_run_1 = rollback.next.iter().any(|next| next.to_data().contains("requests.cpu=100m"));
    assert!(!takes_back_run_1, "its values stand: {:?}", rollback.next);
}

#[tokio::test(start_paused = true)]
async fn a_rollback_counts_the_pods_that_are_not_back_at_the_template() {
    let harness = RunHarness::with_eleven_pods().await;
    let half = Policy { steps: "50%".parse().unwrap(), ..policy() };
    let _ = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", half)).await.unwrap();
    let _ = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=170m", policy())).await.unwrap();
    let rollback = harness.process("ann").execute(TestCommand::RollBack).await.unwrap();
    let (_, _, summary) = kapr::render::rollout::wording::outcome(&rollback);
    let expected = "every pod is back at its old values (app: requests.cpu 150m on 6 pods, as run 1 left it)";
    assert!(summary.ends_with(expected), "{summary}");
}

#[tokio::test(start_paused = true)]
async fn a_run_resumed_in_a_pause_keeps_its_ready_pods() {
    let harness = RunHarness::with_eleven_pods().await;
    let first = harness.process("ann");
    let shutdown = first.shutdown.clone();
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(20)).await;
        shutdown.request(StopReason::Interrupted { signal: 2 });
    });
    let policy = Policy { pause: Duration::from_mins(1).into(), min_ready: Duration::from_secs(10), ..policy() };
    let _ = first.execute(TestCommand::Rollout("app=requests.cpu=150m", policy)).await.unwrap();
    let second = harness.process("ann");
    assert_eq!(second.execute(TestCommand::Resume).await.unwrap().exit_code(), 0);
    let events = second.events_json();
    assert_eq!(events[0]["begun"], serde_json::json!([{"pods": 2, "passed": false}]));
    let states = events.iter().filter(|event| event["kind"] == "Pod").map(|event| event["state"].clone());
    assert_eq!(states.take(2).collect::<Vec<_>>(), ["Ready", "Ready"], "unchanged pods stay Ready");
}
