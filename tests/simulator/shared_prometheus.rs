//! A fleet and a slow Prometheus: the runs share its queue, and waiting there costs none of them its result.

use std::fmt::Write as _;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use kapr::sandbox::{Fault, PROMETHEUS_SERVICE, Phase, Sandbox};
use tokio::time::{Instant, sleep, timeout};

use crate::environment::{NAMESPACE, start_cluster};
use crate::scenario::{AMPLE_NODE_CPU, Scenario};
use crate::simulation::paused_runtime;
use crate::world::process::{EventHook, Launch, WallClock};

const WORKLOADS: usize = 10;

/// Just within the timeout of a discovery probe, so that any time in the queue would exceed it.
const QUERY_TIME: Duration = Duration::from_secs(9);

async fn cluster(workloads: usize) -> Sandbox {
    let scenario = Scenario { minor: 37, node_cpu: AMPLE_NODE_CPU, actions: Vec::new(), ..Scenario::of(1) };
    let sandbox = start_cluster(&scenario).await;
    let mut manifest = format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: {NAMESPACE}}}}}\n");
    for index in 0..workloads {
        let workload = "---
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}, annotations: {sandbox.kapr.dev/cpu-demand: 50m, sandbox.kapr.dev/metrics-lag: 3s}}
    spec:
      containers: [{name: app, image: 'example.com/web:1', resources: {requests: {cpu: 10m}, limits: {cpu: 400m}}}]
";
        manifest += &workload.replace("NAME", &format!("app{index}"));
    }
    sandbox.apply_yaml(&(manifest + "---" + PROMETHEUS_SERVICE)).await.unwrap();
    sleep(Duration::from_mins(5)).await;
    sandbox
}

fn recommendations() -> String {
    let mut text = String::new();
    for index in 0..WORKLOADS {
        let spec = format!(
            "{{workload: {{kind: Deployment, name: app{index}}}, containers: [{{name: app, limits: {{cpu: 300m}}}}]}}"
        );
        writeln!(text, "---\n{{apiVersion: kapr.dev/v1alpha1, kind: Recommendation, spec: {spec}}}").unwrap();
    }
    text
}

/// Delays each query by `delay`, and collects when it arrived.
fn slow_down_queries(sandbox: &Sandbox, delay: Duration) -> Arc<Mutex<Vec<Instant>>> {
    let arrivals = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&arrivals);
    sandbox.intercept(Some(Arc::new(move |phase, request| {
        if !matches!(phase, Phase::Before) || !request.path.ends_with("/api/v1/query") {
            return Fault::None;
        }
        log.lock().unwrap().push(Instant::now());
        Fault::Delay(delay)
    })));
    arrivals
}

#[test]
#[ignore = "slow: a fleet with a full analysis"]
fn a_fleet_passes_with_eight_queries_in_flight() {
    paused_runtime().block_on(Box::pin(async {
        let clock = WallClock::new();
        let sandbox = cluster(WORKLOADS).await;
        let arrivals = slow_down_queries(&sandbox, QUERY_TIME);
        let first_end = Arc::new(OnceLock::new());
        let ended = Arc::clone(&first_end);
        let on_event: EventHook = Arc::new(move |event| {
            if event["kind"] == "Result" {
                ended.get_or_init(Instant::now);
            }
        });
        let launch = Launch {
            stdin: recommendations(),
            on_event: Some(on_event),
            ..Launch::new(1, &clock, std::slice::from_ref(&sandbox))
        };
        let line = format!(
            "rollout -f - --analyze cpu-throttling --parallel {WORKLOADS} --steps 100% --pause 0s --lookback 2m \
             --analysis-timeout 10s --yes -o json"
        );
        let (exit_code, output) = timeout(Duration::from_hours(1), launch.start(&line).finish()).await.unwrap();
        assert_eq!(exit_code, 0, "{output:#?}");

        // A run that ends cancels its early check, and the arrivals do not show that.
        let mut arrivals = arrivals.lock().unwrap();
        arrivals.retain(|at| at < first_end.get().unwrap());
        let in_flight =
            |at: &Instant| arrivals.iter().filter(|other| (**other..**other + QUERY_TIME).contains(at)).count();
        assert_eq!(arrivals.iter().map(in_flight).max(), Some(8));
    }));
}

#[test]
fn an_early_check_waits_for_the_one_before() {
    // Longer than the time between two checks.
    const DELAY: Duration = Duration::from_secs(29);
    paused_runtime().block_on(Box::pin(async {
        let clock = WallClock::new();
        let sandbox = cluster(1).await;
        let arrivals = slow_down_queries(&sandbox, DELAY);
        let line = "rollout deployment/app0 --set app=limits.cpu=300m --analyze cpu-throttling --steps 100% --pause 0s \
                    --lookback 5m --prometheus-service monitoring/prometheus:web --yes";
        let rollout = Launch::new(1, &clock, std::slice::from_ref(&sandbox)).start(line).finish();
        let (exit_code, output) = timeout(Duration::from_hours(1), rollout).await.unwrap();
        assert_eq!(exit_code, 0, "{output:#?}");

        let mut rounds = arrivals.lock().unwrap().clone();
        rounds.dedup();
        // Preflight and the first checks. The measurement comes later, and may overlap a check.
        assert!(rounds[..8].windows(2).all(|pair| pair[1] - pair[0] >= DELAY), "{rounds:?}");
    }));
}
