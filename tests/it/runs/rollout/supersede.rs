//! Superseding a run with a new revision, and takeovers between processes.

use std::time::Duration;

use kapr::core::record::run::cause::Cause;
use kapr::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use kapr::core::record::run::pod_state::PodState;
use kapr::core::record::run::policy::Policy;
use kapr::core::rollout::run_result::RunResult;
use kapr::engine::{LeaseError, RunError};
use rstest::rstest;
use tokio::time::Instant;

use crate::runs::harness::{RunHarness, TestCommand, policy};

#[tokio::test(start_paused = true)]
async fn a_new_revision_restarts_the_steps_and_keeps_the_first_baselines() {
    let harness = RunHarness::with_eleven_pods().await;
    let first = harness.process("ann");
    let shutdown = first.shutdown.clone();
    tokio::spawn(async move {
        // In the second step: three pods are at 150m.
        tokio::time::sleep(Duration::from_secs(11)).await;
        shutdown.request(StopReason::Interrupted { signal: 2 });
    });
    let _ = first.execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    assert_eq!(harness.cpus().iter().filter(|(desired, _)| desired == "150m").count(), 3);
    let result = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=170m", policy())).await.unwrap();
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert_eq!(result.run, 2);
    assert!(harness.all_have("170m"), "{:?}", harness.cpus());
    let rollback = harness.process("ann").execute(TestCommand::RollBack).await.unwrap();
    assert_eq!(rollback.exit_code(), 0);
    assert!(harness.all_have("100m"), "baselines are those from before the first run: {:?}", harness.cpus());
}

#[tokio::test(start_paused = true)]
async fn pods_of_a_superseded_run_keep_their_values_until_their_turn() {
    let harness = RunHarness::with_eleven_pods().await;
    let first = harness.process("ann");
    let shutdown = first.shutdown.clone();
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(11)).await;
        shutdown.request(StopReason::Interrupted { signal: 2 });
    });
    let _ = first.execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    let second = harness.process("ann");
    let result = second.execute(TestCommand::Rollout("app=requests.cpu=170m", policy())).await.unwrap();
    let events = second.events_json();
    assert!(
        !events.iter().any(|event| event["kind"] == "Pod" && event["state"] == "Restored"),
        "no pod is restored first"
    );
    assert!(result.exit_code() == 0 && harness.all_have("170m"), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn a_second_process_is_refused_and_told_who_holds_the_lease() {
    let harness = RunHarness::with_eleven_pods().await;
    let (ann, bob) = (harness.process("ann"), harness.process("bob"));
    let ann_run = ann.execute(TestCommand::Rollout("app=requests.cpu=150m", policy()));
    let (ann_result, bob_result) = tokio::join!(ann_run, async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        bob.execute(TestCommand::Rollout("app=requests.cpu=170m", policy())).await
    });
    assert_eq!(ann_result.unwrap().exit_code(), 0);
    let Err(RunError::Lease(error @ LeaseError::Held { .. })) = bob_result else { panic!("{bob_result:?}") };
    assert!(error.to_string().contains("locked by ann@test (pid "), "{error}");
    assert!(error.to_string().contains(" since 2"), "the acquisition date is shown: {error}");
    assert!(harness.all_have("150m"));
}

#[tokio::test(start_paused = true)]
async fn a_stale_lease_is_taken_over() {
    let harness = RunHarness::with_eleven_pods().await;
    let ann = harness.process("ann");
    // Dropping the future during the first step simulates kill -9.
    let killed = tokio::time::timeout(
        Duration::from_secs(3),
        ann.execute(TestCommand::Rollout("app=requests.cpu=150m", policy())),
    );
    assert!(killed.await.is_err());
    assert!(!harness.lease_is_free());
    let started = Instant::now();
    let result = harness.process("bob").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    assert_eq!(result.exit_code(), 0);
    assert!(started.elapsed() >= Duration::from_mins(1));
    assert!(harness.all_have("150m"));
    assert_eq!(result.run, 1, "it is the same run");
}

#[tokio::test(start_paused = true)]
async fn a_suspended_process_reports_what_happened_to_its_run() {
    let harness = RunHarness::with_eleven_pods().await;
    let ann = harness.process("ann");
    // Leaving the future unpolled simulates SIGSTOP.
    let mut first = Box::pin(ann.execute(TestCommand::Rollout("app=requests.cpu=150m", policy())));
    assert!(tokio::time::timeout(Duration::from_secs(11), &mut first).await.is_err());
    assert_eq!(harness.process("bob").execute(TestCommand::RollBack).await.unwrap().exit_code(), 0);
    let result = first.await.unwrap();
    let Conclusion::Stopped(StopReason::LostLease { takeover: Some(takeover), .. }) = &result.conclusion else {
        panic!("{:?}", result.conclusion)
    };
    assert!(takeover.starts_with("bob@test rolled this run back at 2026-12-01 08:"), "{takeover}");
    assert_eq!((result.exit_code(), result.pods), (6, Vec::new()), "stale pod states must not be reported");
}

