//! A process is killed, interrupted or times out, and another one with an empty home directory finishes the run.

use kapr::core::record::journal::{Run, Stage};
use kapr::core::record::run::outcome::{RunOutcome, StopReason};
use rstest::rstest;

use crate::e2e::Running;
use crate::e2e::TestNamespace;
use crate::e2e::Version::{self, V1_38};
use crate::e2e::workloads::{CPU, container, deployment, restarting, workload};

const SET: &str = "app=requests.cpu=25m";
const STEPS: [&str; 2] = ["--steps=1,2,100%", "--pause=3s"];

/// The parts of a run that must not depend on interruptions: its stage without the end time, the cumulative pod count
/// of each step, and the number of recorded pods.
fn run_summary(run: &Run) -> (Stage, Vec<usize>, usize) {
    let mut stage = run.stage.clone();
    if let Stage::Ended { at, .. } = &mut stage {
        *at = jiff::Timestamp::UNIX_EPOCH;
    }
    (stage, run.steps.iter().map(|step| step.pods).collect(), run.pods.len())
}

fn assert_validated(run: &Run) {
    let outcome = RunOutcome::ValidatedWithoutPersistence;
    let stage = Stage::Ended { outcome, at: jiff::Timestamp::UNIX_EPOCH, not_restored: Vec::new() };
    assert_eq!(run_summary(run), (stage, vec![1, 2, 4], 4));
    assert!(run.steps.iter().all(|step| step.at_target.is_some() && step.passed.is_some()));
}

/// The moment at which the process is killed.
#[derive(Clone, Copy, PartialEq, Debug)]
enum KillPoint {
    /// The selection is recorded, and patches may be in flight.
    Selecting,
    /// The first pod's resize is in flight.
    Resizing,
    /// Every pod of the step is at target.
    Pausing,
}

fn wait_until(running: &mut Running, step: usize, kill_point: KillPoint) {
    running.wait_event(&format!("{kill_point:?} of step {step}"), |event| match kill_point {
        KillPoint::Selecting => event["kind"] == "StepStarted" && event["step"] == step,
        KillPoint::Resizing => event["kind"] == "Pod" && event["step"] == step && event["state"] != "Chosen",
        KillPoint::Pausing => event["kind"] == "StepAtTarget" && event["step"] == step,
    });
}

// Covers every step and every kill point, but not every pair: each case waits a minute for the lease.
#[rstest]
#[case::first(0, KillPoint::Selecting)]
#[case::second(1, KillPoint::Resizing)]
#[case::third(2, KillPoint::Pausing)]
#[ignore = "needs a cluster: tests/cluster test"]
fn killed_in_a_step_and_resumed(#[case] step: usize, #[case] kill_point: KillPoint, #[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "killed");
    ns.start(&deployment("web", 4), 4);
    let mut running = ns.spawn_rollout("web", SET, &STEPS);
    wait_until(&mut running, step, kill_point);
    let killed = running.kill();
    assert_eq!(killed.code, None);

    let resumed = ns.spawn(&["resume", "deployment/web", "--yes", "-o=json"]).wait().expect(0);
    assert_eq!(resumed.result()["run"], 1);
    assert_eq!(resumed.events()[0]["on"]["reason"], "Holder", "must report the wait for the lease");
    ns.assert_all_at("web", "requests.cpu", "25m");
    assert_validated(&ns.last_run("web"));
    // No pod was patched twice.
    assert!(ns.pods("web").iter().all(|pod| pod.json["metadata"]["generation"] == 2));
    // Passed steps are not repeated.
    let repeated =
        resumed.of_kind("StepPassed").iter().filter(|event| event["step"].as_u64() < Some(step as u64)).count();
    assert_eq!(repeated, 0);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn killed_in_the_rollback_and_resumed(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "rollback");
    // Restarting pods are restored one at a time, which leaves time for the kill.
    ns.start(&workload("Deployment", "web", 3, vec![restarting(container("app"), "cpu")]), 3);
    ns.rollout("web", SET, &["--steps=100%"]).expect(0);
    let mut running = ns.spawn(&["rollback", "deployment/web", "--yes", "-o=json"]);
    running.wait_event("the first restored pod", |event| event["kind"] == "Pod" && event["state"] == "Restored");
    running.kill();
    assert!(matches!(ns.last_run("web").stage, Stage::RollingBack { .. }));

    let resumed = ns.spawn(&["resume", "deployment/web", "--yes", "-o=json"]).wait().expect(0);
    assert_eq!(resumed.result()["outcome"], "RolledBack");
    ns.assert_all_at("web", "requests.cpu", CPU);
    assert!(ns.pods("web").iter().all(|pod| pod.restarts("app") == 2), "one restart each for resize and rollback");
    let run = ns.last_run("web");
    assert!(
        matches!(&run.stage, Stage::Ended { outcome: RunOutcome::RolledBack { .. }, not_restored, .. } if not_restored.is_empty())
    );
}

#[rstest]
#[case::sigint("INT", 130)]
#[case::sigterm("TERM", 143)]
#[ignore = "needs a cluster: tests/cluster test"]
fn interrupted_and_resumed(#[case] signal: &str, #[case] code: i32, #[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "signal");
    ns.start(&deployment("web", 4), 4);
    let mut running = ns.spawn_rollout("web", SET, &STEPS);
    running.wait_at_target(1);
    running.signal(signal);
    let stopped = running.wait().expect(code);
    assert!(
        stopped.result()["next"][0].as_str().unwrap().contains("kubectl kapr resume deployment/web"),
        "{stopped:?}"
    );
    let signal_number = if signal == "INT" { 2 } else { 15 };
    let run = ns.last_run("web");
    assert_eq!(run.stopped, Some(StopReason::Interrupted { signal: signal_number }));
    assert_eq!(ns.holder("web"), None, "the lease was released");
    assert_eq!(ns.count_at("web", "requests.cpu", "25m"), 2);

    ns.spawn(&["resume", "deploy/web", "--yes", "-o=json"]).wait().expect(0);
    assert_validated(&ns.last_run("web"));
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn timed_out_and_run_again(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "timeout");
    ns.start(&deployment("web", 4), 4);
    let stopped = ns.rollout("web", SET, &["--steps=1,2,100%", "--pause=4s", "--timeout=6s"]).expect(5);
    assert_eq!(stopped.result()["outcome"], "TimedOut");
    assert_eq!(ns.last_run("web").stopped, Some(StopReason::TimedOut));
    // The same command resumes the run.
    let output = ns.rollout("web", SET, &STEPS).expect(0);
    assert_eq!((&output.result()["run"], &output.events()[0]["resumed"]), (&1.into(), &true.into()));
    assert_validated(&ns.last_run("web"));
}
