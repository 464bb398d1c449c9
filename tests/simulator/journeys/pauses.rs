//! The default pause does not repeat for a lower request.

use std::time::Duration;

use kapr::sandbox::{DenyRule, NodeConfig, SandboxConfig};
use rstest::rstest;
use tokio::time::Instant;

use super::cluster::deployment;
use super::journey::Journey;

const HPA: &str = "
{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: web, namespace: shop}, spec: {minReplicas: 4,
  maxReplicas: 9, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web},
  metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 80}}}]}}";

#[derive(Clone, Copy, PartialEq)]
enum Autoscaler {
    None,
    OnCpu,
    Unlisted,
}

#[rstest]
#[case::a_request("--requests cpu=50m", Autoscaler::None, 1)]
#[case::a_request_beside_an_hpa("--requests memory=60Mi", Autoscaler::OnCpu, 1)]
#[case::the_request_of_an_hpa("--requests cpu=50m", Autoscaler::OnCpu, 3)]
#[case::a_raise_for_an_hpa("--requests cpu=150m,memory=60Mi", Autoscaler::OnCpu, 3)]
#[case::an_hpa_may_exist("--requests cpu=50m", Autoscaler::Unlisted, 3)]
#[case::a_limit_too("--requests cpu=50m --limits memory=200Mi", Autoscaler::None, 3)]
#[case::an_explicit_pause("--requests cpu=50m --pause 1m", Autoscaler::None, 3)]
#[tokio::test(start_paused = true)]
async fn a_lower_request_pauses_once(#[case] flags: &str, #[case] autoscaler: Autoscaler, #[case] pauses: u64) {
    let mut journey = Journey::start(&[deployment("web", 4)]).await;
    match autoscaler {
        Autoscaler::None => {}
        Autoscaler::OnCpu => journey.apply("An HPA measures the CPU request.", HPA).await,
        Autoscaler::Unlisted => {
            journey.sandbox.deny(vec![DenyRule::new("list", "autoscaling", "horizontalpodautoscalers", "")]);
        }
    }

    let start = Instant::now();
    journey.kapr(&format!("rollout deployment/web {flags} --yes"), 0).await;
    assert_eq!(start.elapsed().as_secs() / 60, pauses);
}

#[tokio::test(start_paused = true)]
async fn a_corrected_typo_is_an_increase() {
    let full_node = SandboxConfig { nodes: vec![NodeConfig::new("node-1", "2", "8Gi")], ..SandboxConfig::default() };
    let mut journey = Journey::on(full_node, &[deployment("web", 1), deployment("api", 3)]).await;
    journey.kapr("rollout deployment/web --requests cpu=1900m --timeout 30s --yes", 5).await;

    let start = Instant::now();
    journey.kapr("rollout deployment/web --requests cpu=190m --supersede", 0).await;
    assert!(start.elapsed() < Duration::from_secs(30), "{:?}", start.elapsed());
    insta::assert_snapshot!(journey.transcript());
}
