//! Batching, splitting and folding of usage queries. `tests/it/e2e/usage.rs` checks their `PromQL` on a real
//! Prometheus.

use std::time::Duration;

use jiff::Timestamp;
use rstest::rstest;

use super::query_kind::Scope;
use super::*;
use crate::core::analysis::series::{Labels, Point, QueryResult, Series, SeriesSummary};
use crate::core::analysis::source::PrometheusSource;
use crate::core::model::workload::{WorkloadKind, WorkloadRef, WorkloadView};
use crate::core::recommend::{Candidate, Constraints};
use crate::core::testing::{self, parse_resources};

const HOUR: i64 = 3600;
/// Not a multiple of the one-hour interval, so a memory query is evaluated 2900 seconds later, at `ALIGNED_NOW`.
const NOW: i64 = 1000 * HOUR + 700;
const ALIGNED_NOW: i64 = 1001 * HOUR;

fn period(days: u64) -> Period {
    Period::new(Timestamp::from_second(NOW).unwrap(), Duration::from_hours(days * 24))
}

fn targets(count: usize, pods: usize, query: &UsageQuery) -> Vec<UsageTarget> {
    let target = |index| {
        let workload =
            WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: format!("w{index}") };
        let running = vec![(None, "running".into()); pods];
        UsageTarget { running, queries: vec![query.clone()], ..UsageTarget::for_history(&workload) }
    };
    (0..count).map(target).collect()
}

/// A result with one series of container `app` for each `(namespace, workload, cluster)`. Every series has the
/// same `points`, given as `(second, value)`.
fn result(series: &[(&str, &str, &str)], points: &[(i64, f64)]) -> QueryResult {
    let point = |(second, value): &(i64, f64)| Point { at: Timestamp::from_second(*second).unwrap(), value: *value };
    let points = points.iter().map(point).collect::<Vec<_>>();
    let build = |(namespace, workload, cluster): &(&str, &str, &str)| Series {
        labels: Labels {
            namespace: (*namespace).into(),
            workload: format!("{workload}-").into(),
            cluster: (*cluster).into(),
            container: "app".into(),
            ..Labels::default()
        },
        summary: SeriesSummary::of(points.clone()).unwrap(),
    };
    QueryResult {
        series: series.iter().map(build).collect(),
        points: vec![points.clone(); series.len()],
        ..QueryResult::default()
    }
}

#[rstest]
#[case::small_workloads(500, 2, 14, 13)]
#[case::large_workloads(10, 100, 14, 5)]
#[case::larger_than_a_batch(2, 5000, 14, 2)]
#[case::a_longer_span(40, 2, 28, 2)]
fn batches_are_bounded(#[case] count: usize, #[case] pods: usize, #[case] days: u64, #[case] batches: usize) {
    let (targets, source) = (targets(count, pods, &UsageQuery::Throttling), PrometheusSource::default());
    assert_eq!(UsageReader::new(&targets, &source, period(days)).pending(), batches);
}

/// The simulated server accepts at most one workload and half of the period (168 intervals) per query.
#[test]
fn an_expensive_batch_is_split_by_workload_and_then_by_time() {
    let (targets, source) = (targets(3, 2, &UsageQuery::Throttling), PrometheusSource::default());
    let mut reader = UsageReader::new(&targets, &source, period(14));
    let mut evaluation_times = Vec::new();
    while let Some(batch) = reader.next_batch() {
        if batch.targets.len() > 1 || batch.intervals.len() > 168 {
            reader.split(&batch, "too many samples");
            continue;
        }
        let share = if batch.intervals.start == 0 { 0.3 } else { 0.1 };
        reader.record(&batch, &result(&[("shop", &format!("w{}", batch.targets[0]), "")], &[(NOW, share)]));
        evaluation_times.push(reader.query(&batch).1.as_second());
    }
    assert_eq!(evaluation_times, [NOW, NOW - 168 * HOUR].repeat(3));
    for usage in reader.finish() {
        assert_eq!((usage.summary("app").throttled_percent, usage.incomplete), (Some(30), None));
    }
}

