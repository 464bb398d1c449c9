//! Admission rejections of kapr's writes: the message is shown immediately, and the write is not retried.
//! The exceptions are a 429 for an eviction, and the API server's own 429.

use std::sync::Arc;

use kapr::sandbox::{Fault, LoggedRequest, Phase, StatusError};
use rstest::rstest;
use serde_json::json;

use super::process::{Cluster, TestDir};

const ROLLOUT: [&str; 6] = ["rollout", "deploy/web", "-n", "shop", "--yes", "--set=app=requests.cpu=150m"];
const WEBHOOK: &str = "admission webhook \"team.example.com\" denied the request: label team is required";
const POLICY: &str = "configmaps \"kapr-deployment-web\" is forbidden: ValidatingAdmissionPolicy 'team' with binding 'team' denied request: every object needs the label team";
const QUOTA: &str = "configmaps \"kapr-deployment-web\" is forbidden: exceeded quota: q, requested: count/configmaps=1, used: count/configmaps=20, limited: count/configmaps=20";
const WEBHOOK_DOWN: &str = "Internal error occurred: failed calling webhook \"team.example.com\": failed to call webhook: the server is currently unable to handle the request";

/// A Status as Kubernetes 1.37 returns it. A webhook's rejection has an empty reason.
fn status_error(code: u16, reason: &str, message: &str) -> StatusError {
    StatusError { details: json!({"name": "kapr-deployment-web"}), ..StatusError::new(code, reason, message) }
}

/// Rejects writes to paths with this suffix.
fn reject_writes(cluster: &Cluster, suffix: &'static str, error: StatusError) {
    cluster.sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
        let is_match = phase == Phase::Before && request.method != "GET" && request.path.ends_with(suffix);
        if is_match { Fault::Error(error.clone()) } else { Fault::None }
    })));
}

fn count_writes(cluster: &Cluster, suffix: &str) -> usize {
    cluster
        .sandbox
        .requests()
        .iter()
        .filter(|request| request.method != "GET" && request.path.ends_with(suffix))
        .count()
}

#[rstest]
#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_record_or_lease_shows_the_message(#[values("/configmaps", "/leases")] suffix: &'static str) {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    for (code, reason, message) in [
        (400, "", WEBHOOK),
        (409, "", WEBHOOK),
        (429, "", WEBHOOK),
        (500, "", WEBHOOK),
        (403, "Forbidden", POLICY),
        (422, "Invalid", POLICY),
        (413, "RequestEntityTooLarge", POLICY),
        (403, "Forbidden", QUOTA),
        (500, "InternalError", WEBHOOK_DOWN),
    ] {
        reject_writes(&cluster, suffix, status_error(code, reason, message));
        cluster.sandbox.clear_requests();
        let output = workdir.run(&ROLLOUT);
        output.assert_error(7, &[message]);
        for misleading in ["too large", "kapr check", "did not answer"] {
            assert!(!output.stderr.contains(misleading), "{misleading:?} for {code}: {}", output.stderr);
        }
        assert_eq!(count_writes(&cluster, suffix), 1, "{code} {message}");
    }
    cluster.sandbox.intercept(None);
    let output = workdir.run(&[&ROLLOUT[..], &["--steps=100%", "--pause=0s", "--min-ready=0s"]].concat());
    assert_eq!(output.code, Some(0), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_resize_fails_preflight() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    for code in [400, 403, 409, 429, 500] {
        reject_writes(&cluster, "/resize", status_error(code, "", WEBHOOK));
        workdir.run(&ROLLOUT).assert_error(7, &[WEBHOOK]);
    }
    reject_writes(&cluster, "/resize", status_error(500, "InternalError", WEBHOOK_DOWN));
    workdir.run(&ROLLOUT).assert_error(7, &["failed calling webhook \"team.example.com\""]);
    cluster.sandbox.intercept(None);
    cluster.assert_untouched();
}

/// A webhook returns 429 to request a retry, for example while it migrates a virtual machine.
#[rstest]
#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_eviction_is_retried_only_after_429(#[values("api", "drive")] mode: &str) {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let pod = format!("pod/{}", cluster.sandbox.view().list("pods", "shop")[0]["metadata"]["name"].as_str().unwrap());
    let mode = format!("--mode={mode}");
    let evict = ["evict", &pod, "-n", "shop", "--yes", &mode, "--timeout=8s"];
    reject_writes(&cluster, "/eviction", status_error(403, "", WEBHOOK));
    cluster.sandbox.clear_requests();
    let output = workdir.run(&evict);
    assert_eq!(output.code, Some(7), "{output:?}");
    assert!(format!("{}{}", output.stdout, output.stderr).contains(WEBHOOK), "{output:?}");
    assert_eq!(count_writes(&cluster, "/eviction"), 1, "a 403 is not retried");

    reject_writes(&cluster, "/eviction", status_error(429, "", WEBHOOK));
    cluster.sandbox.clear_requests();
    let output = workdir.run(&evict);
    assert_eq!(output.code, Some(5), "{output:?}");
    assert_eq!(count_writes(&cluster, "/eviction"), 2, "a 429 is retried after 5 s");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_is_retried_after_429() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let pending_error = std::sync::Mutex::new(Some(status_error(429, "TooManyRequests", "Too many requests")));
    cluster.sandbox.intercept(Some(Arc::new(move |_, request| {
        pending_error.lock().unwrap().take_if(|_| request.path.ends_with("/resize")).map_or(Fault::None, Fault::Error)
    })));
    let planned = workdir.run(&["plan", "deploy/web", "-n", "shop", "--set=requests.cpu=150m"]);
    assert_eq!(planned.code, Some(0), "{planned:?}");
    let resizes = cluster.sandbox.requests().into_iter().filter(|request| request.path.ends_with("/resize"));
    assert_eq!(resizes.count(), 2);
}
