//! A response for 5,000 pods is streamed without being buffered, and evaluated within a second.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream;
use jiff::Timestamp;
use kapr::core::analysis::evaluator::{BaselineAt, evaluators};
use kapr::core::analysis::measurement::expected::{
    AnalysisGroup, CpuLimit, ExpectedContainer, ExpectedPod, ExpectedPods,
};
use kapr::core::analysis::measurement::gate::ServerTiming;
use kapr::core::analysis::measurement::{EvaluatorResults, Measurement, MeasurementOutcome};
use kapr::core::analysis::policy::AnalysisPolicy;
use kapr::core::analysis::series::QueryResult;
use kapr::core::analysis::series::selector::{SelectorScope, SeriesSelector};
use kapr::core::analysis::state::build_queries;
use kapr::core::analysis::verdict::Verdict;
use kapr::core::model::pod::PodUid;
use kapr::core::model::workload::{WorkloadKind, WorkloadRef};
use kapr::metrics::{Metrics as _, MetricsErrorKind, Prometheus, QueryRequest, QueryResponse, Transport};

const PODS: usize = 5_000;
const CONTAINERS: usize = 2;
const POINTS: i64 = 75;
const METRICS: [&str; 3] = [
    "container_cpu_cfs_periods_total",
    "container_cpu_cfs_throttled_periods_total",
    "container_cpu_usage_seconds_total",
];
const SERIES_PER_POD: usize = CONTAINERS * METRICS.len();

/// A transport that generates series on demand.
struct LargeTransport {
    /// The points shared by every series, as JSON: a counter that grows by 150 every 15 s.
    points: Arc<str>,
}

impl LargeTransport {
    fn new() -> Self {
        let points =
            (0..POINTS).map(|k| format!(r#"[{}.781,"{}"]"#, 1_796_000_000 + k * 15, k * 150)).collect::<Vec<_>>();
        Self { points: points.join(",").into() }
    }
}

impl Transport for LargeTransport {
    fn send(&self, _call: QueryRequest) -> BoxFuture<'_, Result<QueryResponse, MetricsErrorKind>> {
        let total = PODS * SERIES_PER_POD;
        let head = r#"{"status":"success","data":{"resultType":"matrix","result":["#.to_owned();
        let points = Arc::clone(&self.points);
        let series = (0..total).map(move |i| series(i, &points) + if i + 1 < total { "," } else { "" });
        let parts = std::iter::once(head).chain(series).chain(std::iter::once("]}}".to_owned()));
        let body = stream::iter(parts.map(|part| Ok(Bytes::from(part))));
        Box::pin(async { Ok(QueryResponse { status: 200, headers: http::HeaderMap::new(), body: Box::pin(body) }) })
    }
}

fn series(i: usize, points: &str) -> String {
    let (pod, container, metric) = (i / SERIES_PER_POD, i / METRICS.len() % CONTAINERS, METRICS[i % METRICS.len()]);
    let id = format!(
        "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod{pod:08}_1111_2222_3333_444455556666.slice/cri-containerd-{pod:064}.scope"
    );
    format!(
        r#"{{"metric":{{"__name__":"{metric}","container":"c{container}","id":"{id}","image":"registry.example.com/shop/web:1","instance":"10.0.0.1:10250","job":"kubelet","name":"{pod:064}","namespace":"shop","pod":"web-7d9f8c6b5-{pod:05}"}},"values":[{points}]}}"#
    )
}

/// The peak resident memory of this process. `None` without `/proc`.
fn peak_memory_kb() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status.lines().find(|line| line.starts_with("VmHWM:"))?.split_whitespace().nth(1)?.parse().ok()
}

/// Peak memory is per process, so this test reruns itself in a process of its own.
#[test]
#[ignore = "slow: parses more than 60 MiB"]
fn five_thousand_pods_within_sixty_megabytes() {
    const ALONE: &str = "KAPR_TEST_ALONE";
    if std::env::var_os(ALONE).is_some() {
        // Pause the clock so that a slow machine does not hit the query timeout.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        return runtime.unwrap().block_on(check_memory_and_time());
    }
    let name = "metrics::large::five_thousand_pods_within_sixty_megabytes";
    let mut child = Command::new(std::env::current_exe().unwrap());
    let finished = child.args([name, "--exact", "--ignored", "--nocapture"]).env(ALONE, "yes").output().unwrap();
    let output = String::from_utf8_lossy(&[finished.stdout, finished.stderr].concat()).into_owned();
    assert!(finished.status.success() && output.contains("1 passed"), "{output}");
}

