//! The verdict of one measurement. It is Pass or Fail only if no value of the unknown pods could change it.
//!
//! A Pass also requires data for 80 % of the canary pods that are not excluded, at least one pod under load (half of
//! them for `PercentageOfPods`), a response without warnings, and every metric that the baseline had. An evaluator that
//! applies to no pod is skipped with a warning.

pub(crate) mod blame;
pub(crate) mod clear_harm;
pub(crate) mod compare;
pub(crate) mod early;
pub(crate) mod message;
pub(crate) mod oom;

use std::fmt;

use serde::{Deserialize, Serialize};

use self::compare::{Comparison, ComparisonSamples, Fails, Harm, JudgedPod};
use super::http::MIN_REQUESTS;
use super::policy::Aggregation;
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::expected::AnalysisGroup;
use crate::core::analysis::measurement::figure::Basis;
use crate::core::analysis::measurement::sample::{SampleClass, SampleState};

/// The result of a measurement. A failed query is an error, not a verdict.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "verdict", rename_all_fields = "camelCase")]
pub enum Verdict {
    Pass,
    Fail,
    Inconclusive {
        why: InconclusiveReason,
    },
    /// The evaluator applies to none of the pods.
    Skipped,
}

/// Why a measurement is inconclusive.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "why", rename_all_fields = "camelCase")]
pub enum InconclusiveReason {
    /// Every canary pod is gone.
    NothingLeft,
    /// The result depends on pods without data.
    Unknown { unknown: usize, expected: usize },
    /// Fewer than 80 % of the canary pods have data.
    TooFewKnown { known: usize, expected: usize },
    /// Too few pods were under load.
    NoLoad {
        idle: usize,
        expected: usize,
        /// Control pods that had load.
        #[serde(default)]
        busy_control: usize,
    },
    /// The result depends on pods that served too few requests.
    TooFewRequests { pods: usize, expected: usize, busy_control: usize },
    /// Above the cutoff, but within the sampling error.
    NotSignificant { pods: usize },
    /// A failure, except that no control group rules out another cause than the resize.
    NoControl { pods: usize },
    /// Both groups used much less CPU than their baseline.
    NodeContended,
    /// Both groups rose together.
    #[serde(rename = "EverybodyMoved")]
    ControlAlsoRose,
    /// The server warned that its result may be partial, or a metric of the baseline is gone.
    #[serde(rename = "PartialAnswer")]
    PartialResult,
}

impl fmt::Display for InconclusiveReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NothingLeft => f.write_str("no resized pod is left to measure"),
            Self::Unknown { unknown, expected } => {
                write!(f, "{unknown} of {expected} resized pods have no data, which could change the result")
            }
            Self::TooFewKnown { known, expected } => {
                write!(f, "only {known} of {expected} resized pods have data; 80 % are required")
            }
            Self::NoLoad { idle, expected, busy_control } => {
                write!(f, "{idle} of {expected} resized pods were idle{}", uneven_load_hint(*busy_control))
            }
            Self::TooFewRequests { pods, expected, busy_control } => {
                write!(
                    f,
                    "{pods} of {expected} resized pods served fewer than {MIN_REQUESTS} requests{}",
                    uneven_load_hint(*busy_control)
                )
            }
            Self::NotSignificant { pods } => {
                write!(
                    f,
                    "{} above what is allowed, but with too few requests to rule out chance",
                    canary_pods_are(*pods)
                )
            }
            Self::NoControl { pods } => {
                write!(f, "{} above what is allowed, and no other pod rules out another cause", canary_pods_are(*pods))
            }
            Self::NodeContended => {
                f.write_str("CPU usage fell sharply in the resized pods and the others: node contention or lower load")
            }
            Self::ControlAlsoRose => {
                f.write_str("the others rose above what is allowed too: the resize may not be the cause")
            }
            Self::PartialResult => f.write_str("the result from Prometheus may be partial"),
        }
    }
}

fn canary_pods_are(count: usize) -> String {
    format!("{count} resized {}", if count == 1 { "pod is" } else { "pods are" })
}

/// How to continue if only the control group has load, as with a leader or long-lived connections.
fn uneven_load_hint(busy_control: usize) -> String {
    if busy_control == 0 {
        return String::new();
    }
    format!(
        " while {busy_control} other {} load: send traffic to the resized pods and resume, or continue to a larger step with \
         resume --skip-analysis",
        if busy_control == 1 { "pod had" } else { "pods had" }
    )
}

/// How pod results are aggregated into a verdict.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct AggregationRule {
    pub aggregation: Aggregation,
    /// With `PercentageOfPods`, the percentage of pods that may exceed their cutoff.
    pub percent: u8,
}

