//! Evictions with `--timeout`: the result if it expires while the pod is terminating or blocked, and forbidden lists
//! and watches, which fail before it expires.

use std::time::Duration;

use kapr::cluster::KubeLifecycle;
use kapr::cluster::client::connection::Connection;
use kapr::core::base::exit::Exit;
use kapr::core::eviction::event::{Event, PodEvent};
use kapr::core::eviction::mode::Mode;
use kapr::core::eviction::outcome::{EvictResult, EvictStopReason, Outcome};
use kapr::core::eviction::pod_state::PodState;
use kapr::core::model::pod::{PodUid, Target};
use kapr::sandbox::{DenyRule, SandboxConfig};
use rstest::rstest;
use serde_json::json;

use crate::runs::harness::{NAMESPACE, RunHarness, WEB};
use crate::support::crashing_lifecycle::run_evictions_until_stopped;

/// Evicts the first pod with a timeout of 15 s on the paused clock.
async fn evict(harness: &RunHarness, mode: Mode) -> (EvictResult, Vec<PodEvent>) {
    let view = harness.sandbox.view();
    let field = |name: &str| view.list("pods", NAMESPACE)[0]["metadata"][name].as_str().unwrap();
    let targets = [Target { name: field("name").into(), uid: PodUid::new(field("uid")) }];
    let lifecycle = KubeLifecycle::new(&Connection::from_client(harness.sandbox.client(), NAMESPACE), "kubectl-kapr");
    let (stop, stops) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(15)).await;
        stop.send(EvictStopReason::TimedOut)
    });
    let mut events = Vec::new();
    let mut collect = |_: jiff::Timestamp, event: &Event| {
        if let Event::Pod(pod) = event {
            events.push((**pod).clone());
        }
    };
    let result =
        run_evictions_until_stopped(&lifecycle, &harness.clock, NAMESPACE, &targets, (mode, stops), &mut collect).await;
    (result, events)
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_terminating_pod_is_reported_with_its_deadline(#[values(Mode::Api, Mode::Drive)] mode: Mode) {
    let harness = RunHarness::with_eleven_pods().await;
    harness.sandbox.behave(NAMESPACE, "web", |pod| pod.stop_delay = Duration::from_secs(30));
    let (result, events) = evict(&harness, mode).await;
    assert_eq!((result.outcome, result.exit_code), (Outcome::PartlyEvicted, Exit::TimedOut.code()));
    let view = harness.sandbox.view();
    let deadline = &view.get("pods", NAMESPACE, &result.pods[0].name).unwrap()["metadata"]["deletionTimestamp"];
    assert_eq!(json!(result.pods[0].outcome), json!({"outcome": "Leaving", "deadline": deadline}));
    assert!(events.iter().all(|pod| pod.state != PodState::Withdrawing));
}

/// `expected` is whether `unhealthyPodEvictionPolicy` is the reason for the block, or `None` if nothing blocks.
#[rstest]
#[case::unready(0, "IfHealthyBudget", Some(true))]
#[case::ready(11, "IfHealthyBudget", Some(false))]
#[case::allowed(0, "AlwaysAllow", None)]
#[tokio::test(start_paused = true)]
async fn the_unhealthy_pod_policy_is_reported_only_if_it_blocks(
    #[case] ready_pods: usize,
    #[case] policy: &str,
    #[case] expected: Option<bool>,
) {
    let annotated = format!("{{annotations: {{sandbox.kapr.dev/never-ready: '{}'}}, labels:", ready_pods == 0);
    let harness = RunHarness::start(SandboxConfig::default(), &WEB.replace("{labels:", &annotated), ready_pods).await;
    let running = harness.sandbox.wait_until(Duration::from_mins(1), |view| {
        view.list("pods", NAMESPACE).iter().filter(|pod| pod["status"]["phase"] == "Running").count() == 11
    });
    running.await.unwrap();
    let budget = json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
        "metadata": {"name": "web", "namespace": NAMESPACE},
        "spec": {"minAvailable": 11, "selector": {"matchLabels": {"app": "web"}}, "unhealthyPodEvictionPolicy": policy}});
    harness.sandbox.apply(budget).await.unwrap();
    let (_, events) = evict(&harness, Mode::Api).await;
    let blocked = events.iter().rev().find_map(|pod| pod.blocked.as_ref());
    assert_eq!(blocked.map(|blocked| blocked.by_unhealthy_pod_policy), expected);
}

#[rstest]
#[case::pods("", "pods", Mode::Api)]
#[case::requests("lifecycle.k8s.io", "evictionrequests", Mode::Drive)]
#[case::evictions("lifecycle.k8s.io", "evictions", Mode::Request)]
#[tokio::test(start_paused = true)]
async fn a_forbidden_initial_list_fails_before_the_timeout(
    #[case] group: &str,
    #[case] resource: &str,
    #[case] mode: Mode,
) {
    let harness = RunHarness::with_eleven_pods().await;
    harness.sandbox.deny(vec![DenyRule::new("list", group, resource, "")]);
    let (result, _) = evict(&harness, mode).await;
    let Some(EvictStopReason::Refused { message }) = &result.stopped else { panic!("not refused: {result:?}") };
    assert!(message.contains(&format!("cannot list resource \"{resource}\"")), "{message}");
    assert_eq!((result.outcome, result.exit_code), (Outcome::NotEvicted, Exit::Refused.code()));
}

/// An API server rejects every request for a moment after it starts.
#[tokio::test(start_paused = true)]
async fn a_briefly_forbidden_initial_list_is_retried() {
    let harness = RunHarness::with_eleven_pods().await;
    harness.sandbox.deny(vec![DenyRule::new("list", "", "pods", "")]);
    let allow = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        harness.sandbox.deny(Vec::new());
    };
    let ((result, _), ()) = tokio::join!(evict(&harness, Mode::Api), allow);
    assert_eq!(result.outcome, Outcome::Evicted, "{result:?}");
}

#[rstest]
#[case::pods("", "pods", Mode::Api)]
#[case::requests("lifecycle.k8s.io", "evictionrequests", Mode::Drive)]
#[case::evictions("lifecycle.k8s.io", "evictions", Mode::Drive)]
#[tokio::test(start_paused = true)]
async fn a_forbidden_watch_fails_before_the_timeout(#[case] group: &str, #[case] resource: &str, #[case] mode: Mode) {
    let harness = RunHarness::with_eleven_pods().await;
    harness.sandbox.behave(NAMESPACE, "web", |pod| pod.stop_delay = Duration::from_secs(30));
    harness.sandbox.deny(vec![DenyRule::new("watch", group, resource, "")]);
    let (result, _) = evict(&harness, mode).await;
    let Some(EvictStopReason::Refused { message }) = &result.stopped else { panic!("not refused: {result:?}") };
    assert!(message.contains(&format!("cannot watch resource \"{resource}\"")), "{message}");
    assert_eq!((result.outcome, result.exit_code), (Outcome::PartlyEvicted, Exit::PartiallyDone.code()));
}

#[tokio::test(start_paused = true)]
async fn a_briefly_forbidden_watch_is_retried() {
    let harness = RunHarness::with_eleven_pods().await;
    harness.sandbox.behave(NAMESPACE, "web", |pod| pod.stop_delay = Duration::from_secs(10));
    harness.sandbox.deny(vec![DenyRule::new("watch", "*", "*", "")]);
    let allow = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        harness.sandbox.deny(Vec::new());
    };
    let ((result, _), ()) = tokio::join!(evict(&harness, Mode::Drive), allow);
    assert_eq!((result.outcome, result.stopped), (Outcome::Evicted, None));
}
