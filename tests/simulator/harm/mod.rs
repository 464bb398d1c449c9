//! Whole commands with the default waits, on pods that a lower CPU limit throttles.

mod blame;
mod crashes;
mod default_checks;
mod downtime;
mod early;
mod fleet;
mod waits;

use std::sync::Arc;
use std::time::Duration;

use kapr::sandbox::Sandbox;
use rstest::rstest;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::command_line::{items, text};
use crate::environment::{NAMESPACE, monitored_sandbox};
use crate::world::process::{Launch, Output, WallClock};

/// Throttles the pods, which need 200m, in 40 % of their periods. That is harmful but not severe.
const HARMFUL: &str = "rollout deployment/web --set limits.cpu=120m --force --verify --yes";

struct Cluster {
    sandbox: Sandbox,
    clock: WallClock,
}

impl Cluster {
    /// Deployments with a CPU limit of 400m, and a full baseline in Prometheus.
    async fn start(names: &[impl AsRef<str>], replicas: usize) -> Self {
        let clock = WallClock::new();
        let sandbox = monitored_sandbox("64", "256Gi").await;
        sandbox.behave(NAMESPACE, "", |pod| pod.cpu_demand = 200);
        for name in names {
            sandbox.apply(deployment(name.as_ref(), replicas)).await.unwrap();
        }
        sleep(Duration::from_mins(7)).await;
        Self { sandbox, clock }
    }

    async fn web(replicas: usize) -> Self {
        Self::start(&["web"], replicas).await
    }

    fn launch(&self) -> Launch {
        Launch::new(1, &self.clock, std::slice::from_ref(&self.sandbox))
    }

    async fn run(&self, line: &str) -> (u8, Output) {
        self.launch().start(line).finish().await
    }

    async fn status(&self) -> Value {
        self.run("status deployment/web -o json").await.1.document()
    }

    fn cpu_limits(&self) -> Vec<String> {
        let limit = |pod: &&Value| text(&pod["spec"]["containers"][0]["resources"]["limits"]["cpu"]).to_owned();
        self.sandbox.view().list("pods", NAMESPACE).iter().map(limit).collect()
    }
}

fn deployment(name: &str, replicas: usize) -> Value {
    let labels = json!({"app": name});
    let resources = json!({"requests": {"cpu": "10m", "memory": "64Mi"}, "limits": {"cpu": "400m", "memory": "1Gi"}});
    let containers = json!([{"name": "app", "image": "x", "resources": resources}]);
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": containers}});
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
    let metadata = json!({"name": name, "namespace": NAMESPACE});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec})
}

/// The measurements of `cpu-throttling` in the output of `-o json`.
fn throttling_measurements(output: &Output) -> Vec<Value> {
    let events = output.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    events.map(|event| event["look"].clone()).filter(|look| look["evaluator"] == "cpu-throttling").collect()
}

#[rstest]
#[case::the_default("", 3)]
#[case::explicit("--threshold 0.25", 0)]
#[tokio::test(start_paused = true)]
async fn an_explicit_threshold_that_equals_the_default_is_kept(#[case] flag: &str, #[case] expected: u8) {
    let cluster = Cluster::web(2).await;
    // Throttled in 15 % of the periods.
    let line = format!("rollout deployment/web --set limits.cpu=170m --force --verify --steps 1 --yes {flag}");
    let (exit_code, output) = cluster.run(&line).await;
    assert_eq!(exit_code, expected, "{output:?}");
}

#[rstest]
#[case::the_defaults("", false)]
#[case::explicit("--threshold 0.25 --on-inconclusive hold", true)]
#[tokio::test(start_paused = true)]
async fn a_job_gets_only_explicit_defaults(#[case] flags: &str, #[case] is_written: bool) {
    let line = format!("job deployment/web --set limits.cpu=120m --force --analyze auto {flags}");
    let (exit_code, output) = Cluster::web(2).await.run(&line).await;
    let written = ["threshold:", "onInconclusive:"].map(|field| output.stdout.contains(field));
    assert_eq!((exit_code, written), (0, [is_written; 2]), "{output:?}");
}

