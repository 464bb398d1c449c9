//! The `latency` and `errors` evaluators, their labels and queries, and the hint for canary pods without traffic.

use rstest::rstest;

use super::*;
use crate::core::analysis::http::HttpSource;
use crate::core::analysis::http::traffic;
use crate::core::analysis::series::selector::{SelectorScope, SeriesSelector};
use crate::core::analysis::source::{LabelNames, PrometheusSource};
use crate::core::analysis::verdict::{InconclusiveReason, Verdict};

const COUNTER: &str = "http_request_duration_seconds_count";
/// Histogram bucket bounds in seconds.
const BOUNDS: [f64; 10] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, f64::INFINITY];

fn policy_for(evaluator: &str) -> AnalysisPolicy {
    let source = HttpSource::all().find(|source| source.preset.counter == COUNTER).unwrap();
    AnalysisPolicy { http_metrics: Some(source.to_stored()), ..policy(&[evaluator]) }
}

fn with_status(mut series: Series, status: &str) -> Series {
    series.labels.set(&LabelNames::default(), "status", status);
    series
}

/// The counter, sum and buckets of a pod that served `(milliseconds, count)` requests. As in the results of the
/// aggregating queries, the sum and the buckets have no metric name, and the sum has no `le`.
fn latency_series(pod: &str, requests: &[(f64, f64)]) -> Vec<Series> {
    let aggregate = |le: String, value: f64| Series {
        labels: Labels { pod: pod.into(), le: le.into(), ..Labels::default() },
        summary: SeriesSummary::new(Point { at: at(END), value }),
    };
    let count_up_to =
        |bound: f64| requests.iter().filter(|(ms, _)| ms / 1e3 <= bound).map(|(_, count)| count).sum::<f64>();
    let sum = aggregate(String::new(), requests.iter().map(|(ms, count)| ms / 1e3 * count).sum());
    let buckets = BOUNDS.map(|bound| aggregate(bound.to_string(), count_up_to(bound)));
    [with_status(rising(COUNTER, pod, count_up_to(f64::INFINITY)), "200"), sum].into_iter().chain(buckets).collect()
}

fn status_counters(pod: &str, (failed, total): (f64, f64)) -> Vec<Series> {
    vec![with_status(rising(COUNTER, pod, total - failed), "200"), with_status(rising(COUNTER, pod, failed), "503")]
}

fn judge_pair(evaluator: &str, canary: Vec<Series>, control: Vec<Series>) -> Verdict {
    measure(&policy_for(evaluator), &pair(), &query_result([canary, control]), None).verdict().unwrap().clone()
}

const fn inconclusive(why: InconclusiveReason) -> Verdict {
    Verdict::Inconclusive { why }
}

const TOO_FEW: Verdict = inconclusive(InconclusiveReason::TooFewRequests { pods: 1, expected: 1, busy_control: 1 });
const BY_CHANCE: Verdict = inconclusive(InconclusiveReason::NotSignificant { pods: 1 });
const NO_DATA: Verdict = inconclusive(InconclusiveReason::Unknown { unknown: 1, expected: 1 });

#[rstest]
#[case::slow_tail(&[(8.0, 800.0), (200.0, 200.0)], 8.0, Verdict::Fail)]
#[case::all_slower(&[(900.0, 1000.0)], 300.0, Verdict::Fail)]
#[case::tripled_but_tiny(&[(9.0, 1e6)], 3.0, Verdict::Pass)]
#[case::across_a_bucket_bound(&[(101.0, 1e6)], 99.0, Verdict::Pass)]
#[case::slow_service(&[(700.0, 1e6)], 600.0, Verdict::Pass)]
#[case::a_few_slow_requests(&[(8.0, 112.0), (200.0, 8.0)], 8.0, BY_CHANCE)]
#[case::few_requests(&[(8.0, 60.0)], 8.0, TOO_FEW)]
#[case::no_requests(&[], 8.0, TOO_FEW)]
#[case::few_because_they_are_slow(&[(2000.0, 20.0)], 8.0, Verdict::Fail)]
fn latency_must_be_materially_and_significantly_higher(
    #[case] canary: &[(f64, f64)],
    #[case] control_ms: f64,
    #[case] expected: Verdict,
) {
    assert_eq!(
        judge_pair("latency", latency_series("canary", canary), latency_series("control", &[(control_ms, 1000.0)])),
        expected
    );
}

