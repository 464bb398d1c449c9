//! Preflight checks of Prometheus.

use rstest::rstest;

use super::*;
use crate::core::analysis::preflight::{MetricsPreflight, check_lookback, preflight};

fn check_two_pods(result: &QueryResult, skew_seconds: u64) -> Result<MetricsPreflight, String> {
    let expected = expected(vec![pod("web-0", AnalysisGroup::Canary), pod("web-1", AnalysisGroup::Canary)]);
    preflight(
        &policy(&["cpu-throttling"]),
        &*throttling(),
        &expected,
        result,
        (at(END), Duration::from_secs(skew_seconds)),
    )
    .map_err(|reason| reason.to_string())
}

#[test]
fn the_interval_is_measured() {
    let report =
        check_two_pods(&query_result([cfs_counters("web-0", 0.0, 100.0), cfs_counters("web-1", 0.0, 100.0)]), 1)
            .unwrap();
    assert_eq!((report.server.interval, report.server.skew), (Duration::from_secs(15), Duration::from_secs(1)));
    assert_eq!(report.warnings, Vec::<String>::new());
}

#[rstest]
#[case::a_refresh(20, 0)]
#[case::a_refresh_and_a_scrape(35, 15)]
#[case::a_remote_store(70, 70)]
fn the_ingestion_delay_is_measured(#[case] age: i64, #[case] want: u64) {
    let pods = expected(vec![pod("web-0", AnalysisGroup::Control)]);
    let (result, times) = (query_result([cfs_counters("web-0", 0.0, 100.0)]), (at(END + age), Duration::ZERO));
    let report = preflight(&policy(&["cpu-throttling"]), &*throttling(), &pods, &result, times).unwrap();
    assert_eq!(report.server.delay, Duration::from_secs(want));
}

#[test]
fn a_server_without_series_for_the_pods_is_refused() {
    let error = check_two_pods(&query_result([cfs_counters("api-0", 0.0, 100.0)]), 0).unwrap_err();
    assert!(
        error.starts_with("Prometheus has no container_cpu_cfs_periods_total series for any of the 2 pods"),
        "{error}"
    );
    let error = check_two_pods(&query_result([vec![rising(PERIODS, "web-0", 100.0)]]), 0).unwrap_err();
    assert!(error.contains(THROTTLED), "{error}");
    // Series for only some of the pods give a warning.
    let partial = check_two_pods(&query_result([cfs_counters("web-0", 0.0, 100.0)]), 0).unwrap();
    assert!(partial.warnings[0].contains("1 of 2 pods"), "{:?}", partial.warnings);
}

#[test]
fn pods_without_a_limit_need_no_counters() {
    let without_limit = |name: &str| {
        let mut pod = pod(name, AnalysisGroup::Canary);
        pod.containers.get_mut("app").unwrap().cpu_limit = CpuLimit::None;
        pod
    };
    let check = |pods: Vec<ExpectedPod>, series: Vec<Series>| {
        preflight(
            &policy(&["cpu-throttling"]),
            &*throttling(),
            &expected(pods),
            &query_result([series]),
            (at(END), Duration::ZERO),
        )
    };
    let usage_series = || rising("container_cpu_usage_seconds_total", "web-0", 10.0);
    let report = check(vec![without_limit("web-0"), without_limit("web-1")], vec![usage_series()]).unwrap();
    assert_eq!(report.server.interval, Duration::from_secs(15));
    assert_eq!(
        report.availability_warning("cpu-throttling").unwrap(),
        "cpu-throttling applies to none of the current pods"
    );
    // Pods without a limit are not reported as missing.
    let report =
        check(vec![without_limit("web-0"), pod("web-1", AnalysisGroup::Canary)], cfs_counters("web-1", 0.0, 100.0))
            .unwrap();
    assert_eq!((report.server.interval, report.warnings), (Duration::from_secs(15), Vec::new()));
}

#[test]
fn large_clock_skew_is_refused() {
    assert!(check_two_pods(&QueryResult::default(), 31).unwrap_err().contains("31s apart"));
}

#[rstest]
#[case::collection_lag(
    60,
    20,
    30,
    Some(
        "a lookback of 1m is too short: the counters lag up to 30s behind (--collection-lag), and the lookback must be four times as long; use --lookback 2m or more"
    )
)]
#[case::scrape_interval(
    200,
    60,
    30,
    Some(
        "a lookback of 3m20s is too short: Prometheus scrapes these pods every 1m, and the lookback must be four times as long; use --lookback 4m or more"
    )
)]
#[case::exactly_enough(120, 30, 30, None)]
#[case::one_second_short(119, 30, 30, Some("use --lookback 2m or more"))]
#[case::short_interval_and_lag(30, 1, 3, None)]
fn the_lookback_must_span_four_scrapes_and_refreshes(
    #[case] lookback: u64,
    #[case] interval: u64,
    #[case] lag: u64,
    #[case] want: Option<&str>,
) {
    let policy = AnalysisPolicy {
        lookback: Duration::from_secs(lookback),
        collection_lag: Duration::from_secs(lag),
        ..AnalysisPolicy::default()
    };
    let got = check_lookback(&policy, Duration::from_secs(interval) + Duration::from_millis(26));
    match want {
        None => assert_eq!(got, Ok(())),
        Some(text) => assert!(got.as_ref().is_err_and(|message| message.ends_with(text)), "{got:?}"),
    }
}
