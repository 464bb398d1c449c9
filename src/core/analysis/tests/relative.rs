//! Comparison with the control group and the baseline.
//!
//! Samples are `value(throttled percent)` or `used(throttled percent, usage, limit)`, with CPU in millicores.

use super::*;
use crate::core::analysis::policy::{Aggregation, ControlMode};
use crate::core::analysis::verdict::InconclusiveReason;

const ANY: AggregationRule = AggregationRule { aggregation: Aggregation::AnyPod, percent: 0 };
const AVERAGE: AggregationRule = AggregationRule { aggregation: Aggregation::Average, percent: 0 };

/// The `cpu-throttling` verdict. `current` and `baseline` are each `[canary states, control states]`.
fn judge(rule: AggregationRule, current: [&[SampleState]; 2], baseline: Option<[&[SampleState]; 2]>) -> Verdict {
    let samples = |[canaries, controls]: [&[SampleState]; 2]| [canary(canaries), control(controls)].concat();
    let (current, baseline) = (samples(current), baseline.map_or_default(samples));
    verdict(rule, &rules(), ComparisonSamples { current: &current, baseline: &baseline })
}

fn why(verdict: Verdict) -> InconclusiveReason {
    match verdict {
        Verdict::Inconclusive { why } => why,
        Verdict::Pass | Verdict::Fail | Verdict::Skipped => panic!("{verdict:?}"),
    }
}

#[test]
fn a_pod_fails_only_above_both_the_threshold_and_the_control_group() {
    assert_eq!(judge(ANY, [&[value(60)], &[value(20), value(22)]], None), Verdict::Fail);
    // 0.35 is above the threshold of 0.25, but only 0.14 above the control group.
    assert_eq!(judge(ANY, [&[value(35)], &[value(20), value(22)]], None), Verdict::Pass);
    // 0.20 is far above the control group, but below the threshold.
    assert_eq!(judge(ANY, [&[value(20)], &[value(0), value(0)]], None), Verdict::Pass);
    // The mean is compared in the same way. `judge` keeps the margin at 0.15 for every aggregation.
    assert_eq!(judge(AVERAGE, [&[value(60), value(50)], &[value(20)]], None), Verdict::Fail);
}

#[test]
fn an_already_throttled_workload_that_stays_the_same_passes() {
    let same: [&[SampleState]; 2] = [&[value(41)], &[value(40), value(42)]];
    assert_eq!(judge(ANY, same, Some(same)), Verdict::Pass);
    // This pod was always busier than the others.
    let busy: [&[SampleState]; 2] = [&[value(50)], &[value(20), value(20)]];
    assert_eq!(judge(ANY, busy, Some(busy)), Verdict::Pass);
    // Without its baseline it fails.
    assert_eq!(judge(ANY, busy, None), Verdict::Fail);
}

#[test]
fn the_baseline_is_corrected_for_control_drift() {
    // The control group rose by 0.20, the canary by 0.45.
    let baseline: [&[SampleState]; 2] = [&[value(10)], &[value(0), value(0)]];
    assert_eq!(judge(ANY, [&[value(55)], &[value(20), value(20)]], Some(baseline)), Verdict::Fail);
    assert_eq!(judge(ANY, [&[value(45)], &[value(20), value(20)]], Some(baseline)), Verdict::Pass);
}

#[test]
fn a_load_spike_in_both_groups_is_inconclusive() {
    let baseline: [&[SampleState]; 2] = [&[value(5)], &[value(5), value(5)]];
    assert_eq!(
        why(judge(ANY, [&[value(50)], &[value(50), value(52)]], Some(baseline))),
        InconclusiveReason::ControlAlsoRose
    );
}

#[test]
fn without_a_control_group_a_rise_is_inconclusive() {
    let baseline: [&[SampleState]; 2] = [&[value(5)], &[]];
    assert_eq!(why(judge(ANY, [&[value(50)], &[]], Some(baseline))), InconclusiveReason::NoControl { pods: 1 });
    assert_eq!(why(judge(AVERAGE, [&[value(50)], &[]], Some(baseline))), InconclusiveReason::NoControl { pods: 1 });
    // Without a control group, the margin over the baseline is 0.30.
    assert_eq!(judge(ANY, [&[value(34)], &[]], Some(baseline)), Verdict::Pass);
    // Without a baseline either, a value above the threshold is inconclusive.
    assert_eq!(why(judge(ANY, [&[value(26)], &[]], None)), InconclusiveReason::NoControl { pods: 1 });
    assert_eq!(judge(ANY, [&[value(24)], &[]], None), Verdict::Pass);
}

#[test]
fn a_mostly_unknown_control_group_is_not_used() {
    let unknown = [value(0), SampleState::NoSeries, SampleState::NoSeries];
    assert_eq!(why(judge(ANY, [&[value(90)], &unknown], None)), InconclusiveReason::NoControl { pods: 1 });
    let half = [value(0), SampleState::Idle, SampleState::NoSeries, SampleState::Restarted];
    assert_eq!(judge(ANY, [&[value(90)], &half], None), Verdict::Fail);
}

#[test]
fn an_idle_control_group_counts_if_the_canary_was_idle_too() {
    let idle = [SampleState::Idle];
    assert_eq!(judge(ANY, [&[value(90)], &idle], Some([&idle, &idle])), Verdict::Fail);
    for baseline in [None, Some([&[value(30)][..], &idle])] {
        assert_eq!(why(judge(ANY, [&[value(90)], &idle], baseline)), InconclusiveReason::NoControl { pods: 1 });
    }
}

