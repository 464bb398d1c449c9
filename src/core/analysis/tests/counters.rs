//! Sample states from raw counters, including misleading query results.

use rstest::rstest;

use super::*;

const NAME: &str = "web-0";

#[test]
fn row_5_and_the_plain_case() {
    let measured = state_of(&answer([counted(NAME, 300.0, 1000.0)]), |_| {});
    let State::Measured(measured) = measured else { panic!("{measured:?}") };
    assert_eq!((measured.value, measured.part, measured.whole), (Decimal::percent(30), 300, 1000));
    assert_eq!((measured.limit, measured.samples), (Some(100), 20));
    // Three active periods are too few for a ratio.
    assert_eq!(state_of(&answer([counted(NAME, 0.0, 3.0)]), |_| {}), State::Idle);
    assert_eq!(state_of(&answer([counted(NAME, 1.0, 3.0)]), |_| {}), State::TooFewPeriods { periods: 3 });
    assert_eq!(state_of(&answer([counted(NAME, 0.0, 99.0)]), |_| {}), State::Idle);
}

#[test]
fn row_1_2_and_59_without_a_limit_the_question_makes_no_sense() {
    let none = |pod: &mut ExpectedPod| pod.containers.get_mut("app").unwrap().cpu_limit = CpuLimit::None;
    assert_eq!(state_of(&Answer::default(), none), State::NotApplicable);
    // A pod-level limit also throttles, and has series.
    let of_pod = |pod: &mut ExpectedPod| pod.containers.get_mut("app").unwrap().cpu_limit = CpuLimit::OfThePod;
    assert!(matches!(state_of(&answer([counted(NAME, 0.0, 1000.0)]), of_pod), State::Measured(_)));
}

#[test]
fn row_6_7_8_and_9_what_is_not_there() {
    assert_eq!(state_of(&Answer::default(), |_| {}), State::NoSeries);
    assert_eq!(state_of(&answer([counted("web-1", 0.0, 1000.0)]), |_| {}), State::NoSeries);
    assert_eq!(state_of(&answer([vec![rising(PERIODS, NAME, 1000.0)]]), |_| {}), State::NoNumerator);
    assert_eq!(state_of(&answer([vec![rising(THROTTLED, NAME, 1000.0)]]), |_| {}), State::NoSeries);
}

#[test]
fn row_20_and_21_a_pod_that_is_gone_is_gone_whatever_lingers() {
    let lingering = answer([counted(NAME, 900.0, 1000.0)]);
    assert_eq!(state_of(&lingering, |pod| pod.gone = true), State::Gone);
    // The cgroup path shows that this is another pod of the same name.
    let mut other = counted(NAME, 900.0, 1000.0);
    for series in &mut other {
        series.labels.id = "/kubepods/burstable/pod0b1d2c3e-1111-2222-3333-444455556666/aa".into();
    }
    let mine = |pod: &mut ExpectedPod| pod.uid = PodUid::new("0b1d2c3e-1111-2222-3333-444455556667");
    assert_eq!(state_of(&answer([other]), mine), State::NoSeries);
}

#[test]
fn row_17_and_restarts_of_every_kind() {
    let clean = || answer([counted(NAME, 0.0, 1000.0)]);
    // From pod status: the container started during or shortly before the window.
    let started =
        |second| move |pod: &mut ExpectedPod| pod.containers.get_mut("app").unwrap().started = Some(at(second));
    assert!(matches!(state_of(&clean(), started(END - 330)), State::Measured(_)));
    assert_eq!(state_of(&clean(), started(END - 329)), State::Restarted);
    let stopped = |pod: &mut ExpectedPod| pod.containers.get_mut("app").unwrap().running = false;
    assert_eq!(state_of(&clean(), stopped), State::Restarted);
    // From the counters: a reset, or two container instances.
    let points = || (END - 285..=END).step_by(15).map(|second| (second, float((second - END + 285) % 150)));
    let reset = answer([vec![scraped(PERIODS, NAME, points()), scraped(THROTTLED, NAME, points())]]);
    assert_eq!(state_of(&reset, |_| {}), State::Restarted);
    let mut twice = answer([counted(NAME, 0.0, 500.0), counted(NAME, 0.0, 500.0)]);
    for (i, series) in twice.series.iter_mut().enumerate() {
        series.labels.id = format!("/container-{}", i / 2).into();
    }
    assert_eq!(state_of(&twice, |_| {}), State::Restarted);
}

#[test]
fn row_24_and_25_copies_are_counted_once_and_by_the_same_scraper() {
    let mut copies = answer([counted(NAME, 300.0, 1000.0), counted(NAME, 299.0, 998.0)]);
    for (i, series) in copies.series.iter_mut().enumerate() {
        series.labels.id = "/aa".into();
        series.labels.source = (i / 2) as u64;
    }
    let State::Measured(measured) = state_of(&copies, |_| {}) else { panic!("not measured") };
    assert_eq!((measured.part, measured.whole), (300, 1000));
}

