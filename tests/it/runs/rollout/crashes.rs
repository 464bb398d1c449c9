//! Crashes before and after every write. A resumed run must always reach the same outcome.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use kapr::core::record::persist::Persist;
use kapr::core::record::run::outcome::{Conclusion, StopReason};
use kapr::core::record::run::policy::Policy;
use kapr::sandbox::{Fault, LoggedRequest, Phase};
use serde_json::Value;
use tokio::sync::Notify;

use crate::runs::harness::{RunHarness, TestCommand, TestProcess, is_from_kapr, policy};
use crate::support::effort::write_stride;

/// The write at which the process dies, counted from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashPoint {
    /// The write never reaches the server.
    Before(u64),
    /// The server applied the write, and the response is never read.
    After(u64),
}

/// Simulates a crash at a write: the request hangs, and the caller drops the process's future.
fn inject_crash(harness: &RunHarness, crash_point: CrashPoint) -> Arc<Notify> {
    let (writes, crashed) = (Mutex::new(Vec::<u64>::new()), Arc::new(Notify::new()));
    let notify = crashed.clone();
    harness.sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
        if !request.is_write() || !is_from_kapr(request) {
            return Fault::None;
        }
        let mut writes = writes.lock().unwrap();
        let is_before = phase == Phase::Before;
        if is_before {
            writes.push(request.number);
        }
        let ordinal = writes.iter().position(|write| *write == request.number).map_or(0, |i| i as u64 + 1);
        let hit = match crash_point {
            CrashPoint::Before(n) => is_before && ordinal == n,
            CrashPoint::After(n) => !is_before && ordinal == n,
        };
        if hit {
            notify.notify_one();
            return Fault::Hang;
        }
        Fault::None
    })));
    crashed
}

/// Runs the command until it crashes or ends. Returns whether it ended, with any result, before the crash point.
pub async fn ends_before_crash(
    harness: &RunHarness,
    process: &TestProcess,
    command: TestCommand<'_>,
    crash_point: CrashPoint,
) -> bool {
    let crashed = inject_crash(harness, crash_point);
    let ended = tokio::select! {
        result = process.execute(command) => { let _ = result; true }
        () = crashed.notified() => false,
    };
    harness.sandbox.intercept(None);
    ended
}

/// The expected final state.
pub struct ExpectedEnd {
    /// Accepts the expected conclusion.
    pub conclusion: fn(&Conclusion) -> bool,
    /// The final CPU request of every pod. `None` for an abort, which leaves three pods resized.
    pub cpu: Option<&'static str>,
    /// The CPU request that the record must have as each pod's baseline.
    pub baseline_cpu: &'static str,
}

/// Crashes the scenario at each write in turn, and finishes it from a fresh process. Returns the number of crash
/// points, with those that a sample passes over.
pub async fn crash_at_every_write(
    prepare: impl AsyncFn() -> RunHarness,
    command: impl Fn() -> TestCommand<'static>,
    expected: ExpectedEnd,
) -> u64 {
    let mut points = 0;
    for crash_at in [CrashPoint::Before, CrashPoint::After] {
        for write in (1..).step_by(write_stride()) {
            let crash_point = crash_at(write);
            let harness = prepare().await;
            let earlier_run = harness.record().await.run.and_then(|run| run.is_ended().then_some(run.started.run));
            let earlier_persistence = persistence_state(&harness).await;
            if ends_before_crash(&harness, &harness.process("ann"), command(), crash_point).await {
                break;
            }
            points += write_stride() as u64;
            let finished = finish(&harness, earlier_run, &command).await;
            let conclusion = finished.unwrap_or_else(|error| panic!("{crash_point:?}: {error}"));
            assert!((expected.conclusion)(&conclusion), "{crash_point:?}: {conclusion:?}");
            if let Some(cpu) = expected.cpu {
                assert!(harness.all_have(cpu), "{crash_point:?}: {:?}", harness.cpus());
            } else {
                let resized =
                    harness.cpus().iter().filter(|(desired, actual)| desired == "150m" && actual == "150m").count();
                assert_eq!(resized, 3, "{crash_point:?}: an abort leaves the pods as they are");
            }
            assert!(harness.record().await.active().is_none(), "{crash_point:?}: the run is still active");
            check_write_ahead(&harness, crash_point, expected.baseline_cpu).await;
            assert_eq!(
                persistence_state(&harness).await,
                earlier_persistence,
                "{crash_point:?}: the earlier persistence must be restored"
            );
        }
    }
    points
}

