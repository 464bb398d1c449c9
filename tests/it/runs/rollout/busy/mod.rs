//! Runs on a busy cluster: other clients edit pods and scale the workload, resizes do not fit, and clocks jump. Tests
//! check the outcome and the pods' final resources, with helpers that the submodules share.

mod full_nodes;
mod memory_limits;

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kapr::clock::{Clock, TokioClock};
use kapr::core::base::exit::Exit;
use kapr::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use kapr::core::record::run::pod_state::PodState;
use kapr::core::record::run::policy::Policy;
use kapr::core::rollout::event::Event;
use kapr::core::rollout::run_result::RunResult;
use kapr::sandbox::{ClusterSnapshot, Sandbox, SandboxConfig, Version};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::runs::harness::{NAMESPACE, RunHarness, TestCommand, TestProcess, WEB};
use crate::support::eventually::eventually;

const ROLLED_BACK: u8 = Exit::RolledBack.code();
const ROLLBACK_INCOMPLETE: u8 = Exit::RollbackIncomplete.code();
const PARTIALLY_DONE: u8 = Exit::PartiallyDone.code();

/// A run that takes longer than this is considered stuck.
const STUCK_AFTER: Duration = Duration::from_mins(20);

/// A policy with these steps and short waits.
fn policy(steps: &str) -> Policy {
    Policy {
        steps: steps.parse().unwrap(),
        pause: Duration::from_secs(1).into(),
        min_ready: Duration::from_secs(1),
        resize_timeout: Duration::from_secs(15),
        deferred_timeout: Duration::from_secs(20),
        ..Policy::default()
    }
}

async fn harness_with_replicas(replicas: usize) -> RunHarness {
    let manifest = WEB.replace("replicas: 11", &format!("replicas: {replicas}"));
    RunHarness::start(SandboxConfig::default(), &manifest, replicas).await
}

/// The exit code, the causes of the denied revisions, and one resource value of each pod.
type FinalState = (u8, Vec<String>, Vec<String>);

/// A successful end, with every pod at `amount`.
fn all_resized(amount: &str, pods: usize) -> FinalState {
    (0, Vec::new(), vec![amount.to_owned(); pods])
}

async fn final_state(harness: &RunHarness, result: &RunResult, key: &str) -> FinalState {
    let denied = harness.record().await.compacted.denied;
    (result.exit_code(), denied.values().map(|denial| denial.cause.to_string()).collect(), pod_values(harness, key))
}

/// One value of each pod, such as `requests.cpu`. Shows both spec and status if they differ.
fn pod_values(harness: &RunHarness, key: &str) -> Vec<String> {
    let (section, resource) = key.split_once('.').unwrap();
    let quantity =
        |container: &Value| container["resources"][section][resource].as_str().unwrap_or("nothing").to_owned();
    let value_of = |pod: &Value| {
        let (desired, actual) =
            (quantity(&pod["spec"]["containers"][0]), quantity(&pod["status"]["containerStatuses"][0]));
        if desired == actual { actual } else { format!("spec {desired}, status {actual}") }
    };
    let mut values = web_pods(&harness.sandbox.view()).into_iter().map(value_of).collect::<Vec<_>>();
    values.sort();
    values
}

fn web_pods(view: &ClusterSnapshot) -> Vec<&Value> {
    let is_live_web_pod =
        |pod: &&Value| pod["metadata"]["labels"]["app"] == "web" && pod["metadata"]["deletionTimestamp"].is_null();
    view.list("pods", NAMESPACE).into_iter().filter(is_live_web_pod).collect()
}

/// The name of a pod with this CPU request.
fn pod_with_cpu(harness: &RunHarness, cpu: &str) -> String {
    let view = harness.sandbox.view();
    let has_request = |pod: &&Value| pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] == cpu;
    let pod = web_pods(&view).into_iter().find(has_request).expect("no pod has this request");
    pod["metadata"]["name"].as_str().unwrap().to_owned()
}

async fn patch(sandbox: &Sandbox, path: &str, body: Value) {
    let kind = "application/strategic-merge-patch+json";
    sandbox.request("PATCH", path, kind, body.to_string().into()).await.unwrap();
}

