//! The Prometheus and cAdvisor behavior that kapr relies on. On a real cluster, `KAPR_TEST_PROMETHEUS` must name a
//! Prometheus that scrapes every second.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use kapr::cluster::client::connection::Connection;
use kapr::cluster::wire::convert::pod_view;
use kapr::cluster::wire::partial_pod::{PartialPod, StringInterner};
use kapr::core::analysis::evaluator::{Evaluator, evaluators, read_samples};
use kapr::core::analysis::measurement::decimal::Decimal;
use kapr::core::analysis::measurement::expected::{CanaryPod, ExpectedPods};
use kapr::core::analysis::measurement::sample::SampleState;
use kapr::core::analysis::measurement::window::Window;
use kapr::core::analysis::policy::AnalysisPolicy;
use kapr::core::analysis::series::selector::{SelectorScope, SeriesSelector};
use kapr::core::analysis::source::{PrometheusSource, ServiceTransport};
use kapr::core::model::pod::{PodUid, PodView};
use kapr::core::model::resources::ContainerResources;
use kapr::core::model::workload::{WorkloadKind, WorkloadRef};
use kapr::metrics::{Metrics as _, MetricsErrorKind, Prometheus, PrometheusClients};
use serde_json::{Value, json};

use super::cluster::Cluster;
use crate::metrics::{SandboxTransport, prometheus_client};
use crate::support::cpu_load;
use crate::support::eventually::{eventually, eventually_scraped};

const LOOKBACK: Duration = Duration::from_secs(30);

fn prometheus(cluster: &Cluster) -> Prometheus {
    if let Some(sandbox) = &cluster.sandbox {
        sandbox.prometheus(|prometheus| prometheus.interval = Duration::from_secs(1));
        return SandboxTransport::prometheus(sandbox);
    }
    prometheus_client(&real_url(), |_| {})
}

fn real_url() -> String {
    std::env::var("KAPR_TEST_PROMETHEUS").expect("tests/cluster sets KAPR_TEST_PROMETHEUS")
}

/// A pod named as if it belonged to the StatefulSet `work`, with these limits. A real container runs `script`; the
/// sandbox simulates the CPU usage `demand` instead.
fn worker(name: &str, script: &str, demand: &str, limits: &Value) -> Value {
    let requests = json!({"cpu": "10m", "memory": "8Mi"});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name,
            "annotations": {"sandbox.kapr.dev/cpu-demand": demand, "sandbox.kapr.dev/metrics-lag": "1s"}},
        "spec": {"terminationGracePeriodSeconds": 0, "containers": [{"name": "app", "image": "kapr.test/busybox:1",
            "imagePullPolicy": "Never", "command": ["sh", "-c", script],
            "resources": {"requests": requests, "limits": limits}}]}})
}

fn throttling() -> Box<dyn Evaluator> {
    let selected = vec!["cpu-throttling".parse().expect("a known evaluator")];
    evaluators(&AnalysisPolicy { evaluators: selected, ..AnalysisPolicy::default() }).remove(0)
}

fn throttling_queries(cluster: &Cluster) -> Vec<String> {
    let workload = workload(cluster);
    let source = PrometheusSource::default();
    throttling().queries(&SeriesSelector {
        scope: SelectorScope::Workload(&workload),
        source: &source,
        lookback: LOOKBACK,
    })
}

fn workload(cluster: &Cluster) -> WorkloadRef {
    WorkloadRef { kind: WorkloadKind::StatefulSet, namespace: cluster.namespace.clone(), name: "work".to_owned() }
}

/// Each pod's sample state at `end`, by name.
async fn states_at(cluster: &Cluster, prometheus: &Prometheus, end: Timestamp) -> BTreeMap<String, SampleState> {
    let pods = cluster.pods().list(&kube::api::ListParams::default()).await.expect("pods");
    let interner = StringInterner::default();
    let partial = |pod| serde_json::from_value::<PartialPod>(serde_json::to_value(pod).expect("json")).expect("a pod");
    let views = pods.items.iter().filter_map(|pod| pod_view(&partial(pod), &interner));
    let views = views.map(|view| (view.uid.clone(), view)).collect::<BTreeMap<PodUid, PodView>>();
    let no_restarts = BTreeMap::new();
    let no_baseline = ContainerResources::new();
    let uid_and_name = |view: &'_ PodView| (view.uid.clone(), view.name.to_string());
    let named = views.values().map(uid_and_name).collect::<Vec<_>>();
    let canaries = named
        .iter()
        .map(|(uid, name)| {
            (
                uid,
                CanaryPod {
                    name: name.as_str(),
                    baseline: &no_baseline,
                    restarts_before: &no_restarts,
                    resize_restarts: &no_restarts,
                },
            )
        })
        .collect();
    let targeted = ["app".into()].into();
    // Every pod is a canary, so the control group is empty.
    let expected = ExpectedPods::new(&workload(cluster), &targeted, &canaries, &[].into(), &views);
    let lag = Duration::from_secs(3);
    let window = Window { end, lookback: LOOKBACK, interval: Duration::from_secs(1), lag, is_preview: false };
    let result = prometheus.query_all(&throttling_queries(cluster), end).await.expect("an answer");
    let samples = read_samples(&*throttling(), &expected, &result, &window);
    samples.into_iter().map(|sample| (sample.name.to_string(), sample.state)).collect()
}

