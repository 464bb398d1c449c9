//! `report` for real runs against the sandbox.

use std::time::Duration;

use serde_json::Value;

use super::process::{Cluster, TestDir, assert_printable};

/// Flags for a quick rollout. The reason checks that the HTML report escapes user input.
const ROLLOUT_FLAGS: [&str; 5] = ["--steps=1,100%", "--pause=0s", "--min-ready=1s", "--yes", "--reason=<script>"];

/// A second Deployment, of two pods with a sidecar.
const API: &str = "apiVersion: apps/v1
kind: Deployment
metadata: {name: api, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: api}}
  template:
    metadata: {labels: {app: api}}
    spec:
      containers:
      - {name: app, image: 'kapr.test/busybox:1', resources: {requests: {cpu: 300m, memory: 1Gi}}}
      - {name: proxy, image: 'kapr.test/busybox:1', resources: {requests: {cpu: 50m}}}
";

async fn cluster_with_two_runs(workdir: &TestDir) -> Cluster {
    let cluster = Cluster::start(workdir).await;
    cluster.sandbox.apply_yaml(API).await.unwrap();
    let ready = cluster.sandbox.wait_until(Duration::from_secs(30), |view| view.ready_pods("shop", "api") == 2);
    assert!(ready.await.is_ok(), "the pods are ready");
    let runs = [("web", "--set=app=requests.cpu=150m"), ("api", "--set=app=requests.cpu=100m,requests.memory=512Mi")];
    for (name, values) in runs {
        let workload = format!("deploy/{name}");
        let output = workdir.run(&[&["rollout", "-n", "shop", workload.as_str(), values], &ROLLOUT_FLAGS[..]].concat());
        assert_eq!(output.code, Some(0), "{output:?}");
    }
    cluster
}

fn json(workdir: &TestDir, args: &[&str]) -> Value {
    let output = workdir.run(&[args, &["-n", "shop", "-o", "json"]].concat());
    assert_eq!(output.code, Some(0), "{output:?}");
    serde_json::from_str(&output.stdout).unwrap()
}

/// The last run's total requests, summed independently of `report`:
/// `[millicores before, millicores after, MiB before, MiB after]`.
fn request_totals(history: &Value) -> [u64; 4] {
    let amount = |values: &Value, key: &str| {
        let text = values["requests"][key].as_str()?;
        let digits = text.trim_end_matches(char::is_alphabetic).parse::<u64>().unwrap();
        Some(if text.ends_with("Gi") { digits * 1024 } else { digits })
    };
    let run = history["runs"].as_array().unwrap().last().unwrap();
    let mut sums = [0; 4];
    // Each group is a number of pods that had the same values before the run.
    for group in run["before"].as_array().unwrap() {
        for (container, resources) in group["values"].as_object().unwrap() {
            for (before_index, key) in [(0, "cpu"), (2, "memory")] {
                let old = amount(resources, key).unwrap_or(0);
                let pods = group["pods"].as_u64().unwrap();
                sums[before_index] += old * pods;
                sums[before_index + 1] += amount(&run["target"][container], key).unwrap_or(old) * pods;
            }
        }
    }
    sums
}

#[tokio::test(flavor = "multi_thread")]
async fn totals_are_the_sum_of_the_histories() {
    let workdir = TestDir::new();
    let _cluster = cluster_with_two_runs(&workdir).await;
    let histories = ["deploy/web", "deploy/api"].map(|name| request_totals(&json(&workdir, &["history", name])));
    // `history` omits the two unchanged proxy containers (50m each), but the report counts whole pods.
    let proxies = [100, 100, 0, 0];
    let want = [0, 1, 2, 3].map(|index| histories[0][index] + histories[1][index] + proxies[index]);
    let report = json(&workdir, &["report"]);
    let change = &report["totals"]["change"];
    let cpu = |side: &str| change["cpuMillicores"][side].as_u64().unwrap();
    let memory = |side: &str| change["memoryBytes"][side].as_u64().unwrap() >> 20;
    assert_eq!([cpu("before"), cpu("after"), memory("before"), memory("after")], want);
    assert_eq!((&change["pods"], &report["totals"]["unknown"]), (&5.into(), &0.into()));

    let page = workdir.run(&["report", "deploy/web", "-n", "shop", "--cpu-price=25", "--currency=EUR"]);
    assert!(page.code == Some(0) && page.stdout.starts_with("<!doctype html>"), "{page:?}");
    // 3 pods request 50m more each, at 25 EUR per core. The last phrase is the escaped `--reason`.
    for phrase in
        ["0.15 cores added", "3.75 EUR more", "kubectl kapr rollback deployment/web -n shop", "&#60;script&#62;"]
    {
        assert!(page.stdout.contains(phrase), "no {phrase:?} in {}", page.stdout);
    }
    assert_printable(&page.stdout);
    let text = workdir.run(&["report", "-A", "-o", "markdown"]);
    assert!(text.stdout.contains("2 of 2 workloads have new values."), "{text:?}");
    workdir
        .run(&["report", "deploy/web", "-n", "shop", "--run=7"])
        .assert_error(7, &["deployment/web", "has no run 7; recorded runs: 1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_report_requests_get_clear_errors() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let refused = |args: &[&str], code, expected: &[&str]| {
        workdir.run(&[args, &["-n", "shop"]].concat()).assert_error(code, expected);
    };
    refused(
        &["report", "deploy/web"],
        7,
        &["no run of deployment/web in namespace \"shop\"", "kubectl kapr rollout deployment/web"],
    );
    refused(&["report", "deploy/none"], 7, &["deployment \"none\" not found"]);
    refused(&["report"], 7, &["no runs are recorded in namespace \"shop\"", "-A"]);
    refused(&["report", "--run=1"], 2, &["--run requires a workload"]);
    refused(&["report", "-A", "deploy/web"], 2, &["-A cannot be used with a workload name"]);
    refused(&["report", "--currency=EUR"], 2, &["--cpu-price"]);
    refused(&["report", "--cpu-price=-1", "--currency=EUR"], 2, &["--cpu-price", "expected an amount of money"]);
    refused(&["report", "-o", "wide"], 2, &["\"wide\", allowed formats are: html,markdown,json,yaml"]);
    let expected = "unable to match a printer suitable for the output format \"markdown\", allowed formats are: table,wide,json,yaml";
    for verb in ["history", "status", "rollout"] {
        refused(&[verb, "deploy/web", "-o", "markdown"], 2, &[expected]);
    }
    cluster.assert_untouched();
}
