//! Fleet commands that reach a Prometheus by its URL.

use std::time::Duration;

use super::process::{Cluster, CommandOutput, TestDir};

const QUICK: [&str; 4] = ["--steps=100%", "--pause=0s", "--min-ready=0s", "--yes"];

/// Starts `web` and `api`, and writes `all.yaml`, which lowers the CPU requests of those that are named.
async fn fleet(workdir: &TestDir, names: &[&str]) -> Cluster {
    let cluster = Cluster::with_manifest(workdir, |web| format!("{web}---{}", web.replace("web", "api"))).await;
    cluster.sandbox.wait_until(Duration::from_secs(30), |view| view.ready_pods("shop", "api") == 3).await.unwrap();

    let recommendation = "---\napiVersion: kapr.dev/v1alpha1\nkind: Recommendation\n\
        spec: {workload: {kind: Deployment, name: NAME}, containers: [{name: app, requests: {cpu: 50m}}]}\n";
    workdir.put("all.yaml", names.iter().map(|name| recommendation.replace("NAME", name)).collect::<String>());
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_keeps_its_settings_and_needs_no_ca_certificates_for_plain_http() {
    let workdir = TestDir::new();
    let cluster = fleet(&workdir, &["web"]).await;
    let url = format!("--prometheus-url=http://{}/prometheus", cluster.served.address());
    let job = |flag| workdir.run(&["job", "-n", "shop", "-f", "all.yaml", "--require-history=1h", &url, flag]).stdout;
    let printed = job("--max-failed=9");
    assert!(printed.contains("requireHistory") && printed.contains("maxFailedIndexes: 1\n"), "{printed}");
    assert_ne!(printed.lines().next(), job("--max-failed=0").lines().next(), "an immutable field changes the name");

    // Simulate the Job's container image, which has no CA certificates.
    workdir.put("none.pem", "");
    let mut plan = workdir.command(&["plan", "-n", "shop", "-f", "all.yaml", "--history=1h", &url]);
    let plan = CommandOutput::from(plan.env("SSL_CERT_FILE", "none.pem").env("SSL_CERT_DIR", "none").output().unwrap());
    assert!(plan.code == Some(0) && plan.stdout.contains("last 1h"), "the query reached the sandbox: {plan:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_follow_up_check_names_the_prometheus_of_the_runs() {
    let workdir = TestDir::new();
    let cluster = fleet(&workdir, &["web", "api"]).await;
    let url = format!("http://{}/prometheus", cluster.served.address());
    let line = ["rollout", "-n=shop", "-f=all.yaml", "--parallel=2", "--prometheus-url", &url];

    let output = workdir.run(&[&line[..], &QUICK].concat());
    let check = output.stdout.split("to check tomorrow").nth(1);
    assert!(check.is_some_and(|check| check.contains(&url)), "{output:?}");
}
