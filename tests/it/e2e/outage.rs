//! Outages of cluster components during a step. These tests disrupt the whole cluster, so they run alone.
//!
//! They take minutes, so most run on one Kubernetes version only. The first drain test runs on two, because the API
//! server handles evictions.

use std::time::{Duration, Instant};

use rstest::rstest;
use serde_json::{Value, json};

use super::Version::{self, V1_34, V1_38};
use super::workloads::{CPU, deployment, script, workload};
use super::{Running, TestNamespace, wait_for};
use crate::support::cpu_load;

const SET: &str = "app=requests.cpu=25m";

fn wait_until_elapsed(since: Instant, seconds: u64) {
    let passed = || (since.elapsed() >= Duration::from_secs(seconds)).then_some(());
    wait_for("time to pass", passed);
}

fn run_until_second_step(ns: &TestNamespace, extra_args: &[&str]) -> Running {
    ns.start(&deployment("web", 6), 6);
    let mut running = ns.spawn_rollout("web", SET, &[&["--steps=1,100%", "--min-ready=5s"], extra_args].concat());
    running.wait_event("the second step", |event| event["kind"] == "StepStarted" && event["step"] == 1);
    running
}

fn is_api_server_wait(event: &Value) -> bool {
    event["kind"] == "Waiting" && event["on"]["reason"] == "Cluster"
}