#[test]
fn control_none_is_the_threshold_alone() {
    let policy = AnalysisPolicy { control: ControlMode::None, ..policy(&["cpu-throttling"]) };
    let rules = evaluators(&policy).remove(0).rules();
    let current = [canary(&[value(26)]), control(&[value(90)])].concat();
    assert_eq!(verdict(ANY, &rules, ComparisonSamples { current: &current, baseline: &[] }), Verdict::Fail);
}

/// In three experiments that cut a busy loop from 60m to 30m, the throttling ratio moved by -0.10, +0.18 and -0.07,
/// while usage halved each time.
#[test]
fn a_saturated_pod_is_judged_by_cpu_usage() {
    let baseline: [&[SampleState]; 2] = [&[used(87, 60, 60)], &[used(97, 60, 60), used(95, 58, 60)]];
    let control = [used(90, 58, 60), used(92, 60, 60)];
    assert_eq!(judge(ANY, [&[used(77, 30, 30)], &control], Some(baseline)), Verdict::Fail);
    assert_eq!(judge(AVERAGE, [&[used(77, 30, 30)], &control], Some(baseline)), Verdict::Fail);
    // A raised limit, and still busy.
    assert_eq!(judge(ANY, [&[used(95, 119, 120)], &control], Some(baseline)), Verdict::Pass);
    // Same usage, same limit.
    assert_eq!(judge(ANY, [&[used(95, 59, 60)], &control], Some(baseline)), Verdict::Pass);
    // The control group's usage halved too, so the limit is not the only cause.
    let halved = [used(90, 30, 60), used(92, 30, 60)];
    assert!(matches!(judge(ANY, [&[used(77, 30, 30)], &halved], Some(baseline)), Verdict::Inconclusive { .. }));
    // No baseline usage.
    assert!(matches!(judge(ANY, [&[used(95, 30, 30)], &control], None), Verdict::Inconclusive { .. }));
}

#[test]
fn node_contention_is_inconclusive() {
    let baseline: [&[SampleState]; 2] = [&[used(10, 100, 200)], &[used(10, 100, 200)]];
    assert_eq!(
        why(judge(ANY, [&[used(0, 60, 100)], &[used(0, 55, 200)]], Some(baseline))),
        InconclusiveReason::NodeContended
    );
    // Only the canary uses less, which the resize explains, and it is not throttled.
    assert_eq!(judge(ANY, [&[used(0, 60, 100)], &[used(0, 98, 200)]], Some(baseline)), Verdict::Pass);
    assert_eq!(judge(ANY, [&[used(0, 71, 100)], &[used(0, 69, 200)]], Some(baseline)), Verdict::Pass);
    // From 3.0 to 2.9 millicores.
    let (before, now) = ([used(0, 3, 100)], [used(0, 2, 100)]);
    assert_eq!(judge(ANY, [&now, &now], Some([&before, &before])), Verdict::Pass);
}

#[test]
fn a_new_limit_without_a_baseline_is_compared_with_the_control_group() {
    let baseline: [&[SampleState]; 2] = [&[SampleState::NoSeries], &[value(0)]];
    assert_eq!(judge(ANY, [&[value(40)], &[value(0)]], Some(baseline)), Verdict::Fail);
}

#[test]
fn the_cutoff_is_the_highest_of_threshold_control_and_baseline() {
    let baseline = [canary(&[value(30)]), control(&[value(10), value(10)])].concat();
    let current = [canary(&[value(30)]), control(&[value(20), value(20)])].concat();
    let rules = rules();
    let comparison = Comparison::new(&rules, ComparisonSamples { current: &current, baseline: &baseline });
    // Threshold 0.25, control 0.20 + 0.15, baseline 0.30 + 0.10 + 0.15.
    assert_eq!(comparison.judged[0].cutoff, Decimal::percent(55));
}

/// False failures on unchanged pods with ratios near 0.22 and the measured spread (0.037 between pods in a 60 s
/// window). The threshold alone fails them; the control group comparison does not.
#[test]
fn unchanged_pods_do_not_fail_with_a_control_group() {
    let mut rng_state = 1u64;
    let mut random_ratio = move || {
        // Twelve uniform numbers from a linear congruential generator, minus 6, are about standard normal.
        let mut sum = -6.0;
        for _ in 0..12 {
            rng_state = rng_state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            sum += float(i64::try_from(rng_state >> 33).unwrap()) / float(1 << 31);
        }
        Decimal::from_f64((0.22 + 0.037 * sum).max(0.0)).unwrap()
    };
    let (mut threshold_failures, mut control_failures) = (0, 0);
    for _ in 0..2000 {
        let mut pods = |n: usize| {
            (0..n).map(|_| SampleState::Measured(SampleValue::plain(random_ratio(), 20))).collect::<Vec<_>>()
        };
        let (canaries, controls) = (pods(2), pods(8));
        let current = [canary(&canaries), control(&controls)].concat();
        let samples = ComparisonSamples { current: &current, baseline: &[] };
        threshold_failures += usize::from(verdict(ANY, &absolute(), samples) == Verdict::Fail);
        control_failures += usize::from(verdict(ANY, &rules(), samples) == Verdict::Fail);
    }
    assert!(threshold_failures * 100 > 2000 * 25, "{threshold_failures} of 2000 failed with the threshold alone");
    assert!(control_failures * 1000 < 2000, "{control_failures} of 2000 failed with a control group");
}
