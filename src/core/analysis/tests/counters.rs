//! Sample states from raw counters, including misleading query results.

use rstest::rstest;

use super::*;

const POD: &str = "web-0";

#[test]
fn a_ratio_requires_enough_active_periods() {
    let measured = state_of(&query_result([cfs_counters(POD, 300.0, 1000.0)]), |_| {});
    let SampleState::Measured(measured) = measured else { panic!("{measured:?}") };
    assert_eq!((measured.value, measured.part, measured.whole), (Decimal::percent(30), 300, 1000));
    assert_eq!((measured.limit, measured.samples), (Some(100), 20));
    // A ratio requires 100 active periods. With fewer, a container that was never throttled is idle.
    assert_eq!(state_of(&query_result([cfs_counters(POD, 0.0, 3.0)]), |_| {}), SampleState::Idle);
    let throttled_once = query_result([cfs_counters(POD, 1.0, 3.0)]);
    assert_eq!(state_of(&throttled_once, |_| {}), SampleState::TooFewPeriods { periods: 3 });
    assert_eq!(state_of(&query_result([cfs_counters(POD, 0.0, 99.0)]), |_| {}), SampleState::Idle);
}

#[test]
fn throttling_applies_only_with_a_cpu_limit() {
    let no_limit = |pod: &mut ExpectedPod| pod.containers.get_mut("app").unwrap().cpu_limit = CpuLimit::None;
    assert_eq!(state_of(&QueryResult::default(), no_limit), SampleState::NotApplicable);
    // A pod-level limit also throttles, and has series.
    let pod_level_limit = |pod: &mut ExpectedPod| pod.containers.get_mut("app").unwrap().cpu_limit = CpuLimit::PodLevel;
    assert!(matches!(
        state_of(&query_result([cfs_counters(POD, 0.0, 1000.0)]), pod_level_limit),
        SampleState::Measured(_)
    ));
}

#[test]
fn missing_series_are_reported() {
    assert_eq!(state_of(&QueryResult::default(), |_| {}), SampleState::NoSeries);
    assert_eq!(state_of(&query_result([cfs_counters("web-1", 0.0, 1000.0)]), |_| {}), SampleState::NoSeries);
    assert_eq!(state_of(&query_result([vec![rising(PERIODS, POD, 1000.0)]]), |_| {}), SampleState::NoNumerator);
    assert_eq!(state_of(&query_result([vec![rising(THROTTLED, POD, 1000.0)]]), |_| {}), SampleState::NoSeries);
}

#[test]
fn series_of_deleted_pods_are_ignored() {
    let lingering = query_result([cfs_counters(POD, 900.0, 1000.0)]);
    assert_eq!(state_of(&lingering, |pod| pod.gone = true), SampleState::Gone);
    // The cgroup path shows that this is another pod of the same name.
    let mut other = cfs_counters(POD, 900.0, 1000.0);
    for series in &mut other {
        series.labels.id = "/kubepods/burstable/pod0b1d2c3e-1111-2222-3333-444455556666/aa".into();
    }
    let with_new_uid = |pod: &mut ExpectedPod| pod.uid = PodUid::new("0b1d2c3e-1111-2222-3333-444455556667");
    assert_eq!(state_of(&query_result([other]), with_new_uid), SampleState::NoSeries);
}

#[test]
fn restarts_are_detected_from_status_and_counters() {
    let clean = || query_result([cfs_counters(POD, 0.0, 1000.0)]);
    // From pod status: the container must have started 330 s (lookback plus collection lag) before the end.
    let started =
        |second| move |pod: &mut ExpectedPod| pod.containers.get_mut("app").unwrap().started = Some(at(second));
    assert!(matches!(state_of(&clean(), started(END - 330)), SampleState::Measured(_)));
    assert_eq!(state_of(&clean(), started(END - 329)), SampleState::Restarted);
    let stopped = |pod: &mut ExpectedPod| pod.containers.get_mut("app").unwrap().running = false;
    assert_eq!(state_of(&clean(), stopped), SampleState::Restarted);
    // From the counters: a reset, or two container instances.
    let points = || (FIRST_SCRAPE..=END).step_by(15).map(|second| (second, float((second - FIRST_SCRAPE) % 150)));
    let reset = query_result([vec![scraped(PERIODS, POD, points()), scraped(THROTTLED, POD, points())]]);
    assert_eq!(state_of(&reset, |_| {}), SampleState::Restarted);
    let mut two_instances = query_result([cfs_counters(POD, 0.0, 500.0), cfs_counters(POD, 0.0, 500.0)]);
    for (i, series) in two_instances.series.iter_mut().enumerate() {
        series.labels.id = format!("/container-{}", i / 2).into();
    }
    assert_eq!(state_of(&two_instances, |_| {}), SampleState::Restarted);
}

