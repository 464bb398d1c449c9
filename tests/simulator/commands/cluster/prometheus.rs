//! The Prometheus problems for which `rollout` refuses to start.

use rstest::rstest;

use super::{assert_contains, roll_out, unwrapped, web};

#[tokio::test(start_paused = true)]
async fn auto_refuses_before_any_change_unless_a_server_has_usable_metrics() {
    let shop = web(3).prometheus().behavior(|pods| pods.request_rate = 500).file("token", "hunter2").start().await;
    // The samples must cover the lookback.
    shop.settle().await;
    let auto = "--limits memory=110Mi --analyze=auto --lookback=2m";
    let candidate = "candidate: --prometheus-service monitoring/prometheus:web";

    let with_token = format!("{auto} --prometheus-token-file='{}'", shop.directory.join("token").display());
    roll_out(&shop, &with_token).await.fails_with(7, &["never sent to a discovered Service", candidate]);
    let mislabeled = roll_out(&shop, &format!("{auto} --prometheus-label=cluster=other")).await;
    mislabeled.fails_with(7, &[candidate, "(no series for these pods with the labels of --prometheus-label)"]);

    let dropped = ["container_memory_working_set_bytes", "http_server_request_duration_seconds_count"];
    shop.sandbox.prometheus(|prometheus| prometheus.dropped = dropped.map(str::to_owned).into());
    assert_contains(&roll_out(&shop, auto).await.exits_with(7).stderr, &["no usable metrics"]);
    shop.assert_untouched();
}

/// None of the URLs could reach a server, even if it were accepted.
#[rstest]
#[case::no_scheme("--analyze=cpu-throttling --prometheus-url=localhost:99999", "must start with http://")]
#[case::invalid_port("--analyze=restarts --prometheus-url=http://127.0.0.1:99999", "invalid URL")]
#[case::history("--require-history=7d --prometheus-url=/prometheus", "invalid URL")]
#[case::tls_port_forward(
    "--analyze=cpu-throttling --prometheus-service=https:shop/prom:443 --prometheus-via=port-forward",
    "pass --prometheus-ca-file"
)]
#[tokio::test(start_paused = true)]
async fn a_dry_run_reports_an_invalid_address(#[case] flags: &str, #[case] message: &str) {
    let shop = web(3).start().await;
    let arguments = format!("deploy/web --requests cpu=150m {flags}");
    assert_contains(&shop.kapr(&format!("rollout --yes {arguments}")).await.exits_with(7).stderr, &[message]);

    for (command, code) in [("plan --exit-code", 7), ("rollout --dry-run=client", 0), ("rollout --dry-run=server", 0)] {
        let output = shop.kapr(&format!("{command} {arguments}")).await.exits_with(code);
        assert_contains(&unwrapped(&output.stdout), &[message]);
    }
    shop.kapr(&format!("plan --exit-code --parallel=2 {arguments}")).await.exits_with(7);
    shop.assert_untouched();
}

/// The name cannot be resolved, and is refused before any connection.
#[tokio::test(start_paused = true)]
async fn credentials_without_tls_stop_only_what_needs_prometheus() {
    let mut shop = web(3).start().await;
    shop.variables.insert("KAPR_PROMETHEUS_URL".to_owned(), "http://ann:made-up@prometheus.invalid".to_owned());

    shop.kapr("recommend").await.fails_with(7, &["plain HTTP"]);
    assert_contains(&roll_out(&shop, "--limits memory=100Mi").await.exits_with(7).stderr, &["plain HTTP"]);
    shop.assert_untouched();

    let decrease = "rollout deploy/web --requests cpu=90m --verify=false --steps=100% --pause=0s --yes";
    shop.kapr(decrease).await.succeeds();
    for scope in ["", "deploy/web"] {
        assert_contains(&shop.kapr(&format!("status {scope} --verify")).await.succeeds().stderr, &["plain HTTP"]);
        shop.kapr(&format!("status {scope} --verify --exit-code=all")).await.exits_with(8);
        shop.kapr(&format!("status {scope} --verify --exit-code")).await.exits_with(7);
    }

    roll_out(&shop, "--limits memory=200Mi").await.succeeds();
    shop.assert_all_at("web", "limits.memory=200Mi");
    shop.kapr("rollback deploy/web --yes").await.succeeds();
    shop.assert_all_at("web", "limits.memory=128Mi");
}
