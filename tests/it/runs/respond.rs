//! `respond` scenarios on the sandbox, through the production clients.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jiff::Timestamp;
use kapr::cluster::KubeLifecycle;
use kapr::cluster::client::connection::Connection;
use kapr::cluster::eviction::assignments::KubeAssignments;
use kapr::core::eviction::respond::event::{Event, ResponderTaskState, ResponderTotals};
use kapr::core::eviction::respond::task::HookOutcome;
use kapr::engine::respond::{Responder, ShutdownPhase};
use kapr::hook::{Hook, HookInput, HookLine, HookResult};
use kapr::sandbox::{ClusterSnapshot, Fault, Lifecycle, Phase, Sandbox, SandboxConfig, StatusError};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot, watch};

use super::harness::{NAMESPACE, RunHarness, WEB};
use crate::support::eventually::eventually;

const MINUTE: Duration = Duration::from_mins(1);
const FIRST: &str = "first.acme.io/x";
const SECOND: &str = "second.acme.io/x";

/// A hook that prints a line, waits, and ends with the configured outcome.
struct FakeHook {
    duration: Duration,
    outcome: HookOutcome,
    /// How long it takes to stop.
    cleanup: Duration,
    /// Entries of the form `begin POD`, `end POD` or `stop POD`.
    log: Mutex<Vec<String>>,
}

impl FakeHook {
    fn new(duration: Duration, outcome: HookOutcome) -> Self {
        Self { duration, outcome, cleanup: Duration::ZERO, log: Mutex::default() }
    }

    fn record(&self, action: &str, input: &HookInput) {
        self.log.lock().unwrap().push(format!("{action} {}", input.pod.target.name));
    }
}

impl Hook for FakeHook {
    async fn run(
        &self,
        input: &HookInput,
        output: mpsc::UnboundedSender<HookLine>,
        stop: oneshot::Receiver<()>,
    ) -> HookResult {
        self.record("begin", input);
        let _ = output.send(HookLine { text: "half way".to_owned(), local_only: false });
        tokio::select! {
            () = tokio::time::sleep(self.duration) => self.record("end", input),
            _ = stop => {
                tokio::time::sleep(self.cleanup).await;
                self.record("stop", input);
            }
        }
        HookResult { outcome: self.outcome, message: String::new() }
    }
}

/// Pods with the responders `FIRST` and `SECOND`, on a cluster that runs its own eviction controllers.
async fn setup(replicas: usize) -> RunHarness {
    let responders = format!(
        "      evictionResponders: [{{name: {SECOND}, priority: 10000}}, {{name: {FIRST}, priority: 10001}}]\n      containers:"
    );
    let manifest =
        WEB.replace("replicas: 11", &format!("replicas: {replicas}")).replace("      containers:", &responders);
    let config = SandboxConfig { lifecycle: Lifecycle::Controllers, ..SandboxConfig::default() };
    RunHarness::start(config, &manifest, replicas).await
}

/// Everything that a responder emitted.
struct ResponderOutput {
    totals: ResponderTotals,
    states: Vec<(ResponderTaskState, String)>,
    warnings: Vec<String>,
}

/// Runs a responder until shutdown.
async fn respond(
    harness: &RunHarness,
    name: &str,
    hook: &impl Hook,
    shutdown: watch::Receiver<ShutdownPhase>,
) -> ResponderOutput {
    let connection = Connection::from_client(harness.sandbox.client(), NAMESPACE);
    let (states, warnings) = (Mutex::new(Vec::new()), Mutex::new(Vec::new()));
    let report = |_: Timestamp, event: &Event| match event {
        Event::Task(change) => states.lock().unwrap().push((change.state, change.message.clone())),
        Event::Notice { message, .. } => warnings.lock().unwrap().push(message.clone()),
        Event::Listening { .. } | Event::Result(_) => {}
    };
    let responder = Responder {
        name,
        assignments: &KubeAssignments::new(&connection),
        lifecycle: &KubeLifecycle::new(&connection, "test"),
        hook,
        clock: &harness.clock,
        namespace: Some(NAMESPACE.to_owned()),
        selector: String::new(),
        context: None,
    };
    let totals = responder.respond(shutdown, &report).await;
    ResponderOutput { totals, states: states.into_inner().unwrap(), warnings: warnings.into_inner().unwrap() }
}

