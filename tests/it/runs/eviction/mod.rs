//! Evictions, on their own and as a rollout's fallback: crashes at every write, silent responders, PDBs and
//! availability. Most use drive mode, in which kapr does the work of the cluster's eviction controllers.

mod api_mode;
mod availability;
mod timeouts;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kapr::clock::Clock as _;
use kapr::cluster::KubeLifecycle;
use kapr::cluster::client::connection::Connection;
use kapr::core::base::exit::Exit;
use kapr::core::eviction::event::Event;
use kapr::core::eviction::mode::Mode;
use kapr::core::eviction::outcome::Outcome;
use kapr::core::eviction::pod_state::PodState;
use kapr::core::model::pod::{PodUid, Target};
use kapr::core::record::run::policy::{OnDeferred, OnInfeasible, Policy};
use kapr::sandbox::{Behavior, ClusterSnapshot, NodeConfig, SandboxConfig};
use serde_json::{Value, json};

use super::harness::{NAMESPACE, RunHarness, TestCommand, WEB, policy};
use crate::e2e::evict::comparable::comparable;
use crate::support::crashing_lifecycle::{CrashingLifecycle, LifecycleCrashPoint, run_evictions, run_until_crash};

const POD: &str = r"
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: Pod
metadata: {name: web-0, namespace: shop, labels: {app: web}}
spec:
  terminationGracePeriodSeconds: 1
  evictionResponders: RESPONDERS
  containers: [{name: app, image: kapr.test/busybox:1}]
";

async fn single_pod(responders: &str) -> (RunHarness, Target) {
    let config = SandboxConfig::default();
    let harness = RunHarness::start(config, &POD.replace("RESPONDERS", responders), 0).await;
    let reached = harness.sandbox.wait_until(Duration::from_mins(1), |view| {
        view.list("pods", NAMESPACE).iter().any(|pod| pod["status"]["phase"] == "Running")
    });
    let view = reached.await.unwrap();
    let uid = view.list("pods", NAMESPACE)[0]["metadata"]["uid"].as_str().unwrap().to_owned();
    (harness, Target { name: "web-0".into(), uid: PodUid::new(&uid) })
}

fn lifecycle(harness: &RunHarness) -> KubeLifecycle {
    KubeLifecycle::new(&Connection::from_client(harness.sandbox.client(), NAMESPACE), "kubectl-kapr")
}

/// Adds a second request, which keeps the Eviction from being garbage collected.
async fn add_second_request(harness: &RunHarness, target: &Target) {
    let spec = json!({"target": {"pod": {"name": target.name, "uid": target.uid}},
        "requester": "test.example.com/second", "intent": "Eviction"});
    let request = json!({"apiVersion": "lifecycle.k8s.io/v1alpha1", "kind": "EvictionRequest",
        "metadata": {"name": "second", "namespace": NAMESPACE}, "spec": spec});
    harness.sandbox.apply(request).await.unwrap();
}

/// The API requests that the server rejected as invalid or forbidden. Conflicts (409) are expected.
fn rejected_requests(harness: &RunHarness) -> Vec<String> {
    let requests = harness.sandbox.requests();
    let rejected = requests.iter().filter(|request| matches!(request.status, 400 | 403 | 422));
    rejected.map(|request| format!("{} {} {}", request.status, request.method, request.path)).collect()
}

/// The Eviction and the second request, after kapr's request has been cleaned up.
async fn final_objects(harness: &RunHarness) -> Vec<Value> {
    let is_cleaned_up = |objects: &[&Value]| {
        objects.iter().all(|object| {
            let owners = object["metadata"]["ownerReferences"].as_array().map_or(1, Vec::len);
            let has_kapr_requester_label = !object["metadata"]["labels"]["kapr.dev/cli"].is_null();
            owners == 1 && !has_kapr_requester_label
        })
    };
    let reached = harness.sandbox.wait_until(Duration::from_mins(1), |view| {
        view.list("evictionrequests", NAMESPACE).len() == 1 && is_cleaned_up(&view.list("evictions", NAMESPACE))
    });
    let view = reached.await.unwrap_or_else(|view| panic!("not cleaned up: {:#?}", view.list("evictions", NAMESPACE)));
    let objects = [view.list("evictions", NAMESPACE), view.list("evictionrequests", NAMESPACE)].concat();
    objects.into_iter().map(comparable).collect()
}

