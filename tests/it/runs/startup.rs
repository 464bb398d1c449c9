//! The startup check and the health recheck, for an application that needs 100Mi and 200m to start.

use std::collections::BTreeSet;
use std::time::Duration;

use kapr::core::base::exit::Exit;
use kapr::core::record::evidence::CheckResult::{Failed, NotChecked, Passed};
use kapr::core::record::persist::Persist;
use kapr::core::record::run::outcome::StopReason;
use kapr::core::record::run::pod_state::PodState;
use kapr::core::record::run::policy::Policy;
use kapr::core::record::startup::StartupMode::{self, Pod, Replace};
use kapr::core::rollout::adopt::options::AdoptOptions;
use kapr::core::rollout::run_result::RunResult;
use kapr::sandbox::{Behavior, ClusterSnapshot, SandboxConfig};
use rstest::rstest;
use serde_json::{Value, json};

use super::harness::{NAMESPACE, RunHarness, TestCommand, WEB, policy, recommendation};
use super::rollout::crashes::{CrashPoint, ends_before_crash};
use crate::support::effort::write_stride;

const HARMLESS: &str = "app=limits.memory=110Mi";
const TOO_LOW: &str = "app=limits.memory=80Mi";
const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/shop/deployments/web";

const ROLLED_BACK: u8 = Exit::RolledBack.code();
const REFUSED: u8 = Exit::Refused.code();
const INCONCLUSIVE: u8 = Exit::Inconclusive.code();

async fn two_pods() -> RunHarness {
    let behavior = Behavior { startup_memory: Some(100 << 20), startup_cpu: Some(200), ..Behavior::default() };
    let manifest = WEB.replace("replicas: 11", "replicas: 2").replace("limits: {", "limits: {cpu: 500m, ");
    RunHarness::start(SandboxConfig { behavior, ..SandboxConfig::default() }, &manifest, 2).await
}

fn rollout(values: &str, mode: StartupMode) -> TestCommand<'_> {
    TestCommand::Rollout(
        values,
        Policy { steps: "100%".parse().unwrap(), persist: Persist::Adopt, verify_startup: Some(mode), ..policy() },
    )
}

fn adopt(verify_startup: Option<StartupMode>) -> TestCommand<'static> {
    TestCommand::Adopt(AdoptOptions { verify_startup, ..AdoptOptions::default() })
}

async fn run(harness: &RunHarness, command: TestCommand<'_>) -> RunResult {
    harness.process("ann").execute(command).await.unwrap()
}

fn uids(harness: &RunHarness) -> BTreeSet<String> {
    harness.sandbox.view().list("pods", NAMESPACE).iter().map(|pod| pod["metadata"]["uid"].to_string()).collect()
}

fn memory_limit(pod: &Value) -> &Value {
    &pod["spec"]["containers"][0]["resources"]["limits"]["memory"]
}

/// Asserts the memory limits of the template and of exactly two pods, and that the Deployment is not paused.
#[track_caller]
fn assert_limits(harness: &RunHarness, template: &str, pods: &str) {
    let view = harness.sandbox.view();
    let spec = &view.get("deployments", NAMESPACE, "web").unwrap()["spec"];
    assert_ne!(spec["paused"], true);
    assert_eq!(memory_limit(&spec["template"]), template);
    let live = view.list("pods", NAMESPACE).into_iter().filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
    assert_eq!(live.map(memory_limit).collect::<Vec<_>>(), [pods, pods]);
}

async fn denials(harness: &RunHarness) -> usize {
    harness.record().await.compacted.denied.len()
}

async fn wait_for_trial_pod(harness: &RunHarness) {
    harness.sandbox.wait_until(Duration::from_mins(1), |view| view.list("pods", NAMESPACE).len() == 3).await.unwrap();
}

