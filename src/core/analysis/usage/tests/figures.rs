//! The figures of known points, and the queries that they call for.

use super::*;
use crate::core::analysis::series::metric_names::{
    ACTIVE_FILE, CACHE, CFS_PERIODS, CPU_WAITING, RSS, THROTTLED_CFS_PERIODS,
};
use crate::core::analysis::usage::target::RunningPod;
use crate::core::model::workload::WorkloadView;
use crate::core::recommend::{Candidate, Constraints};
use crate::core::testing::{self, parse_resources};

fn summary(figures: &[Figure], store: &[Stored]) -> UsageSummary {
    read(target(0, figures), store).usage[0].summary("app")
}

fn counter(metric: &'static str, step: i64, pod: &str, hours: Range<i64>, rate: f64) -> Stored {
    stored(UsageQuery::Points(PodSeries::Value { metric, step }), pod, hours, |age| {
        rate * f64::from(i32::try_from(age).unwrap())
    })
}

#[test]
fn memory_points_give_the_peak_and_the_coverage() {
    let store = [stored(WORKING_SET, "w0-0", 952..1001, |age| if age == 8 * HOUR { 900.0 } else { 100.0 })];
    let usage = read(target(0, &[]), &store).usage.remove(0);

    let summary = usage.summary("app");
    assert_eq!((summary.memory_peak, summary.covered), (Some(900), Duration::from_hours(48)));
    let chart = usage.history("app", &parse_resources("limits.memory=1Gi")).memory_line.highest;
    assert_eq!(chart[22..], [None, Some(100), Some(900), Some(100), Some(100), Some(100)]);
}

#[test]
fn a_peak_after_the_last_step_counts() {
    let open_step = stored(UsageQuery::OpenStep(PodSeries::Peak(MEMORY)), "w0-0", ALWAYS, |_| 900.0);
    let summary = summary(&[Figure::Levels], &[stored(WORKING_SET, "w0-0", ALWAYS, |_| 100.0), open_step]);
    assert_eq!((summary.memory_peak, summary.memory_steady), (Some(900), Some(100)));
}

#[rstest]
#[case::zero_memory(WORKING_SET, 0.0)]
#[case::negative_memory(WORKING_SET, -1.0)]
#[case::negative_cpu(CPU_RATE, -1.0)]
#[case::a_child_was_killed_before_the_period(UsageQuery::HasChildKills, 1.0)]
fn invalid_or_old_points_leave_usage_unmeasured(#[case] query: UsageQuery, #[case] value: f64) {
    let store = [stored(query, "w0-0", ALWAYS, |_| value)];
    assert_eq!(summary(&[Figure::Levels, Figure::ChildOomKills], &store), UsageSummary::default());
}

#[rstest]
#[case::duplicates(["total", "total"], 100)]
#[case::per_cpu(["cpu00", "cpu01"], 200)]
#[case::both_kinds(["cpu00", "total"], 100)]
fn series_per_cpu_are_summed_and_duplicates_are_not(#[case] cpus: [&str; 2], #[case] want: u64) {
    let store = cpus.map(|cpu| {
        let mut one = stored(CPU_RATE, "w0-0", ALWAYS, |_| 0.1);
        one.series.labels.all.insert("cpu".into(), cpu.into());
        one
    });
    assert_eq!(summary(&[Figure::Levels], &store).cpu_p95, Some(want));
}

#[rstest]
#[case::not_measured(&[], None)]
#[case::none(&[UsageQuery::HasState], Some(0))]
#[case::before_the_period(&[UsageQuery::OomReason], Some(0))]
#[case::seen(&[UsageQuery::OomReason, UsageQuery::Incidents(Incident::OomKill)], Some(1))]
#[case::in_a_gap(&[UsageQuery::OomReason, UsageQuery::BeforeFirstRestart, UsageQuery::RestartedAfterOom], Some(1))]
#[case::of_a_child(&[UsageQuery::HasChildKills, UsageQuery::ChildKills], Some(1))]
fn oom_kills_are_searched_for_only_after_their_guard(#[case] answered: &[UsageQuery], #[case] want: Option<u64>) {
    let store = answered.iter().map(|query| stored(query.clone(), "w0-0", ALWAYS, |_| 1.0)).collect::<Vec<_>>();
    let read = read(target(0, &[Figure::OomKills, Figure::ChildOomKills]), &store);

    assert_eq!(read.usage[0].summary("app").oom_kills, want);
    assert_eq!(read.has_sent(&UsageQuery::Incidents(Incident::OomKill)), answered.contains(&UsageQuery::OomReason));
    assert_eq!(read.has_sent(&UsageQuery::ChildKills), answered.contains(&UsageQuery::HasChildKills));
}

