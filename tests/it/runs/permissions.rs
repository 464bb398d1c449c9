//! Permissions revoked during a run, and admission webhooks that deny its writes or are unavailable. The run must name
//! the cause. Also checks that docs/rbac.yaml covers every request.

use std::sync::Arc;
use std::time::Duration;

use kapr::cluster::rbac::{RbacFeature, permissions_for};
use kapr::core::base::exit::Exit;
use kapr::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use kapr::core::record::run::pod_state::PodState;
use kapr::core::record::run::policy::Policy;
use kapr::core::rollout::run_result::RunResult;
use kapr::sandbox::{DenyRule, Fault, LoggedRequest, Phase, SandboxConfig, StatusError};
use rstest::rstest;

use super::harness::{NAMESPACE, RunHarness, TestCommand, is_from_kapr, policy, web};

const LEASE_GROUP: &str = "coordination.k8s.io";

/// Starts a rollout and revokes the permissions once the first pod is at target.
async fn run_and_revoke(harness: &RunHarness, denied: Vec<DenyRule>) -> RunResult {
    let sandbox = harness.sandbox.clone();
    tokio::spawn(async move {
        let has_resized_pod = |view: &kapr::sandbox::ClusterSnapshot| {
            view.list("pods", NAMESPACE)
                .iter()
                .any(|pod| pod["status"]["containerStatuses"][0]["resources"]["requests"]["cpu"] == "150m")
        };
        sandbox.wait_until(Duration::from_mins(1), has_resized_pod).await.unwrap();
        sandbox.deny(denied);
        // Ends the open watch, because permissions are checked only when a watch starts.
        sandbox.compact();
    });
    let mut policy = policy();
    policy.pause = Duration::from_mins(6).into();
    harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy)).await.unwrap()
}

#[rstest]
#[case::resize(&[("patch", "", "pods", "resize")], "pods/resize")]
#[case::record(&[("patch", "", "configmaps", "")], "configmaps")]
#[case::reading_the_record(&[("get", "", "configmaps", "")], "configmaps")]
#[case::lease(&[("patch", LEASE_GROUP, "leases", ""), ("update", LEASE_GROUP, "leases", "")], "leases")]
#[case::watch(&[("list", "", "pods", ""), ("watch", "", "pods", "")], "pods")]
#[case::workload(&[("get", "apps", "deployments", "")], "deployments")]
#[case::owners(&[("list", "apps", "replicasets", "")], "replicasets")]
#[case::everything(&[("*", "*", "*", "*")], "cannot")]
#[tokio::test(start_paused = true)]
#[ignore = "slow: repeats a run for each permission"]
async fn a_revoked_permission_stops_the_run_resumably(
    #[case] denied: &[(&str, &str, &str, &str)],
    #[case] expected_text: &str,
) {
    let harness = RunHarness::with_eleven_pods().await;
    let denied = denied.iter().map(|(verb, group, resource, sub)| DenyRule::new(verb, group, resource, sub)).collect();
    let result = run_and_revoke(&harness, denied).await;
    let Conclusion::Stopped(StopReason::Refused { message }) = &result.conclusion else {
        panic!("{:?}", result.conclusion)
    };
    let user = "sandbox";
    assert!(message.contains(expected_text) && message.contains(user), "{message}");
    assert_eq!(result.exit_code(), Exit::Refused.code());
    assert!(result.next.iter().any(|next| next.verb == "resume".into()), "{:?}", result.next);

    harness.sandbox.deny(Vec::new());
    let record = harness.record().await;
    let run = record.active().expect("the run is not over");
    // Every changed pod was recorded first.
    let changed = harness.cpus().iter().filter(|(desired, _)| desired != "100m").count();
    assert!(changed >= 1 && changed <= run.pods.len(), "{changed} of {}", run.pods.len());
    assert!(record.compacted.denied.is_empty(), "a revoked permission must not deny the revision");

    let resumed = harness.process("bob").execute(TestCommand::Resume).await.unwrap();
    assert_eq!(resumed.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());
    assert!(harness.lease_is_free());
}