#[tokio::test(start_paused = true)]
async fn a_crash_at_any_write_recovers_to_the_same_state() {
    let (uninterrupted, target) = single_pod("[]").await;
    add_second_request(&uninterrupted, &target).await;
    let result = run_evictions(
        &lifecycle(&uninterrupted),
        &uninterrupted.clock,
        NAMESPACE,
        &[target],
        Mode::Drive,
        &mut |_, _| {},
    )
    .await;
    assert_eq!(result.outcome, Outcome::Evicted);
    let expected = final_objects(&uninterrupted).await;
    let mut points = 0;
    for crash_point in
        (1..40).flat_map(|number| [LifecycleCrashPoint::Before(number), LifecycleCrashPoint::After(number)])
    {
        let (harness, target) = single_pod("[]").await;
        add_second_request(&harness, &target).await;
        let targets = [target];
        let crashing = CrashingLifecycle::new(lifecycle(&harness), crash_point);
        if run_until_crash(&crashing, &harness.clock, NAMESPACE, &targets).await.is_some() {
            break;
        }
        points += 1;
        let result =
            run_evictions(&lifecycle(&harness), &harness.clock, NAMESPACE, &targets, Mode::Drive, &mut |_, _| {}).await;
        assert_eq!(result.outcome, Outcome::Evicted, "{crash_point:?}");
        assert_eq!(final_objects(&harness).await, expected, "{crash_point:?}");
        assert_eq!(rejected_requests(&harness), Vec::<String>::new(), "{crash_point:?}");
    }
    assert!(points >= 16, "only {points} crash points");
}

/// The new process starts in request mode. It must detect that only kapr has driven the Eviction, and switch to drive
/// mode if work is left. The timeout allows for the 20-minute heartbeat deadline of the silent responder.
#[tokio::test(start_paused = true)]
async fn request_mode_recovers_a_crashed_driver() {
    for crash_point in (1..9).map(LifecycleCrashPoint::After) {
        let (harness, target) = single_pod("[{name: a.example.com/x, priority: 2000}]").await;
        let targets = [target];
        let crashing = CrashingLifecycle::new(lifecycle(&harness), crash_point);
        assert!(run_until_crash(&crashing, &harness.clock, NAMESPACE, &targets).await.is_none(), "{crash_point:?}");
        let (client, mut mode_switches) = (lifecycle(&harness), Vec::new());
        let mut on_event = |_: jiff::Timestamp, event: &Event| {
            if let Event::Mode { mode, .. } = event {
                mode_switches.push(*mode);
            }
        };
        let rerun = run_evictions(&client, &harness.clock, NAMESPACE, &targets, Mode::Request, &mut on_event);
        let result = tokio::time::timeout(Duration::from_mins(21), rerun).await.expect("the eviction finishes");
        assert_eq!(result.outcome, Outcome::Evicted, "{crash_point:?}");
        assert!(matches!(mode_switches[..], [] | [Mode::Drive]), "{crash_point:?}: {mode_switches:?}");
    }
}

