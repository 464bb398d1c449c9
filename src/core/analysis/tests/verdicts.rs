//! Verdicts by threshold alone, for each aggregation and sample state. A property test checks that no value of the
//! unknown pods can change a Pass or Fail.

use proptest::prelude::*;

use super::*;
use crate::core::analysis::policy::Aggregation;
use crate::core::analysis::verdict::InconclusiveReason;

fn verdict_of(rule: AggregationRule, rules: &EvaluatorRules, current: &[PodSample]) -> Verdict {
    verdict(rule, rules, ComparisonSamples { current, baseline: &[] })
}

const ANY: AggregationRule = AggregationRule { aggregation: Aggregation::AnyPod, percent: 0 };
const AVERAGE: AggregationRule = AggregationRule { aggregation: Aggregation::Average, percent: 0 };

const fn percentage(percent: u8) -> AggregationRule {
    AggregationRule { aggregation: Aggregation::PercentageOfPods, percent }
}

/// Reference implementation: whether fully known values fail.
fn reference_fails(rule: AggregationRule, threshold: Decimal, values: &[Decimal]) -> bool {
    let above = values.iter().filter(|value| **value > threshold).count();
    match rule.aggregation {
        Aggregation::AnyPod => above > 0,
        Aggregation::PercentageOfPods => above * 100 > usize::from(rule.percent) * values.len(),
        Aggregation::Average => {
            let sum = values.iter().map(|value| i128::from(value.get_millionths())).sum::<i128>();
            sum > i128::from(threshold.get_millionths()) * values.len() as i128
        }
    }
}

fn any_rule() -> impl Strategy<Value = AggregationRule> {
    prop_oneof![Just(ANY), Just(AVERAGE), (1u8..=100).prop_map(percentage)]
}

proptest! {
    #[test]
    fn no_value_of_the_unknown_pods_changes_a_verdict(
        rule in any_rule(),
        known in proptest::collection::vec(0u32..=100, 0..5),
        unknown in 0usize..4,
        guesses in proptest::collection::vec(proptest::collection::vec(prop_oneof![Just(0u32), Just(25), Just(26), Just(100), 0u32..=100], 4), 8),
    ) {
        let states = known.iter().map(|v| value(*v)).chain((0..unknown).map(|_| SampleState::NoSeries)).collect::<Vec<_>>();
        prop_assume!(!states.is_empty());
        let got = verdict_of(rule, &absolute(), &canary(&states));
        let threshold = Decimal::percent(25);
        let mut assignments = guesses.iter().map(|guess| guess[..unknown].to_vec()).collect::<Vec<_>>();
        assignments.extend([vec![0; unknown], vec![100; unknown]]);
        let fails = assignments.iter().map(|assignment| {
            let values = known.iter().chain(assignment).map(|v| Decimal::percent(*v)).collect::<Vec<_>>();
            reference_fails(rule, threshold, &values)
        }).collect::<Vec<_>>();
        match got {
            Verdict::Pass => prop_assert!(fails.iter().all(|fails| !fails)),
            Verdict::Fail => prop_assert!(fails.iter().all(|fails| *fails)),
            // Conversely, inconclusive requires that both outcomes are possible or that too little is known.
            Verdict::Inconclusive { why: InconclusiveReason::Unknown { .. } } => {
                prop_assert!(known.is_empty() || fails.contains(&true) && fails.contains(&false));
            }
            Verdict::Inconclusive { why: InconclusiveReason::TooFewKnown { known: known_count, expected } } => {
                prop_assert!(known_count * 100 < expected * 80 && fails.iter().all(|fails| !fails));
            }
            Verdict::Inconclusive { why: InconclusiveReason::NoLoad { .. } } => prop_assert!(known.len() * 2 < states.len() || known.is_empty()),
            Verdict::Inconclusive { .. } | Verdict::Skipped => prop_assert!(false, "{:?}", got),
        }
    }
}

#[test]
fn a_value_equal_to_the_threshold_passes() {
    for rule in [ANY, AVERAGE, percentage(1)] {
        assert_eq!(verdict_of(rule, &absolute(), &canary(&[value(25)])), Verdict::Pass);
        assert_eq!(verdict_of(rule, &absolute(), &canary(&[value(26)])), Verdict::Fail);
    }
}

#[test]
fn percentages_are_not_rounded() {
    let one_of_three = canary(&[value(90), value(0), value(0)]);
    assert_eq!(verdict_of(percentage(33), &absolute(), &one_of_three), Verdict::Fail);
    assert_eq!(verdict_of(percentage(34), &absolute(), &one_of_three), Verdict::Pass);
}

#[test]
fn a_single_canary_pod_above_the_threshold_exceeds_the_percentage() {
    assert_eq!(verdict_of(percentage(20), &absolute(), &canary(&[value(90)])), Verdict::Fail);
}

