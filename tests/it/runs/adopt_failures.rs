//! A failed adoption leaves the pods, the template and the admission policies as it found them, except that it lowers no pod.

use std::time::Duration;

use kapr::core::record::persist::Persist;
use kapr::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use kapr::core::record::run::policy::Policy;
use kapr::core::record::startup::StartupMode;
use kapr::core::rollout::adopt::options::AdoptOptions;
use kapr::core::rollout::run_result::RunResult;
use kapr::sandbox::{Behavior, ClusterSnapshot};
use rstest::rstest;
use serde_json::{Value, json};

use super::harness::{NAMESPACE, RunHarness, TestCommand, policy};
use super::rollout::crashes::{CrashPoint, ends_before_crash};
use crate::support::effort::write_stride;

const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/shop/deployments/web";
const NOT_ADOPTED: Conclusion = Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence);

async fn roll_out(harness: &RunHarness, cpu: &str, policy: Policy) {
    let values = format!("app=requests.cpu={cpu}");
    let result = harness.process("ann").execute(TestCommand::Rollout(&values, policy)).await.unwrap();
    assert_eq!(result.exit_code(), 0, "{result:?}");
}

fn adopt() -> TestCommand<'static> {
    TestCommand::Adopt(AdoptOptions::default())
}

fn hold() -> TestCommand<'static> {
    let hold_timeout = Some(Duration::from_mins(10));
    TestCommand::Adopt(AdoptOptions { hold_timeout, ..AdoptOptions::default() })
}

/// Holds the workload, and cancels the hold as a failed deploy command does.
async fn fail_deploy(harness: &RunHarness) -> RunResult {
    let ann = harness.process("ann");
    let cancel = async {
        assert!(ann.deploy_gate.ready().await);
        ann.deploy_gate.cancel();
    };
    tokio::join!(ann.execute(hold()), cancel).0.unwrap()
}

/// Patches the Deployment, and returns it.
async fn patch(harness: &RunHarness, query: &str, patch: Value) -> Value {
    let (path, strategic) = (format!("{DEPLOYMENT}{query}"), "application/strategic-merge-patch+json");
    harness.sandbox.request("PATCH", &path, strategic, patch.to_string().into()).await.unwrap()
}

fn template_cpu(workload: &Value) -> &Value {
    &workload["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"]
}

fn new_image() -> Value {
    let container = json!({"name": "app", "image": "kapr.test/busybox:2", "resources": {"requests": {"cpu": "100m"}}});
    json!({"spec": {"template": {"spec": {"containers": [container]}}}})
}

/// Deploys a new image from the manifest with 100m, and waits until it has replaced every pod.
async fn release(harness: &RunHarness) {
    patch(harness, "", new_image()).await;
    let is_released = |view: &ClusterSnapshot| {
        let pods = view.list("pods", NAMESPACE);
        let is_new = |pod: &&Value| pod["spec"]["containers"][0]["image"] == "kapr.test/busybox:2";
        pods.len() == 11 && pods.iter().all(is_new) && view.ready_pods(NAMESPACE, "web") == 11
    };
    harness.sandbox.wait_until(Duration::from_mins(5), is_released).await.unwrap();
}

/// A run has validated 150m, and a release has since replaced the pods.
async fn released_after_a_run() -> RunHarness {
    let harness = RunHarness::with_eleven_pods().await;
    roll_out(&harness, "150m", policy()).await;
    release(&harness).await;
    harness.sandbox.clear_requests();
    harness
}

#[rstest]
#[case::unready(|behavior: &mut Behavior| behavior.unready_after_resize = true)]
#[case::crash_during_the_pause(|behavior: &mut Behavior| behavior.crash_after_resize = Some(Duration::from_secs(4)))]
#[case::oom_kill(|behavior: &mut Behavior| behavior.oom_after_resize = Some(Duration::from_secs(1)))]
#[tokio::test(start_paused = true)]
async fn new_pods_fail_in_the_first_step_and_are_restored(#[case] harm: fn(&mut Behavior)) {
    let harness = released_after_a_run().await;
    harness.sandbox.behave(NAMESPACE, "web", harm);
    let result = harness.process("ann").execute(adopt()).await.unwrap();
    assert_eq!((&result.conclusion, result.exit_code()), (&NOT_ADOPTED, 8), "{result:?}");
    assert!(harness.all_have("100m"), "{:?}", harness.cpus());
    let resizes = harness.sandbox.requests().into_iter().filter(|request| request.path.ends_with("/resize"));
    let resized = resizes.map(|request| request.path).collect::<std::collections::BTreeSet<_>>();
    assert_eq!(resized.len(), 2, "10% of 11 pods");
    assert_eq!(template_cpu(harness.sandbox.view().get("deployments", NAMESPACE, "web").unwrap()), "100m");
}

