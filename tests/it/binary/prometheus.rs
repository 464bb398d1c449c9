//! `check`, `plan` and dry runs report the Prometheus problems for which `rollout` refuses to start.

use rstest::rstest;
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

#[rstest]
#[case::no_scheme("--analyze=cpu-throttling --prometheus-url=localhost:9090", "must start with http://")]
#[case::invalid_port("--analyze=restarts --prometheus-url=http://127.0.0.1:99999", "invalid URL")]
#[case::history("--require-history=7d --prometheus-url=prometheus", "invalid URL")]
#[case::tls_port_forward(
    "--analyze=cpu-throttling --prometheus-service=https:shop/prom:443 --prometheus-via=port-forward",
    "pass --prometheus-ca-file"
)]
#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_reports_an_invalid_address(#[case] flags: &str, #[case] message: &str) {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let run = |command: &str| {
        let line = format!("{command} deploy/web -n shop --set=app=requests.cpu=150m {flags}");
        workdir.run(&line.split(' ').collect::<Vec<_>>())
    };
    let refused = run("rollout --yes");
    assert!(refused.code == Some(7) && refused.stderr.contains(message), "{refused:?}");
    for (command, code) in [("plan --exit-code", 7), ("rollout --dry-run=client", 0), ("rollout --dry-run=server", 0)] {
        let output = run(command);
        let unwrapped = output.stdout.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(output.code == Some(code) && unwrapped.contains(message), "{command}: {output:?}");
    }
    assert_eq!(run("plan --exit-code --parallel=2").code, Some(7));
    cluster.assert_untouched();
}