/// Each responder has 20 minutes to send a heartbeat.
#[tokio::test(start_paused = true)]
async fn two_silent_responders_take_forty_minutes() {
    let (harness, target) =
        single_pod("[{name: a.example.com/x, priority: 2000}, {name: b.example.com/x, priority: 1000}]").await;
    let started = harness.clock.now();
    let mut evicting_at = None;
    let mut on_event = |at: jiff::Timestamp, event: &Event| {
        if let Event::Pod(pod) = event
            && pod.state == PodState::Evicting
        {
            evicting_at.get_or_insert(at);
        }
    };
    let result =
        run_evictions(&lifecycle(&harness), &harness.clock, NAMESPACE, &[target], Mode::Drive, &mut on_event).await;
    assert_eq!(result.outcome, Outcome::Evicted);
    // Times are stored in whole seconds.
    let seconds = evicting_at.unwrap().duration_since(started).as_secs();
    assert!((2399..2402).contains(&seconds), "{seconds}");
    assert_eq!(rejected_requests(&harness), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn a_budget_blocks_the_eviction_until_it_is_deleted() {
    let (harness, target) = single_pod("[]").await;
    let budget = json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
        "metadata": {"name": "web", "namespace": NAMESPACE},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}}});
    harness.sandbox.apply(budget).await.unwrap();
    let started = harness.clock.now();
    let sandbox = harness.sandbox.clone();
    let delete_budget = tokio::spawn(async move {
        tokio::time::sleep(Duration::from_mins(1)).await;
        let path = format!("/apis/policy/v1/namespaces/{NAMESPACE}/poddisruptionbudgets/web");
        sandbox.request("DELETE", &path, "application/json", "{}".into()).await.unwrap();
    });
    let mut reported = Vec::new();
    let mut on_event = |_: jiff::Timestamp, event: &Event| {
        let Event::Pod(pod) = event else { return };
        reported.extend(pod.blocked.iter().flat_map(|blocked| &blocked.budgets).map(|budget| budget.name.clone()));
    };
    let result =
        run_evictions(&lifecycle(&harness), &harness.clock, NAMESPACE, &[target], Mode::Drive, &mut on_event).await;
    delete_budget.await.unwrap();
    assert_eq!(result.outcome, Outcome::Evicted);
    reported.dedup();
    assert_eq!(reported, ["web"]);
    // Attempts at 0, 5, 15, 35 and 75 seconds; the last succeeds.
    let seconds = harness.clock.now().duration_since(started).as_secs();
    assert!((75..90).contains(&seconds), "{seconds}");
}

#[tokio::test(start_paused = true)]
async fn a_relabeled_pod_is_not_mistaken_for_evicted() {
    let (harness, target) = single_pod("[{name: a.example.com/x, priority: 2000}]").await;
    let sandbox = harness.sandbox.clone();
    let relabel = tokio::spawn(async move {
        tokio::time::sleep(Duration::from_mins(1)).await;
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/web-0");
        let patch = json!({"metadata": {"labels": {"app": "other"}}}).to_string();
        sandbox.request("PATCH", &path, "application/merge-patch+json", patch.into()).await.unwrap();
    });
    let result =
        run_evictions(&lifecycle(&harness), &harness.clock, NAMESPACE, &[target], Mode::Drive, &mut |_, _| {}).await;
    relabel.await.unwrap();
    assert_eq!(result.outcome, Outcome::Evicted);
    assert!(harness.sandbox.view().list("pods", NAMESPACE).is_empty(), "the pod is still running");
}

#[tokio::test(start_paused = true)]
async fn a_deleted_target_does_not_block_the_next() {
    let (harness, target) = single_pod("[]").await;
    let gone = Target { name: "web-9".into(), uid: PodUid::new("gone") };
    let (client, targets) = (lifecycle(&harness), [gone, target]);
    let mut ignore = |_: jiff::Timestamp, _: &Event| {};
    let evicting = run_evictions(&client, &harness.clock, NAMESPACE, &targets, Mode::Drive, &mut ignore);
    let result = tokio::time::timeout(Duration::from_mins(5), evicting).await.expect("the eviction finishes");
    assert_eq!(result.outcome, Outcome::Evicted);
}