/// Expects a validated run with no rollback, one patch per pod, and no flood of outage reports.
fn assert_validated(ns: &TestNamespace, running: Running) {
    let output = running.wait().expect(0);
    assert_eq!(output.result()["outcome"], "ValidatedWithoutPersistence");
    assert_eq!(output.of_kind("RollbackStarted"), [] as [Value; 0]);
    ns.assert_all_at("web", "requests.cpu", "25m");
    assert!(ns.pods("web").iter().all(|pod| pod.json["metadata"]["generation"] == 2));
    assert_eq!(ns.holder("web"), None);
    let report_count = output.events().into_iter().filter(is_api_server_wait).count();
    assert!(report_count <= 20, "the outage was reported {report_count} times:\n{}", output.stdout);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn the_run_waits_out_an_api_server_or_etcd_outage(
    #[values("kube-apiserver", "etcd")] component: &str,
    #[values(V1_38)] version: Version,
) {
    let ns = TestNamespace::open_exclusive(version, "outage");
    let mut running = run_until_second_step(&ns, &[]);
    ns.run_cluster_script(&["stop", component, "--kill"]);
    let since = Instant::now();
    let reported = running.wait_event("the outage to be reported", is_api_server_wait);
    assert!(since.elapsed() <= Duration::from_secs(5), "the outage was reported after {:?}", since.elapsed());
    assert!(!reported["on"]["message"].as_str().unwrap().is_empty(), "{reported}");
    wait_until_elapsed(since, 20);
    ns.run_cluster_script(&["start", component]);
    assert_validated(&ns, running);
    // Restart the controller manager: its watches back off for up to a minute, which would delay the next test.
    ns.run_cluster_script(&["stop", "kube-controller-manager"]);
    ns.run_cluster_script(&["start", "kube-controller-manager"]);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn the_run_waits_out_a_kubelet_outage(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open_exclusive(version, "kubelet");
    ns.start(&deployment("web", 4), 4);
    let mut running = ns.spawn_rollout("web", SET, &["--steps=1,100%", "--pause=5s", "--resize-timeout=150s"]);
    running.wait_at_target(0);
    ns.run_cluster_script(&["stop", "kubelet"]);
    let since = Instant::now();
    // The API server accepts the second step's patches, but no kubelet applies them.
    let waiting = running.wait_event("the wait for the kubelet", |event| {
        event["kind"] == "Waiting" && event["on"]["reason"] == "Resizing" && event["on"]["state"] == "Pending"
    });
    assert!(waiting["on"]["until"].is_string(), "{waiting}");
    wait_until_elapsed(since, 60);
    wait_for("the node's pods to become unready", || ns.pods("web").iter().all(|pod| !pod.ready).then_some(()));
    ns.run_cluster_script(&["start", "kubelet"]);
    assert_validated(&ns, running);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_prometheus_outage_stops_the_run_until_it_is_resumed(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open_exclusive(version, "prometheus");
    let mut app = script("app", cpu_load::LIGHT);
    app["resources"]["limits"] = json!({"cpu": "300m", "memory": "24Mi"});
    ns.start(&workload("Deployment", "web", 2, vec![app]), 2);
    let url = format!("--prometheus-url={}", ns.prometheus());
    let flags = ["--steps=1", "--analyze=cpu-throttling", "--lookback=30s", "--collection-lag=3s", &url];
    let set = "app=limits.memory=28Mi";
    // Until Prometheus has scraped the pods, the rollout exits before its analysis starts, so it is retried.
    let mut running = wait_for("Prometheus to have series for the pods", || {
        let mut running = ns.spawn_rollout("web", set, &flags);
        running.try_wait_event(|event| event["kind"] == "AnalysisStarted").then_some(running)
    });
    running.wait_event("the settle gate", |event| event["on"]["reason"] == "Settling");
    ns.run_cluster_script(&["stop", "prometheus"]);
    let stopped = running.wait().expect(11);
    ns.run_cluster_script(&["start", "prometheus"]);
    let result = stopped.result();
    assert_eq!(result["outcome"], "Inconclusive");
    assert!(result["message"].as_str().unwrap().contains("query failed 4 times in a row"), "{result}");
    let errors = stopped.of_kind("Looked").into_iter().filter(|event| event["look"]["outcome"]["outcome"] == "Error");
    assert_eq!(errors.count(), 4);
    assert_eq!(stopped.of_kind("RollbackStarted"), [] as [Value; 0]);
    let record = ns.record("deployment-web");
    assert!(record.active().is_some() && record.compacted.denied.is_empty(), "{record:?}");
    assert_eq!(ns.count_at("web", "limits.memory", "28Mi"), 1);
    assert_eq!(ns.holder("web"), None);

    let resumed = ns.spawn(&["resume", "deploy/web", "--yes", "-o=json"]).wait().expect(0);
    assert_eq!(resumed.result()["outcome"], "ValidatedWithoutPersistence");
    let pods = ns.pods("web");
    let patched_once = pods.iter().filter(|pod| pod.json["metadata"]["generation"] == 2).count();
    assert_eq!(patched_once, 1);
}

/// Uncordons the node on drop, even if the test fails.
struct Cordoned<'a>(&'a TestNamespace);

impl Drop for Cordoned<'_> {
    fn drop(&mut self) {
        let _ = self.0.try_kubectl(&["uncordon", "localhost"], "");
    }
}

fn drain(ns: &TestNamespace) -> Cordoned<'_> {
    let cordoned = Cordoned(ns);
    ns.kubectl(&["drain", "localhost", "--pod-selector=app=web", "--disable-eviction=false", "--timeout=60s"]);
    cordoned
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn the_run_continues_if_a_drained_node_is_uncordoned_in_time(#[values(V1_38, V1_34)] version: Version) {
    let ns = TestNamespace::open_exclusive(version, "drained");
    ns.start(&deployment("web", 3), 3);
    let mut running = ns.spawn_rollout("web", SET, &["--steps=1,100%", "--pause=8s"]);
    running.wait_at_target(0);
    let cordoned = drain(&ns);
    running.wait_event("the wait for pods", |event| event["on"]["reason"] == "NoPods");
    drop(cordoned);
    // The replacement pods are resized.
    let output = running.wait().expect(0);
    assert_eq!(output.result()["outcome"], "ValidatedWithoutPersistence");
    ns.assert_all_at("web", "requests.cpu", "25m");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn the_run_ends_if_a_drained_node_stays_cordoned(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open_exclusive(version, "cordoned");
    ns.start(&deployment("web", 3), 3);
    let flags = ["--steps=1,100%", "--pause=60s", "--resize-timeout=8s"];
    let mut running = ns.spawn_rollout("web", SET, &flags);
    running.wait_at_target(0);
    let _cordoned = drain(&ns);
    let output = running.wait().expect(3);
    assert_eq!(output.result()["cause"]["reason"], "NothingLeft");
    let record = ns.record("deployment-web");
    assert!(record.active().is_none() && record.compacted.denied.is_empty(), "{record:?}");
    assert!(ns.pods("web").iter().all(|pod| pod.json["spec"]["containers"][0]["resources"]["requests"]["cpu"] == CPU));
}