#[tokio::test(start_paused = true)]
async fn one_quiet_window_does_not_clear_a_failure() {
    let cluster = Cluster::web(2).await;
    let sandbox = cluster.sandbox.clone();
    // The load falls after each failed window, and returns after each passed one.
    let on_event = Arc::new(move |event: &Value| {
        if event["look"]["evaluator"] == "cpu-throttling" {
            let demand = if event["look"]["outcome"]["verdict"] == "Fail" { 145 } else { 200 };
            sandbox.behave(NAMESPACE, "", move |pod| pod.cpu_demand = demand);
        }
    });
    // A named evaluator waits for full windows, even with a healthy control group.
    let line =
        "rollout deployment/web --set limits.cpu=150m --force --analyze cpu-throttling:0.04 --steps 1 --yes -o json";
    let (exit_code, output) = Launch { on_event: Some(on_event), ..cluster.launch() }.start(line).finish().await;
    let verdicts = throttling_measurements(&output).into_iter().map(|look| look["outcome"]["verdict"].clone());
    assert_eq!((exit_code, verdicts.collect::<Value>()), (3, json!(["Fail", "Pass", "Fail"])));
}

#[rstest]
#[case::a_single_replica(1)]
#[case::a_last_step(3)]
#[tokio::test(start_paused = true)]
async fn throttling_is_denied_even_without_a_control_group(#[case] replicas: usize) {
    let cluster = Cluster::web(replicas).await;
    let started = Instant::now();
    let (exit_code, output) = cluster.run(&format!("{HARMFUL} --steps 100%")).await;
    assert_eq!((exit_code, cluster.cpu_limits()), (3, vec!["400m".to_owned(); replicas]), "{output:?}");
    assert!(started.elapsed() < Duration::from_mins(12), "{:?}", started.elapsed());
    assert!(output.stdout.contains("40% (allowed 4%)"), "{}", output.stdout);
    assert_eq!(items(&cluster.status().await["denied"]).len(), 1);
}

#[rstest]
#[case("hold", 11, "120m")]
#[case("continue", 0, "120m")]
#[case("rollback", 3, "400m")]
#[tokio::test(start_paused = true)]
async fn an_explicit_action_also_applies_to_harm(#[case] action: &str, #[case] expected: u8, #[case] limit: &str) {
    let cluster = Cluster::web(1).await;
    let started = Instant::now();
    let (exit_code, output) = cluster.run(&format!("{HARMFUL} --on-inconclusive {action}")).await;
    assert_eq!((exit_code, cluster.cpu_limits()), (expected, vec![limit.to_owned()]), "{output:?}");
    assert!(started.elapsed() < Duration::from_mins(12), "it waited for no measurement: {:?}", started.elapsed());
}

