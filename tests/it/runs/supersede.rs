//! Superseding a run with a new revision, and takeovers between processes.

use std::time::Duration;

use kapr::core::policy::Policy;
use kapr::core::rollout::cause::Cause;
use kapr::core::rollout::event::PodState;
use kapr::core::rollout::observation::Command;
use kapr::core::rollout::outcome::{Conclusion, Ending, RunResult, Stop};
use kapr::engine::{Failed, HoldError};
use rstest::rstest;
use tokio::time::Instant;

use super::stage::{Stage, Wish, policy};

#[tokio::test(start_paused = true)]
async fn a_new_revision_restarts_the_steps_and_keeps_the_first_baselines() {
    let stage = Stage::eleven().await;
    let first = stage.actor("ann");
    let commands = first.commands.clone();
    tokio::spawn(async move {
        // In the second step: three pods are at 150m.
        tokio::time::sleep(Duration::from_secs(11)).await;
        let _ = commands.send(Command::Interrupt { signal: 2 });
    });
    let _ = first.act(Wish::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    assert_eq!(stage.cpus().iter().filter(|(asked, _)| asked == "150m").count(), 3);
    let result = stage.actor("ann").act(Wish::Rollout("app=requests.cpu=170m", policy())).await.unwrap();
    assert_eq!(result.conclusion, Conclusion::Ended(Ending::ValidatedWithoutPersistence));
    assert_eq!(result.run, 2);
    assert!(stage.all_have("170m"), "{:?}", stage.cpus());
    let undone = stage.actor("ann").act(Wish::RollBack).await.unwrap();
    assert_eq!(undone.exit_code, 0);
    assert!(stage.all_have("100m"), "baselines are those from before the first run: {:?}", stage.cpus());
}

#[tokio::test(start_paused = true)]
async fn pods_of_a_superseded_run_keep_their_values_until_their_turn() {
    let stage = Stage::eleven().await;
    let first = stage.actor("ann");
    let commands = first.commands.clone();
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(11)).await;
        let _ = commands.send(Command::Interrupt { signal: 2 });
    });
    let _ = first.act(Wish::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    let second = stage.actor("ann");
    let result = second.act(Wish::Rollout("app=requests.cpu=170m", policy())).await.unwrap();
    let told = second.told();
    assert!(
        !told.iter().any(|event| event["kind"] == "Pod" && event["state"] == "Restored"),
        "no pod is restored first"
    );
    assert!(result.exit_code == 0 && stage.all_have("170m"), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn a_second_process_is_refused_with_the_lease_holder() {
    let stage = Stage::eleven().await;
    let (ann, bob) = (stage.actor("ann"), stage.actor("bob"));
    let both = tokio::join!(ann.act(Wish::Rollout("app=requests.cpu=150m", policy())), async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        bob.act(Wish::Rollout("app=requests.cpu=170m", policy())).await
    });
    assert_eq!(both.0.unwrap().exit_code, 0);
    let Err(Failed::Hold(error @ HoldError::Held { .. })) = both.1 else { panic!("{:?}", both.1) };
    assert!(error.to_string().contains("held by ann@test (pid "), "{error}");
    assert!(error.to_string().contains(" since 2"), "{error}");
    assert!(stage.all_have("150m"));
}

#[tokio::test(start_paused = true)]
async fn a_stale_lease_is_taken_over() {
    let stage = Stage::eleven().await;
    let ann = stage.actor("ann");
    // The process is gone in the middle of the first step, as after kill -9.
    let killed =
        tokio::time::timeout(Duration::from_secs(3), ann.act(Wish::Rollout("app=requests.cpu=150m", policy())));
    assert!(killed.await.is_err());
    assert!(!stage.lease_is_free());
    let begun = Instant::now();
    let result = stage.actor("bob").act(Wish::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    assert_eq!(result.exit_code, 0);
    assert!(begun.elapsed() >= Duration::from_mins(1));
    assert!(stage.all_have("150m"));
    assert_eq!(result.run, 1, "it is the same run");
}

#[tokio::test(start_paused = true)]
async fn a_suspended_process_reports_what_happened_to_its_run() {
    let stage = Stage::eleven().await;
    let ann = stage.actor("ann");
    // Not polled any more, as after SIGSTOP.
    let mut first = Box::pin(ann.act(Wish::Rollout("app=requests.cpu=150m", policy())));
    assert!(tokio::time::timeout(Duration::from_secs(11), &mut first).await.is_err());
    assert_eq!(stage.actor("bob").act(Wish::RollBack).await.unwrap().exit_code, 0);
    let result = first.await.unwrap();
    let Conclusion::Stopped(Stop::LostLock { became: Some(became), .. }) = &result.conclusion else {
        panic!("{:?}", result.conclusion)
    };
    assert!(became.starts_with("bob@test rolled this run back at 2026-12-01 08:"), "{became}");
    assert_eq!((result.exit_code, result.pods), (6, Vec::new()), "stale pod states must not be reported");
}

#[tokio::test(start_paused = true)]
async fn supersede_stops_the_holder_and_takes_over() {
    let stage = Stage::eleven().await;
    let (ann, bob) = (stage.actor("ann"), stage.actor("bob"));
    let both = tokio::join!(ann.act(Wish::Rollout("app=requests.cpu=150m", policy())), async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        bob.act(Wish::TakeOver(Box::new(Wish::Rollout("app=requests.cpu=170m", policy())))).await
    });
    let first = both.0.unwrap();
    assert_eq!(first.conclusion, Conclusion::Stopped(Stop::SupersedeWished { by: "bob@test".to_owned() }));
    assert_eq!(first.exit_code, 6);
    assert_eq!(both.1.unwrap().conclusion, Conclusion::Ended(Ending::ValidatedWithoutPersistence));
    assert!(stage.all_have("170m"));
    assert!(stage.lease_is_free());
}

/// Bob takes over Ann's active run with this command.
async fn taken_over(wish: Wish<'static>) -> (Stage, RunResult) {
    let stage = Stage::eleven().await;
    let (ann, bob) = (stage.actor("ann"), stage.actor("bob"));
    let begun = Instant::now();
    let both = tokio::join!(ann.act(Wish::Rollout("app=requests.cpu=150m", policy())), async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        let result = bob.act(Wish::TakeOver(Box::new(wish))).await.unwrap();
        assert!(begun.elapsed() < Duration::from_secs(40), "took {:?}", begun.elapsed());
        result
    });
    assert_eq!(both.0.unwrap().conclusion, Conclusion::Stopped(Stop::SupersedeWished { by: "bob@test".to_owned() }));
    assert!(stage.lease_is_free());
    (stage, both.1)
}