#[rstest]
#[case::new_errors((50.0, 1000.0), 0.0, Verdict::Fail)]
#[case::significant_but_tiny((5000.0, 1e6), 0.0, Verdict::Pass)]
#[case::always_failing((110.0, 1000.0), 100.0, Verdict::Pass)]
#[case::two_errors((2.0, 120.0), 0.0, BY_CHANCE)]
#[case::one_of_few((1.0, 5.0), 0.0, TOO_FEW)]
#[case::most_of_few((15.0, 20.0), 0.0, Verdict::Fail)]
fn errors_must_be_materially_and_significantly_higher(
    #[case] canary: (f64, f64),
    #[case] control_errors: f64,
    #[case] expected: Verdict,
) {
    assert_eq!(
        judge_pair("errors", status_counters("canary", canary), status_counters("control", (control_errors, 1000.0))),
        expected
    );
}

#[test]
fn a_burst_of_errors_counts_although_its_series_never_increases() {
    let burst =
        with_status(scraped(COUNTER, "canary", (END - 90..=END).step_by(15).map(|second| (second, 80.0))), "500");
    let canary = vec![with_status(rising(COUNTER, "canary", 1000.0), "200"), burst];
    assert_eq!(judge_pair("errors", canary, status_counters("control", (0.0, 1000.0))), Verdict::Fail);
}

/// A counter with these labels, scraped every 15 s from `first`. It starts high, as after days of traffic.
fn old_counter(labels: &[(&str, &str)], first: i64, per_second: f64) -> Series {
    let points = (first..=END).step_by(15).map(|second| (second, 5e6 + float(second) * per_second));
    let mut series = scraped(COUNTER, "canary", points);
    for (name, value) in labels {
        series.labels.set(&LabelNames::default(), name, value);
    }
    series
}

/// The canary's failed and total requests.
fn counted(series: Vec<Series>) -> (u64, u64) {
    let measurement = measure(&policy_for("errors"), &pair(), &query_result([series]), None);
    let value = measurement.pods[0].sample.state.measured().unwrap();
    (value.part, value.whole)
}

#[rstest]
#[case::two_jobs("job", 1)]
#[case::two_replicas("prometheus_replica", 1)]
#[case::two_processes("instance", 2)]
#[case::an_unknown_scraper_label("collector", 2)]
fn a_second_copy_never_adds_the_requests_of_a_lifetime(#[case] label: &str, #[case] copies: u64) {
    let copy = |name, first| {
        [("200", 7.0), ("500", 3.0)]
            .map(|(status, rate)| old_counter(&[(label, name), ("status", status)], first, rate))
    };
    let series = [copy("a", FIRST_SCRAPE - 7), copy("b", FIRST_SCRAPE)].concat();
    assert_eq!(counted(series), (855 * copies, 2850 * copies));
}

#[rstest]
#[case::two_jobs_on_two_ports("job", "pod:15090")]
#[case::one_job_through_two_services("service", "pod:15020")]
fn other_copies_count_once_too(#[case] label: &str, #[case] second_address: &str) {
    let copy = |name, address, first| {
        [("200", 7.0), ("500", 3.0)]
            .map(|(status, rate)| old_counter(&[(label, name), ("instance", address), ("status", status)], first, rate))
    };
    let series = [copy("a", "pod:15020", FIRST_SCRAPE - 7), copy("b", second_address, FIRST_SCRAPE)].concat();
    assert_eq!(counted(series), (855, 2850));
}

#[rstest]
#[case("uri", "/actuator/health/liveness", false)]
#[case("http.route", "/healthz", false)]
#[case("handler", "/api/v1/health", false)]
#[case("path", "/ping", false)]
#[case("path", "/api/patients/health", true)]
#[case("target_port", "4191", false)]
#[case("uri", "/health-insurance", true)]
#[case("endpoint", "metrics", true)]
fn probes_and_scrapes_are_not_traffic(#[case] label: &str, #[case] value: &str, #[case] is_traffic: bool) {
    let other = old_counter(&[(label, value), ("status", "200")], FIRST_SCRAPE, 2.0);
    let series = vec![old_counter(&[("status", "500")], FIRST_SCRAPE, 1.0), other];
    assert_eq!(counted(series), (285, if is_traffic { 855 } else { 285 }));
}