#[tokio::test(start_paused = true)]
async fn a_revoked_permission_stops_a_rollback_resumably() {
    let harness = RunHarness::with_eleven_pods().await;
    harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    harness.sandbox.deny(vec![DenyRule::new("patch", "", "pods", "resize")]);
    let stopped = harness.process("ann").execute(TestCommand::RollBack).await.unwrap();
    assert!(matches!(stopped.conclusion, Conclusion::Stopped(StopReason::Refused { .. })), "{:?}", stopped.conclusion);
    assert!(harness.all_have("150m"));
    harness.sandbox.deny(Vec::new());
    let resumed = harness.process("bob").execute(TestCommand::Resume).await.unwrap();
    assert!(matches!(resumed.conclusion, Conclusion::Ended(RunOutcome::RolledBack { .. })), "{:?}", resumed.conclusion);
    assert!(harness.all_have("100m"));
}

#[tokio::test(start_paused = true)]
async fn no_pod_is_restarted_if_pdbs_cannot_be_read() {
    let manifest = super::harness::WEB.replace(
        "image: kapr.test/busybox:1",
        "image: a\n        resizePolicy: [{resourceName: cpu, restartPolicy: RestartContainer}]",
    );
    let harness = RunHarness::start(SandboxConfig::default(), &manifest, 11).await;
    harness.sandbox.deny(vec![DenyRule::new("list", "policy", "poddisruptionbudgets", "")]);
    let stopped =
        harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    let Conclusion::Stopped(StopReason::Refused { message }) = &stopped.conclusion else {
        panic!("{:?}", stopped.conclusion)
    };
    assert!(message.contains("would restart") && message.contains("poddisruptionbudgets"), "{message}");
    assert!(harness.all_have("100m"), "{:?}", harness.cpus());
    harness.sandbox.deny(Vec::new());
    let resumed = harness.process("ann").execute(TestCommand::Resume).await.unwrap();
    assert_eq!(resumed.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());
}

/// A request's RBAC attributes: verb, group, and resource with subresource.
fn rbac_attributes(request: &LoggedRequest) -> Option<(String, String, String)> {
    let mut parts = request.path.trim_start_matches('/').split('/');
    let group = match parts.next()? {
        "api" => String::new(),
        "apis" => parts.next()?.to_owned(),
        _ => return None,
    };
    let _version = parts.next()?;
    let mut rest = parts.collect::<Vec<_>>();
    if rest.len() > 2 && rest[0] == "namespaces" {
        rest.drain(..2);
    }
    let resource = *rest.first()?;
    // Every authenticated user may create self-reviews.
    if resource.ends_with("reviews") {
        return None;
    }
    let resource_path = rest.get(2).map_or_else(|| resource.to_owned(), |sub| format!("{resource}/{sub}"));
    let verb = match (request.method.as_str(), rest.len()) {
        ("GET", 1) if request.query.contains("watch=") => "watch",
        ("GET", 1) => "list",
        ("GET", _) => "get",
        ("POST", _) => "create",
        ("PUT", _) => "update",
        ("PATCH", _) => "patch",
        ("DELETE", _) => "delete",
        _ => return None,
    };
    Some((verb.to_owned(), group, resource_path))
}

#[tokio::test(start_paused = true)]
async fn rbac_yaml_covers_every_request() {
    let harness = RunHarness::with_eleven_pods().await;
    harness.sandbox.clear_requests();
    harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    harness.process("ann").execute(TestCommand::RollBack).await.unwrap();
    let process = harness.process("ann");
    process.cluster.conflicting_controllers(&web()).await;
    for request in harness.sandbox.requests().iter().filter(|request| is_from_kapr(request)) {
        let Some((verb, group, resource_path)) = rbac_attributes(request) else { continue };
        // A rollback asks admission about lower values only if the user may also adopt them.
        let asks_admission = request.query.contains("dryRun") && !resource_path.ends_with("/resize");
        let granted = permissions_for(if asks_admission { RbacFeature::Adopt } else { RbacFeature::Rollout });
        let is_granted = granted.iter().any(|permission| {
            (permission.verb, permission.group, permission.resource_path()) == (&*verb, &*group, resource_path.clone())
        });
        let LoggedRequest { method, path, .. } = request;
        assert!(is_granted, "{verb} {resource_path} in group {group:?} ({method} {path}) is not granted");
    }
}

const WEBHOOK_DENIAL: &str = "admission webhook \"team.example.com\" denied the request: label team is required";

