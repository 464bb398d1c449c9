//! The retry rules of API mode, and the pods that it treats differently.

use std::sync::Arc;
use std::time::Duration;

use kapr::clock::Clock as _;
use kapr::core::eviction::mode::Mode;
use kapr::core::eviction::outcome::{EvictResult, Outcome};
use kapr::core::model::pod::Target;
use kapr::sandbox::{Fault, Phase, StatusError};
use rstest::rstest;
use serde_json::json;
use tokio::time::Instant;

use super::{lifecycle, single_pod};
use crate::runs::harness::{NAMESPACE, RunHarness};
use crate::support::crashing_lifecycle::run_evictions;

/// The result, and the seconds that it took.
async fn evict(harness: &RunHarness, target: Target) -> (EvictResult, i64) {
    let (client, started, targets) = (lifecycle(harness), harness.clock.now(), [target]);
    let result = run_evictions(&client, &harness.clock, NAMESPACE, &targets, Mode::Api, &mut |_, _| {}).await;
    (result, harness.clock.now().duration_since(started).as_secs())
}

/// The eviction subresource fails for 200 seconds.
#[rstest]
#[case::blocked(429, "Cannot evict pod", Outcome::Evicted, 200..215)]
#[case::rejected_credentials(401, "Unauthorized", Outcome::NotEvicted, 5..20)]
#[case::revoked(403, "User \"ann\" cannot create resource \"pods/eviction\"", Outcome::NotEvicted, 5..20)]
#[case::invalid(422, "invalid", Outcome::NotEvicted, 0..2)]
#[tokio::test(start_paused = true)]
async fn only_a_blocked_eviction_is_retried(
    #[case] code: u16,
    #[case] message: &'static str,
    #[case] outcome: Outcome,
    #[case] expected_seconds: std::ops::Range<i64>,
) {
    let (harness, target) = single_pod("[]").await;
    let until = Instant::now() + Duration::from_secs(200);
    harness.sandbox.intercept(Some(Arc::new(move |phase, request| {
        let fails = phase == Phase::Before && request.path.ends_with("/eviction") && Instant::now() < until;
        if fails { Fault::Error(StatusError::new(code, "Failure", message)) } else { Fault::None }
    })));
    let (result, seconds) = evict(&harness, target).await;
    assert!(result.outcome == outcome && expected_seconds.contains(&seconds), "after {seconds} s: {result:?}");
}

#[rstest]
#[case::mirror(json!({"metadata": {"annotations": {"kubernetes.io/config.mirror": "1"}}}), Outcome::NotEvicted)]
#[case::scheduling_group(json!({"spec": {"schedulingGroup": {"podGroupName": "gang"}}}), Outcome::Evicted)]
#[tokio::test(start_paused = true)]
async fn pods_are_filtered_as_by_kubectl_drain(#[case] mut pod: serde_json::Value, #[case] outcome: Outcome) {
    let (harness, _) = single_pod("[]").await;
    let base = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "special", "namespace": NAMESPACE},
        "spec": {"containers": [{"name": "app", "image": "kapr.test/busybox:1"}]}});
    json_patch::merge(&mut pod, &base);
    harness.sandbox.apply(pod).await.unwrap();
    let target = super::current_targets(&harness).into_iter().find(|target| &*target.name == "special").unwrap();
    assert_eq!(evict(&harness, target).await.0.outcome, outcome);
    let exists = harness.sandbox.view().get("pods", NAMESPACE, "special").is_some();
    assert_eq!(exists, outcome == Outcome::NotEvicted);
}