async fn scale(sandbox: &Sandbox, replicas: usize) {
    let path = format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments/web");
    patch(sandbox, &path, json!({"spec": {"replicas": replicas}})).await;
}

/// Resizes a pod as another client.
async fn resize(sandbox: &Sandbox, pod: &str, cpu: &str) {
    let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{pod}/resize");
    let container = json!({"name": "app", "resources": {"requests": {"cpu": cpu}}});
    patch(sandbox, &path, json!({"spec": {"containers": [container]}})).await;
}

async fn run_to_end(process: &TestProcess, command: TestCommand<'_>) -> RunResult {
    let result = tokio::time::timeout(STUCK_AFTER, Box::pin(process.execute(command))).await;
    let last_wait = || process.events_json().into_iter().rev().find(|event| event["kind"] == "Waiting");
    let Ok(result) = result else { panic!("the run is stuck; last wait: {:?}", last_wait()) };
    result.unwrap()
}

/// Runs to the end, applying `change` after the first event that matches `trigger`.
async fn run_with_change(
    process: &TestProcess,
    command: TestCommand<'_>,
    trigger: impl Fn(&Event) -> bool,
    change: impl Future<Output = ()>,
) -> RunResult {
    let changed = Cell::new(false);
    let changing = async {
        eventually("the trigger", async || {
            process.events.lock().unwrap().iter().any(|(_, event)| trigger(event)).then_some(())
        })
        .await;
        change.await;
        changed.set(true);
        std::future::pending::<()>().await;
    };
    let result = tokio::select! {
        result = run_to_end(process, command) => result,
        () = changing => unreachable!("`changing` never completes"),
    };
    assert!(changed.get(), "the run ended before the change: {result:?}");
    result
}

const fn is_step_at_target(event: &Event) -> bool {
    matches!(event, Event::StepAtTarget { .. })
}

/// Runs until the first step is at target, then interrupts it like Ctrl-C.
async fn run_and_interrupt(harness: &RunHarness, values: &str, policy: Policy) {
    let ann = harness.process("ann");
    let shutdown = ann.shutdown.clone();
    let stop = async move { shutdown.request(StopReason::Interrupted { signal: 2 }) };
    let stopped = run_with_change(&ann, TestCommand::Rollout(values, policy), is_step_at_target, stop).await;
    assert_eq!(stopped.exit_code(), 130, "{stopped:?}");
}

/// `kubectl debug` and other tools write pod fields that are unrelated to resources.
#[tokio::test(start_paused = true)]
async fn a_write_to_another_pod_field_is_not_a_resize() {
    let harness = harness_with_replicas(4).await;
    let policy = Policy { pause: Duration::from_secs(30).into(), ..policy("3,100%") };
    let (ann, sandbox) = (harness.process("ann"), &harness.sandbox);
    let write = async {
        tokio::time::sleep(Duration::from_secs(20)).await;
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{}", pod_with_cpu(&harness, "150m"));
        patch(sandbox, &path, json!({"spec": {"activeDeadlineSeconds": 86400}})).await;
    };
    let command = TestCommand::Rollout("app=requests.cpu=150m", policy);
    let result = run_with_change(&ann, command, is_step_at_target, write).await;
    assert_eq!(final_state(&harness, &result, "requests.cpu").await, all_resized("150m", 4));
}

/// A wall clock that can be set back.
struct AdjustableClock {
    clock: TokioClock,
    seconds_behind: Arc<AtomicI64>,
}

