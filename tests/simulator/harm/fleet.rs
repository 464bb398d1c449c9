//! A namespace under `--verify`: how long it takes, and which held workloads stop the others.

use std::time::Duration;

use kapr::sandbox::PrometheusMode;
use rstest::rstest;
use tokio::time::{Instant, sleep};

use super::Cluster;
use crate::command_line::recommendation;
use crate::environment::NAMESPACE;
use crate::world::process::{Launch, Output};

/// Workloads with a harmless recommendation each.
struct Namespace {
    cluster: Cluster,
    recommendations: String,
}

impl Namespace {
    async fn start(workloads: usize, replicas: usize, values: &str) -> Self {
        let names = (0..workloads).map(|index| format!("app{index:02}")).collect::<Vec<_>>();
        let recommendations = names.iter().map(|name| recommendation("Deployment", name, &[values]));
        Self { recommendations: recommendations.collect(), cluster: Cluster::start(&names, replicas).await }
    }

    async fn run(&self, line: &str) -> (u8, Output) {
        Launch { stdin: self.recommendations.clone(), ..self.cluster.launch() }.start(line).finish().await
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: simulates 250 pods for 45 minutes"]
async fn request_cuts_on_fifty_workloads_of_five_pods_take_at_most_45_minutes() {
    let namespace = Namespace::start(50, 5, "app=requests.cpu=5m").await;
    let plan = namespace.run("plan -f - --verify").await.1.stdout;
    assert!(plan.contains("The rollout takes at least 41m."), "{plan}");
    let started = Instant::now();
    let (exit_code, output) = namespace.run("rollout -f - --verify --yes").await;
    println!("50 workloads took {:?}", started.elapsed());
    let view = namespace.cluster.sandbox.view();
    let is_cut = |pod: &&&serde_json::Value| pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] == "5m";
    assert_eq!((exit_code, view.list("pods", NAMESPACE).iter().filter(is_cut).count()), (0, 250), "{output:?}");
    assert!(started.elapsed() <= Duration::from_mins(45), "{:?}", started.elapsed());
}

/// The first of two workloads is held.
#[rstest]
#[case::idle(false, "", 8, "300m")]
#[case::idle_with_an_explicit_budget(false, "--max-failed 0", 3, "400m")]
#[case::an_outage(true, "", 3, "400m")]
#[tokio::test(start_paused = true)]
#[ignore = "slow: fleets with a full analysis"]
async fn only_an_idle_workload_lets_the_others_start(
    #[case] is_outage: bool,
    #[case] flag: &str,
    #[case] expected: u8,
    #[case] second_limit: &str,
) {
    let namespace = Namespace::start(2, 1, "app=limits.cpu=300m").await;
    let sandbox = &namespace.cluster.sandbox;
    let fault = async {
        sleep(Duration::from_secs(20)).await;
        if is_outage {
            sandbox.prometheus(|config| config.mode = PrometheusMode::Stopped);
        } else {
            sandbox.behave(NAMESPACE, "app00", |pod| pod.cpu_demand = 0);
        }
    };
    let line = format!("rollout -f - --verify --parallel 1 --yes {flag}");
    let ((exit_code, output), ()) = tokio::join!(namespace.run(&line), fault);
    assert_eq!(
        (exit_code, namespace.cluster.cpu_limits()),
        (expected, vec!["300m".into(), second_limit.into()]),
        "{output:?}"
    );
    assert!(output.stdout.contains("kapr rollback deployment/app00"), "{}", output.stdout);
}

#[tokio::test(start_paused = true)]
async fn the_log_names_prometheus_and_the_evaluators_once() {
    let namespace = Namespace::start(3, 1, "app=requests.cpu=5m").await;
    let (_, output) = namespace.run("rollout -f - --verify --parallel 3 --yes --progress plain").await;
    let text = output.stdout + &output.stderr;
    let log = text.lines().filter(|line| line.starts_with("20")).collect::<Vec<_>>();
    for part in ["Prometheus", "cpu-pressure"] {
        let lines = log.iter().filter(|line| line.contains(part)).collect::<Vec<_>>();
        assert!(matches!(lines[..], [only] if only.contains(" fleet ")), "{part} in {text}");
    }
}