/// Polls every second until the states satisfy the predicate. Returns that time and the states.
async fn wait_for_states(
    cluster: &Cluster,
    prometheus: &Prometheus,
    predicate: impl Fn(&BTreeMap<String, SampleState>) -> bool,
) -> (Timestamp, BTreeMap<String, SampleState>) {
    eventually_scraped("the expected sample states", async || {
        let end = now(prometheus).await;
        let states = states_at(cluster, prometheus, end).await;
        predicate(&states).then_some((end, states))
    })
    .await
}

/// The measured throttling ratio of pod `work-0`.
fn throttled_ratio(states: &BTreeMap<String, SampleState>) -> Option<Decimal> {
    Some(states["work-0"].measured()?.value)
}

fn decimal(text: &str) -> Decimal {
    text.parse().expect("a number")
}

async fn now(prometheus: &Prometheus) -> Timestamp {
    prometheus.time().await.expect("the time")
}

pub async fn prometheus_errors(cluster: &Cluster) {
    let prometheus = prometheus(cluster);
    let at = now(&prometheus).await;
    for query in ["up{", "", "up[300s"] {
        let error = prometheus.instant_query(query, at).await.expect_err("an invalid query").kind;
        assert!(
            matches!(&error, MetricsErrorKind::BadQuery(text) if text.contains("invalid parameter \"query\"")),
            "{error}"
        );
    }
    let nothing = prometheus.instant_query("there_is_no_such_metric[1m]", at).await.expect("an answer");
    assert_eq!(nothing, kapr::core::analysis::series::QueryResult::default());
    let scalar = prometheus.instant_query("time()", at).await.expect("a scalar");
    assert_eq!(scalar.series[0].summary.last.at.as_millisecond(), at.as_millisecond());
}

pub async fn prometheus_counters(cluster: &Cluster) {
    let prometheus = prometheus(cluster);
    let limit = |cpu: &str| json!({"cpu": cpu, "memory": "16Mi"});
    cluster.create_ready_pod(worker("work-0", &cpu_load::bursts(80), "120m", &limit("20m"))).await;
    cluster.create_ready_pod(worker("work-1", cpu_load::LIGHT, "20m", &limit("400m"))).await;
    cluster.create_ready_pod(worker("work-2", cpu_load::LIGHT, "20m", &json!({"memory": "16Mi"}))).await;
    cluster.create_ready_pod(worker("work-3", "exec sleep 100000", "0", &limit("40m"))).await;
    let are_settled = |states: &BTreeMap<String, SampleState>| {
        ["work-0", "work-1"].iter().all(|pod| states[*pod].measured().is_some())
            && states["work-3"] == SampleState::Idle
    };
    let (_, states) = wait_for_states(cluster, &prometheus, are_settled).await;
    let SampleState::Measured(throttled) = &states["work-0"] else { panic!("{states:?}") };
    // `whole` is the number of CFS periods in the window. `limit` and `usage` are in millicores.
    assert!(throttled.value > decimal("0.3") && throttled.whole > 150, "{throttled:?}");
    assert_eq!(throttled.limit, Some(20));
    assert!(throttled.usage.is_some_and(|usage| usage <= 25), "{throttled:?}");
    let SampleState::Measured(unthrottled) = &states["work-1"] else { panic!("{states:?}") };
    assert!(unthrottled.value < decimal("0.1"), "{unthrottled:?}");
    assert_eq!(states["work-2"], SampleState::NotApplicable);
    assert_eq!(states["work-3"], SampleState::Idle);
    // A container without a CPU limit has a usage counter but no CFS period counters.
    let result = prometheus.query_all(&throttling_queries(cluster), now(&prometheus).await).await.expect("an answer");
    let metrics = result.series.iter().filter(|series| &*series.labels.pod == "work-2");
    let metrics = metrics.map(|series| series.labels.metric.to_string()).collect::<Vec<_>>();
    assert_eq!(metrics, ["container_cpu_usage_seconds_total"]);
}

