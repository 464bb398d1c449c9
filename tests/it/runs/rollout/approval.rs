//! `--pause manual`: the run stops after each step until `resume` approves the next one.

use std::time::Duration;

use kapr::core::base::exit::Exit;
use kapr::core::record::journal::Append;
use kapr::core::record::run::pause::Pause;
use kapr::core::record::run::policy::Policy;
use kapr::core::rollout::run_result::RunResult;
use kapr::core::status::state_name;
use kapr::sandbox::{Behavior, SandboxConfig};
use rstest::rstest;

use super::crashes::{CrashPoint, ends_before_crash};
use crate::runs::harness::{NAMESPACE, RunHarness, TestCommand, WEB, policy};

const AWAITING_APPROVAL: u8 = Exit::Paused.code();

fn rollout(steps: &str) -> TestCommand<'static> {
    let policy = Policy { pause: Pause::Manual, steps: steps.parse().unwrap(), ..policy() };
    TestCommand::Rollout("app=requests.cpu=150m", policy)
}

async fn execute(harness: &RunHarness, command: TestCommand<'_>) -> RunResult {
    harness.process("ann").execute(command).await.unwrap()
}

/// Executes the command. Returns its exit code and the number of pods with the new values afterwards.
async fn advance(harness: &RunHarness, command: TestCommand<'_>) -> (u8, usize) {
    let exit_code = execute(harness, command).await.exit_code();
    assert!(harness.lease_is_free());
    (exit_code, harness.cpus().iter().filter(|(spec, _)| spec == "150m").count())
}

#[tokio::test(start_paused = true)]
async fn only_resume_approves_the_next_step() {
    let harness = RunHarness::with_eleven_pods().await;
    assert_eq!(advance(&harness, rollout("10%,25%,100%")).await, (AWAITING_APPROVAL, 2));
    let status = harness.status().await;
    assert_eq!(state_name(status.record.run.as_ref().unwrap(), &status.holder), "AwaitingApproval");
    let append = Append::new(harness.clock_now(), String::new(), Vec::new()).with_schema_for(&status.record);
    assert_eq!(append.schema, 6, "older versions must refuse the record");
    // Repeating the rollout approves nothing.
    assert_eq!(advance(&harness, rollout("10%,25%,100%")).await, (AWAITING_APPROVAL, 2));
    assert_eq!(advance(&harness, TestCommand::Resume).await, (AWAITING_APPROVAL, 3));
    assert_eq!(advance(&harness, TestCommand::Resume).await, (0, 11));
}

#[rstest]
#[case(1, &[(0, 1)])]
#[case(3, &[(AWAITING_APPROVAL, 1), (AWAITING_APPROVAL, 2), (0, 3)])]
#[tokio::test(start_paused = true)]
async fn steps_that_add_no_pod_need_no_approval(#[case] replicas: usize, #[case] expected: &[(u8, usize)]) {
    let manifest = WEB.replace("replicas: 11", &format!("replicas: {replicas}"));
    let harness = RunHarness::start(SandboxConfig::default(), &manifest, replicas).await;
    assert_eq!(advance(&harness, rollout("10%,25%,50%,100%")).await, expected[0]);
    for next in &expected[1..] {
        assert_eq!(advance(&harness, TestCommand::Resume).await, *next);
    }
}

#[rstest]
#[case::oom_kill(Behavior { oom_after_resize: Some(Duration::from_mins(5)), ..Behavior::default() })]
#[case::crash(Behavior { crash_after_resize: Some(Duration::from_mins(5)), ..Behavior::default() })]
#[tokio::test(start_paused = true)]
async fn a_pod_that_fails_during_the_wait_rolls_the_run_back(#[case] behavior: Behavior) {
    let harness = RunHarness::start(SandboxConfig { behavior, ..SandboxConfig::default() }, WEB, 11).await;
    assert_eq!(advance(&harness, rollout("1,100%")).await, (AWAITING_APPROVAL, 1));
    tokio::time::advance(Duration::from_mins(6)).await;
    let unhealthy = harness.sandbox.wait_until(Duration::from_mins(10), |view| view.ready_pods(NAMESPACE, "web") < 11);
    assert!(unhealthy.await.is_ok());
    let result = execute(&harness, TestCommand::Resume).await;
    assert_eq!((result.exit_code(), result.pods.len()), (3, 1), "{result:?}");
    assert!(harness.all_have("100m"));
}

#[tokio::test(start_paused = true)]
async fn a_substitute_for_a_deleted_pod_needs_a_new_approval() {
    let harness = RunHarness::with_eleven_pods().await;
    let paused = execute(&harness, rollout("1,100%")).await;
    let pods = kube::Api::<k8s_openapi::api::core::v1::Pod>::namespaced(harness.sandbox.client(), NAMESPACE);
    pods.delete(&paused.pods[0].name, &kube::api::DeleteParams::default()).await.unwrap();
    assert_eq!(advance(&harness, TestCommand::Resume).await, (AWAITING_APPROVAL, 1));
    assert_eq!(advance(&harness, TestCommand::Resume).await, (0, 11));
}

#[tokio::test(start_paused = true)]
async fn a_crash_at_any_write_skips_no_approval() {
    for crash_point in [CrashPoint::Before, CrashPoint::After] {
        for write in 1.. {
            let harness = RunHarness::with_eleven_pods().await;
            assert_eq!(advance(&harness, rollout("1,2,100%")).await, (AWAITING_APPROVAL, 1));
            if ends_before_crash(&harness, &harness.process("bob"), TestCommand::Resume, crash_point(write)).await {
                assert!(write > 3, "the resume made only {write} writes");
                break;
            }
            let is_approved = harness.record().await.run.unwrap().awaited_approval() != Some(0);
            let resized = 1 + usize::from(is_approved);
            assert_eq!(advance(&harness, rollout("1,2,100%")).await, (AWAITING_APPROVAL, resized), "{write}");
        }
    }
}