#[tokio::test(start_paused = true)]
async fn a_failed_deploy_keeps_the_raise_of_the_new_pods_and_can_be_retried() {
    let harness = released_after_a_run().await;
    assert_eq!(fail_deploy(&harness).await.conclusion, NOT_ADOPTED);
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());
    let result = harness.process("ann").execute(adopt()).await.unwrap();
    assert_eq!((&result.conclusion, result.exit_code()), (&Conclusion::Ended(RunOutcome::Persisted), 0), "{result:?}");
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());
}

#[tokio::test(start_paused = true)]
async fn killed_at_every_write_while_new_pods_fail() {
    for write in (1..).step_by(write_stride()) {
        let harness = released_after_a_run().await;
        harness.sandbox.behave(NAMESPACE, "web", |behavior| behavior.unready_after_resize = true);
        if ends_before_crash(&harness, &harness.process("ann"), adopt(), CrashPoint::After(write)).await {
            assert!(write > 6, "only {write} writes");
            break;
        }
        if harness.record().await.active().is_some() {
            let result = harness.process("bob").execute(TestCommand::Resume).await.unwrap();
            assert_eq!((result.conclusion.clone(), result.exit_code()), (NOT_ADOPTED, 8), "write {write}");
        }
        assert!(harness.all_have("100m"), "write {write}: {:?}", harness.cpus());
    }
}

/// The CPU request that a deploy of the manifest with 100m would leave in the template.
async fn cpu_after_next_deploy(harness: &RunHarness) -> Value {
    let mut deploy = new_image();
    deploy["spec"]["template"]["spec"]["containers"][0]["image"] = "kapr.test/busybox:3".into();
    template_cpu(&patch(harness, "?dryRun=All", deploy).await).clone()
}

fn with_policy() -> Policy {
    Policy { persist: Persist::AdmissionOnNextPodTemplateChange, ..policy() }
}

fn policies(harness: &RunHarness) -> usize {
    harness.sandbox.view().list("mutatingadmissionpolicies", "").len()
}

#[tokio::test(start_paused = true)]
async fn a_policy_that_keeps_values_outlasts_a_failed_deploy() {
    let harness = RunHarness::with_eleven_pods().await;
    roll_out(&harness, "150m", with_policy()).await;
    release(&harness).await;
    roll_out(&harness, "200m", policy()).await;
    assert_eq!(fail_deploy(&harness).await.conclusion, NOT_ADOPTED);
    assert_eq!(cpu_after_next_deploy(&harness).await, "150m");
    assert_eq!(harness.process("ann").execute(adopt()).await.unwrap().exit_code(), 0);
    assert_eq!(policies(&harness), 0);
}

#[tokio::test(start_paused = true)]
async fn a_pending_policy_outlasts_a_failed_deploy() {
    let harness = RunHarness::with_eleven_pods().await;
    roll_out(&harness, "150m", with_policy()).await;
    let result = fail_deploy(&harness).await;
    assert_eq!(
        (result.conclusion.clone(), result.exit_code()),
        (Conclusion::Ended(RunOutcome::ValidatedAwaitingPersistence), 5)
    );
    assert_eq!(cpu_after_next_deploy(&harness).await, "150m");
    assert_eq!(harness.process("ann").execute(adopt()).await.unwrap().exit_code(), 0);
    assert_eq!((policies(&harness), harness.record().await.compacted.persistence), (0, None));
}

