//! The checks that `--verify` and `--analyze` choose.

use insta::assert_snapshot;
use kapr::sandbox::{NodeConfig, PROMETHEUS_SERVICE, SandboxConfig};
use serde_json::{Value, json};

use super::cluster::{CPU, MEMORY_LIMIT, deployment, web, with_pod_annotations};
use super::journey::Journey;
use crate::command_line::text;

#[tokio::test(start_paused = true)]
async fn an_analysis_stops_a_limit_that_kills_a_child_process() {
    let serving =
        with_pod_annotations(&web(), "sandbox.kapr.dev/request-rate: '500', sandbox.kapr.dev/child-memory: 120Mi");
    let mut journey = Journey::start(&[serving, PROMETHEUS_SERVICE.to_owned()]).await;
    let change = "deploy/web --limits=memory=110Mi --analyze=auto --lookback=2m";
    journey.settle().await;
    journey.kapr("plan deploy/web --limits=memory=110Mi", 0).await;
    journey.kapr(&format!("plan {change}"), 0).await;
    let job = journey.job(change).await;
    let file = serde_saphyr::from_str::<Value>(text(&job["ConfigMap"]["data"]["0.yaml"])).unwrap();
    assert_eq!(file["spec"]["policy"]["analysis"]["prometheus"]["service"], "monitoring/prometheus:web");
    assert_eq!(job["Role"]["metadata"]["namespace"], "monitoring");

    journey.kapr(&format!("rollout {change} --prometheus-label=cluster=other --yes"), 7).await;
    journey.kapr(&format!("rollout {change}"), 3).await;
    journey.kapr("report deploy/web -o markdown", 0).await;

    let change = change.replace("110Mi", "112Mi");
    journey.note("Prometheus stops keeping the memory and request metrics.");
    let dropped = ["container_memory_working_set_bytes", "http_server_request_duration_seconds_count"];
    journey.sandbox.prometheus(|prometheus| prometheus.dropped = dropped.map(str::to_owned).into());
    journey.kapr(&format!("rollout {change} --yes"), 7).await;

    assert_eq!(journey.pods("web", MEMORY_LIMIT), ["128Mi"; 3]);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn without_prometheus_the_possible_checks_run() {
    let mut journey = Journey::start(&[web(), deployment("api", 2)]).await;
    journey.recommend(&["api requests.cpu=50m", "web limits.memory=90Mi"]);
    journey.kapr("rollout -f shop.yaml --verify", 0).await;
    journey.kapr("status deploy/api -o wide", 0).await;

    journey.note("A higher limit is still below the template's.");
    journey.kapr("rollout deploy/web --limits=memory=100Mi --verify --yes", 0).await;
    journey.kapr("rollout deploy/web --limits=memory=100Mi --verify --yes", 0).await;

    let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "lock", "namespace": "shop"},
        "spec": {"holderIdentity": journey.first_pod("api")}});
    journey.apply("A pod of api becomes the leader.", &lease.to_string()).await;
    journey.kapr("rollout deploy/api --limits=memory=100Mi --yes", 0).await;
    journey.kapr("adopt deploy/api --verify-startup --yes", 0).await;
    journey.kapr("status deploy/api -o wide", 0).await;

    assert_eq!(journey.pods("web", MEMORY_LIMIT), ["100Mi"; 3]);
    assert_eq!(journey.template("api", MEMORY_LIMIT), "100Mi");
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_full_node_has_no_room_for_a_trial_pod() {
    let nodes = vec![NodeConfig::new("node-1", "320m", "64Gi")];
    let mut journey = Journey::on(SandboxConfig { nodes, ..SandboxConfig::default() }, &[web()]).await;
    journey.kapr("rollout deploy/web --requests=cpu=50m --limits=memory=100Mi --verify-startup --yes", 11).await;
    journey.kapr("rollout deploy/web --requests=cpu=50m --limits=memory=100Mi --verify --yes", 0).await;

    assert_eq!(journey.pods("web", CPU), ["50m"; 3]);
    assert_snapshot!(journey.transcript());
}