/// `Pod` starts an extra trial pod, so both original pods survive. `Replace` evicts one of them.
#[rstest]
#[tokio::test(start_paused = true)]
async fn a_harmless_reduction_passes(#[values((Pod, 2), (Replace, 1))] case: (StartupMode, usize)) {
    let (harness, (mode, survivors)) = (two_pods().await, case);
    let before = uids(&harness);
    let result = run(&harness, rollout(HARMLESS, mode)).await;
    assert_eq!((result.exit_code(), result.checks.startup, result.startup_untested), (0, Passed, false), "{result:?}");
    assert_limits(&harness, "110Mi", "110Mi");
    assert_eq!(uids(&harness).intersection(&before).count(), survivors);
    assert_eq!(result.pods.iter().filter(|pod| pod.state == PodState::Ready).count(), 2);
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_reduction_that_breaks_startup_is_denied(
    #[values(Pod, Replace)] mode: StartupMode,
    #[values(TOO_LOW, "app=limits.cpu=150m")] values: &str,
) {
    let harness = two_pods().await;
    let result = run(&harness, rollout(values, mode)).await;
    assert_eq!((result.exit_code(), result.checks.startup), (ROLLED_BACK, Failed), "{result:?}");
    assert_eq!(denials(&harness).await, 1, "{result:?}");
    assert_limits(&harness, "128Mi", "128Mi");
    assert_eq!(harness.sandbox.view().ready_pods(NAMESPACE, "web"), 2);
    // With a trial pod, the check fails before any pod is resized.
    assert_eq!(harness.sandbox.requests().iter().any(|request| request.path.ends_with("/resize")), mode == Replace);
}

#[rstest]
#[case::image_pull(|b: &mut Behavior| b.image_pull_fails = true, "ImagePullBackOff")]
#[case::old_values_fail_too(|b: &mut Behavior| b.startup_memory = Some(1 << 30), "did not start either")]
#[tokio::test(start_paused = true)]
async fn an_unrelated_failure_denies_nothing(
    #[case] fault: fn(&mut Behavior),
    #[case] reason: &str,
    #[values(Pod, Replace)] mode: StartupMode,
) {
    let harness = two_pods().await;
    harness.sandbox.behave(NAMESPACE, "web", fault);
    let result = run(&harness, rollout(HARMLESS, mode)).await;
    assert_eq!((result.exit_code(), result.checks.startup), (INCONCLUSIVE, NotChecked), "{result:?}");
    assert_eq!(denials(&harness).await, 0, "{result:?}");
    assert!(result.conclusion.cause().unwrap().to_string().contains(reason), "{result:?}");
    assert_limits(&harness, "128Mi", "128Mi");
}

#[tokio::test(start_paused = true)]
async fn a_disruption_budget_is_respected() {
    let harness = two_pods().await;
    let budget = "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web, namespace: shop}, \
                  spec: {minAvailable: 2, selector: {matchLabels: {app: web}}}}";
    harness.sandbox.apply_yaml(budget).await.unwrap();
    let before = uids(&harness);
    assert_eq!(run(&harness, rollout(HARMLESS, Replace)).await.exit_code(), INCONCLUSIVE);
    assert_eq!(uids(&harness), before);
    assert_limits(&harness, "128Mi", "128Mi");
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn adopt_checks_an_earlier_run(
    #[values(Pod, Replace)] mode: StartupMode,
    #[values(Persist::None, Persist::Adopt)] persist: Persist,
) {
    for (values, exit_code, limit) in [(HARMLESS, 0, "110Mi"), (TOO_LOW, ROLLED_BACK, "128Mi")] {
        let harness = two_pods().await;
        let unchecked = run(&harness, TestCommand::Rollout(values, Policy { persist, ..policy() })).await;
        assert_eq!(
            (unchecked.exit_code(), unchecked.checks.startup, unchecked.startup_untested),
            (0, NotChecked, true)
        );
        assert_eq!(run(&harness, adopt(Some(mode))).await.exit_code(), exit_code);
        assert_limits(&harness, limit, limit);
    }
}

#[tokio::test(start_paused = true)]
async fn an_inconclusive_adopt_keeps_the_run_validated() {
    let harness = two_pods().await;
    run(&harness, TestCommand::Rollout(HARMLESS, policy())).await;
    harness.sandbox.behave(NAMESPACE, "web", |b| b.image_pull_fails = true);
    assert_eq!(run(&harness, adopt(Some(Pod))).await.exit_code(), INCONCLUSIVE);
    assert_limits(&harness, "128Mi", "110Mi");
    assert_eq!(run(&harness, adopt(None)).await.exit_code(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_failed_check_under_gitops_rolls_back_the_pods_and_asks_to_revert_the_manifest() {
    let harness = two_pods().await;
    run(&harness, TestCommand::Rollout(TOO_LOW, policy())).await;
    let gitops_sync = async {
        let paused = harness.sandbox.wait_until(Duration::from_mins(1), |view| {
            view.get("deployments", NAMESPACE, "web").unwrap()["spec"]["paused"] == true
        });
        paused.await.unwrap();
        let patch =
            json!([{"op": "add", "path": "/spec/template/spec/containers/0/resources/limits/memory", "value": "80Mi"}]);
        harness
            .sandbox
            .request("PATCH", DEPLOYMENT, "application/json-patch+json", patch.to_string().into())
            .await
            .unwrap();
    };
    let options = AdoptOptions {
        hold_timeout: Some(Duration::from_mins(10)),
        verify_startup: Some(Replace),
        allow_unhealthy: false,
    };
    let (result, ()) = tokio::join!(run(&harness, TestCommand::Adopt(options)), gitops_sync);
    assert_eq!(result.exit_code(), ROLLED_BACK, "{result:?}");
    assert_eq!(result.revert_manifest_to, *recommendation("app=limits.memory=128Mi").containers());
    assert_limits(&harness, "80Mi", "128Mi");
    assert_eq!(harness.sandbox.view().ready_pods(NAMESPACE, "web"), 2);
}

#[tokio::test(start_paused = true)]
async fn an_interrupt_deletes_the_trial_pod() {
    let harness = two_pods().await;
    let ann = harness.process("ann");
    let interrupt = async {
        wait_for_trial_pod(&harness).await;
        ann.shutdown.request(StopReason::Interrupted { signal: 2 });
    };
    let (result, ()) = tokio::join!(ann.execute(rollout(HARMLESS, Pod)), interrupt);
    assert_eq!(result.unwrap().exit_code(), 130);
    assert_limits(&harness, "128Mi", "128Mi");
}

#[rstest]
#[case::resume(TestCommand::Resume, "110Mi")]
#[case::abort(TestCommand::Abort, "128Mi")]
#[case::supersede(TestCommand::Rollout("app=requests.cpu=150m", policy()), "128Mi")]
#[tokio::test(start_paused = true)]
async fn an_orphaned_trial_pod_stops_and_is_cleaned_up(#[case] next: TestCommand<'static>, #[case] limit: &str) {
    let harness = two_pods().await;
    tokio::select! {
        result = run(&harness, rollout(HARMLESS, Pod)) => panic!("{result:?}"),
        () = wait_for_trial_pod(&harness) => {}
    }
    let stopped = harness.sandbox.wait_until(Duration::from_mins(5), |view| {
        assert_eq!(view.ready_pods(NAMESPACE, "web"), 2);
        view.list("pods", NAMESPACE).iter().any(|pod| pod["status"]["reason"] == "DeadlineExceeded")
    });
    stopped.await.unwrap();
    assert_eq!(harness.process("bob").execute(next).await.unwrap().exit_code(), 0);
    assert_limits(&harness, limit, limit);
}

#[rstest]
#[case::passes(HARMLESS, "110Mi", 0)]
#[case::fails(TOO_LOW, "128Mi", 1)]
#[tokio::test(start_paused = true)]
async fn killed_before_and_after_every_write(
    #[case] values: &str,
    #[case] limit: &str,
    #[case] denied: usize,
    #[values(Pod, Replace)] mode: StartupMode,
) {
    for crash_point in
        (1..).step_by(write_stride()).flat_map(|write| [CrashPoint::Before(write), CrashPoint::After(write)])
    {
        println!("{crash_point:?}");
        let harness = two_pods().await;
        let before = uids(&harness);
        if ends_before_crash(&harness, &harness.process("ann"), rollout(values, mode), crash_point).await {
            // The run finished before this crash point, so every write is covered. It makes at least nine.
            assert!(matches!(crash_point, CrashPoint::Before(10..)));
            break;
        }
        let record = harness.record().await;
        if record.run.is_none() {
            continue;
        }
        if record.active().is_some() {
            harness.process("bob").execute(TestCommand::Resume).await.unwrap();
        }
        assert_limits(&harness, limit, limit);
        assert_eq!((denials(&harness).await, harness.sandbox.view().ready_pods(NAMESPACE, "web")), (denied, 2));
        assert_eq!(before.difference(&uids(&harness)).count(), usize::from(mode == Replace));
    }
}

#[tokio::test(start_paused = true)]
async fn status_reports_replacements_that_crash() {
    let harness = two_pods().await;
    run(&harness, TestCommand::Rollout(TOO_LOW, Policy { persist: Persist::Adopt, ..policy() })).await;
    let patch = json!({"spec": {"replicas": 3}}).to_string();
    harness.sandbox.request("PATCH", DEPLOYMENT, "application/merge-patch+json", patch.into()).await.unwrap();
    wait_for_oom_kill(&harness).await;
    let status = harness.status().await;
    assert_eq!(status.unhealthy.iter().map(|pod| pod.reason).collect::<Vec<_>>(), ["OOMKilled"]);
    assert_eq!(status.checks(status.record.run.as_ref().unwrap()).readiness, Failed);
}

async fn wait_for_oom_kill(harness: &RunHarness) {
    let killed = harness.sandbox.wait_until(Duration::from_mins(10), |view| {
        view.list("pods", NAMESPACE).iter().any(|pod| pod["status"].to_string().contains("OOMKilled"))
    });
    killed.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_oom_kill_since_the_run_blocks_adoption() {
    let harness = two_pods().await;
    harness.sandbox.behave(NAMESPACE, "web", |b| b.oom_after_resize = Some(Duration::from_mins(5)));
    run(&harness, TestCommand::Rollout(HARMLESS, policy())).await;
    wait_for_oom_kill(&harness).await;
    assert_eq!(run(&harness, adopt(None)).await.exit_code(), REFUSED);
    // A later CPU change would carry the same memory limit into the template.
    let cpu_change = TestCommand::Rollout("app=requests.cpu=150m", Policy { persist: Persist::Adopt, ..policy() });
    assert_eq!(run(&harness, cpu_change).await.exit_code(), REFUSED);
    assert_limits(&harness, "128Mi", "110Mi");
    run(&harness, TestCommand::Adopt(AdoptOptions { allow_unhealthy: true, ..AdoptOptions::default() })).await;
    assert_limits(&harness, "110Mi", "110Mi");
}

#[tokio::test(start_paused = true)]
async fn an_oom_kill_at_rolled_back_values_does_not_count() {
    let harness = two_pods().await;
    run(&harness, TestCommand::Rollout(HARMLESS, policy())).await;
    harness.sandbox.behave(NAMESPACE, "web", |b| b.oom_after_resize = Some(Duration::from_secs(4)));
    assert_eq!(run(&harness, TestCommand::Rollout("app=limits.memory=105Mi", policy())).await.exit_code(), ROLLED_BACK);
    assert_eq!(harness.status().await.unhealthy, []);
}

#[rstest]
#[case::abort(TestCommand::Abort)]
#[case::rollback(TestCommand::RollBack)]
#[case::resume(TestCommand::Resume)]
#[tokio::test(start_paused = true)]
async fn the_eviction_request_of_a_killed_process_is_deleted(#[case] command: TestCommand<'static>) {
    let harness = two_pods().await;
    let has_request = |view: &ClusterSnapshot| !view.list("evictionrequests", NAMESPACE).is_empty();
    let ann = harness.process("ann");
    tokio::select! {
        result = ann.execute(rollout(HARMLESS, Replace)) => panic!("{result:?}"),
        observed = harness.sandbox.wait_until(Duration::from_mins(5), has_request) => assert!(observed.is_ok()),
    }
    // Dropping the future does not stop the eviction tasks that it spawned, but a kill would.
    ann.evictor.tasks.lock().unwrap().iter().for_each(|(_, task)| task.abort());

    let bob = harness.process("bob");
    bob.execute(command).await.unwrap();
    bob.evictor.finish().await;
    assert!(!has_request(&harness.sandbox.view()));
}
