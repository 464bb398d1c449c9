//! Admission rejections of kapr's writes: the message is shown immediately, and the write is not retried.
//! The exceptions are a 429 for an eviction, and the API server's own 429.

use std::sync::atomic::{AtomicBool, Ordering};

use kapr::sandbox::StatusError;
use rstest::rstest;
use serde_json::json;

use super::{assert_contains, reject, roll_out, web};
use crate::world::Shop;

const WEBHOOK: &str = "admission webhook \"team.example.com\" denied the request: label team is required";
const POLICY: &str = "configmaps \"kapr-deployment-web\" is forbidden: ValidatingAdmissionPolicy 'team' with binding 'team' denied request: every object needs the label team";
const QUOTA: &str = "configmaps \"kapr-deployment-web\" is forbidden: exceeded quota: q, requested: count/configmaps=1, used: count/configmaps=20, limited: count/configmaps=20";
const WEBHOOK_DOWN: &str = "Internal error occurred: failed calling webhook \"team.example.com\": failed to call webhook: the server is currently unable to handle the request";

/// Rejects writes to paths with this suffix, with a Status as Kubernetes 1.37 returns it. That of a webhook has an
/// empty reason.
fn reject_writes(shop: &Shop, suffix: &'static str, code: u16, reason: &str, message: &str) {
    let error =
        StatusError { details: json!({"name": "kapr-deployment-web"}), ..StatusError::new(code, reason, message) };
    reject(shop, error, move |request| request.method != "GET" && request.path.ends_with(suffix));
    shop.sandbox.clear_requests();
}

fn count_writes(shop: &Shop, suffix: &str) -> usize {
    shop.requests().iter().filter(|request| request.method != "GET" && request.path.ends_with(suffix)).count()
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_rejected_record_or_lease_shows_the_message(#[values("/configmaps", "/leases")] suffix: &'static str) {
    let shop = web(2).start().await;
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
        reject_writes(&shop, suffix, code, reason, message);
        let output = roll_out(&shop, "--requests cpu=150m").await.fails_with(7, &[message]);
        for misleading in ["too large", "kapr check", "did not answer"] {
            assert!(!output.stderr.contains(misleading), "{misleading:?} for {code}: {}", output.stderr);
        }
        assert_eq!(count_writes(&shop, suffix), 1, "{code} {message}");
    }

    shop.sandbox.intercept(None);
    roll_out(&shop, "--requests cpu=150m").await.succeeds();
}

#[tokio::test(start_paused = true)]
async fn a_rejected_resize_fails_preflight() {
    let shop = web(1).start().await;
    for code in [400, 403, 409, 429, 500] {
        reject_writes(&shop, "/resize", code, "", WEBHOOK);
        roll_out(&shop, "--requests cpu=150m").await.fails_with(7, &[WEBHOOK]);
        shop.assert_untouched();
    }

    reject_writes(&shop, "/resize", 500, "InternalError", WEBHOOK_DOWN);
    roll_out(&shop, "--requests cpu=150m").await.fails_with(7, &["failed calling webhook \"team.example.com\""]);
    shop.assert_untouched();
}

/// A webhook returns 429 to request a retry, for example while it migrates a virtual machine.
#[rstest]
#[tokio::test(start_paused = true)]
async fn a_rejected_eviction_is_retried_only_after_429(#[values("api", "drive")] mode: &str) {
    let shop = web(3).start().await;
    let evict = format!("evict pod/{} --yes --mode={mode} --timeout=8s", shop.pod_names("web")[0]);

    reject_writes(&shop, "/eviction", 403, "", WEBHOOK);
    let output = shop.kapr(&evict).await.exits_with(7);
    assert_contains(&(output.stdout + &output.stderr), &[WEBHOOK]);
    assert_eq!(count_writes(&shop, "/eviction"), 1, "a 403 is not retried");

    reject_writes(&shop, "/eviction", 429, "", WEBHOOK);
    shop.kapr(&evict).await.exits_with(5);
    assert_eq!(count_writes(&shop, "/eviction"), 2, "a 429 is retried after 5 s");
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_is_retried_after_429() {
    let shop = web(3).start().await;
    let is_first = AtomicBool::new(true);
    let error = StatusError::new(429, "TooManyRequests", "Too many requests");
    reject(&shop, error, move |request| request.path.ends_with("/resize") && is_first.swap(false, Ordering::Relaxed));

    shop.kapr("plan deploy/web --requests cpu=150m").await.succeeds();
    assert_eq!(count_writes(&shop, "/resize"), 2);
}

#[tokio::test(start_paused = true)]
async fn check_grant_fails_if_the_permissions_cannot_be_checked() {
    let shop = web(1).start().await;
    let error = StatusError::new(403, "Forbidden", "no reviews");
    reject(&shop, error, |request| request.path.ends_with("/selfsubjectaccessreviews"));

    shop.kapr("check --grant").await.fails_with(7, &["cannot determine the missing permissions"]);
}