/// The verdict of one measurement. `partial` is set if the server's result may be incomplete.
pub(crate) fn judge(
    rule: AggregationRule,
    comparison: &Comparison<'_>,
    samples: ComparisonSamples<'_>,
    partial: bool,
) -> Verdict {
    if comparison.judged.is_empty() {
        let mut canary = samples.current.iter().filter(|sample| sample.group == AnalysisGroup::Canary);
        let skipped = canary.any(|sample| sample.state == SampleState::NotApplicable);
        return if skipped { Verdict::Skipped } else { Verdict::Inconclusive { why: InconclusiveReason::NothingLeft } };
    }
    let as_if_controlled = || Comparison::for_harm(Harm::Unattributed, comparison.rules, samples);
    match aggregate(rule, comparison) {
        Fails::Yes => Verdict::Fail,
        Fails::Perhaps => Verdict::Inconclusive { why: inconclusive_reason(rule, &as_if_controlled()) },
        Fails::No => match reason_to_withhold_pass(rule, comparison, partial) {
            Some(why) => Verdict::Inconclusive { why },
            None => Verdict::Pass,
        },
    }
}

fn aggregate(rule: AggregationRule, comparison: &Comparison<'_>) -> Fails {
    let judged = &comparison.judged;
    match rule.aggregation {
        _ if judged.iter().any(|pod| pod.oom_kills.is_some()) => Fails::Yes,
        Aggregation::AnyPod => more_than_percent_fail(judged, 0),
        Aggregation::PercentageOfPods => more_than_percent_fail(judged, usize::from(rule.percent)),
        Aggregation::Average => judge_average(comparison),
    }
}

/// What [`aggregate`] goes by.
pub(crate) fn basis(rule: AggregationRule, comparison: &Comparison<'_>) -> Basis {
    match rule.aggregation {
        Aggregation::AnyPod => Basis::WorstPod,
        Aggregation::PercentageOfPods => Basis::PodAfter(comparison.judged.len() * usize::from(rule.percent) / 100),
        Aggregation::Average => {
            let allowed = comparison.cutoff(mean_baseline(&comparison.judged));
            let mean = Decimal::mean(comparison.judged.iter().filter_map(|pod| pod.sample.state.value()));
            Basis::Mean { allowed, is_suspect: mean > Some(allowed) }
        }
    }
}

