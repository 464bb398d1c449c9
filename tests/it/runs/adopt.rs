//! Adoption under crashes, signals and concurrent changes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kapr::core::record::persist::Persist;
use kapr::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use kapr::core::record::run::policy::Policy;
use kapr::core::rollout::adopt::options::AdoptOptions;
use kapr::core::rollout::run_result::RunResult;
use kapr::sandbox::{Fault, LoggedRequest, Phase, SandboxConfig};
use serde_json::{Value, json};
use tokio::sync::Notify;

use super::harness::{NAMESPACE, RunHarness, TestCommand, WEB, is_from_kapr, policy, recommendation};
use super::rollout::crashes::{ExpectedEnd, crash_at_every_write};

const PERSISTED: Conclusion = Conclusion::Ended(RunOutcome::Persisted);
const MERGE: &str = "application/merge-patch+json";
const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/shop/deployments/web";

fn adopt_policy() -> Policy {
    Policy { persist: Persist::Adopt, steps: "100%".parse().unwrap(), ..policy() }
}

fn rollout() -> TestCommand<'static> {
    TestCommand::Rollout("app=requests.cpu=150m", adopt_policy())
}

/// Runs a rollout to 150m with `--persist=adopt`.
async fn run_adoption(harness: &RunHarness) -> RunResult {
    harness.process("ann").execute(rollout()).await.unwrap()
}

fn deployment(harness: &RunHarness) -> Value {
    harness.sandbox.view().get("deployments", NAMESPACE, "web").unwrap().clone()
}

fn cpu_of(template: &Value) -> &str {
    template["spec"]["containers"][0]["resources"]["requests"]["cpu"].as_str().unwrap()
}

fn uids(harness: &RunHarness) -> BTreeSet<String> {
    let view = harness.sandbox.view();
    let pods = view.list("pods", NAMESPACE);
    pods.iter().map(|pod| pod["metadata"]["uid"].as_str().unwrap().to_owned()).collect()
}

/// Asserts that the Deployment is not paused, that it and its only ReplicaSet have this CPU request, and that no pod
/// was replaced.
#[track_caller]
fn assert_settled(harness: &RunHarness, cpu: &str, pods: &BTreeSet<String>) {
    let (web, view) = (deployment(harness), harness.sandbox.view());
    let replica_sets = view.list("replicasets", NAMESPACE);
    assert_ne!(web["spec"]["paused"], true, "the Deployment is still paused");
    assert_eq!(cpu_of(&web["spec"]["template"]), cpu);
    assert_eq!(replica_sets.iter().map(|set| cpu_of(&set["spec"]["template"])).collect::<Vec<_>>(), [cpu]);
    assert_eq!(&uids(harness), pods);
    assert!(harness.all_have(cpu), "{:?}", harness.cpus());
}