#[test]
fn row_50_the_same_pod_in_two_clusters_is_ambiguous() {
    let mut both = answer([counted(NAME, 300.0, 1000.0), counted(NAME, 0.0, 1000.0)]);
    for (i, series) in both.series.iter_mut().enumerate() {
        series.labels.cluster = ["prod-1", "prod-2"][i / 2].into();
    }
    assert_eq!(state_of(&both, |_| {}), State::Ambiguous { series: 2 });
}

#[rstest]
#[case::row_33_an_old_last_point(END - 345, END - 61, State::Stale { seconds: 75 })]
#[case::row_36_a_gap_at_the_beginning(END - 240, END, State::TooFewSamples { samples: 17 })]
fn gaps(#[case] from: i64, #[case] to: i64, #[case] want: State) {
    let points = || (from..=to).step_by(15).map(|second| (second, float(second - from) * 10.0));
    let gap = answer([vec![scraped(PERIODS, NAME, points()), scraped(THROTTLED, NAME, points())]]);
    assert_eq!(state_of(&gap, |_| {}), want);
}

#[test]
fn times_of_the_kubelet_give_few_points_and_are_enough() {
    // With honor_timestamps: one point per kubelet refresh, 20 s apart, the newest 25 s old.
    let points = |most: f64| move |i: i64| (END - 25 - i * 20, most - float(i) * most / 13.0);
    let series = |metric: &str, most: f64| scraped(metric, NAME, (0..14).rev().map(points(most)));
    let honoured = answer([vec![series(PERIODS, 1000.0), series(THROTTLED, 500.0)]]);
    let State::Measured(measured) = state_of(&honoured, |_| {}) else { panic!("not measured") };
    assert_eq!(measured.samples, 14);
}

#[test]
fn row_34_counters_that_stand_still_are_not_idle_when_the_cpu_is_in_use() {
    let still = |metric: &str| scraped(metric, NAME, (END - 285..=END).step_by(15).map(|second| (second, 5.0)));
    let usage = |millicores: f64| rising("container_cpu_usage_seconds_total", NAME, (millicores * 0.285).round());
    let idle = answer([vec![still(PERIODS), still(THROTTLED), usage(1.0)]]);
    assert_eq!(state_of(&idle, |_| {}), State::Idle);
    let frozen = answer([vec![still(PERIODS), still(THROTTLED), usage(60.0)]]);
    assert!(matches!(state_of(&frozen, |_| {}), State::Stale { .. }));
    // A single refresh leaves most of the window unknown.
    let once = |metric: &str, most| {
        scraped(
            metric,
            NAME,
            (END - 285..=END).step_by(15).map(move |second| (second, if second < END - 30 { 0.0 } else { most })),
        )
    };
    let jumped = answer([vec![once(PERIODS, 1000.0), once(THROTTLED, 10.0)]]);
    assert!(matches!(state_of(&jumped, |_| {}), State::Stale { .. }));
}

#[test]
fn row_56_more_throttled_than_periods_is_one() {
    let State::Measured(measured) = state_of(&answer([counted(NAME, 1020.0, 1000.0)]), |_| {}) else {
        panic!("no value")
    };
    assert_eq!((measured.value, measured.part, measured.whole), (Decimal::ONE, 1020, 1000));
}

#[test]
fn row_27_and_51_only_expected_pods_and_targeted_containers_are_read() {
    let mut sidecar = counted(NAME, 900.0, 1000.0);
    for series in &mut sidecar {
        series.labels.container = "proxy".into();
    }
    let got = state_of(&answer([sidecar, counted(NAME, 0.0, 1000.0), counted("web-api-0", 900.0, 1000.0)]), |_| {});
    assert_eq!(got.measured().unwrap().value, Decimal::ZERO);
}

#[test]
fn usage_is_in_millicores() {
    // 28.5 s of CPU in 285 s: 100 millicores.
    let mut series = counted(NAME, 0.0, 1000.0);
    let points = (END - 285..=END).step_by(15).map(|second| (second, float(second - END + 285) * 0.1));
    let trace = Trace::of(points.map(|(second, value)| Point { at: at(second), value })).unwrap();
    let metric = "container_cpu_usage_seconds_total";
    let labels = Labels { metric: metric.into(), pod: NAME.into(), container: "app".into(), ..Labels::default() };
    series.push(Series { labels, trace });
    assert_eq!(state_of(&answer([series]), |_| {}).measured().unwrap().usage, Some(100));
}