async fn check_memory_and_time() {
    let large = LargeTransport::new();
    let response_bytes = (0..SERIES_PER_POD).map(|i| series(i, &large.points).len()).sum::<usize>() * PODS;
    let prometheus = Prometheus::new("large".to_owned(), Box::new(large));
    assert!(response_bytes > 60 << 20, "the response must exceed the memory limit: {response_bytes} bytes");
    let (before, start) = (peak_memory_kb(), Instant::now());
    let result = prometheus.instant_query("…", Timestamp::UNIX_EPOCH).await.unwrap();
    assert_eq!(result.series.len(), PODS * SERIES_PER_POD);
    // Every series has the same points, so any one will do.
    assert_eq!((result.series[7].summary.samples, result.series[7].summary.rounded_increase()), (75, 74 * 150));
    eprintln!("{} MB of text in {:?}", response_bytes >> 20, start.elapsed());
    if let (Some(before), Some(after)) = (before, peak_memory_kb()) {
        eprintln!("peak memory grew by {} KB", after - before);
        assert!(after - before < 60 << 10, "{} KB", after - before);
    }
    check_measurement_time(&result);
}

fn container() -> ExpectedContainer {
    let (cpu_limit, started) = (CpuLimit::Millicores(1000), Some(Timestamp::UNIX_EPOCH));
    ExpectedContainer {
        cpu_limit,
        is_cpu_limit_new: false,
        cpu_request: None,
        memory_limit: None,
        started,
        running: true,
        restarts: 0,
    }
}

/// Uses the response as both current data and baseline. The period and throttled-period counters are equal, so every
/// pod is fully throttled in both, and the measurement passes.
fn check_measurement_time(result: &QueryResult) {
    let workload = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() };
    let pods = (0..PODS).map(|i| ExpectedPod {
        uid: PodUid::new(&format!("{i:08}-1111-2222-3333-444455556666")),
        name: format!("web-7d9f8c6b5-{i:05}").into(),
        group: if i < PODS / 2 { AnalysisGroup::Canary } else { AnalysisGroup::Control },
        gone: false,
        containers: BTreeMap::from([("c0".into(), container()), ("c1".into(), container())]),
    });
    let expected = ExpectedPods { workload: workload.clone(), pods: pods.collect(), target: [].into() };
    let policy = AnalysisPolicy { evaluators: vec!["cpu-throttling".parse().unwrap()], ..AnalysisPolicy::default() };
    let evaluators = evaluators(&policy);
    let selector = SeriesSelector {
        scope: SelectorScope::Workload(&workload),
        source: &policy.prometheus,
        lookback: policy.lookback,
    };
    let end = Timestamp::from_second(1_796_000_000 + (POINTS - 1) * 15 + 1).unwrap();
    let request = build_queries(&evaluators, &[0], &selector, end, BaselineAt::default()).remove(0);
    assert!(request.queries.iter().all(|query| query.len() < 200), "{:?}", request.queries);
    let server = ServerTiming { interval: Duration::from_secs(15), ..ServerTiming::default() };
    let start = Instant::now();
    let results = EvaluatorResults { current: result, baseline: Some((end, result)) };
    let measurement = Measurement::new(&policy, &*evaluators[0], &request, &expected, results, &server);
    let took = start.elapsed();
    assert_eq!(measurement.outcome, MeasurementOutcome::Judged(Verdict::Pass), "{:?}", measurement.pods.first());
    assert_eq!((measurement.canary.pods, measurement.control.pods), (PODS / 2, PODS / 2));
    // One second in a release build. A debug build beside other tests can only catch quadratic behavior, which would
    // take many minutes.
    let limit_seconds = if cfg!(debug_assertions) { 60 } else { 1 };
    assert!(took < Duration::from_secs(limit_seconds), "{took:?}");
    // The recorded form is far smaller than the record limit.
    let recorded = serde_json::to_vec(&measurement.for_record()).unwrap();
    assert!(recorded.len() < 20_000, "{} bytes", recorded.len());
}