/// The process dies during the hold. `resume` lets the hold time out.
#[rstest]
#[case::resume(TestCommand::Resume, "150m")]
#[case::rollback(TestCommand::RollBack, "100m")]
#[tokio::test(start_paused = true)]
async fn another_process_settles_a_suspended_policy(#[case] command: TestCommand<'static>, #[case] cpu: &str) {
    let harness = RunHarness::with_eleven_pods().await;
    roll_out(&harness, "150m", with_policy()).await;
    let ann = harness.process("ann");
    tokio::select! {
        result = ann.execute(hold()) => panic!("the hold ended: {result:?}"),
        is_held = ann.deploy_gate.ready() => assert!(is_held),
    }
    harness.process("bob").execute(command).await.unwrap();
    assert_eq!(cpu_after_next_deploy(&harness).await, cpu);
}

#[rstest]
#[case::passes(false, 0, 0)]
#[case::is_inconclusive(true, 11, 1)]
#[tokio::test(start_paused = true)]
async fn a_policy_is_removed_only_after_the_replacement_has_started(
    #[case] image_pull_fails: bool,
    #[case] exit_code: u8,
    #[case] policies_left: usize,
) {
    let harness = RunHarness::with_eleven_pods().await;
    roll_out(&harness, "150m", with_policy()).await;
    release(&harness).await;
    roll_out(&harness, "200m", policy()).await;
    harness.sandbox.behave(NAMESPACE, "web", move |behavior| behavior.image_pull_fails = image_pull_fails);
    let replace = AdoptOptions { verify_startup: Some(StartupMode::Replace), ..AdoptOptions::default() };
    let result = harness.process("ann").execute(TestCommand::Adopt(replace)).await.unwrap();
    let bindings = harness.sandbox.view().list("mutatingadmissionpolicybindings", "").len();
    assert_eq!(
        (result.exit_code(), policies(&harness), bindings),
        (exit_code, policies_left, policies_left),
        "{result:?}"
    );
}

/// With instant starts and stops, the rollout is over before kapr reads the workload again.
#[rstest]
#[case::during_the_rollout(Duration::from_secs(5))]
#[case::after_the_rollout(Duration::ZERO)]
#[tokio::test(start_paused = true)]
async fn a_manifest_that_ends_the_hold_is_not_a_success(#[case] delay: Duration) {
    let harness = RunHarness::with_eleven_pods().await;
    roll_out(&harness, "150m", policy()).await;
    harness
        .sandbox
        .behave(NAMESPACE, "web", move |behavior| (behavior.start_delay, behavior.stop_delay) = (delay, delay));
    let ann = harness.process("ann");
    let deploy = async {
        assert!(ann.deploy_gate.ready().await);
        let container = json!({"name": "app", "resources": {"requests": {"cpu": "150m"}}});
        patch(&harness, "", json!({"spec": {"paused": false, "template": {"spec": {"containers": [container]}}}}))
            .await;
    };
    let result = tokio::join!(ann.execute(hold()), deploy).0.unwrap();
    assert_eq!((&result.conclusion, result.exit_code()), (&Conclusion::Ended(RunOutcome::Persisted), 8), "{result:?}");
}

#[rstest]
#[case::during_the_steps(1, "100m")]
#[case::during_the_hold(11, "150m")]
#[tokio::test(start_paused = true)]
async fn a_signal_cancels_only_the_raises_that_are_under_way(#[case] resized: usize, #[case] cpu: &str) {
    let harness = released_after_a_run().await;
    let ann = harness.process("ann");
    let interrupt = async {
        let has_values = |pod: &&Value| pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] == "150m";
        let is_due =
            |view: &ClusterSnapshot| view.list("pods", NAMESPACE).into_iter().filter(has_values).count() >= resized;
        harness.sandbox.wait_until(Duration::from_mins(5), is_due).await.unwrap();
        assert!(resized == 1 || ann.deploy_gate.ready().await);
        ann.shutdown.request(StopReason::Interrupted { signal: 2 });
    };
    let result = tokio::join!(ann.execute(hold()), interrupt).0.unwrap();
    assert_eq!((&result.conclusion, result.exit_code()), (&NOT_ADOPTED, 130), "{result:?}");
    assert!(harness.all_have(cpu), "{:?}", harness.cpus());
}