/// Beside a lasting pod, one starts in each of the last hours, and runs for some steps. In the first two it uses 800m
/// and is throttled in 80% of its periods, and then 50m and 5%.
#[rstest]
#[case::no_start(0, 12, 50, 5, None)]
#[case::one_start(1, 12, 50, 5, Some(800))]
#[case::frequent_starts(336, 5, 50, 5, Some(800))]
#[case::short_lived_workers(336, 2, 800, 80, Some(800))]
fn frequent_starts_of_long_lived_containers_are_left_out(
    #[case] starts: i64,
    #[case] steps: usize,
    #[case] cpu: u64,
    #[case] throttled: u64,
    #[case] startup: Option<u64>,
) {
    let lives = (1000 - starts..1000).map(|hour| (hour..hour + 1, steps)).chain([(ALWAYS, usize::MAX)]);
    let mut store = Vec::new();
    for (hours, steps) in lives {
        let pod = format!("w0-{}", hours.start);
        let mut series = vec![
            stored(WORKING_SET, &pod, hours.clone(), |_| 1.0),
            stored(CPU_RATE, &pod, hours.clone(), |age| if age <= 600 { 0.8 } else { 0.05 }),
            counter(THROTTLED_CFS_PERIODS, HOUR, &pod, hours.clone(), 0.5),
            counter(CFS_PERIODS, HOUR, &pod, hours.clone(), 10.0),
        ];
        for step in [STEP, HOUR] {
            let [throttled, active] =
                [THROTTLED_CFS_PERIODS, CFS_PERIODS].map(|metric| UsageQuery::Points(PodSeries::Rate { metric, step }));
            series.push(stored(throttled, &pod, hours.clone(), |age| if age <= 2 * step { 8.0 } else { 0.5 }));
            series.push(stored(active, &pod, hours.clone(), |_| 10.0));
        }
        for mut one in series {
            one.series.samples.truncate(steps);
            store.push(one);
        }
    }

    let summary = summary(&[Figure::Levels, Figure::RecentLevels, Figure::Throttling, Figure::CpuStartup], &store);
    assert_eq!((summary.cpu_p95, summary.cpu_recent), (Some(cpu), Some(50)));
    assert_eq!((summary.throttled_percent, summary.cpu_startup), (Some(throttled), startup));
}

#[test]
fn without_an_id_label_a_reset_is_a_start_and_an_outage_is_none() {
    let mut rates = stored(CPU_RATE, "w0-0", ALWAYS, |age| if age == 300 * HOUR + STEP { 0.8 } else { 0.05 });
    rates.series.samples.drain(4000..4003);
    let mut reset = stored(UsageQuery::Points(PodSeries::CpuResets), "w0-0", 900..901, |_| 1.0);
    reset.series.samples.truncate(2);

    let summary = summary(&[Figure::Levels, Figure::CpuStartup], &[rates, reset]);
    assert_eq!((summary.cpu_startup, summary.cpu_busiest), (Some(800), Some(50)));
}

#[rstest]
#[case::could_raise_a_value(500, 900, None, Some(120))]
#[case::could_not(2000, 900, None, None)]
#[case::rss_for_part_of_the_period(500, 950, None, Some(1000))]
#[case::kernel_memory(500, 900, Some(CACHE), Some(700))]
#[case::shared_memory(500, 900, Some(ACTIVE_FILE), Some(700))]
fn page_cache_is_subtracted_where_it_matters(
    #[case] threshold: u64,
    #[case] rss_since: i64,
    #[case] files: Option<&'static str>,
    #[case] want: Option<u64>,
) {
    let mut target = target(0, &[Figure::Levels]);
    target.cache_thresholds.insert("app".to_owned(), MemoryThreshold { steady: u64::MAX, peak: threshold });
    let mut store = vec![
        stored(WORKING_SET, "w0-0", 900..1000, |_| 1000.0),
        stored(UsageQuery::Points(PodSeries::Peak(RSS)), "w0-0", rss_since..1000, |_| 120.0),
    ];
    store.extend(files.map(|metric| stored(UsageQuery::Points(PodSeries::Peak(metric)), "w0-0", 900..1000, |_| 300.0)));

    let summary = read(target, &store).usage[0].summary("app");
    assert_eq!((summary.uncached_peak, summary.uncached_steady), (want, want));
    assert_eq!(summary.knows_shared_memory, files == Some(ACTIVE_FILE));
}