/// Tracks the minimum number of ready pods from now on.
pub(super) fn track_min_ready_pods(harness: &RunHarness) -> Arc<AtomicUsize> {
    let min_ready_pods = Arc::new(AtomicUsize::new(usize::MAX));
    let (sandbox, shared) = (harness.sandbox.clone(), Arc::clone(&min_ready_pods));
    tokio::spawn(async move {
        // The condition never holds, so `wait_until` keeps calling it.
        let record_minimum = |view: &ClusterSnapshot| {
            shared.fetch_min(view.ready_pods(NAMESPACE, "web"), Ordering::Relaxed);
            false
        };
        let _ = sandbox.wait_until(Duration::from_hours(24), record_minimum).await;
    });
    min_ready_pods
}

/// A Deployment whose pods request 500m each; see `shrink_and_fill`.
pub(super) const WEB_500M: &str = r"
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: app
        image: kapr.test/busybox:1
        resources: {requests: {cpu: 500m}}
";

const BATCH: &str = r"
apiVersion: v1
kind: Pod
metadata: {name: batch, namespace: shop}
spec:
  containers:
  - name: app
    image: kapr.test/busybox:1
    resources: {requests: {cpu: 1250m}}
";

/// Resizes the pods down to 100m, then fills the freed capacity with another pod.
pub(super) async fn shrink_and_fill(harness: &RunHarness) {
    let view = harness.sandbox.view();
    for pod in view.list("pods", NAMESPACE) {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{}/resize", pod["metadata"]["name"].as_str().unwrap());
        let patch = json!({"spec": {"containers": [{"name": "app", "resources": {"requests": {"cpu": "100m"}}}]}});
        let kind = "application/strategic-merge-patch+json";
        harness.sandbox.request("PATCH", &path, kind, patch.to_string().into()).await.unwrap();
    }
    harness.sandbox.wait_until(Duration::from_mins(1), |_| harness.all_have("100m")).await.unwrap();
    harness.sandbox.apply_yaml(BATCH).await.unwrap();
    let running = harness.sandbox.wait_until(Duration::from_mins(1), |view| {
        view.list("pods", NAMESPACE)
            .iter()
            .any(|pod| pod["metadata"]["name"] == "batch" && pod["spec"]["nodeName"] == "node-1")
    });
    running.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_run_evicts_pods_whose_node_lacks_capacity() {
    let nodes = vec![NodeConfig::new("node-1", "1600m", "8Gi"), NodeConfig::new("node-2", "2", "8Gi")];
    let behavior = Behavior { ready_delay: Duration::from_secs(10), ..Behavior::default() };
    let harness = RunHarness::start(SandboxConfig { nodes, behavior, ..SandboxConfig::default() }, WEB_500M, 3).await;
    shrink_and_fill(&harness).await;
    let policy = Policy { steps: "100%".parse().unwrap(), on_deferred: OnDeferred::Evict, ..policy() };
    let min_ready_pods = track_min_ready_pods(&harness);
    let result = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=500m", policy)).await.unwrap();
    assert_eq!(result.exit_code(), 0, "{result:?}");
    assert_eq!(min_ready_pods.load(Ordering::Relaxed), 2);
    let view = harness.sandbox.view();
    let pods = view.list("pods", NAMESPACE).into_iter().filter(|pod| pod["metadata"]["labels"]["app"] == "web");
    let placements = pods.map(|pod| {
        let cpu = &pod["spec"]["containers"][0]["resources"]["requests"]["cpu"];
        format!("{} {}", pod["spec"]["nodeName"].as_str().unwrap(), cpu.as_str().unwrap())
    });
    assert_eq!(placements.collect::<Vec<_>>(), ["node-2 500m", "node-2 500m", "node-2 500m"]);
    assert!(view.list("evictionrequests", NAMESPACE).is_empty());
}

/// A Deployment with four pods, each of which takes `ready_delay` to become ready.
async fn four_pods(ready_delay: Duration) -> (RunHarness, Vec<Target>) {
    let manifest = WEB.replace("replicas: 11", "replicas: 4");
    let behavior = Behavior { ready_delay, ..Behavior::default() };
    let harness = RunHarness::start(SandboxConfig { behavior, ..SandboxConfig::default() }, &manifest, 4).await;
    let targets = current_targets(&harness);
    (harness, targets)
}

fn current_targets(harness: &RunHarness) -> Vec<Target> {
    let target = |pod: &Value| Target {
        name: pod["metadata"]["name"].as_str().unwrap().into(),
        uid: PodUid::new(pod["metadata"]["uid"].as_str().unwrap()),
    };
    harness.sandbox.view().list("pods", NAMESPACE).into_iter().map(target).collect()
}

/// After a crash with one pod unavailable, availability is measured against the desired replicas.
#[tokio::test(start_paused = true)]
async fn a_new_process_counts_missing_replicas() {
    for crash_point in [4, 8, 12].map(LifecycleCrashPoint::After) {
        let (harness, original_targets) = four_pods(Duration::from_secs(20)).await;
        let min_ready_pods = track_min_ready_pods(&harness);
        let crashing = CrashingLifecycle::new(lifecycle(&harness), crash_point);
        let first_result = run_until_crash(&crashing, &harness.clock, NAMESPACE, &original_targets).await;
        assert!(first_result.is_none(), "{crash_point:?}");
        let (client, targets) = (lifecycle(&harness), current_targets(&harness));
        let result = run_evictions(&client, &harness.clock, NAMESPACE, &targets, Mode::Request, &mut |_, _| {}).await;
        assert_eq!((result.outcome, min_ready_pods.load(Ordering::Relaxed)), (Outcome::Evicted, 3), "{crash_point:?}");
    }
}

/// Evicts four pods in turn, and patches the workload when the first is terminating. Returns the outcome (`None` if
/// there is none within five minutes), the notices, and the number of evictions started.
async fn evict_while_patching(change: serde_json::Value) -> (Option<Outcome>, Vec<String>, usize) {
    let (harness, targets) = four_pods(Duration::ZERO).await;
    let (mut notices, mut pending_change) = (Vec::new(), Some(change));
    let mut started = std::collections::BTreeSet::new();
    let (sender, mut changes) = tokio::sync::mpsc::unbounded_channel::<serde_json::Value>();
    let sandbox = harness.sandbox.clone();
    let changing = tokio::spawn(async move {
        let change = changes.recv().await.expect("a pod is deleted");
        let path = format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments/web");
        let kind = "application/strategic-merge-patch+json";
        sandbox.request("PATCH", &path, kind, change.to_string().into()).await.unwrap();
    });
    let mut on_event = |_: jiff::Timestamp, event: &Event| match event {
        Event::Notice { message, .. } => notices.push(message.to_data()),
        Event::Pod(pod) if pod.state == PodState::Terminating => {
            pending_change.take().into_iter().for_each(|change| sender.send(change).unwrap());
        }
        Event::Pod(pod) if pod.state != PodState::Queued => drop(started.insert(pod.name.clone())),
        _ => {}
    };
    let client = lifecycle(&harness);
    let evicting = run_evictions(&client, &harness.clock, NAMESPACE, &targets, Mode::Drive, &mut on_event);
    let result = tokio::time::timeout(Duration::from_mins(5), evicting).await.ok();
    changing.await.unwrap();
    (result.map(|result| result.outcome), notices, started.len())
}

#[tokio::test(start_paused = true)]
async fn a_scale_down_lowers_the_expected_replicas() {
    let (outcome, notices, _) = evict_while_patching(json!({"spec": {"replicas": 2}})).await;
    assert_eq!((outcome, notices), (Some(Outcome::Evicted), Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn an_unschedulable_replacement_blocks_further_evictions() {
    // More CPU than any node has.
    let container = json!({"name": "app", "resources": {"requests": {"cpu": "900"}}});
    let change = json!({"spec": {"paused": false, "template": {"spec": {"containers": [container]}}}});
    let (outcome, notices, started) = evict_while_patching(change).await;
    assert_eq!((outcome, started), (None, 1));
    let [notice] = &*notices else { panic!("{notices:?}") };
    assert!(notice.starts_with("waiting for ready pods before the next eviction: 3 of 4 ready; cannot schedule web-"));
    assert!(notice.contains(" nodes are available: ") && notice.contains("Insufficient cpu"), "{notice}");
}

/// `--max-unavailable` also applies to a single named pod.
#[tokio::test(start_paused = true)]
async fn one_pod_waits_for_another_that_is_not_ready() {
    let (harness, targets) = four_pods(Duration::from_secs(20)).await;
    let min_ready_pods = track_min_ready_pods(&harness);
    let other = format!("/api/v1/namespaces/{NAMESPACE}/pods/{}", targets[1].name);
    harness.sandbox.request("DELETE", &other, "application/json", "{}".into()).await.unwrap();
    let unready = |view: &ClusterSnapshot| view.ready_pods(NAMESPACE, "web") == 3;
    harness.sandbox.wait_until(Duration::from_mins(1), unready).await.unwrap();
    let mut notices = Vec::new();
    let mut on_event = |_: jiff::Timestamp, event: &Event| {
        if let Event::Notice { message, .. } = event {
            notices.push(message.to_data());
        }
    };
    let client = lifecycle(&harness);
    let result = run_evictions(&client, &harness.clock, NAMESPACE, &targets[..1], Mode::Drive, &mut on_event).await;
    assert_eq!((result.outcome, min_ready_pods.load(Ordering::Relaxed)), (Outcome::Evicted, 3));
    assert_eq!(notices, ["waiting for ready pods before the next eviction: 3 of 4 ready"]);
}

/// No node fits the template's request: the run loses one pod, not all of them.
#[tokio::test(start_paused = true)]
async fn an_unschedulable_template_costs_a_run_only_one_pod() {
    let nodes = vec![NodeConfig::new("node-1", "2", "8Gi")];
    let manifest = WEB_500M.replace("cpu: 500m", "cpu: 100m");
    let harness = RunHarness::start(SandboxConfig { nodes, ..SandboxConfig::default() }, &manifest, 3).await;
    let path = format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments/web");
    let container = json!({"name": "app", "resources": {"requests": {"cpu": "3"}}});
    // Pods of the new template cannot be scheduled, so the template change itself replaces no pod.
    let strategy = json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 0, "maxSurge": 1}});
    let change = json!({"spec": {"strategy": strategy, "template": {"spec": {"containers": [container]}}}});
    let kind = "application/strategic-merge-patch+json";
    harness.sandbox.request("PATCH", &path, kind, change.to_string().into()).await.unwrap();
    let min_ready_pods = track_min_ready_pods(&harness);
    let policy = Policy { steps: "100%".parse().unwrap(), on_infeasible: OnInfeasible::Evict, ..policy() };
    let result = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=3", policy)).await.unwrap();
    assert_eq!(result.exit_code(), Exit::RollbackIncomplete.code(), "{result:?}");
    assert_eq!(min_ready_pods.load(Ordering::Relaxed), 2, "{result:?}");
}

/// The step does not pass until the replacement of an evicted pod is ready. Here no node has capacity for it.
#[tokio::test(start_paused = true)]
async fn a_run_does_not_pass_without_the_replacement_pod() {
    let nodes = vec![NodeConfig::new("node-1", "1600m", "8Gi")];
    let harness = RunHarness::start(SandboxConfig { nodes, ..SandboxConfig::default() }, WEB_500M, 3).await;
    shrink_and_fill(&harness).await;
    let policy = Policy { steps: "100%".parse().unwrap(), on_deferred: OnDeferred::Evict, ..policy() };
    let result = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=500m", policy)).await.unwrap();
    assert_eq!(result.exit_code(), Exit::RollbackIncomplete.code(), "{result:?}");
}