#[rstest]
#[case::no_counter(|labels: &Labels| labels.metric.is_empty())]
#[case::no_buckets(|labels: &Labels| labels.le.is_empty())]
#[case::no_sum(|labels: &Labels| !labels.le.is_empty() || !labels.metric.is_empty())]
#[case::no_top_bucket(|labels: &Labels| &*labels.le != "inf")]
fn an_incomplete_histogram_never_passes(#[case] keep: fn(&Labels) -> bool) {
    let mut canary = latency_series("canary", &[(8.0, 1000.0)]);
    canary.retain(|series| keep(&series.labels));
    assert_eq!(judge_pair("latency", canary, latency_series("control", &[(8.0, 1000.0)])), NO_DATA);
}

#[test]
fn a_counter_without_a_status_never_passes() {
    assert_eq!(
        judge_pair("errors", vec![rising(COUNTER, "canary", 1000.0)], status_counters("control", (0.0, 1000.0))),
        NO_DATA
    );
}

#[rstest]
#[case::within_twice_the_margin(450.0, Verdict::Pass)]
#[case::beyond_twice_the_margin(1200.0, inconclusive(InconclusiveReason::NoControl { pods: 1 }))]
#[case::severe(5000.0, Verdict::Fail)]
fn without_a_control_group_a_new_pod_is_compared_with_the_baseline_of_the_others(
    #[case] new_pod_ms: f64,
    #[case] verdict: Verdict,
) {
    let pods = expected(vec![pod("old", AnalysisGroup::Canary), pod("new", AnalysisGroup::Canary)]);
    let baseline = query_result([latency_series("old", &[(300.0, 1000.0)])]);
    let current =
        query_result([latency_series("old", &[(300.0, 1000.0)]), latency_series("new", &[(new_pod_ms, 1000.0)])]);
    assert_eq!(measure(&policy_for("latency"), &pods, &current, Some(&baseline)).verdict(), Some(&verdict));
}

#[test]
fn idle_canaries_next_to_busy_pods_get_advice() {
    let current = query_result([cfs_counters("canary", 0.0, 10.0), cfs_counters("control", 0.0, 2000.0)]);
    let measurement = measure(&policy(&["cpu-throttling"]), &pair(), &current, None);
    let Some(Verdict::Inconclusive { why }) = measurement.verdict() else { panic!("{measurement:?}") };
    assert_eq!(
        why.to_string(),
        "1 of 1 resized pods were idle while 1 other pod had load: send traffic to the resized pods and resume, or \
         continue to a larger step with resume --skip-analysis"
    );
}

#[rstest]
#[case::opentelemetry(&[("http_response_status_code", "503")], Some(true))]
#[case::opentelemetry_without_a_response(&[("error_type", "timeout")], Some(true))]
#[case::client_error(&[("http_status_code", "404")], Some(false))]
#[case::istio_disconnect(&[("response_code", "0")], Some(true))]
#[case::istio_grpc(&[("grpc_response_status", "14"), ("response_code", "200")], Some(true))]
#[case::linkerd(&[("classification", "failure"), ("status_code", "200")], Some(true))]
#[case::grouped(&[("status", "5xx")], Some(true))]
#[case::not_a_status(&[("status", "ready")], None)]
fn status_labels_mark_server_errors(#[case] pairs: &[(&str, &str)], #[case] expected: Option<bool>) {
    let mut labels = Labels::default();
    for (name, value) in pairs {
        labels.set(&LabelNames::default(), name, value);
    }
    assert_eq!(labels.is_server_error, expected);
}

#[test]
fn mesh_queries_select_inbound_requests_with_either_pod_label() {
    let (workload, source) =
        (WorkloadRef { kind: WorkloadKind::StatefulSet, ..workload() }, PrometheusSource::default());
    let selector =
        SeriesSelector { scope: SelectorScope::Workload(&workload), source: &source, lookback: window().lookback };
    // The first two sources are Istio's, one for each pair of label names.
    let queries = HttpSource::all().take(2).map(|source| source.histogram_queries(&selector)[0].clone());
    let expected = [("namespace", "pod"), ("kubernetes_namespace", "kubernetes_pod_name")].map(|(namespace, pod)| {
        let matchers = format!(r#"{namespace}="shop",{pod}=~"{}",reporter="destination""#, selector.pod_regex());
        let matchers = format!("{matchers},{}", traffic::matchers().collect::<Vec<_>>().join(","));
        format!("sum by ({pod},le) (increase(istio_request_duration_milliseconds_bucket{{{matchers}}}[300s]))")
    });
    assert_eq!(queries.collect::<Vec<_>>(), expected);
}
