//! What the default pause is for: it looks at throttling, and it does not repeat for a lower request.

use std::time::Duration;

use kapr::sandbox::{DenyRule, Fault, NodeConfig, PROMETHEUS_SERVICE, SandboxConfig};
use rstest::rstest;
use serde_json::json;
use tokio::time::Instant;

use super::cluster::{RESOURCES, deployment};
use super::journey::Journey;
use crate::world::values_of;

const LIMITED: &str = "{requests: {cpu: 10m}, limits: {cpu: 300m}}";
const CAP: &str = "rollout deployment/api --limits cpu=25m --force";

/// Each of the three pods of `api` and of `web` would use this much CPU.
async fn demanding(cpu: &str, has_prometheus: bool) -> Journey {
    let manifests = ["api", "web"].map(|name| deployment(name, 3).replace(RESOURCES, LIMITED).replace("20m", cpu));
    let journey = Journey::start(&manifests).await;
    if has_prometheus {
        journey.sandbox.apply_yaml(PROMETHEUS_SERVICE).await.unwrap();
    }
    tokio::time::sleep(Duration::from_mins(6)).await;
    journey
}

fn capped_pods(journey: &Journey) -> usize {
    let view = journey.sandbox.view();
    view.list("pods", "shop").into_iter().filter(|pod| values_of(pod).contains("limits.cpu=25m")).count()
}

#[tokio::test(start_paused = true)]
async fn a_person_decides_about_a_limit_that_throttles() {
    let mut journey = demanding("100m", true).await;

    journey.answering("y\n\n", CAP, 3).await;
    assert_eq!(capped_pods(&journey), 0);

    let output = journey.kapr(CAP, 0).await;
    assert_eq!((capped_pods(&journey), output.screen.matches("Continue?").count()), (3, 2));
    insta::assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_script_keeps_its_result_and_learns_of_the_throttling() {
    let mut journey = demanding("100m", true).await;
    journey.kapr(&format!("{CAP} --persist adopt --yes"), 0).await;
    journey.kapr("rollback deployment/api --yes", 0).await;
    journey.kapr("rollout -l team=shop --limits cpu=30m --force --parallel 2 --yes", 0).await;
    insta::assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn the_throttling_of_an_undone_run_does_not_excuse_the_next_one() {
    let mut journey = demanding("100m", true).await;
    journey.kapr(&format!("{CAP} --steps 100% --pause 5m --yes"), 0).await;
    journey.kapr("rollback deployment/api --yes", 0).await;

    let result = journey.json("rollout deployment/api --limits cpu=40m --force --steps 100% --yes").await;
    assert!(result["throttling"]["percent"].is_u64(), "{result}");
}

#[tokio::test(start_paused = true)]
async fn a_finding_is_repeated_before_its_limit_is_kept() {
    let mut journey = demanding("100m", true).await;
    journey.json(&format!("{CAP} --yes")).await;
    journey.decline("adopt deployment/api", 0).await;
    journey.kapr(&format!("{CAP} --persist adopt --yes"), 0).await;
    insta::assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn an_added_limit_is_undone_by_an_eviction() {
    let manifest = deployment("api", 2).replace(RESOURCES, "{requests: {cpu: 10m}}").replace("20m", "100m");
    let mut journey = Journey::start(&[manifest]).await;

    let result = journey.json(&format!("{CAP} --allow-one-way --yes")).await;
    let undo =
        result["next"].as_array().unwrap().iter().filter_map(|next| next.as_str()?.strip_prefix("kubectl kapr evict"));
    journey.kapr(&format!("evict{} --yes", undo.collect::<String>()), 0).await;
    assert_eq!(capped_pods(&journey), 0);
}

#[rstest]
#[case::prometheus("100m", true, "", Some(true))]
#[case::the_metrics_api("100m", false, "", Some(false))]
#[case::a_harmless_limit("5m", true, "", None)]
#[case::a_harmless_limit_in_the_metrics_api("5m", false, "", None)]
#[case::only_near_the_limit_before("275m", false, "", Some(false))]
#[case::throttled_before("4000m", true, "", None)]
#[case::at_the_limit_before("4000m", false, "", None)]
#[case::no_pause("100m", true, "--pause 0s", None)]
#[tokio::test(start_paused = true)]
async fn the_result_has_a_finding_only_for_new_throttling(
    #[case] demand: &str,
    #[case] has_prometheus: bool,
    #[case] flags: &str,
    #[case] has_percent: Option<bool>,
) {
    let mut journey = demanding(demand, has_prometheus).await;
    let result = journey.json(&format!("{CAP} {flags} --yes")).await;

    assert_eq!(result.get("throttling").map(|finding| finding["percent"].is_u64()), has_percent, "{result}");
    assert_eq!((&result["exitCode"], &result["checks"]["metrics"]), (&json!(0), &json!("notChecked")));
}

#[tokio::test(start_paused = true)]
async fn a_look_without_an_answer_takes_no_time() {
    let mut times = Vec::new();
    for is_silent in [false, true] {
        let mut journey = demanding("5m", true).await;
        // The search for hazards asks the metrics API too, so that is silent in both runs.
        journey.sandbox.intercept(Some(std::sync::Arc::new(move |_, request| {
            let is_delayed = request.path.contains("metrics.k8s.io") || (is_silent && request.path.contains("/proxy/"));
            if is_delayed { Fault::Delay(Duration::from_hours(1)) } else { Fault::None }
        })));

        let output = journey.kapr(&format!("{CAP} --yes -o json"), 0).await;
        let events = output.stdout.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
        let at =
            events.map(|event| event["at"].as_str().unwrap().parse::<jiff::Timestamp>().unwrap()).collect::<Vec<_>>();
        times.push(at[at.len() - 1].duration_since(at[0]));
    }
    assert!(times[1] - times[0] <= jiff::SignedDuration::from_secs(2), "{times:?}");
}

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