#[test]
fn duplicate_series_count_once_and_pair_by_scraper() {
    let mut copies = query_result([cfs_counters(POD, 300.0, 1000.0), cfs_counters(POD, 299.0, 998.0)]);
    for (i, series) in copies.series.iter_mut().enumerate() {
        series.labels.id = "/aa".into();
        series.labels.fingerprint = (i / 2) as u64;
    }
    let SampleState::Measured(measured) = state_of(&copies, |_| {}) else { panic!("not measured") };
    assert_eq!((measured.part, measured.whole), (300, 1000));
}

#[test]
fn the_same_pod_in_two_clusters_is_ambiguous() {
    let mut both = query_result([cfs_counters(POD, 300.0, 1000.0), cfs_counters(POD, 0.0, 1000.0)]);
    for (i, series) in both.series.iter_mut().enumerate() {
        series.labels.cluster = ["prod-1", "prod-2"][i / 2].into();
    }
    assert_eq!(state_of(&both, |_| {}), SampleState::Ambiguous { series: 2 });
}

#[rstest]
#[case::old_last_point(END - 345, END - 61, SampleState::Stale { seconds: 75 })]
#[case::gap_at_the_start(END - 225, END, SampleState::TooFewSamples { samples: 16 })]
fn gaps_in_the_window_invalidate_the_sample(#[case] from: i64, #[case] to: i64, #[case] want: SampleState) {
    let points = || (from..=to).step_by(15).map(|second| (second, float(second - from) * 10.0));
    let gap = query_result([vec![scraped(PERIODS, POD, points()), scraped(THROTTLED, POD, points())]]);
    assert_eq!(state_of(&gap, |_| {}), want);
}

#[test]
fn sparse_kubelet_timestamps_are_enough() {
    // With honor_timestamps, each end of the window can lack a scrape interval and a refresh: 35 s.
    let points = |increase: f64| move |i: i64| (END - 33 - i * 18, increase - float(i) * increase / 13.0);
    let series = |metric: &str, increase: f64| scraped(metric, POD, (0..14).rev().map(points(increase)));
    let sparse = query_result([vec![series(PERIODS, 1000.0), series(THROTTLED, 500.0)]]);
    let SampleState::Measured(measured) = state_of(&sparse, |_| {}) else { panic!("not measured") };
    assert_eq!(measured.samples, 14);
}

#[test]
fn frozen_counters_with_cpu_usage_are_stale() {
    let constant = |metric: &str| scraped(metric, POD, (FIRST_SCRAPE..=END).step_by(15).map(|second| (second, 5.0)));
    // One millicore over the 285 s of scrapes is 0.285 CPU seconds.
    let usage = |millicores: f64| rising("container_cpu_usage_seconds_total", POD, (millicores * 0.285).round());
    let idle = query_result([vec![constant(PERIODS), constant(THROTTLED), usage(1.0)]]);
    assert_eq!(state_of(&idle, |_| {}), SampleState::Idle);
    let frozen = query_result([vec![constant(PERIODS), constant(THROTTLED), usage(60.0)]]);
    assert!(matches!(state_of(&frozen, |_| {}), SampleState::Stale { .. }));
    // A single refresh leaves most of the window unknown.
    let single_refresh = |metric: &str, increase: f64| {
        let value_at = |second: i64| if second < END - 30 { 0.0 } else { increase };
        scraped(metric, POD, (FIRST_SCRAPE..=END).step_by(15).map(|second| (second, value_at(second))))
    };
    let jumped = query_result([vec![single_refresh(PERIODS, 1000.0), single_refresh(THROTTLED, 10.0)]]);
    assert!(matches!(state_of(&jumped, |_| {}), SampleState::Stale { .. }));
}

#[test]
fn the_ratio_is_capped_at_one() {
    let SampleState::Measured(measured) = state_of(&query_result([cfs_counters(POD, 1020.0, 1000.0)]), |_| {}) else {
        panic!("no value")
    };
    assert_eq!((measured.value, measured.part, measured.whole), (Decimal::ONE, 1020, 1000));
}

#[test]
fn only_expected_pods_and_targeted_containers_are_read() {
    let mut sidecar = cfs_counters(POD, 900.0, 1000.0);
    for series in &mut sidecar {
        series.labels.container = "proxy".into();
    }
    let got = state_of(
        &query_result([sidecar, cfs_counters(POD, 0.0, 1000.0), cfs_counters("web-api-0", 900.0, 1000.0)]),
        |_| {},
    );
    assert_eq!(got.measured().unwrap().value, Decimal::ZERO);
}

#[test]
fn usage_is_in_millicores() {
    // 28.5 s of CPU in 285 s: 100 millicores.
    let mut series = cfs_counters(POD, 0.0, 1000.0);
    let points = (FIRST_SCRAPE..=END).step_by(15).map(|second| (second, float(second - FIRST_SCRAPE) * 0.1));
    let summary = SeriesSummary::of(points.map(|(second, value)| Point { at: at(second), value })).unwrap();
    let metric = "container_cpu_usage_seconds_total";
    let labels = Labels { metric: metric.into(), pod: POD.into(), container: "app".into(), ..Labels::default() };
    series.push(Series { labels, summary });
    assert_eq!(state_of(&query_result([series]), |_| {}).measured().unwrap().usage, Some(100));
}