#[rstest]
#[case::one_huge_workload(&[7], false)]
#[case::every_workload(&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9], true)]
fn only_repeated_failures_end_the_read(#[case] failing: &[usize], #[case] has_failed: bool) {
    let (targets, source) = (targets(10, 2, &UsageQuery::CpuPercentile), PrometheusSource::default());
    let mut reader = UsageReader::new(&targets, &source, period(14));
    while let Some(batch) = reader.next_batch().filter(|_| !reader.has_failed()) {
        if batch.targets.iter().any(|index| failing.contains(index)) {
            reader.split(&batch, "timed out");
        }
    }
    assert_eq!(reader.has_failed(), has_failed);
    let usage = reader.finish();
    assert_eq!((usage[7].incomplete.as_deref(), usage[0].incomplete.as_deref()), (Some("timed out"), None));
}

#[test]
fn memory_intervals_give_the_peak_and_the_coverage() {
    let (targets, source) = (targets(2, 2, &UsageQuery::Memory), PrometheusSource::default());
    let mut reader = UsageReader::new(&targets, &source, period(14));
    let batch = reader.next_batch().unwrap();
    let (expression, at) = reader.query(&batch);
    assert!(
        expression.contains("[3600s] offset 2900s") && at.as_second() == ALIGNED_NOW - HOUR,
        "{expression} at {at}"
    );
    // The last 48 hours with a peak at hour 960, and one point just before the period, as Prometheus 2 returns it.
    let recent = (954..=1000).map(|hour| (hour * HOUR, if hour == 960 { 900.0 } else { 100.0 }));
    let points = std::iter::once((665 * HOUR, 5000.0)).chain(recent).collect::<Vec<_>>();
    reader.record(&batch, &result(&[("shop", "w0", ""), ("other", "w1", "")], &points));
    let last_interval = reader.next_batch().unwrap();
    assert_eq!(reader.query(&last_interval).1.as_second(), NOW, "no query is evaluated in the future");
    reader.record(&last_interval, &result(&[("shop", "w0", "")], &[(NOW, 100.0)]));
    let usage = reader.finish();
    let summary = usage[0].summary("app");
    assert_eq!(summary.memory_peak, Some(900));
    assert_eq!(summary.covered, Duration::from_hours(47));
    let chart = usage[0].history("app", &parse_resources("limits.memory=1Gi")).memory_line.highest;
    assert_eq!(chart[23..], [None, Some(900), Some(100), Some(100), Some(100)]);
    assert_eq!(usage[1].summary("app"), UsageSummary::default(), "the same name in another namespace");
}

#[rstest]
#[case::complete(&["eu"], &[], None)]
#[case::warning(&["eu"], &["store is down"], Some("partial result: store is down"))]
#[case::two_clusters(&["eu", "us"], &[], Some("several clusters"))]
fn unreliable_results_are_marked(#[case] clusters: &[&str], #[case] warnings: &[&str], #[case] reason: Option<&str>) {
    let (targets, source) = (targets(1, 2, &UsageQuery::Memory), PrometheusSource::default());
    let mut reader = UsageReader::new(&targets, &source, period(14));
    let series = clusters.iter().map(|cluster| ("shop", "w0", *cluster)).collect::<Vec<_>>();
    let warnings = warnings.iter().map(|warning| (*warning).to_owned()).collect();
    let batch = reader.next_batch().unwrap();
    reader.record(&batch, &QueryResult { warnings, ..result(&series, &[(ALIGNED_NOW, 1.0)]) });
    let incomplete = reader.finish().remove(0).incomplete;
    assert_eq!(incomplete.is_some(), reason.is_some());
    assert!(incomplete.unwrap_or_default().contains(reason.unwrap_or_default()));
}

