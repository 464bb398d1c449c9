//! Scenarios with a metric analysis: a monitoring stack, a harmless or harmful change, a fault of the metrics, and a killed process.
//!
//! They have their own random stream. The checks use the injected fault and the step times that `status` shows,
//! never kapr's measurements.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use kapr::sandbox::{PROMETHEUS_SERVICE, PrometheusConfig, PrometheusMode, Sandbox, SeededRng};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::command_line::{items, text};
use crate::environment::{NAMESPACE, start_cluster};
use crate::scenario::{AMPLE_NODE_CPU, Scenario};
use crate::world::process::{Launch, WallClock};

const FULL_SEEDS: u64 = 80;
const INCONCLUSIVE: u8 = 11;
const LOOKBACK: Duration = Duration::from_mins(1);

/// Pods that use 200m of CPU and whose workers need 100Mi.
const MANIFEST: &str = "
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: REPLICAS
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}, annotations: {sandbox.kapr.dev/cpu-demand: 200m, sandbox.kapr.dev/child-memory: 100Mi}}
    spec:
      containers:
      - name: app
        image: example.com/web:1
        resources: {requests: {cpu: 100m, memory: 64Mi}, limits: {cpu: 400m, memory: 128Mi}}
";

/// A change, whether it is harmful, and the evaluators that detect harm from such a change.
const CHANGES: [(&str, bool, [&str; 2]); 5] = [
    ("app=requests.cpu=20m,limits.cpu=20m", true, ["cpu-throttling", "latency"]),
    ("app=limits.cpu=300m", false, ["cpu-throttling", "latency"]),
    ("app=limits.cpu=110m", true, ["cpu-throttling", "latency"]),
    ("app=limits.memory=112Mi", false, ["memory-headroom:1", "errors"]),
    ("app=limits.memory=80Mi", true, ["memory-headroom:1", "errors"]),
];

/// Each one hides data that the analysis needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum MetricsFault {
    ScrapingStops,
    /// One pod is not scraped. Only the last step is certain to include that pod.
    PodUnscraped,
    MetricDropped(&'static str),
    PartialResponses,
    ServerFails(PrometheusMode),
    TrafficStops,
}

/// How a healthy monitoring stack differs from a plain Prometheus.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stack {
    Plain,
    KubeletTimestamps,
    RemoteStore,
    ScrapedTwice,
    /// Thanos, whose queue is often full, on nodes without PSI.
    Thanos,
}

#[derive(Debug)]
struct AnalysisScenario {
    base: Scenario,
    stack: Stack,
    /// The `rollout` command line.
    rollout: String,
    is_harmful: bool,
    /// The fault, and how long after preflight it begins. It lasts until the run stops as inconclusive.
    fault: Option<(MetricsFault, Duration)>,
    kill_after: Option<Duration>,
}

impl AnalysisScenario {
    fn of(seed: u64) -> Self {
        let rng = &mut SeededRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x00a1_a175);
        let (change, is_harmful, detectors) = rng.pick(&CHANGES);
        let detector = rng.pick(&detectors);
        let aggregation = rng.pick(&["AnyPod", "PercentageOfPods", "Average"]);
        let evaluator = rng.pick(&["auto", detector]);
        let steps = rng.pick(&["1,100%", "1,50%,100%"]);
        let rollout = format!(
            "rollout deployment/web --set {change} --force --steps {steps} --pause 5s --analyze {evaluator} --lookback {0}s \
             --analysis-timeout {0}s --collection-lag 10s --aggregation {aggregation} \
             --prometheus-service monitoring/prometheus:web --yes",
            LOOKBACK.as_secs()
        );
        let base = Scenario {
            minor: 37,
            // With at most four pods, one pod without data is more than any aggregation tolerates.
            replicas: rng.pick(&[2, 3, 4]),
            node_cpu: AMPLE_NODE_CPU,
            actions: Vec::new(),
            ..Scenario::of(seed)
        };
        let stack =
            rng.pick(&[Stack::Plain, Stack::KubeletTimestamps, Stack::RemoteStore, Stack::ScrapedTwice, Stack::Thanos]);
        // Retries prolong preflight.
        let preflight = Duration::from_secs(if stack == Stack::Thanos { 40 } else { 1 });
        let fault = (rng.below(4) > 0)
            .then(|| (fault_for(rng, detector, evaluator == "auto"), preflight + Duration::from_secs(rng.below(150))));
        let kill_after = (rng.below(3) == 0).then(|| preflight + Duration::from_secs(1 + rng.below(200)));
        Self { base, stack, rollout, is_harmful, fault, kill_after }
    }
}

