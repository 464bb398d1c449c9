//! Responder hooks, tested with real commands and a local HTTP server.

#[cfg(unix)]
use std::time::Duration;

use kapr::core::eviction::conditions::Conditions;
use kapr::core::eviction::objects::{EvictionView, TargetPod};
use kapr::core::eviction::respond::task::HookOutcome;
use kapr::core::model::pod::{PodUid, Target};
#[cfg(unix)]
use kapr::hook::Command;
use kapr::hook::{Endpoint, Hook, HookInput, HookResult};
use rstest::rstest;
use tokio::sync::{mpsc, oneshot};
use wiremock::matchers::{body_partial_json, method};
use wiremock::{Mock, MockServer, ResponseTemplate};

fn hook_input() -> HookInput {
    let target = Target { name: "web-1".into(), uid: PodUid::new("u-1") };
    let time = "2026-12-01T08:00:00Z".parse().unwrap();
    HookInput {
        responder: "acme.io/x".into(),
        namespace: "shop".into(),
        pod: TargetPod {
            target: target.clone(),
            version: "1".into(),
            node: Some("node-a".into()),
            direct_controller_uid: None,
            direct_controller: None,
            controller: None,
            job: None,
            index_failures: 0,
            empty_dirs: Vec::new(),
            unschedulable: None,
            labels: [("app", "web"), ("tier", "db")].map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            ready: true,
            ready_since: None,
            is_mirror: false,
            is_pending: false,
            terminated: None,
            deleting_at: None,
            has_finalizers: false,
            responders: Vec::new(),
            has_scheduling_group: false,
            resources: [].into(),
            boosted: Vec::new(),
            protections: Vec::new(),
            created_at: None,
            owners: Vec::new(),
            claims: Vec::new(),
            constraints: Box::default(),
            detachment: None,
        },
        eviction: EvictionView {
            name: "pod-1-web-1".into(),
            uid: "e".into(),
            version: "1".into(),
            created_at: time,
            target,
            labels: std::collections::BTreeMap::new(),
            owners: Vec::new(),
            observed_generation: None,
            conditions: Conditions::default(),
            requesters: Vec::new(),
            responders: Vec::new(),
            driver_writes: std::collections::BTreeSet::new(),
        },
        attempt: 2,
    }
}

/// Runs a hook to completion. Local-only output lines are returned in brackets.
async fn run(hook: &impl Hook) -> (HookResult, Vec<String>) {
    let (output, mut lines) = mpsc::unbounded_channel();
    let (_stop_sender, stop) = oneshot::channel();
    let result = hook.run(&hook_input(), output, stop).await;
    let mut collected = Vec::new();
    while let Some(line) = lines.recv().await {
        collected.push(if line.local_only { format!("[{}]", line.text) } else { line.text });
    }
    (result, collected)
}

#[cfg(unix)]
#[rstest]
#[case("true", HookOutcome::Done, "")]
#[case("exit 75", HookOutcome::Retry, "exit code 75")]
#[case("kill -9 $$", HookOutcome::Failed, "signal: 9 (SIGKILL)")]
#[case("echo a secret >&2; exit 3", HookOutcome::Failed, "exit code 3")]
#[case("misspelled-command", HookOutcome::Failed, "exit code 127")]
#[case("misspelled-command || true", HookOutcome::Done, "")]
#[tokio::test]
async fn exit_codes(#[case] script: &str, #[case] outcome: HookOutcome, #[case] message: &str) {
    let (result, _) = run(&Command { line: script.to_owned(), kubeconfig: None }).await;
    assert_eq!(result, HookResult { outcome, status: message.to_owned() });
}

#[cfg(unix)]
#[tokio::test]
async fn the_command_gets_the_pod_in_its_environment() {
    let script = "echo $KAPR_POD_NAMESPACE/$KAPR_POD_NAME $KAPR_POD_UID $KAPR_POD_NODE; echo $KAPR_POD_LABELS; \
        printf '%s %s %s' $KAPR_EVICTION $KAPR_RESPONDER $KAPR_ATTEMPT";
    let (_, lines) = run(&Command { line: script.to_owned(), kubeconfig: None }).await;
    assert_eq!(lines, ["shop/web-1 u-1 node-a", "app=web,tier=db", "pod-1-web-1 acme.io/x 2"]);
}