#[test]
fn verdicts_for_mixed_pod_states() {
    let why = |verdict| match verdict {
        Verdict::Inconclusive { why } => why,
        Verdict::Pass | Verdict::Fail | Verdict::Skipped => panic!("{verdict:?}"),
    };
    let mixed = canary(&[value(51), value(0), value(0), SampleState::Idle]);
    assert_eq!(verdict_of(ANY, &absolute(), &mixed), Verdict::Fail);
    assert_eq!(verdict_of(percentage(50), &absolute(), &mixed), Verdict::Pass);
    assert_eq!(verdict_of(AVERAGE, &absolute(), &mixed), Verdict::Pass);
    // Counting the idle pods would bring the mean below the threshold.
    let idle = canary(&[value(51), value(0), SampleState::Idle, SampleState::Idle]);
    assert_eq!(verdict_of(AVERAGE, &absolute(), &idle), Verdict::Fail);

    let restarted = canary(&[value(0), SampleState::Restarted]);
    assert_eq!(why(verdict_of(ANY, &absolute(), &restarted)), InconclusiveReason::Unknown { unknown: 1, expected: 2 });
    assert_eq!(
        why(verdict_of(percentage(50), &absolute(), &restarted)),
        InconclusiveReason::TooFewKnown { known: 1, expected: 2 }
    );
    let no_numerator = canary(&[value(0), SampleState::NoNumerator]);
    assert_eq!(
        why(verdict_of(percentage(50), &absolute(), &no_numerator)),
        InconclusiveReason::TooFewKnown { known: 1, expected: 2 }
    );

    let with_unknown = canary(&[value(0), value(51), SampleState::NoSeries]);
    assert_eq!(verdict_of(ANY, &absolute(), &with_unknown), Verdict::Fail);
    assert!(matches!(verdict_of(percentage(50), &absolute(), &with_unknown), Verdict::Inconclusive { .. }));
    assert!(matches!(verdict_of(AVERAGE, &absolute(), &with_unknown), Verdict::Inconclusive { .. }));
}

#[test]
fn idle_gone_and_inapplicable_pods_do_not_pass() {
    assert_eq!(
        verdict_of(ANY, &absolute(), &canary(&[SampleState::Idle])),
        Verdict::Inconclusive { why: InconclusiveReason::NoLoad { idle: 1, expected: 1, busy_control: 0 } }
    );
    assert_eq!(
        verdict_of(ANY, &absolute(), &canary(&[SampleState::Gone])),
        Verdict::Inconclusive { why: InconclusiveReason::NothingLeft }
    );
    assert_eq!(verdict_of(ANY, &absolute(), &[]), Verdict::Inconclusive { why: InconclusiveReason::NothingLeft });
    assert_eq!(
        verdict_of(ANY, &absolute(), &canary(&[SampleState::NotApplicable, SampleState::Gone])),
        Verdict::Skipped
    );
    // `PercentageOfPods` requires load on half of the pods.
    let mostly_idle = canary(&[value(0), SampleState::Idle, SampleState::Idle]);
    assert_eq!(
        verdict_of(percentage(50), &absolute(), &mostly_idle),
        Verdict::Inconclusive { why: InconclusiveReason::NoLoad { idle: 2, expected: 3, busy_control: 0 } }
    );
    assert_eq!(verdict_of(ANY, &absolute(), &mostly_idle), Verdict::Pass);
}

#[test]
fn one_measured_container_can_fail_an_unknown_pod() {
    let mut samples = canary(&[SampleState::NoSeries]);
    samples[0].at_least = Some(Decimal::percent(40));
    assert_eq!(verdict_of(ANY, &absolute(), &samples), Verdict::Fail);
    samples[0].at_least = Some(Decimal::percent(20));
    assert_eq!(
        verdict_of(ANY, &absolute(), &samples),
        Verdict::Inconclusive { why: InconclusiveReason::Unknown { unknown: 1, expected: 1 } }
    );
}

#[test]
fn a_partial_result_can_fail_but_not_pass() {
    let (rules, is_partial) = (absolute(), true);
    let partial = |current: &[PodSample]| {
        let samples = ComparisonSamples { current, baseline: &[] };
        judge(ANY, &Comparison::new(&rules, samples), samples, is_partial)
    };
    assert_eq!(partial(&canary(&[value(0)])), Verdict::Inconclusive { why: InconclusiveReason::PartialResult });
    assert_eq!(partial(&canary(&[value(90)])), Verdict::Fail);
}

#[test]
fn a_value_without_bounds_is_never_guessed() {
    let rules = EvaluatorRules { lower_bound: None, upper_bound: None, ..absolute() };
    let samples = canary(&[value(100), value(100), value(100), value(100), SampleState::NoSeries]);
    assert!(matches!(verdict_of(AVERAGE, &rules, &samples), Verdict::Inconclusive { .. }));
    assert_eq!(verdict_of(ANY, &rules, &samples), Verdict::Fail);
}
