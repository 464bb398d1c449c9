//! Severe harm, which fails a step without a control group or a second window.

use rstest::rstest;

use super::*;
use crate::core::analysis::state::AnalysisState;
use crate::core::analysis::state::evaluator_state::EvaluatorResult;

/// Measures a single replica that is throttled in this many of 1000 periods.
fn measure_alone(pod: ExpectedPod, baseline: Vec<Series>, throttled: f64) -> Measurement {
    let current = query_result([cfs_counters("web-0", throttled, 1000.0)]);
    measure(&policy(&["cpu-throttling"]), &expected(vec![pod]), &current, Some(&query_result([baseline])))
}

#[rstest]
#[case::from_none(cfs_counters("web-0", 0.0, 1000.0), 950.0, true)]
#[case::from_idle(cfs_counters("web-0", 0.0, 10.0), 950.0, true)]
#[case::moderate(cfs_counters("web-0", 0.0, 1000.0), 450.0, false)]
#[case::already_throttled(cfs_counters("web-0", 500.0, 1000.0), 950.0, false)]
#[case::just_below_saturation(cfs_counters("web-0", 600.0, 1000.0), 1000.0, true)]
#[case::from_half_to_always(cfs_counters("web-0", 450.0, 1000.0), 1000.0, true)]
#[case::no_baseline(Vec::new(), 950.0, true)]
#[case::moderate_without_a_baseline(Vec::new(), 800.0, false)]
fn a_single_replica_fails_only_for_a_severe_change(
    #[case] baseline: Vec<Series>,
    #[case] throttled: f64,
    #[case] fails: bool,
) {
    let measurement = measure_alone(pod("web-0", AnalysisGroup::Canary), baseline, throttled);
    assert_eq!(measurement.severe, fails);
    assert_eq!(matches!(measurement.verdict(), Some(Verdict::Inconclusive { .. })), !fails, "{measurement:?}");
    let (policy, mut state) = (policy(&["cpu-throttling"]), AnalysisState::new(at(0)));
    state.apply_round(&policy, &evaluators(&policy), vec![measurement]);
    assert_eq!(state.evaluators["cpu-throttling"].result, fails.then_some(EvaluatorResult::Failed));
}

#[test]
fn a_first_cpu_limit_is_compared_with_no_throttling() {
    let mut pod = pod("web-0", AnalysisGroup::Canary);
    pod.containers.get_mut("app").unwrap().is_cpu_limit_new = true;
    assert!(measure_alone(pod, Vec::new(), 950.0).severe);
}

#[test]
fn a_rise_in_both_groups_is_not_severe() {
    let both = |throttled| {
        query_result([cfs_counters("canary", throttled, 1000.0), cfs_counters("control", throttled / 2.0, 1000.0)])
    };
    assert!(!measure(&policy(&["cpu-throttling"]), &pair(), &both(950.0), Some(&both(0.0))).severe);
}
