//! A webhook would reject the next pod: what that stops, and what only warns.

use std::sync::Arc;

use insta::assert_snapshot;
use kapr::sandbox::{DenyRule, Fault, LoggedRequest, Phase, StatusError};

use super::cluster::{CPU, web};
use super::journey::Journey;

/// Rejects each new pod that has this text.
fn reject_pods_with(journey: &mut Journey, value: &'static str) {
    const MESSAGE: &str =
        "admission webhook \"ratio.example.com\" denied the request: the limit is too far above the request";
    journey.note(&format!("A webhook rejects new pods with {value}."));
    journey.sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
        let is_creation = phase == Phase::Before && request.method == "POST" && request.path.ends_with("/pods");
        let has_value = String::from_utf8_lossy(&request.body).contains(&format!("\"{value}\""));
        if is_creation && has_value { Fault::Error(StatusError::new(400, "", MESSAGE)) } else { Fault::None }
    })));
}

#[tokio::test(start_paused = true)]
async fn rejected_values_can_be_tried_but_not_kept() {
    let mut journey = Journey::in_clone(&[web()]).await;
    reject_pods_with(&mut journey, "30m");
    journey.kapr("plan deploy/web --requests=cpu=30m --exit-code", 10).await;
    journey.kapr("rollout deploy/web --requests=cpu=30m --persist=adopt --yes", 7).await;
    journey.kapr("rollout deploy/web --requests=cpu=30m --persist=pods --yes", 7).await;
    journey.recommend(&["web requests.cpu=30m"]);
    journey.kapr("commit -f shop.yaml --yes", 7).await;
    journey.assert_untouched();

    journey.kapr("rollout deploy/web --requests=cpu=30m --yes", 0).await;
    journey.kapr("status deploy/web", 0).await;
    journey.kapr("report deploy/web -o markdown", 0).await;
    journey.sandbox.clear_requests();
    journey.kapr("adopt deploy/web --yes", 7).await;
    journey.kapr("adopt deploy/web --yes -- true", 7).await;
    journey.kapr("commit deploy/web --strict --yes", 7).await;
    assert!(!journey.sandbox.requests().iter().any(LoggedRequest::is_write));

    journey.kapr("rollback deploy/web --yes", 0).await;
    journey.kapr("denied deploy/web", 0).await;
    journey.kapr("rollout deploy/web --requests=cpu=30m --yes --parallel=1", 0).await;

    journey.note("The webhook is removed.");
    journey.sandbox.intercept(None);
    journey.kapr("commit deploy/web --strict --dry-run", 0).await;
    journey.note("A user who may not create pods has only the recorded answer.");
    journey.sandbox.deny(vec![DenyRule::new("create", "", "pods", "")]);
    journey.kapr("commit deploy/web --strict --yes", 7).await;
    journey.kapr("commit deploy/web --yes", 0).await;

    assert_eq!(journey.template("web", CPU), "100m");
    assert_eq!(journey.deploys(), 0);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn admission_that_cannot_be_checked_stops_nothing() {
    let mut journey = Journey::start(&[web()]).await;
    reject_pods_with(&mut journey, "app:1");
    journey.kapr("rollout deploy/web --requests=cpu=30m --persist=adopt --yes", 0).await;

    journey.note("The webhook is removed, and the user may not create pods.");
    journey.sandbox.intercept(None);
    journey.sandbox.deny(vec![DenyRule::new("create", "", "pods", "")]);
    journey.kapr("rollout deploy/web --requests=cpu=40m --yes", 0).await;
    journey.kapr("adopt shop/deploy/web -n default --yes", 0).await;

    assert_eq!(journey.template("web", CPU), "40m");
    assert_snapshot!(journey.transcript());
}