#[test]
fn only_workloads_with_an_oom_reason_are_searched_for_oom_kills() {
    let (targets, source) = (targets(3, 2, &UsageQuery::OomReason), PrometheusSource::default());
    let mut reader = UsageReader::new(&targets, &source, period(14));
    let batch = reader.next_batch().unwrap();
    let reasons = result(&[("shop", "w0", "")], &[(NOW, 0.0)]).merge(result(&[("shop", "w1", "")], &[(NOW, 1.0)]));
    reader.record(&batch, &reasons);
    assert!(reader.queue_follow_ups());
    let next = reader.next_batch().unwrap();
    assert_eq!((next.query, next.targets), (UsageQuery::OomKills, vec![1]));
    let usage = reader.finish();
    assert_eq!((usage[0].summary("app").oom_kills, usage[2].summary("app").oom_kills), (Some(0), None));
}

#[rstest]
#[case::zero_memory(UsageQuery::Memory, 0.0)]
#[case::negative_memory(UsageQuery::Memory, -1.0)]
#[case::negative_cpu(UsageQuery::CpuPercentile, -1.0)]
#[case::no_child_was_killed(UsageQuery::ChildOomKills, 0.0)]
fn invalid_or_zero_results_leave_usage_unmeasured(#[case] query: UsageQuery, #[case] value: f64) {
    assert_eq!(read_one(&query, value).summary("app"), UsageSummary::default());
}

#[test]
fn a_killed_child_process_is_an_oom_kill() {
    assert_eq!(read_one(&UsageQuery::ChildOomKills, 2.0).summary("app").oom_kills, Some(2));
}

/// The queries that follow the first ones, if `answer` gives the points of container `app` for each batch.
fn follow_ups(target: UsageTarget, answer: impl Fn(&Batch) -> Vec<(i64, f64)>) -> (Vec<UsageQuery>, WorkloadUsage) {
    let (targets, source) = ([target, targets(2, 0, &UsageQuery::Restarts).remove(1)], PrometheusSource::default());
    let (mut reader, mut queries) = (UsageReader::new(&targets, &source, period(14)), Vec::new());
    while let Some(batch) = reader.next_batch().or_else(|| reader.queue_follow_ups().then(|| reader.next_batch())?) {
        let points = answer(&batch);
        reader.record(&batch, &result(if points.is_empty() { &[] } else { &[("shop", "w0", "")] }, &points));
        queries.push(batch.query);
    }
    queries.retain(|query| targets.iter().all(|target| !target.queries.contains(query)));
    queries.dedup();
    (queries, reader.finish().remove(0))
}

fn hourly(hours: std::ops::Range<i64>, value: f64) -> Vec<(i64, f64)> {
    hours.map(|hour| (hour * HOUR, value)).collect()
}

/// A counter that rises every hour of the period, except that it stays at zero from hour 900 for `starts` hours.
fn counter(starts: i32) -> Vec<(i64, f64)> {
    let value = |hour| if (900..900 + starts).contains(&hour) { 0.0 } else { f64::from(hour) };
    (665..1001).map(|hour| (i64::from(hour) * HOUR, value(hour))).collect()
}

#[rstest]
#[case::no_start(0, 1.0, (800, 20, 80), None)]
#[case::one_start(1, 1.0, (800, 20, 80), Some(800))]
#[case::frequent_starts(48, 0.9, (50, 20, 5), Some(800))]
#[case::short_lived_workers(48, 0.1, (800, 800, 80), Some(800))]
fn frequent_starts_of_long_lived_containers_are_left_out(
    #[case] starts: i32,
    #[case] long_lived_share: f64,
    #[case] want: (u64, u64, u64),
    #[case] startup: Option<u64>,
) {
    use UsageQuery::{CpuCounter, CpuPercentile, CpuRecent, Memory, Throttling};
    let queries = vec![Memory, CpuPercentile, CpuRecent, CpuCounter, Throttling];
    let target = UsageTarget { queries, ..targets(1, 0, &Memory).remove(0) };
    #[expect(clippy::wildcard_enum_match_arm, reason = "one answer for all other queries")]
    let (_, usage) = follow_ups(target, |batch| match &batch.query {
        Memory => hourly(700..1000, 1.0),
        CpuCounter => counter(starts),
        CpuRecent => vec![(NOW, 0.02)],
        UsageQuery::LongLivedShare => vec![(NOW, long_lived_share)],
        query => {
            vec![(NOW, if matches!(query, UsageQuery::CpuSteady | UsageQuery::SteadyThrottling) { 0.05 } else { 0.8 })]
        }
    });
    let UsageSummary { cpu_p95, cpu_recent, throttled_percent, cpu_startup, .. } = usage.summary("app");
    assert_eq!(((cpu_p95.unwrap(), cpu_recent.unwrap(), throttled_percent.unwrap()), cpu_startup), (want, startup));
    assert_eq!(usage.cpu_covered("app"), Duration::ZERO, "samples without rates are not usable");
}