#[tokio::test(start_paused = true)]
async fn an_active_run_is_taken_over_and_rolled_back() {
    let (stage, result) = Box::pin(taken_over(Wish::RollBack)).await;
    let by = "bob@test".to_owned();
    assert_eq!(result.conclusion, Conclusion::Ended(Ending::RolledBack { cause: Cause::Asked { by } }));
    assert!(stage.all_have("100m"), "{:?}", stage.cpus());
}

#[tokio::test(start_paused = true)]
async fn an_active_run_is_taken_over_and_aborted() {
    let (stage, result) = Box::pin(taken_over(Wish::Abort)).await;
    assert_eq!(result.conclusion, Conclusion::Ended(Ending::Aborted { by: "bob@test".to_owned() }));
    assert!(stage.cpus().iter().any(|(asked, _)| asked == "150m"), "the pods stay as they are: {:?}", stage.cpus());
    assert!(result.pods.iter().all(|pod| pod.state != PodState::Chosen), "pod states are reported: {:?}", result.pods);
}

#[tokio::test(start_paused = true)]
async fn an_active_run_is_taken_over_and_resumed() {
    let (stage, result) = Box::pin(taken_over(Wish::Resume)).await;
    assert_eq!((result.run, result.exit_code), (1, 0));
    assert!(stage.all_have("150m"), "{:?}", stage.cpus());
}

/// Bob and Carl both request a takeover. The loser must not wait for the winner's whole run.
#[rstest]
#[tokio::test(start_paused = true)]
async fn both_of_two_concurrent_takeovers_are_served(#[values(100, 400, 700, 1000)] later: u64) {
    let stage = Stage::eleven().await;
    let (ann, bob, carl) = (stage.actor("ann"), stage.actor("bob"), stage.actor("carl"));
    let slow = Policy { pause: Duration::from_mins(1), ..policy() };
    let come = |millis| tokio::time::sleep(Duration::from_millis(3000 + millis));
    let begun = Instant::now();
    let (_, _, aborted) = tokio::join!(
        ann.act(Wish::Rollout("app=requests.cpu=150m", slow)),
        async {
            come(0).await;
            bob.act(Wish::TakeOver(Box::new(Wish::Resume))).await
        },
        async {
            come(later).await;
            carl.act(Wish::TakeOver(Box::new(Wish::Abort))).await
        }
    );
    let ending = Ending::Aborted { by: "carl@test".to_owned() };
    assert_eq!(aborted.unwrap().conclusion, Conclusion::Ended(ending));
    assert!(begun.elapsed() < Duration::from_mins(1), "took {:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_takeover_of_an_ended_run_does_not_stop_its_own_rollback() {
    let stage = Stage::eleven().await;
    let _ = stage.actor("ann").act(Wish::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    // Ann's process died after its last write, so the lease is still held by a dead process.
    stage.hold_lease("ann@test:1:2").await;
    let undone = stage.actor("bob").act(Wish::TakeOver(Box::new(Wish::RollBack))).await.unwrap();
    assert_eq!(undone.exit_code, 0);
    assert!(stage.all_have("100m"), "{:?}", stage.cpus());
}

#[tokio::test(start_paused = true)]
async fn no_takeover_is_requested_for_a_declined_command() {
    let stage = Stage::eleven().await;
    let _ = stage.actor("ann").act(Wish::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    stage.hold_lease("ann@test:1:2").await;
    let begun = Instant::now();
    let declined = stage.actor("bob").act(Wish::TakeOver(Box::new(Wish::Resume))).await;
    assert!(matches!(declined, Err(Failed::Declined(_))), "{declined:?}");
    assert_eq!(stage.record().await.wish, None);
    assert!(begun.elapsed() < Duration::from_secs(5), "there is nothing to wait for");
}
