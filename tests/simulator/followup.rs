//! Whole commands, days after a CPU request was lowered.

use std::time::Duration;

use kapr::sandbox::{PrometheusMode, Sandbox};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::environment::{NAMESPACE, monitored_sandbox};
use crate::world::process::{Launch, Output, WallClock};

const QUICK: &str = "--steps 100% --pause 0s --min-ready 0s --yes";

struct Cluster {
    sandbox: Sandbox,
    clock: WallClock,
}

impl Cluster {
    /// Two pods that request a core and need 300m, with a day and a half of metrics.
    async fn start() -> Self {
        let clock = WallClock::new();
        let sandbox = monitored_sandbox("4", "16Gi").await;
        sandbox.prometheus(|prometheus| prometheus.interval = Duration::from_mins(1));
        sandbox.behave(NAMESPACE, "", |pod| pod.cpu_demand = 300);
        sandbox.apply(deployment("web", 2, "1")).await.unwrap();
        sleep(Duration::from_hours(36)).await;
        Self { sandbox, clock }
    }

    async fn after_cut() -> Self {
        let cluster = Self::start().await;
        let line = format!("rollout deployment/web --set requests.cpu=100m --persist=adopt {QUICK}");
        let output = cluster.run(&line, 0).await;
        assert!(output.stdout.contains("--verify"), "a Prometheus is discoverable: {output:?}");
        cluster
    }

    async fn run(&self, line: &str, want: u8) -> Output {
        let (code, output) =
            Launch::new(1, &self.clock, std::slice::from_ref(&self.sandbox)).start(line).finish().await;
        assert_eq!(code, want, "{line}: {output:?}");
        output
    }

    async fn follow_up(&self, want: u8) -> Value {
        self.run("status --verify --exit-code -o json", want).await.document()["items"][0]["followUp"].clone()
    }

    async fn fill_the_node(&self, duration: Duration) {
        self.sandbox.behave(NAMESPACE, "", |pod| pod.busy_node = true);
        sleep(duration).await;
    }
}

fn deployment(name: &str, replicas: u32, cpu: &str) -> Value {
    let labels = json!({"app": name});
    let containers = json!([{"name": "app", "image": "x", "resources": {"requests": {"cpu": cpu, "memory": "1Gi"}}}]);
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": containers}});
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": NAMESPACE}, "spec": spec})
}

