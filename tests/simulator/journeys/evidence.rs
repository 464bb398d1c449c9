//! What a run has checked, from its flags to the merge.

use std::collections::BTreeSet;

use insta::assert_snapshot;
use kapr::sandbox::PROMETHEUS_SERVICE;
use serde_json::Value;

use super::cluster::{deployment, web};
use super::journey::Journey;
use crate::record::unread_appends;

const MEMORY: &str = r#"container_memory_working_set_bytes{namespace="$namespace",container="app"}"#;

#[tokio::test(start_paused = true)]
async fn a_custom_query_adds_to_verify_and_can_be_corrected() {
    let mut journey = Journey::start(&[web(), PROMETHEUS_SERVICE.to_owned()]).await;
    journey.settle().await;
    let change = "deploy/web --limits=memory=100Mi --steps=100% --lookback=2m --analysis-timeout=1m";

    journey.kapr(&format!("plan {change} --promql 'bytes>1=max('"), 7).await;
    journey.kapr(&format!("plan {change} --promql 'bytes>1=sum by (container) ({MEMORY})'"), 0).await;
    journey.kapr(&format!("rollout {change} --verify --promql 'bytes>900000000=absent_bytes'"), 11).await;
    journey
        .kapr(
            &format!(
                "rollout {change} --verify --promql 'bytes>900000000=sum by (container) ({MEMORY})' --yes -o wide"
            ),
            0,
        )
        .await;

    let view = journey.sandbox.view();
    let record = view.get("configmaps", "shop", "kapr-deployment-web").unwrap();
    let appends = Value::from(unread_appends(record, &mut BTreeSet::new())).to_string();
    assert!(appends.contains("absent_bytes") && appends.contains("container_memory_working_set_bytes"), "{appends}");
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_decrease_without_data_is_no_canary_for_a_strict_merge() {
    let unscraped = deployment("api", 2).replace("history: 7d", "unscraped: 'true'");
    let mut journey = Journey::in_clone(&[web(), unscraped]).await;
    journey.apply("The cluster has a Prometheus, which does not scrape api.", PROMETHEUS_SERVICE).await;

    journey.git("switch -c resize");
    journey.edit("api.yaml", "memory: 128Mi", "memory: 100Mi");
    journey.push_edit("memory: 128Mi", "memory: 100Mi");

    journey.kapr("rollout --from git --verify --keep-going --steps=100% --lookback=2m --yes", 0).await;
    journey.kapr("plan --from git -o markdown", 0).await;
    journey.kapr("adopt --from git --dry-run -- ./deploy", 0).await;
    journey.kapr("adopt --from git --require-canary --yes -- ./deploy", 7).await;
    assert_eq!(journey.deploys(), 0);

    journey.kapr("commit --from git --drop-blocked --require-canary --yes", 0).await;
    journey.git("push origin HEAD");
    journey.kapr("adopt --from git --require-canary --dry-run -- ./deploy", 0).await;
    assert!(journey.read("api.yaml").contains("128Mi") && journey.read("web.yaml").contains("100Mi"));
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn an_increase_needs_no_data_for_a_strict_merge() {
    let mut journey = Journey::in_clone(&[web().replace("history: 7d", "unscraped: 'true'")]).await;
    journey.apply("The cluster has a Prometheus, which does not scrape web.", PROMETHEUS_SERVICE).await;
    journey.git("switch -c resize");
    journey.push_edit("memory: 128Mi", "memory: 200Mi");

    journey.kapr("rollout --from git --verify --keep-going --steps=100% --lookback=2m --yes", 0).await;
    journey.kapr("adopt --from git --require-canary --yes -- ./deploy", 0).await;
    assert_eq!(journey.deploys(), 1);
}

#[tokio::test(start_paused = true)]
async fn one_of_two_queries_can_be_corrected() {
    let mut journey = Journey::start(&[web(), PROMETHEUS_SERVICE.to_owned()]).await;
    let rollout = "rollout deploy/web --limits=memory=100Mi --steps=100% --lookback=2m --analysis-timeout=1m --yes";
    let working = format!("900000000=sum by (container) ({MEMORY})");

    journey.kapr(&format!("{rollout} --promql 'a>1=absent_bytes' --promql 'b>{working}'"), 11).await;
    journey.kapr(&format!("{rollout} --promql 'a>{working}'"), 0).await;
}