fn fault_for(rng: &mut SeededRng, evaluator: &str, is_auto: bool) -> MetricsFault {
    let required: &[&str] = match evaluator {
        "cpu-throttling" => &["container_cpu_cfs_periods_total", "container_cpu_cfs_throttled_periods_total"],
        "latency" => &["http_server_request_duration_seconds_bucket", "http_server_request_duration_seconds_sum"],
        "errors" => &["http_server_request_duration_seconds_count"],
        // `auto` does not require the OOM counter: a dropped metric has no history, so it warns and checks usage.
        _ if is_auto => &["container_memory_working_set_bytes"],
        _ => &["container_memory_working_set_bytes", "container_oom_events_total"],
    };
    let modes =
        [PrometheusMode::Stopped, PrometheusMode::LoginPage, PrometheusMode::TimedOut, PrometheusMode::Truncated];
    match rng.below(6) {
        0 => MetricsFault::ScrapingStops,
        1 => MetricsFault::PodUnscraped,
        2 => MetricsFault::PartialResponses,
        3 => MetricsFault::ServerFails(rng.pick(&modes)),
        4 if matches!(evaluator, "latency" | "errors") => MetricsFault::TrafficStops,
        _ => MetricsFault::MetricDropped(rng.pick(required)),
    }
}

fn make_healthy(sandbox: &Sandbox, stack: Stack) {
    let plain = PrometheusConfig { interval: Duration::from_secs(5), ..PrometheusConfig::default() };
    let healthy = match stack {
        Stack::Plain => plain,
        Stack::KubeletTimestamps => PrometheusConfig { has_kubelet_timestamps: true, ..plain },
        Stack::RemoteStore => PrometheusConfig { ingestion_delay: Duration::from_secs(25), ..plain },
        Stack::ScrapedTwice => PrometheusConfig { is_scraped_twice: true, ..plain },
        Stack::Thanos => {
            let warnings = vec!["PromQL info: metric might not be a counter".to_owned()];
            PrometheusConfig { mode: PrometheusMode::Throttling, has_psi: false, warnings, ..plain }
        }
    };
    sandbox.prometheus(|config| *config = healthy);
    // The kubelet refreshes its counters within two thirds of `--collection-lag`.
    let lag = Duration::from_secs(3);
    sandbox.behave(NAMESPACE, "web-", move |pod| (pod.request_rate, pod.unscraped, pod.metrics_lag) = (4, false, lag));
}

fn inject(sandbox: &Sandbox, fault: MetricsFault, now: Timestamp) {
    match fault {
        MetricsFault::ScrapingStops => sandbox.prometheus(|config| config.scraped_until = Some(now)),
        MetricsFault::MetricDropped(metric) => sandbox.prometheus(|config| config.dropped = vec![metric.to_owned()]),
        MetricsFault::PartialResponses => {
            sandbox.prometheus(|config| config.warnings = vec!["store unavailable".to_owned()]);
        }
        MetricsFault::ServerFails(mode) => sandbox.prometheus(|config| config.mode = mode),
        MetricsFault::TrafficStops => sandbox.behave(NAMESPACE, "web-", |pod| pod.request_rate = 0),
        MetricsFault::PodUnscraped => {
            let view = sandbox.view();
            let name = view.list("pods", NAMESPACE)[0]["metadata"]["name"].as_str().unwrap();
            sandbox.behave(NAMESPACE, name, |pod| pod.unscraped = true);
        }
    }
}

/// A step that added pods must not pass if the fault covered at least half of its window.
fn check_no_pass_without_data(status: &Value, scenario: &AnalysisScenario, fault: MetricsFault, since: Timestamp) {
    let mut previous_pods = 0;
    for step in items(&status["run"]["steps"]) {
        let pods = step["pods"].as_u64().unwrap();
        let adds_pods = std::mem::replace(&mut previous_pods, pods) < pods;
        let is_affected = fault != MetricsFault::PodUnscraped || pods == scenario.base.replicas as u64;
        let at_target = text(&step["atTarget"]).parse::<Timestamp>().ok();
        let lacks_data = adds_pods && is_affected && at_target.is_some_and(|at| since <= at + LOOKBACK / 2);
        assert!(
            step["passed"].is_null() || at_target.is_some() && !lacks_data,
            "passed without data: {step:#}\n{scenario:?}"
        );
    }
}