#[tokio::test(start_paused = true)]
async fn a_cut_is_unconfirmed_then_confirmed_and_regresses_once_its_node_fills() {
    let cluster = Cluster::after_cut().await;
    assert_eq!(cluster.follow_up(0).await["values"][0]["missing"][0]["missing"], "Time");
    sleep(Duration::from_hours(26)).await;
    assert_eq!(cluster.follow_up(0).await["verdict"], "Confirmed");
    cluster.fill_the_node(Duration::from_mins(12)).await;
    assert_eq!(cluster.follow_up(10).await["values"][0]["finding"]["symptom"], "CpuPressure");
    cluster.run("status --exit-code", 0).await;
    let text = cluster.run("status deployment/web --verify --exit-code", 10).await.stdout;
    assert!(text.contains("to undo it: kubectl kapr rollback deployment/web -n shop"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_regression_is_no_saving_and_recommend_takes_a_step_up() {
    let cluster = Cluster::start().await;
    cluster.run(&format!("rollout deployment/web --set requests.cpu=180m --persist=adopt {QUICK}"), 0).await;
    cluster.fill_the_node(Duration::from_hours(26)).await;
    let totals = cluster.run("report --verify -o json", 0).await.document()["totals"].clone();
    assert_eq!((&totals["regressed"], &totals["changed"]), (&json!(1), &json!(0)));
    let page = cluster.run("report --verify", 0).await.stdout;
    assert!(["CPU usage of app", "Memory usage of app", ">run 1<"].iter().all(|part| page.contains(part)), "{page}");
    let file = cluster.run("recommend --history 2d -o yaml", 0).await.stdout;
    assert!(file.contains("a step up after run 1, whose decrease has regressed: CPU pressure"), "{file}");
    let result = cluster.run("recommend --history 2d -o json", 0).await.document();
    assert_eq!(result["workloads"][0]["containers"][0]["recommended"]["requests"]["cpu"], "360m");
}

#[tokio::test(start_paused = true)]
async fn the_saving_counts_the_pods_that_ran() {
    let cluster = Cluster::after_cut().await;
    cluster.sandbox.apply(deployment("web", 4, "100m")).await.unwrap();
    sleep(Duration::from_hours(26)).await;
    let cpu = async |line: &str| cluster.run(line, 0).await.document()["totals"]["change"]["cpuMillicores"].clone();
    assert_eq!(cpu("report --verify -o json").await, json!({"before": 2000, "after": 200, "difference": -1800}));
    assert_eq!(cpu("report -o json").await["after"], 200, "a person has added the pods");
    let target = json!({"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 70}});
    let spec = json!({"scaleTargetRef": {"kind": "Deployment", "name": "web"}, "minReplicas": 2, "maxReplicas": 9,
        "metrics": [{"type": "Resource", "resource": target}]});
    let metadata = json!({"name": "web", "namespace": NAMESPACE});
    let hpa =
        json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": metadata, "spec": spec});
    cluster.sandbox.apply(hpa).await.unwrap();
    assert_eq!(cpu("report --verify -o json").await, json!({"before": 2000, "after": 400, "difference": -1600}));
    assert_eq!(cpu("report -o json").await, json!({"before": 2000, "after": 400, "difference": -1600}));
}

#[tokio::test(start_paused = true)]
async fn only_verify_needs_prometheus() {
    let cluster = Cluster::after_cut().await;
    cluster.sandbox.prometheus(|prometheus| prometheus.mode = PrometheusMode::Stopped);
    cluster.run("status --exit-code", 0).await;
    cluster.run("status --verify --prometheus-service monitoring/prometheus:web", 7).await;
    cluster.run("status --prometheus-service monitoring/prometheus:web", 2).await;
}

#[tokio::test(start_paused = true)]
async fn a_deferred_rollback_suggests_an_eviction() {
    let cluster = Cluster::after_cut().await;
    let nodes = u32::try_from(cluster.sandbox.view().list("nodes", "").len()).unwrap();
    cluster.sandbox.apply(deployment("batch", 18 * nodes, "200m")).await.unwrap();
    sleep(Duration::from_mins(1)).await;
    let result = cluster.run("rollback deployment/web --yes", 4).await.stdout;
    assert!(result.contains("kubectl kapr evict pod/web-"), "{result}");
    let status = cluster.run("status deployment/web", 0).await.stdout;
    assert!(status.contains("kubectl kapr evict pod/web-"), "{status}");
}

#[tokio::test(start_paused = true)]
async fn the_plan_warns_of_usage_above_the_new_request() {
    let output = Cluster::start().await.run("plan deployment/web --set requests.cpu=100m --verify", 0).await;
    let text = format!("{} {}", output.stdout, output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(text.contains("uses up to 300m, above its new CPU request of 100m"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_cut_by_a_release_is_checked_accepted_and_held_after_its_revert() {
    let cluster = Cluster::start().await;
    cluster.sandbox.apply(deployment("web", 2, "100m")).await.unwrap();
    cluster.fill_the_node(Duration::from_hours(4)).await;
    let follow_up = cluster.follow_up(10).await;
    assert_eq!(follow_up["undo"], "kubectl kapr rollback deployment/web -n shop");
    assert_eq!(follow_up["values"][0]["byRelease"], true);

    let report = cluster.run("report --verify -o json", 0).await.document();
    assert_eq!(report["releases"][0]["followUp"]["verdict"], "Regressed");
    assert_eq!(report["totals"]["changed"], 0);

    let accept = follow_up["accept"][0].as_str().unwrap().trim_start_matches("kubectl kapr ");
    cluster.run(accept, 0).await;
    cluster.follow_up(0).await;

    cluster.sandbox.apply(deployment("web", 2, "900m")).await.unwrap();
    sleep(Duration::from_mins(5)).await;
    let held = async || cluster.run("denied deployment/web -o json", 0).await.document()["held"][0].clone();
    let hold = held().await;
    assert_eq!(hold["message"], "a deploy raised it to 900m after the decrease to 100m by a deploy");
    cluster.run(&format!("allow deployment/web {}", hold["revision"].as_str().unwrap()), 0).await;
    assert_eq!(held().await, Value::Null);
}

#[tokio::test(start_paused = true)]
async fn the_restarts_at_a_reverted_memory_limit_do_not_count_against_a_cpu_cut() {
    let cluster = Cluster::start().await;
    cluster.sandbox.behave(NAMESPACE, "", |pod| pod.startup_memory = Some(1500 << 20));
    for (limit, want) in [("1Gi", 10), ("2Gi", 0)] {
        let mut web = deployment("web", 2, "500m");
        web["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"] = json!({"memory": limit});
        cluster.sandbox.apply(web).await.unwrap();
        sleep(Duration::from_mins(30)).await;
        cluster.follow_up(want).await;
    }
}
