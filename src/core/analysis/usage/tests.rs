//! Batching and splitting of usage queries, on a simulated store. `tests/it/e2e/usage.rs` checks their `PromQL` on a real
//! Prometheus.

mod figures;

use std::ops::Range;
use std::time::Duration;

use jiff::Timestamp;
use rstest::rstest;

use super::period::STEP;
use super::query_kind::{Need, PodSeries, UsageQuery};
use super::*;
use crate::core::analysis::series::metric_names::MEMORY;
use crate::core::analysis::series::{Evaluation, HistoryResult, HistorySeries, Labels, Sample};
use crate::core::analysis::source::PrometheusSource;
use crate::core::model::resources::ResourceKey;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
/// Not a multiple of any step.
const NOW: Timestamp = Timestamp::constant(1000 * HOUR + 700, 0);
const SPAN: Duration = Duration::from_hours(14 * 24);

/// More than the hours of the period.
const ALWAYS: Range<i64> = 600..1001;

const WORKING_SET: UsageQuery = UsageQuery::Points(PodSeries::Peak(MEMORY));
const CPU_RATE: UsageQuery = UsageQuery::Points(PodSeries::CPU);

/// The StatefulSet `wINDEX`.
fn target(index: usize, figures: &[Figure]) -> UsageTarget {
    let workload = WorkloadRef { kind: WorkloadKind::StatefulSet, namespace: "shop".into(), name: format!("w{index}") };
    let figures = figures.iter().copied().chain([Figure::MemoryPeak]).collect();
    UsageTarget { figures, ..UsageTarget::for_history(&workload, SPAN) }
}

/// What the store has for a query.
#[derive(Clone)]
struct Stored {
    query: UsageQuery,
    series: HistorySeries,
}

/// A point of container `app` at each step of these hours. `value` gets the seconds since their start.
fn stored(query: UsageQuery, pod: &str, hours: Range<i64>, value: impl Fn(i64) -> f64) -> Stored {
    let step = query.step().unwrap_or(STEP);
    let ages = (1..=(hours.end - hours.start) * HOUR / step).map(|index| index * step);
    let samples = ages.map(|age| Sample { millis: (hours.start * HOUR + age) * 1000, value: value(age) });
    let labels = Labels { namespace: "shop".into(), pod: pod.into(), container: "app".into(), ..Labels::default() };
    Stored { query, series: HistorySeries { labels, samples: samples.collect() } }
}

fn answer(store: &[Stored], need: &Need) -> HistoryResult {
    let series = store.iter().filter(|one| one.query == need.query).map(|one| {
        let mut series = one.series.clone();
        series.samples.retain(|sample| need.range.contains(sample.millis / 1000));
        series
    });
    HistoryResult { series: series.filter(|one| !one.samples.is_empty()).collect(), warnings: Vec::new() }
}

struct Read {
    /// In the order of the targets.
    usage: Vec<WorkloadUsage>,
    sent: Vec<Need>,
    has_failed: bool,
}

impl Read {
    fn has_sent(&self, query: &UsageQuery) -> bool {
        self.sent.iter().any(|need| need.query == *query)
    }
}

/// `server` returns `None` for a query that is too expensive.
fn read_from(targets: &[UsageTarget], server: impl Fn(&Need, &[&UsageTarget]) -> Option<HistoryResult>) -> Read {
    let source = PrometheusSource::default();
    let mut reader = UsageReader::new(targets, &source, NOW);
    let mut sent = Vec::new();
    while let Some(batch) = reader.next_batch().filter(|_| !reader.has_failed()) {
        let (Evaluation::At(last) | Evaluation::Range { last, .. }) = reader.query(&batch).evaluation;
        assert!(last <= NOW, "no query is evaluated in the future");
        assert!(batch.need.range.length() + DAY <= 7 * DAY);

        match server(&batch.need, &reader.targets(&batch)) {
            Some(result) => reader.record(&batch, &result),
            None => reader.split(&batch, "timed out"),
        }
        sent.push(batch.need);
    }

    let mut usage = reader.take_finished();
    usage.sort_by_key(|(index, _)| *index);
    Read { usage: usage.into_iter().map(|(_, usage)| usage).collect(), sent, has_failed: reader.has_failed() }
}

fn read(target: UsageTarget, store: &[Stored]) -> Read {
    read_from(&[target], |need, _| Some(answer(store, need)))
}

fn targets(count: usize) -> Vec<UsageTarget> {
    (0..count).map(|index| target(index, &[])).collect()
}

#[rstest]
#[case::small_workloads(2, 14, 48)]
#[case::a_longer_span(2, 28, 24)]
#[case::larger_than_a_group(5000, 14, 1)]
fn only_two_groups_are_in_memory(#[case] containers: usize, #[case] days: u64, #[case] workloads: usize) {
    let mut targets = targets(500);
    for target in &mut targets {
        target.running_containers = containers;
        target.span = Duration::from_hours(days * 24);
    }
    let source = PrometheusSource::default();
    let mut reader = UsageReader::new(&targets, &source, NOW);

    let unanswered = std::iter::from_fn(|| reader.next_batch()).collect::<Vec<_>>();
    let names = unanswered.iter().flat_map(|batch| reader.targets(batch)).map(|target| &target.names);
    assert_eq!(names.collect::<std::collections::BTreeSet<_>>().len(), workloads);
    assert!(reader.remaining() > unanswered.len(), "the progress counts the other groups");
}

