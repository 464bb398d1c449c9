//! Results that must describe the cluster: after a release, another command's rollback, a failed read or an outage.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kapr::core::record::evidence::problem::Problem;
use kapr::core::record::run::outcome::StopReason;
use kapr::core::record::run::policy::Policy;
use kapr::core::rollout::final_check::FinalCheck;
use kapr::core::rollout::outcome::{Goal, Outcome};
use kapr::core::rollout::run_result::RunResult;
use kapr::sandbox::{Fault, LoggedRequest, Phase};
use rstest::rstest;
use tokio::time::Instant;

use crate::runs::harness::{NAMESPACE, RunHarness, TestCommand, WEB, is_from_kapr, policy};

fn rollout() -> TestCommand<'static> {
    TestCommand::Rollout("app=requests.cpu=150m", policy())
}

async fn execute(harness: &RunHarness, command: TestCommand<'_>) -> RunResult {
    harness.process("ann").execute(command).await.unwrap()
}

/// Executes the command, which is asked to stop after `delay`.
async fn stop_after(harness: &RunHarness, command: TestCommand<'_>, delay: Duration) -> Option<RunResult> {
    let mut process = harness.process("ann");
    process.shutdown = process.shutdown.child(Some(delay));
    process.execute(command).await.ok()
}

/// Injects `fault` into each of kapr's requests that matches.
fn fail(harness: &RunHarness, fault: fn() -> Fault, matches: impl Fn(&LoggedRequest) -> bool + Send + Sync + 'static) {
    harness.sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
        if phase == Phase::Before && is_from_kapr(request) && matches(request) { fault() } else { Fault::None }
    })));
}

fn lists_pods(request: &LoggedRequest) -> bool {
    request.path.ends_with("/pods") && !request.is_watch()
}

#[tokio::test(start_paused = true)]
async fn a_rollback_restores_pods_that_a_release_created_with_the_values() {
    let harness = RunHarness::with_eleven_pods().await;
    let resized = execute(&harness, rollout()).await.pods;
    harness.sandbox.apply_yaml(&WEB.replace("100m", "150m")).await.unwrap();
    let is_old = |pod: &serde_json::Value| resized.iter().any(|old| pod["metadata"]["uid"] == *old.uid);
    let replaced = harness.sandbox.wait_until(Duration::from_mins(10), |view| {
        view.ready_pods(NAMESPACE, "web") == 11 && !view.list("pods", NAMESPACE).iter().any(|pod| is_old(pod))
    });
    assert!(replaced.await.is_ok());

    let result = execute(&harness, TestCommand::RollBack).await;
    assert!(harness.all_have("100m"), "{:?}", harness.cpus());
    assert_eq!(result.outcome, Outcome::Done(Goal::Undone));
    assert_eq!(result.final_check.unwrap().problems(), [Problem::TemplateKeepsValues { run: 1, source: None }]);
}

#[tokio::test(start_paused = true)]
async fn a_rollback_that_changes_no_pod_and_leaves_the_values_is_partial() {
    let harness = RunHarness::with_eleven_pods().await;
    execute(&harness, rollout()).await;
    // The pods already have the values, so they are also the second run's baseline.
    execute(&harness, rollout()).await;
    assert_eq!(execute(&harness, TestCommand::RollBack).await.outcome, Outcome::Partial(Goal::Undone));
}

#[rstest]
#[case::rollback(TestCommand::RollBack, Outcome::Failed)]
#[case::abort(TestCommand::Abort, Outcome::Partial(Goal::Aborted))]
#[tokio::test(start_paused = true)]
async fn a_request_that_stops_before_its_first_pod_list_is_finished_by_a_rollout_that_fails(
    #[case] request: TestCommand<'static>,
    #[case] expected: Outcome,
) {
    let harness = RunHarness::with_eleven_pods().await;
    stop_after(&harness, rollout(), Duration::from_secs(10)).await.unwrap();
    fail(&harness, || Fault::Hang, lists_pods);
    assert_eq!(stop_after(&harness, request, Duration::from_secs(1)).await, None);
    harness.sandbox.intercept(None);
    assert_eq!(execute(&harness, rollout()).await.outcome, expected);
    assert!(!harness.all_have("150m"));
}

#[tokio::test(start_paused = true)]
async fn the_result_is_unknown_if_the_final_read_fails() {
    let harness = RunHarness::with_eleven_pods().await;
    let has_resized = AtomicBool::new(false);
    fail(
        &harness,
        || Fault::Drop,
        move |request| {
            has_resized.fetch_or(request.path.ends_with("/resize"), Ordering::Relaxed) && lists_pods(request)
        },
    );
    let result = execute(&harness, rollout()).await;
    assert_eq!((result.exit_code(), &result.outcome), (1, &Outcome::Unknown));
    assert!(matches!(result.final_check, Some(FinalCheck::Unknown { .. })));
}

/// The outage begins with the first patch, or with the record's entry that follows it.
#[rstest]
#[tokio::test(start_paused = true)]
async fn a_timeout_ends_a_run_during_an_outage(#[values(true, false)] loses_patch: bool) {
    let harness = RunHarness::with_eleven_pods().await;
    let (is_down, has_resized) = (AtomicBool::new(false), AtomicBool::new(false));
    fail(
        &harness,
        || Fault::Hang,
        move |request| {
            let is_patch = request.path.ends_with("/resize");
            let follows_patch = has_resized.fetch_or(is_patch, Ordering::Relaxed) && !is_patch;
            let begins = if loses_patch { is_patch } else { follows_patch };
            is_down.fetch_or(begins, Ordering::Relaxed) || begins
        },
    );
    let long_pause = Policy { pause: Duration::from_mins(10).into(), ..policy() };
    let (began, timeout) = (Instant::now(), Duration::from_secs(30));
    let result = stop_after(&harness, TestCommand::Rollout("app=requests.cpu=150m", long_pause), timeout).await;
    assert_eq!(result.unwrap().outcome, Outcome::Unfinished(StopReason::TimedOut));
    assert!(began.elapsed() <= timeout + Duration::from_secs(20), "{:?}", began.elapsed());
}