#[rstest]
#[case::could_raise_a_value(500, None, Some(120))]
#[case::could_not(2000, None, None)]
#[case::rss_for_part_of_the_period(500, Some(UsageQuery::MemoryOfUnknownKind), Some(1000))]
#[case::shared_memory(500, Some(UsageQuery::UnreclaimableMemory), Some(1000))]
fn page_cache_is_subtracted_where_it_matters(
    #[case] threshold: u64,
    #[case] also_answered: Option<UsageQuery>,
    #[case] want: Option<u64>,
) {
    let mut target = targets(1, 0, &UsageQuery::Memory).remove(0);
    target.cache_thresholds.insert("app".to_owned(), MemoryThreshold { steady: u64::MAX, peak: threshold });
    #[expect(clippy::wildcard_enum_match_arm, reason = "one answer for all other queries")]
    let (_, usage) = follow_ups(target, |batch| match &batch.query {
        UsageQuery::Memory => hourly(900..1000, 1000.0),
        UsageQuery::UncachedMemory => hourly(950..1000, 120.0),
        query => hourly(900..if Some(query) == also_answered.as_ref() { 950 } else { 900 }, 1000.0),
    });
    assert_eq!(usage.summary("app").uncached_peak, want);
}

#[rstest]
#[case::with_data(1000, &[UsageQuery::CpuPercentile])]
#[case::without_data(900, &[])]
fn a_workload_without_metrics_gets_no_more_queries(#[case] end: i64, #[case] want: &[UsageQuery]) {
    let queries_if_measured = vec![UsageQuery::CpuPercentile];
    let target = UsageTarget { queries_if_measured, ..targets(1, 0, &UsageQuery::Memory).remove(0) };
    assert_eq!(follow_ups(target, |_| hourly(900..end, 1.0)).0, want);
}

#[rstest]
#[case::found(20, true, false, false)]
#[case::new_pods(5, false, true, false)]
#[case::another_cluster(20, false, false, true)]
fn the_history_must_have_a_running_pod(
    #[case] minutes: i64,
    #[case] is_found: bool,
    #[case] warns: bool,
    #[case] refuses: bool,
) {
    let running = vec![(Timestamp::from_second(NOW - minutes * 60).ok(), "w0-bbbbb-bbbbb".into())];
    let target = UsageTarget { running, ..targets(1, 0, &UsageQuery::Memory).remove(0) };
    let (sent, usage) = follow_ups(target, |batch| {
        if batch.query == UsageQuery::Memory || is_found { hourly(665..1001, 1.0) } else { Vec::new() }
    });
    let history = usage.history("app", &parse_resources("limits.memory=1Gi"));
    assert_eq!((sent, history.warning.is_some()), (vec![UsageQuery::RunningPods], warns));
    assert_eq!(history.risk() == UsageRisk::Unknown, refuses);
}