/// A webhook installed during a run. As with real webhooks, its denials have no `reason`.
#[rstest]
#[case::record("/configmaps/kapr-deployment-web")]
#[case::lease("/leases/kapr-deployment-web")]
#[tokio::test(start_paused = true)]
async fn a_denied_record_or_lease_write_stops_the_run_resumably(
    #[case] path_suffix: &'static str,
    #[values(400, 409, 500)] code: u16,
) {
    let harness = RunHarness::with_eleven_pods().await;
    let sandbox = harness.sandbox.clone();
    tokio::spawn(async move {
        let has_resized_pod = |view: &kapr::sandbox::ClusterSnapshot| {
            let is_changed =
                |pod: &&serde_json::Value| pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] == "150m";
            view.list("pods", NAMESPACE).iter().any(is_changed)
        };
        sandbox.wait_until(Duration::from_mins(1), has_resized_pod).await.unwrap();
        sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
            let is_targeted = phase == Phase::Before && request.method != "GET" && request.path.ends_with(path_suffix);
            if is_targeted { Fault::Error(StatusError::new(code, "", WEBHOOK_DENIAL)) } else { Fault::None }
        })));
    });
    let policy = Policy { pause: Duration::from_mins(1).into(), ..policy() };
    let result = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy)).await.unwrap();
    let Conclusion::Stopped(StopReason::Refused { message }) = &result.conclusion else {
        panic!("{:?}", result.conclusion)
    };
    assert!(message.contains(WEBHOOK_DENIAL), "{message}");
    assert_eq!(result.exit_code(), Exit::Refused.code());
    assert!(result.next.iter().any(|next| next.verb == "resume".into()), "{:?}", result.next);

    harness.sandbox.intercept(None);
    let resumed = harness.process("bob").execute(TestCommand::Resume).await.unwrap();
    assert_eq!(resumed.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());
}

/// A webhook is briefly unavailable, as during its own update. The run waits and names it.
#[tokio::test(start_paused = true)]
async fn the_run_waits_for_an_unavailable_webhook() {
    let harness = RunHarness::with_eleven_pods().await;
    let message = "Internal error occurred: failed calling webhook \"team.example.com\": connection refused";
    let sandbox = harness.sandbox.clone();
    tokio::spawn(async move {
        let has_record = |view: &kapr::sandbox::ClusterSnapshot| !view.list("configmaps", NAMESPACE).is_empty();
        sandbox.wait_until(Duration::from_mins(1), has_record).await.unwrap();
        sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
            let is_targeted = phase == Phase::Before && request.is_write() && is_from_kapr(request);
            if is_targeted { Fault::Error(StatusError::new(500, "InternalError", message)) } else { Fault::None }
        })));
        tokio::time::sleep(Duration::from_secs(40)).await;
        sandbox.intercept(None);
    });
    let process = harness.process("ann");
    let result = process.execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    let reported = process
        .events_json()
        .iter()
        .any(|event| event["kind"] == "Waiting" && event.to_string().contains("team.example.com"));
    assert!(reported, "{:#?}", process.events_json());
}

/// The webhook allows three resizes and denies all later ones, including those of the rollback. Its status code is 429,
/// which must not be mistaken for throttling.
#[tokio::test(start_paused = true)]
async fn denied_resizes_end_the_run_with_the_webhook_message() {
    let harness = RunHarness::with_eleven_pods().await;
    let count = std::sync::atomic::AtomicUsize::new(0);
    harness.sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
        let is_targeted = phase == Phase::Before && request.is_write() && request.path.ends_with("/resize");
        let is_denied = is_targeted && count.fetch_add(1, std::sync::atomic::Ordering::Relaxed) >= 3;
        if is_denied { Fault::Error(StatusError::new(429, "", WEBHOOK_DENIAL)) } else { Fault::None }
    })));
    let result = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    let Conclusion::Ended(RunOutcome::RollbackIncomplete { cause }) = &result.conclusion else {
        panic!("{:?}", result.conclusion)
    };
    assert!(cause.to_string().contains(WEBHOOK_DENIAL), "{cause}");
    assert!(result.next.iter().any(|next| next.verb == "rollback".into()), "{:?}", result.next);
    let stuck = result.pods.iter().filter(|pod| pod.state == PodState::NotRestored).collect::<Vec<_>>();
    assert!(stuck.len() == 3 && stuck.iter().all(|pod| pod.message.contains(WEBHOOK_DENIAL)), "{:#?}", result.pods);
}