/// That of the measured pods. `None` unless each has one.
fn mean_baseline(judged: &[JudgedPod<'_>]) -> Option<Decimal> {
    let measured = judged.iter().filter(|pod| pod.sample.state.measured().is_some());
    measured.map(|pod| Some(pod.baseline?.value)).collect::<Option<Vec<_>>>().and_then(Decimal::mean)
}

/// Whether more than `percent` of the pods fail. Uses integer arithmetic, so that 1 of 3 pods is more than 33 %.
fn more_than_percent_fail(judged: &[JudgedPod<'_>], percent: usize) -> Fails {
    let allowed_times_100 = judged.len() * percent;
    let certain = judged.iter().filter(|pod| pod.fails == Fails::Yes).count();
    let possible = judged.iter().filter(|pod| pod.fails != Fails::No).count();
    if certain * 100 > allowed_times_100 {
        Fails::Yes
    } else if possible * 100 > allowed_times_100 {
        Fails::Perhaps
    } else {
        Fails::No
    }
}

/// Judges the mean with unknown pods at their lower and upper bounds. Idle pods are excluded, because they would mask a
/// throttled one. If an unknown pod is idle, the mean still lies within those bounds.
fn judge_average(comparison: &Comparison<'_>) -> Fails {
    let judged = &comparison.judged;
    let measured = judged.iter().filter_map(|pod| pod.sample.state.value()).collect::<Vec<_>>();
    let unknown = judged.iter().filter(|pod| pod.sample.state.class() == SampleClass::Unknown).collect::<Vec<_>>();
    if measured.is_empty() {
        return if unknown.is_empty() { Fails::No } else { Fails::Perhaps };
    }
    let baseline = mean_baseline(judged);
    if comparison.is_saturated(baseline) {
        return judge_usage(comparison, unknown.len());
    }
    let cutoff = comparison.cutoff(baseline);
    let count = i128::try_from(measured.len() + unknown.len()).unwrap_or(i128::MAX);
    let cutoff_sum = i128::from(cutoff.get_millionths()) * count;
    let sum = measured.iter().map(|value| i128::from(value.get_millionths())).sum::<i128>();
    // An estimate may be too high by its distance to its lower confidence bound.
    let sampling_error = judged.iter().filter_map(|pod| Some(pod.sample.state.value()?.minus(pod.sample.at_least?)));
    let sampling_error = sampling_error.map(|error| i128::from(error.get_millionths())).sum::<i128>();
    let add_bound = |sum: i128, bound: Option<Decimal>| Some(sum + i128::from(bound?.get_millionths()));
    let mut lower_bounds = unknown.iter().map(|pod| pod.sample.at_least.or(comparison.rules.lower_bound));
    let min_sum = lower_bounds.try_fold(sum, add_bound);
    let max_sum = unknown.iter().map(|_| comparison.rules.upper_bound).try_fold(sum, add_bound);
    if min_sum.is_some_and(|min_sum| min_sum - sampling_error > cutoff_sum) {
        comparison.result_above_cutoff()
    } else if max_sum.is_some_and(|max_sum| max_sum <= cutoff_sum) {
        Fails::No
    } else {
        Fails::Perhaps
    }
}

/// Judges a saturated group by its total CPU usage. Usage has no bounds, so one unknown pod makes the result uncertain.
fn judge_usage(comparison: &Comparison<'_>, unknown: usize) -> Fails {
    let measured = || comparison.judged.iter().filter_map(|pod| pod.sample.state.measured());
    let limit = measured().map(|value| value.limit).sum::<Option<u64>>();
    match (comparison.canary_usage(), limit) {
        _ if unknown > 0 => Fails::Perhaps,
        (Some((usage, baseline)), Some(limit)) if comparison.is_capped(usage, limit, baseline) => {
            comparison.result_when_capped()
        }
        (Some(_), Some(_)) => Fails::No,
        (None, _) | (_, None) => Fails::Perhaps,
    }
}

/// Why neither Pass nor Fail is certain. `comparison` needs no control group for a failure.
fn inconclusive_reason(rule: AggregationRule, comparison: &Comparison<'_>) -> InconclusiveReason {
    let (expected, unknown) = (comparison.judged.len(), comparison.count(SampleClass::Unknown));
    let measured_with = |fails| {
        let has_value = |pod: &JudgedPod<'_>| pod.sample.state.measured().is_some() || fails == Fails::Yes;
        comparison.judged.iter().filter(|pod| pod.fails == fails && has_value(pod)).count()
    };
    // A mean can be above its cutoff although no single pod is.
    if aggregate(rule, comparison) == Fails::Yes {
        return InconclusiveReason::NoControl { pods: measured_with(Fails::Yes).max(1) };
    }
    let undecided = measured_with(Fails::Perhaps);
    let has_undecided_pod = undecided > 0 && rule.aggregation != Aggregation::Average;
    if comparison.rules.relative_margin.is_some() && (unknown == 0 || has_undecided_pod) {
        return InconclusiveReason::NotSignificant { pods: undecided.max(1) };
    }
    // A measured pod is undecided here if it lacks the baseline that its rule needs.
    too_few_requests(comparison).unwrap_or(InconclusiveReason::Unknown { unknown: unknown.max(undecided), expected })
}

/// `TooFewRequests`, if that is why each unknown pod has no value.
fn too_few_requests(comparison: &Comparison<'_>) -> Option<InconclusiveReason> {
    let lacks_requests = |pod: &&JudgedPod<'_>| matches!(pod.sample.state, SampleState::TooFewRequests { .. });
    let pods = comparison.judged.iter().filter(lacks_requests).count();
    let (expected, busy_control) = (comparison.judged.len(), comparison.control.measured_pods);
    let reason = InconclusiveReason::TooFewRequests { pods, expected, busy_control };
    (pods > 0 && pods == comparison.count(SampleClass::Unknown)).then_some(reason)
}

/// The reason to withhold a pass that the values alone would give, if any.
fn reason_to_withhold_pass(
    rule: AggregationRule,
    comparison: &Comparison<'_>,
    partial: bool,
) -> Option<InconclusiveReason> {
    if partial {
        return Some(InconclusiveReason::PartialResult);
    }
    let expected = comparison.judged.len();
    let (measured, idle) = (comparison.count(SampleClass::Measured), comparison.count(SampleClass::Idle));
    let known = measured + idle;
    if known * 100 < expected * 80 {
        return too_few_requests(comparison).or(Some(InconclusiveReason::TooFewKnown { known, expected }));
    }
    let has_load = match rule.aggregation {
        Aggregation::AnyPod | Aggregation::Average => measured >= 1,
        Aggregation::PercentageOfPods => measured * 2 >= expected,
    };
    if comparison.rules.requires_load && !has_load {
        return Some(InconclusiveReason::NoLoad { idle, expected, busy_control: comparison.control.measured_pods });
    }
    if comparison.usage_fell_in_both_groups() {
        return Some(InconclusiveReason::NodeContended);
    }
    let threshold = comparison.rules.threshold;
    let any_above = comparison.judged.iter().any(|pod| pod.sample.state.value() > Some(threshold));
    (any_above && comparison.control_crossed_threshold()).then_some(InconclusiveReason::ControlAlsoRose)
}