fn pod_names(sandbox: &Sandbox) -> Vec<String> {
    let view = sandbox.view();
    let pods = view.list("pods", NAMESPACE);
    pods.iter().map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

/// Creates an `EvictionRequest` for a pod.
async fn request_eviction(sandbox: &Sandbox, pod: &str) {
    let uid = sandbox.view().get("pods", NAMESPACE, pod).unwrap()["metadata"]["uid"].clone();
    let spec = json!({"target": {"pod": {"name": pod, "uid": uid}}, "requester": "kapr.dev/cli", "intent": "Eviction"});
    let object = json!({"apiVersion": "lifecycle.k8s.io/v1alpha1", "kind": "EvictionRequest",
        "metadata": {"name": pod, "namespace": NAMESPACE}, "spec": spec});
    sandbox.apply(object).await.unwrap();
}

async fn set_intent(sandbox: &Sandbox, pod: &str, intent: &str) {
    let path = format!("/apis/lifecycle.k8s.io/v1alpha1/namespaces/{NAMESPACE}/evictionrequests/{pod}");
    let body = json!({"spec": {"intent": intent}}).to_string();
    sandbox.request("PATCH", &path, "application/merge-patch+json", body.into()).await.unwrap();
}

/// The first Eviction of a pod, or null.
fn eviction<'a>(view: &'a ClusterSnapshot, pod: &str) -> &'a Value {
    view.get("evictions", NAMESPACE, &format!("pod-1-{pod}")).unwrap_or(&Value::Null)
}

fn has_condition(view: &ClusterSnapshot, pod: &str, condition: &str) -> bool {
    let conditions = eviction(view, pod)["status"]["conditions"].as_array().cloned().unwrap_or_default();
    conditions.iter().any(|c| c["type"] == condition && c["status"] == "True")
}

/// The states of `FIRST`, `SECOND` and the default evictor, in that order.
fn responder_states(view: &ClusterSnapshot, pod: &str) -> Vec<String> {
    let targets = eviction(view, pod)["status"]["targetResponders"].as_array().cloned().unwrap_or_default();
    targets.iter().map(|target| target["state"].as_str().unwrap_or_default().to_owned()).collect()
}

/// Whether `FIRST` has completed and handed over to `SECOND`.
fn is_second_active(view: &ClusterSnapshot, pod: &str) -> bool {
    responder_states(view, pod) == ["Completed", "Active", "Inactive"]
}

