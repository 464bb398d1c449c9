//! `check` and `plan` report the answers of a mock Prometheus for which `rollout` refuses to start.

use serde_json::json;
use wiremock::matchers::any;
use wiremock::{Mock, MockServer, ResponseTemplate};

use super::process::{Cluster, TestDir};
use crate::metrics::servers::victoria_with_partial_results;

#[tokio::test(flavor = "multi_thread")]
async fn check_reports_the_error_that_refuses_a_rollout() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    // A mock of VictoriaMetrics with a storage node down, so that its results are partial.
    let server = victoria_with_partial_results().await;
    let url = format!("--prometheus-url={}", server.uri());
    let message = format!("{}: returned a partial result (isPartial)", server.uri());
    let checked = workdir.run(&["check", "-n", "shop", &url]);
    assert!(checked.code == Some(0) && checked.stdout.contains(&message), "{checked:?}");
    let rollout = ["rollout", "deploy/web", "-n", "shop", "--set=app=requests.cpu=150m", "--yes", &url];
    let refused = workdir.run(&[&rollout[..], &["--analyze=memory-headroom"]].concat());
    assert_eq!(refused.code, Some(7), "{refused:?}");
    assert!(refused.stderr.contains(&format!("error: {message}")), "{refused:?}");
    cluster.assert_untouched();
}

/// `plan --exit-code` refuses what `rollout` would refuse.
#[tokio::test(flavor = "multi_thread")]
async fn missing_history_is_refused_when_required() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let server = MockServer::start().await;
    let empty = json!({"status": "success", "data": {"resultType": "matrix", "result": []}});
    Mock::given(any()).respond_with(ResponseTemplate::new(200).set_body_json(empty)).mount(&server).await;
    let url = format!("--prometheus-url={}", server.uri());
    let args = ["deploy/web", "-n", "shop", "--set=app=limits.memory=150Mi", "--require-history=7d", &url];
    let plan = workdir.run(&[&["plan", "--exit-code"], &args[..]].concat());
    assert!(plan.code == Some(7) && plan.stdout.contains("usage is unknown"), "{plan:?}");

    let rollout = workdir.run(&[&["rollout", "--yes"], &args[..]].concat());
    assert!(rollout.code == Some(7) && rollout.stderr.contains("usage is unknown"), "{rollout:?}");
    assert!(rollout.stderr.contains("no container metrics that kapr knows"), "{rollout:?}");
    cluster.assert_untouched();
}