/// The old pod's last point and the new pod's first one share a step.
#[test]
fn a_release_adds_no_pod_and_no_memory() {
    let mut new = stored(WORKING_SET, "w0-1", 899..1001, |_| 100.0);
    new.series.samples.drain(..11);
    let store = [stored(WORKING_SET, "w0-0", 600..900, |_| 100.0), new];
    let figures = [Figure::Levels, Figure::MemoryTotalPeak, Figure::Timeline(Signal::Pods)];
    let usage = read(target(0, &figures), &store).usage.remove(0);

    assert_eq!(usage.summary("app").memory_total_peak, Some(100));
    assert_eq!(usage.timelines("app").hourly(Signal::Pods).values().max(), Some(&WHOLE));
}

#[test]
fn a_pod_within_one_step_counts_in_the_total() {
    let mut brief = stored(WORKING_SET, "w0-1", 900..901, |_| 900.0);
    brief.series.samples.truncate(1);
    let store = [stored(WORKING_SET, "w0-0", ALWAYS, |_| 100.0), brief];
    assert_eq!(summary(&[Figure::Levels, Figure::MemoryTotalPeak], &store).memory_total_peak, Some(1000));
}

#[test]
fn restarts_between_the_parts_of_a_period_count() {
    let store = [UsageQuery::LowestRestartCount, UsageQuery::HighestRestartCount]
        .map(|query| [stored(query.clone(), "w0-0", 700..701, |_| 2.0), stored(query, "w0-0", 990..991, |_| 5.0)]);
    let usage = read(target(0, &[Figure::Restarts]), store.as_flattened()).usage.remove(0);
    assert_eq!(usage.history("app", &parse_resources("limits.memory=1Gi")).restarts, Some(3));
}

/// The server's rate is 50%.
#[rstest]
#[case::quiet(0.02, 2)]
#[case::near_the_margin(0.09, 50)]
fn pressure_is_read_exactly_where_it_may_count(#[case] by_counter: f64, #[case] percent: u64) {
    let rates = stored(UsageQuery::Points(PodSeries::Rate { metric: CPU_WAITING, step: 900 }), "w0-0", ALWAYS, |_| 0.5);
    let store = [counter(CPU_WAITING, 900, "w0-0", ALWAYS, by_counter), rates];
    let usage = read(target(0, &[Signal::Pods, Signal::CpuPressure].map(Figure::Timeline)), &store).usage.remove(0);
    assert_eq!(usage.timelines("app").hourly(Signal::CpuPressure).values().max(), Some(&(percent * WHOLE / 100)));
}

fn running_pod(name: &str, minutes: u64) -> RunningPod {
    RunningPod { started: Some(NOW - Duration::from_mins(minutes)), name: name.into(), node: Some("node-7".to_owned()) }
}

#[rstest::rstest]
#[case::for_days(10_000, 1)]
#[case::too_new(5, 0)]
fn a_running_pod_without_data_is_named(#[case] minutes: u64, #[case] unmeasured: usize) {
    let running = vec![running_pod("w0-0", 10_000), running_pod("w0-1", minutes)];
    let target = UsageTarget { running, ..target(0, &[]) };
    let usage = read(target, &[stored(WORKING_SET, "w0-0", ALWAYS, |_| 1e9)]).usage.remove(0);
    assert_eq!(usage.unmeasured_pods, unmeasured);
    assert_eq!(usage.warning.is_some_and(|warning| warning.contains("w0-1 on node node-7")), unmeasured > 0);
}

fn with_running_pod(minutes: u64, stored_pod: &str) -> WorkloadUsage {
    let running = vec![running_pod("w0-0", minutes)];
    read(UsageTarget { running, ..target(0, &[]) }, &[stored(WORKING_SET, stored_pod, ALWAYS, |_| 1e9)]).usage.remove(0)
}

#[rstest]
#[case::found(20, "w0-0", false, false)]
#[case::new_pods(5, "w0-1", true, false)]
#[case::another_cluster(20, "w0-1", false, true)]
fn the_history_must_have_a_running_pod(
    #[case] minutes: u64,
    #[case] stored_pod: &str,
    #[case] warns: bool,
    #[case] refuses: bool,
) {
    let history = with_running_pod(minutes, stored_pod).history("app", &parse_resources("limits.memory=1Gi"));
    assert_eq!((history.warning.is_some(), history.risk() == UsageRisk::Unknown), (warns, refuses));
}

#[test]
fn another_clusters_history_shows_no_risks() {
    let usage = with_running_pod(60, "w0-1");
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