#[test]
fn another_clusters_history_shows_no_risks() {
    let running = vec![(Timestamp::from_second(NOW - HOUR).ok(), "w0-bbbbb-bbbbb".into())];
    let target = UsageTarget { running, ..targets(1, 0, &UsageQuery::Memory).remove(0) };
    let (_, usage) =
        follow_ups(target, |batch| if batch.query == UsageQuery::Memory { hourly(665..1001, 1e9) } else { Vec::new() });
    let containers = [("app", "requests.memory=64Mi")];
    let workload = WorkloadView { template: testing::containers(&containers), ..testing::workload("") };
    let (options, record, limit_ranges) = Default::default();
    let constraints = Constraints {
        options,
        record: &record,
        regressed: &[],
        limit_ranges,
        heaps: &[],
        memory_volumes: &[],
        server_minor: 37,
        now: Timestamp::UNIX_EPOCH,
    };
    let draft = Candidate::new(workload, vec![testing::pod(&containers)]).recommend(&usage, &constraints);
    assert!(draft.containers.is_empty() && draft.skipped.unwrap().to_string().contains("another cluster"));
}

fn pod_result(pod: &str, at: i64, value: f64) -> QueryResult {
    let mut one = result(&[("shop", "w0", "")], &[(at, value)]);
    one.series[0].labels.pod = pod.into();
    one
}

/// The batches after the first ones for a workload with `runs` finished pods, and its usage. `answer` gets those of
/// `CpuOfJobs`, each with its expression.
fn read_jobs(runs: usize, answer: impl Fn(&Batch, &str) -> QueryResult) -> (Vec<Batch>, WorkloadUsage) {
    let (mut targets, source) = (targets(2, 0, &UsageQuery::MemoryByPod), PrometheusSource::default());
    targets[0].queries_if_measured = vec![UsageQuery::CpuOfJobs];
    let (mut reader, mut sent) = (UsageReader::new(&targets, &source, period(14)), Vec::new());
    let pods = (0..runs).map(|run| pod_result(&format!("run-{run}"), 990 * HOUR, 1.0));
    let memory = pods.fold(QueryResult::default(), QueryResult::merge);
    while let Some(batch) = reader.next_batch() {
        reader.record(&batch, &memory);
    }
    while let Some(batch) = reader.next_batch().or_else(|| reader.queue_follow_ups().then(|| reader.next_batch())?) {
        if batch.query == UsageQuery::CpuOfJobs {
            let (expression, _) = reader.query(&batch);
            reader.record(&batch, &answer(&batch, &expression));
        }
        sent.push(batch);
    }
    (sent, reader.finish().remove(0))
}

#[rstest]
#[case::few(199, 2)]
#[case::many(200, 14)]
fn many_finished_pods_are_read_day_by_day(#[case] runs: usize, #[case] queries: usize) {
    let (sent, usage) = read_jobs(runs, |batch, _| {
        if batch.intervals.contains(&324) { pod_result("run-0", NOW, 0.5) } else { QueryResult::default() }
    });
    assert!(sent.iter().rev().flat_map(|batch| batch.intervals.clone()).eq(0..336));
    assert_eq!((sent.len(), usage.summary("app").cpu_p95), (queries, Some(500)));
}

#[test]
fn a_pod_in_several_slices_gets_the_percentile_of_its_whole_run() {
    let (sent, usage) = read_jobs(200, |batch, expression| match (&batch.scope, batch.intervals.start) {
        (Scope::SliceOf(_), 288) => pod_result("run-0", NOW, 0.9),
        (Scope::SliceOf(_), 312) => pod_result("run-0", NOW, 0.1),
        (Scope::Pods(_), 168) if expression.contains(r#",pod=~"run-0","#) => pod_result("run-0", NOW, 0.2),
        _ => QueryResult::default(),
    });
    assert_eq!((sent.len(), usage.summary("app").cpu_p95), (15, Some(200)));
}

fn read_one(query: &UsageQuery, value: f64) -> WorkloadUsage {
    let (targets, source) = (targets(1, 2, query), PrometheusSource::default());
    let mut reader = UsageReader::new(&targets, &source, period(14));
    let batch = reader.next_batch().unwrap();
    reader.record(&batch, &result(&[("shop", "w0", "")], &[(ALIGNED_NOW, value)]));
    reader.finish().remove(0)
}
