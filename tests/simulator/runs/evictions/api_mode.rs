//! The retry rules of API mode, and the pods that it treats differently.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use kapr::sandbox::{Fault, Phase, StatusError};
use rstest::rstest;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{EVICT, single_pod};

/// The eviction subresource fails for 200 seconds.
#[rstest]
#[case::blocked(429, "Cannot evict pod", "Evicted", 200..215)]
#[case::rejected_credentials(401, "Unauthorized", "NotEvicted", 5..20)]
#[case::revoked(403, "User \"ann\" cannot create resource \"pods/eviction\"", "NotEvicted", 5..20)]
#[case::invalid(422, "invalid", "NotEvicted", 0..2)]
#[tokio::test(start_paused = true)]
async fn only_a_blocked_eviction_is_retried(
    #[case] code: u16,
    #[case] message: &'static str,
    #[case] outcome: &str,
    #[case] seconds: Range<u64>,
) {
    let shop = single_pod(0).start().await;
    let started = Instant::now();
    shop.sandbox.intercept(Some(Arc::new(move |phase, request| {
        let is_eviction = phase == Phase::Before && request.path.ends_with("/eviction");
        let fails = is_eviction && started.elapsed() < Duration::from_secs(200);
        if fails { Fault::Error(StatusError::new(code, "Failure", message)) } else { Fault::None }
    })));

    let output = shop.kapr(&format!("{EVICT} web-0 --mode api")).await.output;
    assert_eq!(output.result()["outcome"], outcome);
    assert!(seconds.contains(&started.elapsed().as_secs()), "{:?}", started.elapsed());
}

#[rstest]
#[case::mirror(json!({"metadata": {"annotations": {"kubernetes.io/config.mirror": "1"}}}), "NotEvicted")]
#[case::scheduling_group(json!({"spec": {"schedulingGroup": {"podGroupName": "gang"}}}), "Evicted")]
#[tokio::test(start_paused = true)]
async fn pods_are_filtered_as_by_kubectl_drain(#[case] fields: Value, #[case] outcome: &str) {
    let shop = single_pod(0).with(&fields).start().await;
    let output = shop.kapr(&format!("{EVICT} web-0 --mode api")).await.output;
    assert_eq!(output.result()["outcome"], outcome);
    assert_eq!(shop.list("pods").is_empty(), outcome == "Evicted");
}
