//! `check` and `plan` agree with `rollout` about the metrics server.

use serde_json::json;
use wiremock::matchers::any;
use wiremock::{Mock, MockServer, ResponseTemplate};

use super::process::{Cluster, TestDir};
use crate::metrics::servers::victoria;

#[tokio::test(flavor = "multi_thread")]
async fn check_reports_the_error_that_refuses_a_rollout() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let server = victoria().await;
    let url = format!("--prometheus-url={}", server.uri());
    let message = format!("{}: returned a partial result (isPartial)", server.uri());
    let checked = workdir.run(&["check", "-n", "shop", &url]);
    assert!(checked.code == Some(0) && checked.stdout.contains(&message), "{checked:?}");
    let rollout = ["rollout", "deploy/web", "-n", "shop", "--set=app=requests.cpu=150m", "--yes", &url];
    workdir
        .run(&[&rollout[..], &["--analyze=memory-headroom"]].concat())
        .assert_error(7, &[&message, "nothing was changed"]);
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
    workdir.run(&[&["rollout", "--yes"], &args[..]].concat()).assert_error(7, &["usage is unknown"]);
    cluster.assert_untouched();
}