/// The recorded persistence (its run, and whether the template has the values), and the number of policy bindings.
async fn persistence_state(harness: &RunHarness) -> (Option<(u32, bool)>, usize) {
    let persistence = harness.record().await.compacted.persistence;
    let bindings = harness.sandbox.view().list("mutatingadmissionpolicybindings", "").len();
    (persistence.map(|persistence| (persistence.run, persistence.persisted.is_some())), bindings)
}

/// Finishes from a second process by repeating the command, which resumes the run or starts it if nothing was recorded.
/// `earlier_run` is the run that had ended before the scenario.
async fn finish(
    harness: &RunHarness,
    earlier_run: Option<u32>,
    retry: &dyn Fn() -> TestCommand<'static>,
) -> Result<Conclusion, String> {
    // An ended run is not restarted. `resume` finds nothing to do, and leaves the lease to expire.
    let ended_already =
        harness.record().await.run.is_some_and(|run| run.is_ended() && Some(run.started.run) != earlier_run);
    let command = if ended_already { TestCommand::Resume } else { retry() };
    match harness.process("bob").execute(command).await {
        Ok(_) if !harness.lease_is_free() => Err("the lease is still held".to_owned()),
        Ok(result) => Ok(result.conclusion),
        // The first process's last write ended the run, so take the outcome from the record.
        Err(kapr::engine::RunError::Declined(..) | kapr::engine::RunError::NoRun) => {
            Ok(recorded_conclusion(harness).await)
        }
        Err(other) => Err(format!("{other:?}")),
    }
}

async fn recorded_conclusion(harness: &RunHarness) -> Conclusion {
    use kapr::core::record::journal::Stage as RunStage;
    let record = harness.record().await;
    match &record.run.expect("there is a run").stage {
        RunStage::Ended { outcome, .. } => Conclusion::Ended(outcome.clone()),
        other => panic!("not ended: {other:?}"),
    }
}

/// Checks that no pod was patched before it was recorded, and that each baseline is the pod's original values.
///
/// The request log is in server order, so each patch is checked against the record as of that moment.
async fn check_write_ahead(harness: &RunHarness, crash_point: CrashPoint, baseline_cpu: &str) {
    let record = harness.record().await;
    let run = record.run.expect("there is a run");
    let mut recorded = BTreeSet::new();
    let mut patches = 0;
    for request in harness.sandbox.requests() {
        if request.path.contains("/configmaps") && matches!(request.status, 200 | 201) {
            recorded.extend(selected_pod_names(&request.body));
        }
        if request.path.ends_with("/resize") && request.method == "PATCH" {
            let pod = request.path.split('/').rev().nth(1).unwrap().to_owned();
            assert!(recorded.contains(&pod), "{crash_point:?}: {pod} was patched before its intent was recorded");
            patches += 1;
        }
    }
    assert!(patches > 0 || run.pods.is_empty(), "{crash_point:?}: pods were recorded but none was patched");
    for intent in run.pods.values() {
        let baseline = intent.baseline["app"].to_string();
        let expected = format!("requests.cpu={baseline_cpu},requests.memory=64Mi,limits.memory=128Mi");
        assert_eq!(baseline, expected, "{crash_point:?}: {}", intent.name);
    }
}

/// The names of the pods that a record write selects.
fn selected_pod_names(body: &[u8]) -> Vec<String> {
    let Ok(body) = serde_json::from_slice::<Value>(body) else { return Vec::new() };
    let mut names = Vec::new();
    for packed in body["binaryData"].as_object().into_iter().flatten().filter_map(|(_, value)| value.as_str()) {
        let packed = STANDARD.decode(packed).unwrap();
        let mut text = String::new();
        GzDecoder::new(&packed[..]).read_to_string(&mut text).unwrap();
        let append = serde_json::from_str::<Value>(&text).unwrap();
        for entry in append["entries"].as_array().into_iter().flatten() {
            let pods = entry["pods"].as_array().into_iter().flatten();
            names.extend(pods.filter_map(|pod| pod["name"].as_str()).map(str::to_owned));
        }
    }
    names
}

fn validated(conclusion: &Conclusion) -> bool {
    use kapr::core::record::run::outcome::RunOutcome;
    *conclusion == Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence)
}

fn rolled_back(conclusion: &Conclusion) -> bool {
    use kapr::core::record::run::outcome::RunOutcome;
    matches!(conclusion, Conclusion::Ended(RunOutcome::RolledBack { .. }))
}

#[tokio::test(start_paused = true)]
async fn a_run_that_passes() {
    let expected = ExpectedEnd { conclusion: validated, cpu: Some("150m"), baseline_cpu: "100m" };
    let command = || TestCommand::Rollout("app=requests.cpu=150m", policy());
    let points = crash_at_every_write(async || RunHarness::with_eleven_pods().await, command, expected).await;
    println!("{points} crash points of a run that passes");
    assert!(points > 40, "only {points} points");
}