/// The whole process group gets SIGTERM, and has time to clean up after the shell exits.
#[cfg(unix)]
#[rstest]
#[case("trap 'echo undone; exit 0' TERM; echo begun; sleep 100 & wait")]
#[case("sh -c \"trap 'sleep 0.3; echo undone; exit' TERM; echo begun; sleep 100 & wait\" && echo never")]
#[tokio::test]
async fn stopping_a_command_sends_sigterm(#[case] script: &str) {
    let (output, mut lines) = mpsc::unbounded_channel();
    let (stop_sender, stop) = oneshot::channel();
    let command = Command { line: script.to_owned(), kubeconfig: None };
    let input = hook_input();
    let work = command.run(&input, output, stop);
    let stopping = async {
        assert_eq!(lines.recv().await.unwrap().text, "begun");
        stop_sender.send(()).unwrap();
        assert_eq!(lines.recv().await.unwrap().text, "undone");
    };
    let joined = async { tokio::join!(work, stopping) };
    tokio::time::timeout(Duration::from_secs(30), joined).await.expect("SIGTERM stops the command early");
}

#[rstest]
#[case(200, "half\nwhole", HookOutcome::Done, "")]
#[case(503, "busy", HookOutcome::Retry, "status 503 Service Unavailable")]
#[case(409, "a secret", HookOutcome::Failed, "status 409 Conflict")]
#[tokio::test]
async fn http_status_codes(
    #[case] status: u16,
    #[case] body: &str,
    #[case] outcome: HookOutcome,
    #[case] message: &str,
) {
    kapr::crypto::install();
    let server = MockServer::start().await;
    let pod = serde_json::json!({"pod": {"namespace": "shop", "name": "web-1", "uid": "u-1", "labels": {"app": "web"}},
        "eviction": "pod-1-web-1", "responder": "acme.io/x", "attempt": 2});
    let response = ResponseTemplate::new(status).set_body_string(body);
    Mock::given(method("POST")).and(body_partial_json(pod)).respond_with(response).mount(&server).await;
    let (result, lines) = run(&Endpoint::new(&server.uri()).unwrap()).await;
    assert_eq!(result, HookResult { outcome, status: message.to_owned() });
    assert_eq!(lines.len(), body.lines().count());
}

#[rstest]
#[case::becomes_a_get(302, HookOutcome::Failed)]
#[case::repeats_the_post(307, HookOutcome::Done)]
#[tokio::test]
async fn a_redirect_is_followed_only_as_a_post(#[case] status: u16, #[case] outcome: HookOutcome) {
    kapr::crypto::install();
    let server = MockServer::start().await;
    let redirect = ResponseTemplate::new(status).insert_header("location", "/moved");
    Mock::given(wiremock::matchers::path("/")).respond_with(redirect).mount(&server).await;
    Mock::given(wiremock::matchers::path("/moved")).respond_with(ResponseTemplate::new(200)).mount(&server).await;
    let (result, _) = run(&Endpoint::new(&server.uri()).unwrap()).await;
    assert_eq!(result.outcome, outcome);
}

#[tokio::test]
async fn connection_errors_are_retried_and_bad_urls_rejected() {
    kapr::crypto::install();
    let (result, _) = run(&Endpoint::new("http://127.0.0.1:1/").unwrap()).await;
    assert_eq!(result.outcome, HookOutcome::Failed);
    assert!(Endpoint::new("ftp://example.com").is_err() && Endpoint::new("nonsense").is_err());
}

#[cfg(unix)]
#[tokio::test]
async fn a_command_gets_its_kubeconfig_as_one_file() {
    let output = async |copy: Option<serde_json::Value>| {
        let kubeconfig =
            kapr::hook::Kubeconfig { context: Some("prod".into()), copy, files: Some(vec!["/dev/null".into()]) };
        let line = r#"echo "$KAPR_CONTEXT:$(cat "$KUBECONFIG")"; echo "$KUBECONFIG""#.to_owned();
        run(&Command { line, kubeconfig: Some(std::sync::Arc::new(move || kubeconfig.clone())) }).await.1
    };
    assert_eq!(output(None).await, ["prod:", "/dev/null"]);
    let lines = output(Some(serde_json::json!({"kind": "Config"}))).await;
    assert_eq!(lines[0], r#"prod:{"kind":"Config"}"#);
    assert!(!std::path::Path::new(&lines[1]).exists(), "the copy is removed");
}
