//! Adoption under crashes, signals and concurrent changes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kapr::core::adopt::fit;
use kapr::core::adopt::request::AdoptRequest;
use kapr::core::persist::Persist;
use kapr::core::policy::Policy;
use kapr::core::rollout::observation::Command;
use kapr::core::rollout::outcome::{Conclusion, Ending, RunResult};
use kapr::sandbox::{Fault, Phase, SandboxConfig, Seen};
use serde_json::{Value, json};
use tokio::sync::Notify;

use super::crashes::{End, every_point};
use super::stage::{NAMESPACE, Stage, WEB, Wish, policy, recommendation, web};

const PERSISTED: Conclusion = Conclusion::Ended(Ending::Persisted);
const MERGE: &str = "application/merge-patch+json";
const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/shop/deployments/web";

fn adopts() -> Policy {
    Policy { persist: Persist::Adopt, steps: "100%".parse().unwrap(), ..policy() }
}

fn rollout() -> Wish<'static> {
    Wish::Rollout("app=requests.cpu=150m", adopts())
}

async fn adopted(stage: &Stage) -> RunResult {
    stage.actor("ann").act(rollout()).await.unwrap()
}

fn deployment(stage: &Stage) -> Value {
    stage.sandbox.view().get("deployments", NAMESPACE, "web").unwrap().clone()
}

fn cpu_of(template: &Value) -> &str {
    template["spec"]["containers"][0]["resources"]["requests"]["cpu"].as_str().unwrap()
}

fn uids(stage: &Stage) -> BTreeSet<String> {
    let view = stage.sandbox.view();
    let pods = view.list("pods", NAMESPACE);
    pods.iter().map(|pod| pod["metadata"]["uid"].as_str().unwrap().to_owned()).collect()
}

/// The Deployment is not paused, it and its only ReplicaSet have this value, and no pod was replaced.
#[track_caller]
fn assert_settled(stage: &Stage, cpu: &str, pods: &BTreeSet<String>) {
    let (web, view) = (deployment(stage), stage.sandbox.view());
    let sets = view.list("replicasets", NAMESPACE);
    assert_ne!(web["spec"]["paused"], true, "it is held");
    assert_eq!(cpu_of(&web["spec"]["template"]), cpu);
    assert_eq!(sets.iter().map(|set| cpu_of(&set["spec"]["template"])).collect::<Vec<_>>(), [cpu]);
    assert_eq!(&uids(stage), pods);
    assert!(stage.all_have(cpu), "{:?}", stage.cpus());
}