#[tokio::test(start_paused = true)]
async fn two_responders_run_in_order() {
    let harness = setup(2).await;
    let pod = pod_names(&harness.sandbox).remove(0);
    let (shutdown_sender, shutdown) = watch::channel(ShutdownPhase::Running);
    let (first_hook, second_hook) =
        (FakeHook::new(30 * MINUTE, HookOutcome::Done), FakeHook::new(MINUTE, HookOutcome::Declined));
    let scenario = async {
        request_eviction(&harness.sandbox, &pod).await;
        let handed_over = harness.sandbox.wait_until(31 * MINUTE, |view| is_second_active(view, &pod));
        handed_over.await.expect("heartbeats extend the 20-minute limit");
        assert!(second_hook.log.lock().unwrap().iter().all(|line| line.starts_with("begin")));
        let is_evicted = |view: &ClusterSnapshot| has_condition(view, &pod, "TargetEvicted");
        let view = harness.sandbox.wait_until(5 * MINUTE, is_evicted).await.expect("the evictor comes last");
        assert_eq!(responder_states(&view, &pod), ["Completed"; 3]);
        shutdown_sender.send(ShutdownPhase::Draining).unwrap();
    };
    let (first, second, ()) = tokio::join!(
        respond(&harness, FIRST, &first_hook, shutdown.clone()),
        respond(&harness, SECOND, &second_hook, shutdown.clone()),
        scenario
    );
    assert_eq!((first.totals.done, first.totals.unfinished, first.warnings), (1, Vec::new(), Vec::new()));
    assert_eq!((second.totals.declined, second.totals.unfinished, second.warnings), (1, Vec::new(), Vec::new()));
    let reported: Vec<ResponderTaskState> = first.states.iter().map(|(state, _)| *state).collect();
    assert_eq!(reported, [ResponderTaskState::Started, ResponderTaskState::Working, ResponderTaskState::Done]);
    assert!(!pod_names(&harness.sandbox).contains(&pod));
    let refused: Vec<_> =
        harness.sandbox.requests().into_iter().filter(|request| matches!(request.status, 409 | 422)).collect();
    assert!(refused.is_empty(), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn a_withdrawal_stops_the_hook() {
    let harness = setup(1).await;
    let pod = pod_names(&harness.sandbox).remove(0);
    let (shutdown_sender, shutdown) = watch::channel(ShutdownPhase::Running);
    let hook = FakeHook::new(30 * MINUTE, HookOutcome::Done);
    let scenario = async {
        request_eviction(&harness.sandbox, &pod).await;
        let is_halfway =
            |view: &ClusterSnapshot| eviction(view, &pod)["status"]["responders"][0]["message"] == "half way";
        harness.sandbox.wait_until(MINUTE, is_halfway).await.expect("the line is in the status");
        set_intent(&harness.sandbox, &pod, "Withdrawn").await;
        harness.sandbox.wait_until(MINUTE, |view| has_condition(view, &pod, "Failed")).await.expect("canceled");
        eventually("the hook to stop", async || (hook.log.lock().unwrap().len() >= 2).then_some(())).await;
        shutdown_sender.send(ShutdownPhase::Draining).unwrap();
    };
    let (ResponderOutput { totals, .. }, ()) = tokio::join!(respond(&harness, FIRST, &hook, shutdown), scenario);
    assert_eq!((totals.stopped, totals.unfinished), (1, Vec::new()));
    assert_eq!(*hook.log.lock().unwrap(), [format!("begin {pod}"), format!("stop {pod}")]);
    assert!(pod_names(&harness.sandbox).contains(&pod), "the pod must not be evicted");
}

#[tokio::test(start_paused = true)]
async fn a_hook_starts_after_the_cleanup_of_the_one_before() {
    let harness = setup(1).await;
    let pod = pod_names(&harness.sandbox).remove(0);
    let (shutdown_sender, shutdown) = watch::channel(ShutdownPhase::Running);
    let hook = FakeHook { cleanup: Duration::from_secs(8), ..FakeHook::new(MINUTE, HookOutcome::Done) };
    let scenario = async {
        request_eviction(&harness.sandbox, &pod).await;
        eventually("the hook to begin", async || (!hook.log.lock().unwrap().is_empty()).then_some(())).await;
        set_intent(&harness.sandbox, &pod, "Withdrawn").await;
        harness.sandbox.wait_until(MINUTE, |view| has_condition(view, &pod, "Failed")).await.expect("canceled");
        set_intent(&harness.sandbox, &pod, "Eviction").await;
        eventually("the second hook", async || (hook.log.lock().unwrap().len() >= 3).then_some(())).await;
        shutdown_sender.send(ShutdownPhase::Draining).unwrap();
    };
    tokio::join!(respond(&harness, FIRST, &hook, shutdown), scenario);
    assert_eq!(*hook.log.lock().unwrap(), ["begin", "stop", "begin", "end"].map(|action| format!("{action} {pod}")));
}

#[tokio::test(start_paused = true)]
async fn a_new_process_continues_after_shutdown() {
    let harness = setup(1).await;
    let pod = pod_names(&harness.sandbox).remove(0);
    request_eviction(&harness.sandbox, &pod).await;
    let (shutdown_sender, shutdown) = watch::channel(ShutdownPhase::Running);
    let slow = FakeHook::new(30 * MINUTE, HookOutcome::Done);
    let stop = async {
        eventually("the hook to begin", async || (!slow.log.lock().unwrap().is_empty()).then_some(())).await;
        shutdown_sender.send(ShutdownPhase::Stopping).unwrap();
    };
    let (ResponderOutput { totals, .. }, ()) = tokio::join!(respond(&harness, FIRST, &slow, shutdown), stop);
    assert_eq!(totals.unfinished, [format!("{NAMESPACE}/{pod}")]);
    let (shutdown_sender, shutdown) = watch::channel(ShutdownPhase::Running);
    let quick = FakeHook::new(MINUTE, HookOutcome::Done);
    let next = async {
        let handed_over = harness.sandbox.wait_until(2 * MINUTE, |view| is_second_active(view, &pod));
        handed_over.await.expect("restarted and completed");
        shutdown_sender.send(ShutdownPhase::Draining).unwrap();
    };
    let (ResponderOutput { totals, .. }, ()) = tokio::join!(respond(&harness, FIRST, &quick, shutdown), next);
    assert_eq!((totals.done, totals.unfinished), (1, Vec::new()));
}

/// The responder's status updates alternately get a 503 or lose their response. Completion is still recorded.
#[tokio::test(start_paused = true)]
async fn failed_status_updates_are_retried() {
    const FAILURES: usize = 7;
    let harness = setup(1).await;
    let pod = pod_names(&harness.sandbox).remove(0);
    let count = AtomicUsize::new(0);
    harness.sandbox.intercept(Some(Arc::new(move |phase, request| {
        // The field manager in the query identifies the responder.
        if request.method != "PATCH" || !request.query.contains("first.acme.io") {
            return Fault::None;
        }
        match (phase, count.load(Ordering::Relaxed)) {
            (_, FAILURES..) => Fault::None,
            (Phase::Before, number) if number % 2 == 0 => {
                count.fetch_add(1, Ordering::Relaxed);
                Fault::Error(StatusError::new(503, "ServiceUnavailable", "later"))
            }
            (Phase::Before, _) => Fault::None,
            (Phase::After(_), _) => {
                count.fetch_add(1, Ordering::Relaxed);
                Fault::Drop
            }
        }
    })));
    request_eviction(&harness.sandbox, &pod).await;
    let (shutdown_sender, shutdown) = watch::channel(ShutdownPhase::Running);
    let hook = FakeHook::new(Duration::from_secs(2), HookOutcome::Done);
    let scenario = async {
        let handed_over = harness.sandbox.wait_until(5 * MINUTE, |view| is_second_active(view, &pod));
        handed_over.await.expect("completion is recorded");
        shutdown_sender.send(ShutdownPhase::Draining).unwrap();
    };
    let (output, ()) = tokio::join!(respond(&harness, FIRST, &hook, shutdown), scenario);
    assert_eq!((output.totals.done, output.totals.unfinished), (1, Vec::new()));
    assert_eq!(output.warnings.len(), FAILURES, "{:?}", output.warnings);
    assert_eq!(hook.log.lock().unwrap().len(), 2, "the hook ran only once");
}