impl Clock for AdjustableClock {
    fn now(&self) -> Timestamp {
        self.clock.now() - SignedDuration::from_secs(self.seconds_behind.load(Ordering::Relaxed))
    }
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_set_back_fails_no_pod() {
    let harness = harness_with_replicas(4).await;
    let seconds_behind = Arc::new(AtomicI64::new(0));
    let clock = AdjustableClock { clock: harness.clock, seconds_behind: Arc::clone(&seconds_behind) };
    let ann = harness.process_with_clock("ann", clock);
    let set_clock_back = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        seconds_behind.store(300, Ordering::Relaxed);
    };
    let command = TestCommand::Rollout(
        "app=requests.cpu=150m",
        Policy { pause: Duration::from_secs(10).into(), ..policy("1,100%") },
    );
    let started = Instant::now();
    let result = run_with_change(&ann, command, is_step_at_target, set_clock_back).await;
    assert_eq!(final_state(&harness, &result, "requests.cpu").await, all_resized("150m", 4));
    assert!(started.elapsed() < Duration::from_mins(1), "a pause of 10 s took {:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn pods_created_in_the_last_pause_are_resized() {
    let harness = harness_with_replicas(4).await;
    let ann = harness.process("ann");
    let is_last_step_at_target = |event: &Event| matches!(event, Event::StepAtTarget { step: 1, .. });
    let command = TestCommand::Rollout(
        "app=requests.cpu=150m",
        Policy { pause: Duration::from_secs(8).into(), ..policy("50%,100%") },
    );
    let result = run_with_change(&ann, command, is_last_step_at_target, scale(&harness.sandbox, 7)).await;
    assert_eq!(final_state(&harness, &result, "requests.cpu").await, all_resized("150m", 7));
}

#[tokio::test(start_paused = true)]
async fn a_pod_reverted_while_the_run_is_stopped_is_reported_on_resume() {
    let harness = harness_with_replicas(4).await;
    run_and_interrupt(&harness, "app=requests.cpu=150m", policy("1,100%")).await;
    let pod = pod_with_cpu(&harness, "150m");
    resize(&harness.sandbox, &pod, "100m").await;
    let result = run_to_end(&harness.process("bob"), TestCommand::Resume).await;
    let expected = ["100m", "150m", "150m", "150m"].map(str::to_owned).to_vec();
    let state = final_state(&harness, &result, "requests.cpu").await;
    assert_eq!(state, (PARTIALLY_DONE, Vec::new(), expected), "{result:?}");
    let foreign = result.pods.iter().filter(|pod| pod.state == PodState::Foreign).map(|pod| &*pod.name);
    assert_eq!(foreign.collect::<Vec<_>>(), [pod]);
}

#[tokio::test(start_paused = true)]
async fn an_infeasible_resize_is_rolled_back_on_1_33() {
    let manifest = WEB.replace("replicas: 11", "replicas: 4");
    let config = SandboxConfig { version: Version::V1_33, ..SandboxConfig::default() };
    let harness = RunHarness::start(config, &manifest, 4).await;
    let result =
        run_to_end(&harness.process("ann"), TestCommand::Rollout("app=requests.cpu=64", policy("1,100%"))).await;
    let (exit_code, denied, pods) = final_state(&harness, &result, "requests.cpu").await;
    assert_eq!((exit_code, denied.len(), pods), (ROLLED_BACK, 1, vec!["100m".to_owned(); 4]), "{result:?}");
    let shown = harness.status().await.inspection.and_then(|inspection| inspection.result).expect("the run has ended");
    assert!(matches!(shown.conclusion, Conclusion::Ended(RunOutcome::RolledBack { .. })), "{shown:?}");
    assert_eq!((shown.exit_code(), shown.pods), (result.exit_code(), result.pods));
}

#[tokio::test(start_paused = true)]
async fn a_step_that_adds_no_pod_has_no_pause() {
    let harness = harness_with_replicas(1).await;
    let pause = Duration::from_secs(10);
    let policy = Policy { pause: pause.into(), ..policy("10%,25%,50%,100%") };
    let started = Instant::now();
    let result = run_to_end(&harness.process("ann"), TestCommand::Rollout("app=requests.cpu=150m", policy)).await;
    assert_eq!(final_state(&harness, &result, "requests.cpu").await, all_resized("150m", 1));
    let took = started.elapsed();
    assert!((pause..pause * 2).contains(&took), "expected one pause, took {took:?}");
}

/// The scale-down deletes most of the pods that the step selected.
#[tokio::test(start_paused = true)]
async fn a_scale_down_does_not_count_as_lost_pods() {
    let harness = harness_with_replicas(12).await;
    let command = TestCommand::Rollout(
        "app=requests.cpu=150m",
        Policy { pause: Duration::from_secs(8).into(), ..policy("25%,100%") },
    );
    let result = run_with_change(&harness.process("ann"), command, is_step_at_target, scale(&harness.sandbox, 2)).await;
    assert_eq!(final_state(&harness, &result, "requests.cpu").await, all_resized("150m", 2));
}