async fn patch(stage: &Stage, path: &str, body: Value) {
    stage.sandbox.request("PATCH", path, MERGE, Bytes::from(body.to_string())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn adoption_and_rollback_keep_the_pods() {
    let stage = Stage::eleven().await;
    let before = uids(&stage);
    let result = adopted(&stage).await;
    assert_eq!((&result.conclusion, result.exit_code, result.born_with.len()), (&PERSISTED, 0, 0));
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_settled(&stage, "150m", &before);

    // A pod created from the new template is rolled back with the others.
    patch(&stage, &format!("{DEPLOYMENT}/scale"), json!({"spec": {"replicas": 12}})).await;
    stage.sandbox.wait_until(Duration::from_mins(2), |view| view.ready_pods(NAMESPACE, "web") == 12).await.unwrap();
    let twelve = uids(&stage);
    let result = stage.actor("bob").act(Wish::RollBack).await.unwrap();
    assert!(matches!(result.conclusion, Conclusion::Ended(Ending::RolledBack { .. })), "{result:?}");
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_settled(&stage, "100m", &twelve);
}

/// The restored values include other keys that an earlier run validated.
#[tokio::test(start_paused = true)]
async fn a_rollback_keeps_earlier_values_validated() {
    let stage = Stage::eleven().await;
    let plain = || Policy { steps: "100%".parse().unwrap(), ..policy() };
    for values in ["app=requests.cpu=150m,limits.memory=256Mi", "app=requests.cpu=200m"] {
        stage.actor("ann").act(Wish::Rollout(values, plain())).await.unwrap();
    }
    stage.actor("ann").act(Wish::RollBack).await.unwrap();
    let proven = fit::proven(&stage.record().await, &web()).unwrap();
    assert_eq!(proven.target, *recommendation("app=requests.cpu=150m,limits.memory=256Mi").containers());
}

#[tokio::test(start_paused = true)]
async fn killed_at_every_write() {
    let end = End { conclusion: |end| *end == PERSISTED, cpu: "150m", before: "100m" };
    let prepare = async || Stage::eleven().await;
    let points = every_point(prepare, rollout, rollout, end).await;
    println!("{points} crash points of a run that is adopted");
    assert!(points > 25, "only {points} points");
}

#[tokio::test(start_paused = true)]
async fn killed_at_every_write_of_the_rollback() {
    let rolled_back = |end: &Conclusion| matches!(end, Conclusion::Ended(Ending::RolledBack { .. }));
    let end = End { conclusion: rolled_back, cpu: "100m", before: "100m" };
    let prepare = async || {
        let stage = Stage::eleven().await;
        adopted(&stage).await;
        stage
    };
    let points = every_point(prepare, || Wish::RollBack, || Wish::RollBack, end).await;
    assert!(points > 15, "only {points} points");
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_hold_is_released_despite_failed_requests() {
    let stage = Stage::eleven().await;
    stage.actor("ann").act(Wish::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    let ann = stage.actor("ann");
    let request = AdoptRequest { until: Some(stage.clock_now() + Duration::from_mins(10)), ..AdoptRequest::default() };
    let cancel = async {
        assert!(ann.door.is_shut().await);
        let patches = AtomicU32::new(0);
        stage.sandbox.intercept(Some(Arc::new(move |phase: Phase, seen: &Seen| {
            let is_patch = phase == Phase::Before && seen.is_write() && seen.path == DEPLOYMENT;
            if is_patch && patches.fetch_add(1, Ordering::Relaxed) < 3 { Fault::Drop } else { Fault::None }
        })));
        ann.door.let_go();
    };
    let (result, ()) = tokio::join!(ann.act(Wish::Adopt(request)), cancel);
    assert_ne!(deployment(&stage)["spec"]["paused"], true, "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn an_adoption_ends_if_its_reads_keep_failing() {
    let stage = Stage::eleven().await;
    let (before, held) = (uids(&stage), when_held(&stage));
    let fail = async {
        held.notified().await;
        stage.sandbox.intercept(Some(Arc::new(|_, seen: &Seen| {
            let is_list = seen.path.ends_with("/replicasets") && !seen.user_agent.starts_with("sandbox/");
            if is_list { Fault::Drop } else { Fault::None }
        })));
    };
    let (result, ()) = tokio::join!(tokio::time::timeout(Duration::from_hours(1), adopted(&stage)), fail);
    assert_ne!(result.expect("the command ends").exit_code, 0);

    stage.sandbox.intercept(None);
    stage.actor("bob").act(Wish::Resume).await.unwrap();
    assert_ne!(deployment(&stage)["spec"]["paused"], true);
    assert_eq!(uids(&stage), before);
}

/// Notifies when the first patch has paused the Deployment.
fn when_held(stage: &Stage) -> Arc<Notify> {
    let held = Arc::new(Notify::new());
    let told = Arc::clone(&held);
    stage.sandbox.intercept(Some(Arc::new(move |phase: Phase, seen: &Seen| {
        let is_it = matches!(phase, Phase::After(_)) && seen.method == "PATCH" && seen.path == DEPLOYMENT;
        if is_it && !seen.query.contains("dryRun") {
            told.notify_one();
        }
        Fault::None
    })));
    held
}

#[tokio::test(start_paused = true)]
async fn an_autoscaler_scales_in_the_middle() {
    let stage = Stage::eleven().await;
    let (held, ann) = (when_held(&stage), stage.actor("ann"));
    let scale = async {
        held.notified().await;
        patch(&stage, &format!("{DEPLOYMENT}/scale"), json!({"spec": {"replicas": 14}})).await;
    };
    let (result, ()) = tokio::join!(ann.act(rollout()), scale);
    let result = result.unwrap();
    assert_eq!((&result.conclusion, result.exit_code), (&PERSISTED, 0));
    stage.sandbox.wait_until(Duration::from_mins(2), |view| view.ready_pods(NAMESPACE, "web") == 14).await.unwrap();
    assert_settled(&stage, "150m", &uids(&stage));
}

#[tokio::test(start_paused = true)]
async fn an_interrupt_leaves_the_workload_released() {
    for milliseconds in (0..1500).step_by(150) {
        let stage = Stage::eleven().await;
        let (before, held, ann) = (uids(&stage), when_held(&stage), stage.actor("ann"));
        let interrupt = async {
            held.notified().await;
            tokio::time::sleep(Duration::from_millis(milliseconds)).await;
            let _ = ann.commands.send(Command::Interrupt { signal: 2 });
        };
        let (result, ()) = tokio::join!(ann.act(rollout()), interrupt);
        assert_eq!(result.unwrap().conclusion, PERSISTED);
        tokio::time::sleep(Duration::from_mins(1)).await;
        assert_settled(&stage, "150m", &before);
    }
}

/// The pods are rolled back, and the result names the command that fixes the template.
#[tokio::test(start_paused = true)]
async fn a_rollback_reports_a_template_that_it_cannot_restore() {
    let stage = Stage::eleven().await;
    let before = uids(&stage);
    adopted(&stage).await;
    patch(&stage, DEPLOYMENT, json!({"spec": {"paused": true}})).await;
    let result = stage.actor("bob").act(Wish::RollBack).await.unwrap();
    assert!(matches!(result.conclusion, Conclusion::Ended(Ending::RolledBack { .. })), "{result:?}");
    assert_eq!((result.exit_code, uids(&stage)), (8, before), "{result:?}");
    assert!(stage.all_have("100m"), "{:?}", stage.cpus());
    assert_eq!(deployment(&stage)["spec"]["paused"], true, "paused by the user");
    let next = "kubectl kapr rollout deployment/web -n shop --set app=requests.cpu=100m,requests.memory=64Mi,limits.memory=128Mi --persist=adopt";
    assert!(result.next.iter().any(|line| line == next), "{:?}", result.next);
}

#[tokio::test(start_paused = true)]
async fn differences_from_a_normal_rollout_are_announced() {
    let stage = Stage::eleven().await;
    let ann = stage.actor("ann");
    ann.act(rollout()).await.unwrap();
    let told = Value::from(ann.told()).to_string();
    assert!(told.contains("`rollout undo`") && told.contains("--force-conflicts"), "{told}");
}

#[tokio::test(start_paused = true)]
async fn a_new_pod_keeps_a_request_that_was_defaulted() {
    let manifest =
        WEB.replace("requests: {cpu: 100m, memory: 64Mi}, limits: {", "requests: {memory: 64Mi}, limits: {cpu: 100m, ");
    let stage = Stage::with(SandboxConfig::default(), &manifest, 11).await;
    let ann = stage.actor("ann");
    let result = ann.act(Wish::Rollout("app=limits.cpu=200m", adopts())).await.unwrap();
    assert!(Value::from(ann.told()).to_string().contains("new resource fields"));
    assert_eq!(result.conclusion, PERSISTED);
    patch(&stage, &format!("{DEPLOYMENT}/scale"), json!({"spec": {"replicas": 12}})).await;
    stage.sandbox.wait_until(Duration::from_mins(2), |view| view.ready_pods(NAMESPACE, "web") == 12).await.unwrap();
    assert!(stage.all_have("100m"), "{:?}", stage.cpus());
}

/// Another controller keeps reverting the `ReplicaSet`, so that neither the adoption nor its undo can finish.
#[tokio::test(start_paused = true)]
async fn reverted_writes_end_with_the_workload_released() {
    let stage = Stage::eleven().await;
    let written = Arc::new(Notify::new());
    let notify = Arc::clone(&written);
    stage.sandbox.intercept(Some(Arc::new(move |phase: Phase, seen: &Seen| {
        let is_ours = seen.is_write() && seen.path.contains("/replicasets/") && seen.query.contains("fieldManager");
        if !is_ours || !matches!(phase, Phase::After(_)) {
            return Fault::None;
        }
        notify.notify_one();
        Fault::Delay(Duration::from_millis(100))
    })));
    let revert = async {
        loop {
            written.notified().await;
            let name = stage.sandbox.view().list("replicasets", NAMESPACE)[0]["metadata"]["name"].clone();
            let path = format!("/apis/apps/v1/namespaces/shop/replicasets/{}", name.as_str().unwrap());
            let body = json!([{"op": "add", "path": "/spec/template/spec/containers/0/resources/requests/cpu", "value": "90m"}]);
            stage
                .sandbox
                .request("PATCH", &path, "application/json-patch+json", body.to_string().into())
                .await
                .unwrap();
        }
    };
    let result = tokio::select! {
        result = tokio::time::timeout(Duration::from_mins(5), adopted(&stage)) => result.expect("the adoption ends"),
        () = revert => unreachable!("it reverts forever"),
    };
    assert_eq!((result.conclusion, result.exit_code), (Conclusion::Ended(Ending::ValidatedWithoutPersistence), 8));
    let web = deployment(&stage);
    assert_eq!((&web["spec"]["paused"], cpu_of(&web["spec"]["template"])), (&Value::Null, "100m"));
}