#[test]
fn sizing_and_the_follow_up_check_fetch_each_point_once() {
    let mut follow_up = target(0, &[Figure::Timeline(Signal::Pods), Figure::Timeline(Signal::CpuMean)]);
    follow_up.span = SPAN + WEEK;
    follow_up.lowered.insert(ResourceKey::RequestsCpu);
    let store = [stored(WORKING_SET, "w0-0", 0..1001, |age| if age == 600 * HOUR { 900.0 } else { 100.0 })];
    let read = read_from(&[follow_up, target(0, &[Figure::Levels])], |need, _| Some(answer(&store, need)));

    for query in [WORKING_SET, CPU_RATE] {
        let fetched = read.sent.iter().filter(|need| need.query == query).map(|need| need.range.length());
        assert_eq!(fetched.sum::<i64>() / HOUR, 21 * 24);
    }
    assert_eq!(read.usage[0].timelines("app").hourly(Signal::Pods).len(), 21 * 24);
    assert_eq!(read.usage[1].summary("app").memory_peak, Some(100), "the peak is before its own period");
}

#[test]
fn a_partial_result_spoils_only_the_periods_that_have_it() {
    let longer = UsageTarget { span: SPAN + WEEK, ..target(0, &[]) };
    let read = read_from(&[longer, target(0, &[])], |need, _| {
        let is_old = need.range.end < (NOW - SPAN).as_second();
        Some(HistoryResult { series: Vec::new(), warnings: Vec::from_iter(is_old.then(|| "store is down".to_owned())) })
    });
    assert_eq!([0, 1].map(|index| read.usage[index].incomplete.is_some()), [true, false]);
}

/// The server takes one workload and two days. A truncated answer has a wrong peak.
#[rstest]
fn a_refused_or_truncated_batch_is_split_by_workload_and_then_by_time(#[values(false, true)] truncates: bool) {
    let store = ["w0-0", "w1-0", "w2-0"].map(|pod| stored(WORKING_SET, pod, ALWAYS, |_| 100.0));
    let wrong = [stored(WORKING_SET, "w0-0", ALWAYS, |_| 900.0)];
    let read = read_from(&targets(3), |need, targets| {
        if targets.len() == 1 && need.range.length() <= 2 * DAY {
            return Some(answer(&store, need));
        }
        truncates
            .then(|| HistoryResult { warnings: vec!["results truncated due to limit".into()], ..answer(&wrong, need) })
    });

    assert_eq!(read.usage.len(), 3);
    for usage in read.usage {
        let summary = usage.summary("app");
        assert_eq!((summary.memory_peak, summary.covered, usage.incomplete), (Some(100), SPAN, None));
    }
}

#[test]
fn only_repeated_failures_end_the_read() {
    let one_huge = read_from(&targets(10), |_, targets| {
        targets.iter().all(|target| target.names.stem != "w7-").then(HistoryResult::default)
    });
    assert!(!one_huge.has_failed);
    assert_eq!([7, 0].map(|index| one_huge.usage[index].incomplete.as_deref()), [Some("timed out"), None]);

    assert!(read_from(&targets(10), |_, _| None).has_failed);
}

#[rstest]
#[case::complete(&["eu"], &[], None)]
#[case::warning(&["eu"], &["store is down"], Some("partial result: store is down"))]
#[case::always_truncated(&["eu"], &["Truncated"], Some("partial result: Truncated"))]
#[case::two_clusters(&["eu", "us"], &[], Some("--prometheus-label cluster=eu or --prometheus-label cluster=us"))]
fn unreliable_results_are_marked(#[case] clusters: &[&str], #[case] warnings: &[&str], #[case] reason: Option<&str>) {
    let mut store = vec![stored(WORKING_SET, "w0-0", ALWAYS, |_| 1.0); clusters.len()];
    for (one, cluster) in store.iter_mut().zip(clusters) {
        one.series.labels.all.insert("cluster".into(), (*cluster).into());
    }
    let warnings = warnings.iter().map(|warning| (*warning).to_owned()).collect::<Vec<_>>();
    let mut read =
        read_from(&targets(1), |need, _| Some(HistoryResult { warnings: warnings.clone(), ..answer(&store, need) }));

    let incomplete = read.usage.remove(0).incomplete;
    assert_eq!(incomplete.is_some(), reason.is_some());
    assert!(incomplete.unwrap_or_default().contains(reason.unwrap_or_default()));
}

#[rstest]
#[case::own("shop", "w0-12", Some(1))]
#[case::another_namespace("other", "w0-12", None)]
#[case::a_longer_name("shop", "w0-db-12", None)]
fn a_workload_gets_only_its_own_series(#[case] namespace: &str, #[case] pod: &str, #[case] want: Option<u64>) {
    let mut one = stored(WORKING_SET, pod, ALWAYS, |_| 1.0);
    one.series.labels.namespace = namespace.into();
    assert_eq!(read(target(0, &[]), &[one]).usage[0].summary("app").memory_peak, want);
}