#[tokio::test(start_paused = true)]
async fn a_failure_in_the_second_step_and_its_rollback() {
    // The third pod in StableHash order crashes after its resize.
    let prepare = async || {
        let harness = RunHarness::with_eleven_pods().await;
        let third = third_pod(&harness);
        harness.sandbox.behave("shop", &third, |b| b.crash_after_resize = Some(Duration::from_secs(1)));
        harness
    };
    let expected = ExpectedEnd { conclusion: rolled_back, cpu: Some("100m"), baseline_cpu: "100m" };
    let command = || TestCommand::Rollout("app=requests.cpu=150m", policy());
    let points = crash_at_every_write(prepare, command, expected).await;
    println!("{points} crash points of a run that fails in step 2");
    assert!(points > 15, "only {points} points");
}

#[tokio::test(start_paused = true)]
async fn a_failure_after_a_persisted_run() {
    let prepare = async || {
        let harness = RunHarness::with_eleven_pods().await;
        let steps = "100%".parse().unwrap();
        let persisting = Policy { steps, persist: Persist::AdmissionOnNextPodTemplateChange, ..policy() };
        harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", persisting)).await.unwrap();
        harness
    };
    let expected = ExpectedEnd { conclusion: rolled_back, cpu: Some("150m"), baseline_cpu: "150m" };
    // More CPU than any node has.
    let command = || TestCommand::Rollout("app=requests.cpu=900", policy());
    let points = crash_at_every_write(prepare, command, expected).await;
    println!("{points} crash points of a run that removes and restores a policy");
    assert!(points > 25, "only {points} points");
}

/// A run that was interrupted in its second step: three pods are at 150m.
async fn interrupted_run() -> RunHarness {
    let harness = RunHarness::with_eleven_pods().await;
    let ann = harness.process("ann");
    let shutdown = ann.shutdown.clone();
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(11)).await;
        shutdown.request(StopReason::Interrupted { signal: 2 });
    });
    ann.execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    harness
}

#[tokio::test(start_paused = true)]
async fn a_run_that_supersedes_an_interrupted_run() {
    let expected = ExpectedEnd { conclusion: validated, cpu: Some("170m"), baseline_cpu: "100m" };
    let command = || TestCommand::Rollout("app=requests.cpu=170m", policy());
    let points = crash_at_every_write(interrupted_run, command, expected).await;
    println!("{points} crash points of a supersession");
    assert!(points > 40, "only {points} points");
}

#[tokio::test(start_paused = true)]
async fn an_abort() {
    let expected = ExpectedEnd { conclusion: aborted, cpu: None, baseline_cpu: "100m" };
    let points = crash_at_every_write(interrupted_run, || TestCommand::Abort, expected).await;
    println!("{points} crash points of an abort");
    assert!(points >= 6, "only {points} points");
}

#[tokio::test(start_paused = true)]
async fn a_rollback() {
    let expected = ExpectedEnd { conclusion: rolled_back, cpu: Some("100m"), baseline_cpu: "100m" };
    let points = crash_at_every_write(interrupted_run, || TestCommand::RollBack, expected).await;
    println!("{points} crash points of a rollback");
    assert!(points >= 10, "only {points} points");
}

fn aborted(conclusion: &Conclusion) -> bool {
    use kapr::core::record::run::outcome::RunOutcome;
    matches!(conclusion, Conclusion::Ended(RunOutcome::Aborted { .. }))
}

/// The pod that the second step of 10%, 25% selects.
fn third_pod(harness: &RunHarness) -> String {
    use kapr::core::model::pod::PodUid;
    let view = harness.sandbox.view();
    let workload_uid = view.get("deployments", "shop", "web").unwrap()["metadata"]["uid"].as_str().unwrap().to_owned();
    let pods = view.list("pods", "shop");
    let uids = pods.iter().map(|pod| PodUid::new(pod["metadata"]["uid"].as_str().unwrap())).collect::<Vec<_>>();
    let third = kapr::core::model::recommendation::stable_hash::stable_order(&workload_uid, &uids)[2].clone();
    let pod = pods.iter().find(|pod| pod["metadata"]["uid"] == *third.0).unwrap();
    pod["metadata"]["name"].as_str().unwrap().to_owned()
}

#[tokio::test(start_paused = true)]
async fn the_requests_delta_of_a_resumed_run_includes_pods_resized_earlier() {
    let run = interrupted_run().await.record().await.run.unwrap();
    assert_eq!((run.pods.len(), kapr::core::rollout::fleet::RequestsDelta::resumed(&run).millicores), (3, 11 * 50));
}