async fn patch(harness: &RunHarness, path: &str, body: Value) {
    harness.sandbox.request("PATCH", path, MERGE, Bytes::from(body.to_string())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn adoption_and_rollback_keep_the_pods() {
    let harness = RunHarness::with_eleven_pods().await;
    let original_pods = uids(&harness);
    let result = run_adoption(&harness).await;
    assert_eq!((&result.conclusion, result.exit_code(), result.new_pod_values.len()), (&PERSISTED, 0, 0));
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_settled(&harness, "150m", &original_pods);

    // A pod created from the new template is rolled back with the others.
    patch(&harness, &format!("{DEPLOYMENT}/scale"), json!({"spec": {"replicas": 12}})).await;
    harness.sandbox.wait_until(Duration::from_mins(2), |view| view.ready_pods(NAMESPACE, "web") == 12).await.unwrap();
    let after_scale_up = uids(&harness);
    let result = harness.process("bob").execute(TestCommand::RollBack).await.unwrap();
    assert!(matches!(result.conclusion, Conclusion::Ended(RunOutcome::RolledBack { .. })), "{result:?}");
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_settled(&harness, "100m", &after_scale_up);
}

/// After a rollback, all values of the earlier run can be adopted, including those that the later run did not set.
#[tokio::test(start_paused = true)]
async fn a_rollback_keeps_earlier_values_validated() {
    let harness = RunHarness::with_eleven_pods().await;
    let single_step = || Policy { steps: "100%".parse().unwrap(), ..policy() };
    for values in ["app=requests.cpu=150m,limits.memory=256Mi", "app=requests.cpu=200m"] {
        harness.process("ann").execute(TestCommand::Rollout(values, single_step())).await.unwrap();
    }
    harness.process("ann").execute(TestCommand::RollBack).await.unwrap();
    let standing = kapr::core::record::standing::Standing::of(&harness.record().await, None, [].iter());
    assert_eq!(standing.values(), *recommendation("app=requests.cpu=150m,limits.memory=256Mi").containers());
}

#[tokio::test(start_paused = true)]
async fn killed_at_every_write() {
    let expected = ExpectedEnd { conclusion: |end| *end == PERSISTED, cpu: Some("150m"), baseline_cpu: "100m" };
    let prepare = async || RunHarness::with_eleven_pods().await;
    let points = crash_at_every_write(prepare, rollout, expected).await;
    println!("{points} crash points of a run that is adopted");
    assert!(points > 25, "only {points} points");
}

#[tokio::test(start_paused = true)]
async fn killed_at_every_write_of_the_rollback() {
    let rolled_back = |conclusion: &Conclusion| matches!(conclusion, Conclusion::Ended(RunOutcome::RolledBack { .. }));
    let expected = ExpectedEnd { conclusion: rolled_back, cpu: Some("100m"), baseline_cpu: "100m" };
    let prepare = async || {
        let harness = RunHarness::with_eleven_pods().await;
        run_adoption(&harness).await;
        harness
    };
    let points = crash_at_every_write(prepare, || TestCommand::RollBack, expected).await;
    assert!(points > 15, "only {points} points");
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_hold_is_released_despite_failed_requests() {
    let harness = RunHarness::with_eleven_pods().await;
    harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    let ann = harness.process("ann");
    let hold = AdoptOptions { hold_timeout: Some(Duration::from_mins(10)), ..AdoptOptions::default() };
    let cancel = async {
        assert!(ann.deploy_gate.ready().await);
        let patches = AtomicU32::new(0);
        harness.sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
            let is_patch = phase == Phase::Before && request.is_write() && request.path == DEPLOYMENT;
            if is_patch && patches.fetch_add(1, Ordering::Relaxed) < 3 { Fault::Drop } else { Fault::None }
        })));
        ann.deploy_gate.cancel();
    };
    let (result, ()) = tokio::join!(ann.execute(TestCommand::Adopt(hold)), cancel);
    assert_ne!(deployment(&harness)["spec"]["paused"], true, "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn a_terminated_hold_has_no_success_mark() {
    let harness = RunHarness::with_eleven_pods().await;
    harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    let ann = harness.process("ann");
    let hold = AdoptOptions { hold_timeout: Some(Duration::from_mins(10)), ..AdoptOptions::default() };
    let terminate = async {
        assert!(ann.deploy_gate.ready().await);
        ann.shutdown.request(StopReason::Interrupted { signal: 15 });
    };
    let result = tokio::join!(ann.execute(TestCommand::Adopt(hold)), terminate).0.unwrap();
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    let (mark, _, _) = kapr::render::rollout::wording::outcome(&result);
    assert_eq!((result.exit_code(), mark), (143, "⚠"));
}

#[tokio::test(start_paused = true)]
async fn an_adoption_ends_if_its_reads_keep_failing() {
    let harness = RunHarness::with_eleven_pods().await;
    let (original_pods, held) = (uids(&harness), notify_when_held(&harness));
    let fail = async {
        held.notified().await;
        harness.sandbox.intercept(Some(Arc::new(|_, request: &LoggedRequest| {
            let is_list = request.path.ends_with("/replicasets") && is_from_kapr(request);
            if is_list { Fault::Drop } else { Fault::None }
        })));
    };
    let (result, ()) = tokio::join!(tokio::time::timeout(Duration::from_hours(1), run_adoption(&harness)), fail);
    assert_ne!(result.expect("the command ends").exit_code(), 0);

    harness.sandbox.intercept(None);
    harness.process("bob").execute(TestCommand::Resume).await.unwrap();
    assert_ne!(deployment(&harness)["spec"]["paused"], true);
    assert_eq!(uids(&harness), original_pods);
}

/// Notifies when the first patch has paused the Deployment.
fn notify_when_held(harness: &RunHarness) -> Arc<Notify> {
    let held = Arc::new(Notify::new());
    let notify = Arc::clone(&held);
    harness.sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
        let is_deployment_patch =
            matches!(phase, Phase::After(_)) && request.method == "PATCH" && request.path == DEPLOYMENT;
        if is_deployment_patch && !request.query.contains("dryRun") {
            notify.notify_one();
        }
        Fault::None
    })));
    held
}

#[tokio::test(start_paused = true)]
async fn a_scale_up_during_the_hold_is_adopted() {
    let harness = RunHarness::with_eleven_pods().await;
    let (held, ann) = (notify_when_held(&harness), harness.process("ann"));
    let scale = async {
        held.notified().await;
        patch(&harness, &format!("{DEPLOYMENT}/scale"), json!({"spec": {"replicas": 14}})).await;
    };
    let (result, ()) = tokio::join!(ann.execute(rollout()), scale);
    let result = result.unwrap();
    assert_eq!((&result.conclusion, result.exit_code()), (&PERSISTED, 0));
    harness.sandbox.wait_until(Duration::from_mins(2), |view| view.ready_pods(NAMESPACE, "web") == 14).await.unwrap();
    assert_settled(&harness, "150m", &uids(&harness));
}