#[rstest]
#[case::the_default("", 3)]
#[case::an_explicit_hold("--on-inconclusive hold", 11)]
#[tokio::test(start_paused = true)]
async fn a_resumed_run_knows_whether_its_action_was_explicit(#[case] flag: &str, #[case] expected: u8) {
    let cluster = Cluster::web(1).await;
    assert_eq!(cluster.run(&format!("{HARMFUL} --timeout 2m {flag}")).await.0, 5);
    assert_eq!(cluster.run("resume deployment/web --yes").await.0, expected);
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn harm_is_rolled_back_if_prometheus_fails_before_the_second_window(#[values(1, 2)] replicas: usize) {
    let cluster = Cluster::web(replicas).await;
    let outage = async {
        sleep(Duration::from_mins(8)).await;
        cluster.sandbox.prometheus(|config| config.mode = kapr::sandbox::PrometheusMode::Stopped);
    };
    let ((exit_code, output), ()) = tokio::join!(cluster.run(HARMFUL), outage);
    assert_eq!((exit_code, cluster.cpu_limits()), (3, vec!["400m".to_owned(); replicas]), "{output:?}");
}

/// The first run throttles the pods in half of their periods, and the second in 40 %: better, but far from none.
#[rstest]
#[case::superseded(None, 0)]
#[case::aborted(Some("abort"), 0)]
#[case::aborted_long_ago(Some("abort"), 60)]
#[case::just_rolled_back(Some("rollback"), 0)]
#[tokio::test(start_paused = true)]
#[ignore = "slow: several runs with a full analysis"]
async fn a_later_run_is_compared_with_the_last_validated_values(
    #[case] ending: Option<&str>,
    #[case] minutes_between: u64,
    #[values(1, 3)] replicas: usize,
) {
    let cluster = Cluster::web(replicas).await;
    let unfinished = "rollout deployment/web --set limits.cpu=100m --force --steps 100% --pause 1h --timeout 10m --yes";
    assert_eq!(cluster.run(unfinished).await.0, 5);
    if let Some(command) = ending {
        assert_eq!(cluster.run(&format!("{command} deployment/web --yes")).await.0, 0);
    }
    sleep(Duration::from_mins(minutes_between)).await;
    let (exit_code, output) = cluster.run(&format!("{HARMFUL} --analyze auto --steps 1 -o json")).await;
    let baselines = throttling_measurements(&output).into_iter().map(|look| look["canary"]["past"].as_f64());
    // The early check fails the step, and reports only its last window.
    assert_eq!((exit_code, baselines.collect::<Vec<_>>()), (3, vec![Some(0.0)]), "{}", output.stderr);
}

/// The aborted run throttles the pod in half of its periods.
#[rstest]
#[case::the_same_values(None, "100m")]
#[case::after_a_run_on_another_key(Some("rollout deployment/web --set limits.memory=2Gi --yes"), "120m")]
#[tokio::test(start_paused = true)]
async fn values_after_an_aborted_cut_are_analyzed(#[case] between: Option<&str>, #[case] limit: &str) {
    let cluster = Cluster::web(1).await;
    assert_eq!(
        cluster.run("rollout deployment/web --set limits.cpu=100m --force --pause 1h --timeout 1m --yes").await.0,
        5
    );
    for line in ["abort deployment/web --yes"].into_iter().chain(between) {
        assert_eq!(cluster.run(line).await.0, 0);
    }
    let (exit_code, output) =
        cluster.run(&format!("rollout deployment/web --set limits.cpu={limit} --force --analyze auto --yes")).await;
    assert_eq!(exit_code, 3, "{output:?}");
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_is_newer_than_the_superseded_run_has_its_own_baseline() {
    let cluster = Cluster::web(1).await;
    assert_eq!(cluster.run("rollout deployment/web --set limits.cpu=300m --pause 1h --timeout 1m --yes").await.0, 5);
    // The new pod is always throttled.
    cluster.sandbox.behave(NAMESPACE, "", |pod| pod.cpu_demand = 500);
    let old = text(&cluster.sandbox.view().list("pods", NAMESPACE)[0]["metadata"]["name"]).to_owned();
    let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{old}");
    cluster.sandbox.request("DELETE", &path, "application/json", "{}".into()).await.unwrap();
    sleep(Duration::from_mins(8)).await;
    let (exit_code, output) = cluster.run("rollout deployment/web --set limits.cpu=395m --force --verify --yes").await;
    assert_eq!(exit_code, 0, "{output:?}");
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_heap_that_shrinks_at_the_next_start_is_not_checked(#[values("", "--verify")] flag: &str) {
    let cluster = Cluster::start(&[""; 0], 0).await;
    let mut java = deployment("web", 1);
    java["spec"]["template"]["spec"]["containers"][0]["command"] = json!(["java", "-jar", "web.jar"]);
    cluster.sandbox.apply(java).await.unwrap();
    sleep(Duration::from_mins(7)).await;
    let (exit_code, output) =
        cluster.run(&format!("rollout deployment/web --set limits.memory=512Mi --yes {flag}")).await;
    assert_eq!(exit_code, 0, "{output:?}");
    for text in [output.stdout, cluster.run("status deployment/web -o wide").await.1.stdout] {
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(text.contains("the smaller heap of container app"), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_held_run_shows_its_numbers_and_offers_a_rollback_first() {
    let cluster = Cluster::web(1).await;
    let (_, Output { stdout, .. }) = cluster.run(&format!("{HARMFUL} --on-inconclusive hold")).await;
    assert!(!stdout.contains('✔') && stdout.contains("cpu-throttling: resized 40%, before 0%"), "{stdout}");
    for text in [stdout, cluster.run("status deployment/web").await.1.stdout] {
        let first_command = text.split("kubectl kapr ").nth(1).unwrap();
        assert!(first_command.starts_with("rollback") && text.contains("metrics: inconclusive"), "{text}");
    }
}