pub async fn prometheus_over_a_resize(cluster: &Cluster) {
    let prometheus = prometheus(cluster);
    cluster
        .create_ready_pod(worker("work-0", &cpu_load::bursts(80), "120m", &json!({"cpu": "500m", "memory": "16Mi"})))
        .await;
    let (before, _) = wait_for_states(cluster, &prometheus, |states| throttled_ratio(states).is_some()).await;
    let patch = json!({"spec": {"containers": [{"name": "app", "resources": {"limits": {"cpu": "40m"}}}]}});
    cluster.resize("work-0", &patch).await.expect("the resize is accepted");
    // The series continues, and samples from before the resize gradually leave the window.
    wait_for_states(cluster, &prometheus, |states| throttled_ratio(states) > Some(decimal("0.3"))).await;
    // A query at the earlier time still returns the old value.
    let past = states_at(cluster, &prometheus, before).await;
    assert!(throttled_ratio(&past) < Some(decimal("0.1")) && throttled_ratio(&past).is_some(), "{past:?}");
}

pub async fn prometheus_after_a_restart(cluster: &Cluster) {
    let prometheus = prometheus(cluster);
    let mut pod = worker("work-0", &cpu_load::bursts(80), "120m", &json!({"cpu": "100m", "memory": "16Mi"}));
    pod["spec"]["containers"][0]["resizePolicy"] =
        json!([{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]);
    cluster.create_ready_pod(pod).await;
    wait_for_states(cluster, &prometheus, |states| throttled_ratio(states).is_some()).await;
    let patch = json!({"spec": {"containers": [{"name": "app", "resources": {"limits": {"cpu": "200m"}}}]}});
    cluster.resize("work-0", &patch).await.expect("the resize is accepted");
    wait_for_states(cluster, &prometheus, |states| states["work-0"] == SampleState::Restarted).await;
    // The restarted container gets its own series after the next scrape.
    eventually("a series for the restarted container", async || {
        let result =
            prometheus.query_all(&throttling_queries(cluster), now(&prometheus).await).await.expect("an answer");
        let periods = result.series.iter().filter(|series| &*series.labels.metric == "container_cpu_cfs_periods_total");
        let ids = periods.map(|series| &series.labels.id).collect::<std::collections::BTreeSet<_>>();
        (ids.len() == 2).then_some(())
    })
    .await;
}

/// A host-network pod can forward to Prometheus on the node's address. The sandbox has no port-forward.
pub async fn prometheus_through_a_port_forward(cluster: &Cluster) {
    let url = real_url();
    let port: u16 = url.rsplit(':').next().and_then(|port| port.trim_end_matches('/').parse().ok()).expect("a port");
    let mut pod = worker("relay-0", "exec sleep 100000", "0", &json!({"memory": "16Mi"}));
    pod["metadata"]["labels"] = json!({"app": "relay"});
    pod["spec"]["hostNetwork"] = true.into();
    cluster.create_ready_pod(pod).await;
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "relay"},
        "spec": {"selector": {"app": "relay"}, "ports": [{"name": "web", "port": 80, "targetPort": port}]}});
    cluster.create(service).await.expect("the service is created");
    let connection = Connection::from_client(cluster.client.clone(), cluster.namespace.as_str());
    let source = |text: String| PrometheusSource {
        service: Some(text.parse().expect("a service")),
        via: ServiceTransport::PortForward,
        ..PrometheusSource::default()
    };
    let prometheus = PrometheusClients::default()
        .connect(&source(format!("{}/relay:web", cluster.namespace)), &connection, &cluster.namespace)
        .expect("valid settings");
    let server_time = now(&prometheus).await;
    let result = prometheus.instant_query("up", server_time).await.expect("an answer");
    assert_ne!(result.series, [] as [kapr::core::analysis::series::Series; 0]);
    let wrong = PrometheusClients::default()
        .connect(&source(format!("{}/relay:grpc", cluster.namespace)), &connection, &cluster.namespace)
        .expect("valid settings");
    let error = wrong.time().await.expect_err("no such port").kind;
    assert!(matches!(&error, MetricsErrorKind::Settings(text) if text.contains("has no such port")), "{error}");
}
