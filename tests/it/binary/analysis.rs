//! `--analyze auto` and Prometheus discovery, through the binary.

use std::time::Duration;

use kapr::metrics::Metrics as _;
use kapr::sandbox::PROMETHEUS_SERVICE;

use super::process::{Cluster, CommandOutput, TestDir};
use crate::metrics::SandboxTransport;
use crate::support::eventually::TIMEOUT;

/// `--collection-lag` covers a second of skew between the clocks of the sandbox and the command.
const ANALYSIS: [&str; 5] =
    ["--analyze=auto", "--lookback=5s", "--collection-lag=1200ms", "--looks=1", "--analysis-timeout=30s"];

/// A cluster whose pods serve requests and have a child process that needs 120Mi. Returns once Prometheus has samples
/// for the whole 5 s `--lookback`.
async fn monitored_cluster(workdir: &TestDir) -> Cluster {
    let annotations =
        "sandbox.kapr.dev/request-rate: '500', sandbox.kapr.dev/child-memory: 120Mi, sandbox.kapr.dev/metrics-lag: 0s";
    let metadata = format!("metadata: {{labels: {{app: web}}, annotations: {{{annotations}}}}}");
    let cluster =
        Cluster::with_manifest(workdir, |manifest| manifest.replace("metadata: {labels: {app: web}}", &metadata)).await;
    cluster.sandbox.apply_yaml(PROMETHEUS_SERVICE).await.unwrap();
    cluster.sandbox.prometheus(|prometheus| prometheus.interval = Duration::from_millis(200));
    let prometheus = SandboxTransport::prometheus(&cluster.sandbox);
    let mut poll = tokio::time::interval(Duration::from_millis(200));
    let has_window = async {
        loop {
            poll.tick().await;
            let now = prometheus.time().await.unwrap();
            let result = prometheus.instant_query("container_memory_working_set_bytes[1m]", now).await.unwrap();
            if result.series.iter().all(|series| series.summary.span_ms() > 5000) && !result.series.is_empty() {
                break;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, has_window).await.unwrap();
    cluster
}

/// Runs `command` with a memory limit of 110Mi, which is too low for the child process.
fn run(workdir: &TestDir, command: &str, flags: &[&str]) -> CommandOutput {
    let common = [command, "deploy/web", "-n", "shop", "--set=app=limits.memory=110Mi", "--pause=0s", "--min-ready=0s"];
    workdir.run(&[&common[..], flags].concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn auto_refuses_before_any_change_unless_one_server_has_usable_metrics() {
    let workdir = TestDir::new();
    let cluster = monitored_cluster(&workdir).await;
    let rollout = |flags: &[&str]| run(&workdir, "rollout", &[&ANALYSIS[..], &["--yes"], flags].concat());
    let candidate = "candidate: --prometheus-service monitoring/prometheus:web";

    workdir.put("token", "hunter2");
    rollout(&["--prometheus-token-file=token"]).assert_error(7, &["never sent to a discovered Service", candidate]);
    rollout(&["--prometheus-label=cluster=other"])
        .assert_error(7, &[candidate, "(no series for these pods with the labels of --prometheus-label)"]);

    let dropped = ["container_memory_working_set_bytes", "http_server_request_duration_seconds_count"];
    cluster.sandbox.prometheus(|prometheus| prometheus.dropped = dropped.map(str::to_owned).into());
    let unusable = rollout(&[]);
    assert!(unusable.code == Some(7) && unusable.stderr.contains("no usable metrics"), "{unusable:?}");

    cluster.sandbox.apply_yaml(&PROMETHEUS_SERVICE.replace("monitoring", "other")).await.unwrap();
    rollout(&[]).assert_error(7, &["2 servers have series", candidate, "other/prometheus:web"]);
    cluster.assert_untouched();
}