#[tokio::test(start_paused = true)]
async fn supersede_stops_the_holder_and_takes_over() {
    let harness = RunHarness::with_eleven_pods().await;
    let (ann, bob) = (harness.process("ann"), harness.process("bob"));
    let ann_run = ann.execute(TestCommand::Rollout("app=requests.cpu=150m", policy()));
    let (ann_result, bob_result) = tokio::join!(ann_run, async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        bob.execute(TestCommand::TakeOver(Box::new(TestCommand::Rollout("app=requests.cpu=170m", policy())))).await
    });
    let stopped = ann_result.unwrap();
    assert_eq!(stopped.conclusion, Conclusion::Stopped(StopReason::SupersedeRequested { by: "bob@test".to_owned() }));
    assert_eq!(stopped.exit_code(), 6);
    assert_eq!(bob_result.unwrap().conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert!(harness.all_have("170m"));
    assert!(harness.lease_is_free());
}

/// Bob takes over Ann's active run with this command.
async fn taken_over(command: TestCommand<'static>) -> (RunHarness, RunResult) {
    let harness = RunHarness::with_eleven_pods().await;
    let (ann, bob) = (harness.process("ann"), harness.process("bob"));
    let started = Instant::now();
    let ann_run = ann.execute(TestCommand::Rollout("app=requests.cpu=150m", policy()));
    let (ann_result, bob_result) = tokio::join!(ann_run, async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        let result = bob.execute(TestCommand::TakeOver(Box::new(command))).await.unwrap();
        assert!(started.elapsed() < Duration::from_secs(40), "took {:?}", started.elapsed());
        result
    });
    assert_eq!(
        ann_result.unwrap().conclusion,
        Conclusion::Stopped(StopReason::SupersedeRequested { by: "bob@test".to_owned() })
    );
    assert!(harness.lease_is_free());
    (harness, bob_result)
}

#[tokio::test(start_paused = true)]
async fn an_active_run_is_taken_over_and_rolled_back() {
    let (harness, result) = Box::pin(taken_over(TestCommand::RollBack)).await;
    let by = "bob@test".to_owned();
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::RolledBack { cause: Cause::Requested { by } }));
    assert!(harness.all_have("100m"), "{:?}", harness.cpus());
}

#[tokio::test(start_paused = true)]
async fn an_active_run_is_taken_over_and_aborted() {
    let (harness, result) = Box::pin(taken_over(TestCommand::Abort)).await;
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::Aborted { by: "bob@test".to_owned() }));
    assert!(
        harness.cpus().iter().any(|(desired, _)| desired == "150m"),
        "the pods keep their values: {:?}",
        harness.cpus()
    );
    assert!(result.pods.iter().all(|pod| pod.state != PodState::Chosen), "pod states are reported: {:?}", result.pods);
}

#[tokio::test(start_paused = true)]
async fn an_active_run_is_taken_over_and_resumed() {
    let (harness, result) = Box::pin(taken_over(TestCommand::Resume)).await;
    assert_eq!((result.run, result.exit_code()), (1, 0));
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());
}

/// Bob requests a takeover to resume, and Carl one to abort. Whoever acquires the lease first, Carl must not wait for
/// Bob's whole run.
#[rstest]
#[tokio::test(start_paused = true)]
async fn both_of_two_concurrent_takeovers_are_served(#[values(100, 400, 700, 1000)] carl_delay_ms: u64) {
    let harness = RunHarness::with_eleven_pods().await;
    let (ann, bob, carl) = (harness.process("ann"), harness.process("bob"), harness.process("carl"));
    let slow = Policy { pause: Duration::from_mins(1).into(), ..policy() };
    let arrive = |millis| tokio::time::sleep(Duration::from_millis(3000 + millis));
    let started = Instant::now();
    let (_, _, aborted) = tokio::join!(
        ann.execute(TestCommand::Rollout("app=requests.cpu=150m", slow)),
        async {
            arrive(0).await;
            bob.execute(TestCommand::TakeOver(Box::new(TestCommand::Resume))).await
        },
        async {
            arrive(carl_delay_ms).await;
            carl.execute(TestCommand::TakeOver(Box::new(TestCommand::Abort))).await
        }
    );
    let outcome = RunOutcome::Aborted { by: "carl@test".to_owned() };
    assert_eq!(aborted.unwrap().conclusion, Conclusion::Ended(outcome));
    assert!(started.elapsed() < Duration::from_mins(1), "took {:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_rollback_is_not_stopped_by_its_own_supersede_request() {
    let harness = RunHarness::with_eleven_pods().await;
    let _ = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    // Ann's process died after its last write, so the lease is still held by a dead process.
    harness.hold_lease("ann@test:1:2").await;
    let rollback =
        harness.process("bob").execute(TestCommand::TakeOver(Box::new(TestCommand::RollBack))).await.unwrap();
    assert_eq!(rollback.exit_code(), 0);
    assert!(harness.all_have("100m"), "{:?}", harness.cpus());
}

#[tokio::test(start_paused = true)]
async fn no_takeover_is_requested_for_a_declined_command() {
    let harness = RunHarness::with_eleven_pods().await;
    let _ = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    harness.hold_lease("ann@test:1:2").await;
    let started = Instant::now();
    let declined = harness.process("bob").execute(TestCommand::TakeOver(Box::new(TestCommand::Resume))).await;
    assert!(matches!(declined, Err(RunError::Declined(..))), "{declined:?}");
    assert_eq!(harness.record().await.supersede_request, None);
    assert!(started.elapsed() < Duration::from_secs(5), "there is nothing to wait for");
}