/// Runs a scenario to its end, and returns the situations that it reached.
async fn simulate(scenario: &AnalysisScenario) -> Vec<String> {
    let (base, clock) = (&scenario.base, WallClock::new());
    let sandbox = start_cluster(base).await;
    make_healthy(&sandbox, scenario.stack);
    sandbox
        .apply_yaml(&(MANIFEST.replace("REPLICAS", &base.replicas.to_string()) + "---" + PROMETHEUS_SERVICE))
        .await
        .unwrap();
    sleep(LOOKBACK * 2).await;
    let run = |number, line: &str| Launch::new(number, &clock, std::slice::from_ref(&sandbox)).start(line).finish();
    let status = async || run(0, "status deployment/web -o json").await.1.document();
    let resume = "resume deployment/web --supersede --yes";
    let first_attempt = async {
        let lifetime = scenario.kill_after.unwrap_or(Duration::from_hours(1));
        let Ok((exit_code, _)) = timeout(lifetime, run(1, &scenario.rollout)).await else {
            // A kill can also come between the last entry and the exit.
            return if status().await["run"]["ended"] == false { Some(run(2, resume).await.0) } else { None };
        };
        Some(exit_code)
    };
    let injection = async {
        let (fault, delay) = scenario.fault?;
        sleep(delay).await;
        inject(&sandbox, fault, clock.now());
        Some((fault, clock.now()))
    };
    let (exit_code, injected) = tokio::join!(first_attempt, injection);
    let mut situations = Vec::new();
    if let Some((fault, since)) = injected {
        check_no_pass_without_data(&status().await, scenario, fault, since);
        // Harm that the fault left unconfirmed is rolled back without a denial.
        let is_rolled_back = status().await["run"]["result"]["cause"]["reason"] == "Inconclusive";
        assert!(scenario.is_harmful || !is_rolled_back, "{scenario:?}");
        if exit_code == Some(INCONCLUSIVE) || is_rolled_back {
            situations.push(format!("inconclusive: {}", format!("{fault:?}").split('(').next().unwrap()));
            make_healthy(&sandbox, scenario.stack);
            sleep(LOOKBACK * 2).await;
            run(3, if is_rolled_back { &scenario.rollout } else { resume }).await;
        }
    }
    // With data, every run reaches the right result, and a harmful change stops at the first step.
    let status = status().await;
    let has_passed_step = items(&status["run"]["steps"]).iter().any(|step| !step["passed"].is_null());
    let is_validated = status["run"]["result"]["outcome"] == "ValidatedWithoutPersistence";
    let result = (is_validated, items(&status["denied"]).len(), has_passed_step);
    let expected = if scenario.is_harmful { (false, 1, false) } else { (true, 0, true) };
    assert_eq!(result, expected, "validated, denials, any step passed\n{scenario:?}\n{:#}", status["run"]);
    situations.push(format!("{} on {:?}", if scenario.is_harmful { "denied" } else { "validated" }, scenario.stack));
    situations
}

#[test]
fn missing_or_partial_data_never_passes() {
    let seeds = crate::effort::seeds(FULL_SEEDS);
    let is_full = seeds == (1..1 + FULL_SEEDS);
    let mut situations = BTreeSet::new();
    for seed in seeds {
        situations
            .extend(crate::simulation::paused_runtime().block_on(Box::pin(simulate(&AnalysisScenario::of(seed)))));
    }
    let faults = ["ScrapingStops", "PodUnscraped", "MetricDropped", "PartialResponses", "ServerFails", "TrafficStops"];
    let stacks = ["Plain", "KubeletTimestamps", "RemoteStore", "ScrapedTwice", "Thanos"];
    let results =
        stacks.into_iter().flat_map(|stack| ["denied", "validated"].map(|result| format!("{result} on {stack}")));
    let required = faults.map(|fault| format!("inconclusive: {fault}")).into_iter().chain(results);
    let missing = required.filter(|situation| !situations.contains(situation)).collect::<Vec<_>>();
    assert!(!is_full || missing.is_empty(), "no scenario reached {missing:?}");
}