#[tokio::test(start_paused = true)]
async fn an_interrupt_leaves_the_workload_released() {
    for milliseconds in (0..1500).step_by(150) {
        let harness = RunHarness::with_eleven_pods().await;
        let (original_pods, held, ann) = (uids(&harness), notify_when_held(&harness), harness.process("ann"));
        let interrupt = async {
            held.notified().await;
            tokio::time::sleep(Duration::from_millis(milliseconds)).await;
            ann.shutdown.request(StopReason::Interrupted { signal: 2 });
        };
        let (result, ()) = tokio::join!(ann.execute(rollout()), interrupt);
        assert_eq!(result.unwrap().conclusion, PERSISTED);
        tokio::time::sleep(Duration::from_mins(1)).await;
        assert_settled(&harness, "150m", &original_pods);
    }
}

/// The pods are rolled back, and the result names the command that fixes the template.
#[tokio::test(start_paused = true)]
async fn a_rollback_reports_a_template_that_it_cannot_restore() {
    let harness = RunHarness::with_eleven_pods().await;
    let original_pods = uids(&harness);
    run_adoption(&harness).await;
    patch(&harness, DEPLOYMENT, json!({"spec": {"paused": true}})).await;
    let result = harness.process("bob").execute(TestCommand::RollBack).await.unwrap();
    assert!(matches!(result.conclusion, Conclusion::Ended(RunOutcome::RolledBack { .. })), "{result:?}");
    assert_eq!((result.exit_code(), uids(&harness)), (8, original_pods), "{result:?}");
    assert!(harness.all_have("100m"), "{:?}", harness.cpus());
    assert_eq!(deployment(&harness)["spec"]["paused"], true, "paused by the user");
    let next = "kubectl set resources deployment/web -n shop -c app --requests=cpu=100m";
    assert!(result.next.iter().any(|line| line.to_data() == next), "{:?}", result.next);
}

#[tokio::test(start_paused = true)]
async fn differences_from_a_normal_rollout_are_announced() {
    let harness = RunHarness::with_eleven_pods().await;
    let ann = harness.process("ann");
    ann.execute(rollout()).await.unwrap();
    let events = Value::from(ann.events_json()).to_string();
    assert!(events.contains("`rollout undo`") && events.contains("--force-conflicts"), "{events}");
}

/// The template has no CPU request, so it defaults to the limit. Raising the limit must not raise it for new pods.
#[tokio::test(start_paused = true)]
async fn a_new_pod_keeps_a_request_that_was_defaulted() {
    let manifest =
        WEB.replace("requests: {cpu: 100m, memory: 64Mi}, limits: {", "requests: {memory: 64Mi}, limits: {cpu: 100m, ");
    let harness = RunHarness::start(SandboxConfig::default(), &manifest, 11).await;
    let ann = harness.process("ann");
    let result = ann.execute(TestCommand::Rollout("app=limits.cpu=200m", adopt_policy())).await.unwrap();
    assert!(Value::from(ann.events_json()).to_string().contains("new resource fields"));
    assert_eq!(result.conclusion, PERSISTED);
    patch(&harness, &format!("{DEPLOYMENT}/scale"), json!({"spec": {"replicas": 12}})).await;
    harness.sandbox.wait_until(Duration::from_mins(2), |view| view.ready_pods(NAMESPACE, "web") == 12).await.unwrap();
    assert!(harness.all_have("100m"), "{:?}", harness.cpus());
}

/// Another controller keeps reverting the `ReplicaSet`, so that neither the adoption nor its undo can finish.
#[tokio::test(start_paused = true)]
async fn reverted_writes_end_with_the_workload_released() {
    let harness = RunHarness::with_eleven_pods().await;
    let written = Arc::new(Notify::new());
    let notify = Arc::clone(&written);
    harness.sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
        let is_kapr_write =
            request.is_write() && request.path.contains("/replicasets/") && request.query.contains("fieldManager");
        if !is_kapr_write || !matches!(phase, Phase::After(_)) {
            return Fault::None;
        }
        notify.notify_one();
        // Delay the response, so that the revert comes before kapr's next read.
        Fault::Delay(Duration::from_millis(100))
    })));
    let revert = async {
        loop {
            written.notified().await;
            let name = harness.sandbox.view().list("replicasets", NAMESPACE)[0]["metadata"]["name"].clone();
            let path = format!("/apis/apps/v1/namespaces/shop/replicasets/{}", name.as_str().unwrap());
            let body = json!([{"op": "add", "path": "/spec/template/spec/containers/0/resources/requests/cpu", "value": "90m"}]);
            harness
                .sandbox
                .request("PATCH", &path, "application/json-patch+json", body.to_string().into())
                .await
                .unwrap();
        }
    };
    let adoption = tokio::time::timeout(Duration::from_mins(5), run_adoption(&harness));
    let result = tokio::select! {
        result = adoption => result.expect("the adoption ends"),
        () = revert => unreachable!("the revert loop never ends"),
    };
    assert_eq!(
        (result.conclusion.clone(), result.exit_code()),
        (Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence), 8)
    );
    let web = deployment(&harness);
    assert_eq!((&web["spec"]["paused"], cpu_of(&web["spec"]["template"])), (&Value::Null, "100m"));
}
