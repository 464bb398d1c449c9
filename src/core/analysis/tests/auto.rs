//! What `--analyze auto` selects, and the margin of its low throttling threshold.

use rstest::rstest;

use super::*;
use crate::core::analysis::auto::{Availability, Selection, candidates, select};
use crate::core::analysis::caveat::GapReason;
use crate::core::analysis::verdict::Verdict;
use crate::core::model::resources::ResourceKey::{self, LimitsCpu, LimitsMemory, RequestsCpu};

/// What the `--analyze` value selects if the run lowers `lowered` and the `missing` evaluators have no series.
fn selection(analyze: &str, lowered: &[ResourceKey], missing: &[&str]) -> Result<Selection, String> {
    let policy = policy(&analyze.split(',').collect::<Vec<_>>());
    let results = candidates(&policy, &lowered.iter().copied().collect()).into_iter().map(|candidate| {
        let is_missing = missing.contains(&&*candidate.spec.name);
        let reason = GapReason::Other("no series".into());
        (candidate, if is_missing { Availability::Unavailable(reason) } else { Availability::Available })
    });
    let selection = select(&policy, results.collect());
    selection.refusal().map_or(Ok(selection), Err)
}

const HTTP_EVALUATORS: &[&str] = &["latency", "errors"];

#[rstest]
#[case("auto", &[LimitsCpu], &[], "cpu-throttling:0.04 memory-headroom:1 latency errors restarts")]
#[case("auto", &[LimitsMemory], HTTP_EVALUATORS, "memory-headroom memory-pressure restarts")]
#[case("auto", &[LimitsMemory], &["memory-pressure", "latency", "errors"], "memory-headroom restarts")]
#[case("auto", &[RequestsCpu], HTTP_EVALUATORS, "cpu-pressure cpu-starvation memory-headroom:1 restarts")]
#[case("auto", &[RequestsCpu], &["cpu-pressure", "memory-headroom", "latency", "errors"], "cpu-starvation restarts")]
#[case("auto", &[LimitsCpu], &["cpu-throttling", "memory-headroom"], "latency errors restarts")]
#[case("auto,latency:1s,restarts:2", &[], &[], "latency:1000ms restarts:2 memory-headroom:1 errors")]
fn evaluators_follow_the_change_and_the_series(
    #[case] analyze: &str,
    #[case] lowered: &[ResourceKey],
    #[case] missing: &[&str],
    #[case] expected: &str,
) {
    let selected = selection(analyze, lowered, missing).unwrap().evaluators;
    assert_eq!(selected.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "), expected);
}

#[test]
fn unavailable_checks_are_reported() {
    assert_eq!(
        selection("auto", &[LimitsMemory], HTTP_EVALUATORS)
            .unwrap()
            .not_checked
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>(),
        ["cannot check latency or errors: no series"]
    );
}

#[rstest]
#[case::no_metrics(&[], &["memory-headroom", "latency", "errors"])]
#[case::no_metrics_for_the_lowered_limit(&[LimitsCpu], &["cpu-throttling", "latency"])]
fn a_change_without_usable_metrics_is_refused(#[case] lowered: &[ResourceKey], #[case] missing: &[&str]) {
    let error = selection("auto", lowered, missing).unwrap_err();
    assert!(error.starts_with("--analyze auto found no usable metrics for this change; cannot check "), "{error}");
    assert!(error.ends_with("use --analyze restarts"), "{error}");
}

#[rstest]
#[case::new_throttling(80.0, 5.0, true)]
#[case::occasional(30.0, 0.0, false)]
#[case::noise_of_a_throttled_workload(130.0, 70.0, false)]
#[case::noise_of_a_heavily_throttled_workload(440.0, 300.0, false)]
fn the_margin_of_a_low_throttling_threshold_grows_with_the_control_group(
    #[case] canary_throttled: f64,
    #[case] control_throttled: f64,
    #[case] fails: bool,
) {
    let current = query_result([
        cfs_counters("canary", canary_throttled, 1000.0),
        cfs_counters("control", control_throttled, 1000.0),
    ]);
    let measurement = measure(&policy(&["cpu-throttling:0.04"]), &pair(), &current, None);
    assert_eq!(measurement.verdict(), Some(if fails { &Verdict::Fail } else { &Verdict::Pass }));
}
