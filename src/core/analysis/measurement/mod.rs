//! One measurement: the query, its samples and the verdict. Self-contained, so that it can be displayed and recorded.

pub(super) mod baseline;
pub mod decimal;
pub mod expected;
pub(crate) mod figure;
pub mod gate;
pub mod sample;
pub(crate) mod unit;
pub mod window;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use self::baseline::Baseline;
use self::decimal::Decimal;
use self::expected::{AnalysisGroup, ExpectedPods};
use self::figure::Basis;
use self::gate::ServerTiming;
use self::sample::{PodSample, SampleClass, SampleState};
use self::unit::Unit;
use self::window::{SeriesIndex, Window};
use super::evaluator::{Evaluator, EvaluatorRules, QuerySet, read_samples};
use super::policy::AnalysisPolicy;
use super::series::QueryResult;
use super::verdict::{AggregationRule, InconclusiveReason, Verdict, basis, judge};
use crate::core::analysis::caveat::Remark;
use crate::core::analysis::evaluator::WindowKind;
use crate::core::analysis::verdict::blame;
use crate::core::analysis::verdict::compare::{Comparison, ComparisonSamples, Fails, Harm};
use crate::core::analysis::verdict::early;
use crate::core::analysis::verdict::oom::OomKills;
use crate::core::model::recommendation::duration_text;

/// Maximum pod samples stored per measurement, so that a measurement of 5,000 pods fits the record.
const MAX_RECORDED_PODS: usize = 40;

/// The result of running one evaluator once.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Measurement {
    pub evaluator: String,
    /// Evaluation time, which is the end of the window.
    pub at: Timestamp,
    #[serde(with = "duration_text")]
    pub lookback: Duration,
    pub outcome: MeasurementOutcome,
    /// Empty if no query was needed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub query: String,
    pub threshold: Decimal,
    pub canary: GroupStats,
    /// Empty without a control group.
    #[serde(default, skip_serializing_if = "GroupStats::is_empty")]
    pub control: GroupStats,
    /// Canary pods, worst first. May be truncated; `canary.pods` has the full count.
    pub pods: Vec<PodMeasurement>,
    /// Server warnings and evaluator notes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<Remark>,
    /// The verdict is a failure for severe harm, and the pods have the cutoffs of that rule.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub severe: bool,
    /// For the live view. Not recorded.
    #[serde(skip)]
    pub basis: Basis,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all_fields = "camelCase")]
pub enum MeasurementOutcome {
    Judged(Verdict),
    /// The query failed, or its response was unreadable.
    Error {
        message: String,
        /// A retry will not help, as with an invalid query or a missing permission.
        #[serde(rename = "lasting")]
        permanent: bool,
    },
}

/// Summary statistics of the canary or control group.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupStats {
    pub pods: usize,
    /// Pod counts by state name.
    pub states: BTreeMap<String, usize>,
    /// Mean of the measured pods.
    pub mean: Option<Decimal>,
    /// Baseline mean of the group's pods that have one.
    #[serde(rename = "past")]
    pub baseline: Option<Decimal>,
    /// Before the run, each pod was idle or had nothing to measure, such as a CPU limit. Not recorded.
    #[serde(skip)]
    pub was_idle: bool,
    /// Canary pods above their cutoff.
    #[serde(default)]
    pub failing: usize,
}

/// One canary pod's result in a measurement.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PodMeasurement {
    #[serde(flatten)]
    pub sample: PodSample,
    #[serde(rename = "past")]
    pub baseline: Option<Decimal>,
    /// The pod's cutoff: the highest of threshold, control group and baseline.
    #[serde(rename = "line")]
    pub cutoff: Option<Decimal>,
    pub fails: Fails,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub capped: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oom_kills: Option<OomKills>,
}

/// One evaluator's query results: current, and baseline if requested.
#[derive(Clone, Copy, Debug)]
pub struct EvaluatorResults<'a> {
    pub current: &'a QueryResult,
    pub baseline: Option<(Timestamp, &'a QueryResult)>,
}

impl<'a> EvaluatorResults<'a> {
    /// The metrics that the baseline has and the current result lacks.
    fn vanished_metrics(self) -> impl Iterator<Item = &'a str> {
        let metrics = |result: &'a QueryResult| {
            result.series.iter().map(|series| &*series.labels.metric).collect::<BTreeSet<_>>()
        };
        let (current, baseline) = (metrics(self.current), self.baseline.map(|(_, result)| metrics(result)));
        baseline.into_iter().flatten().filter(move |metric| !metric.is_empty() && !current.contains(metric))
    }
}

impl GroupStats {
    pub fn is_empty(&self) -> bool {
        self.pods == 0
    }

    fn of<'a>(samples: impl Iterator<Item = &'a PodSample> + Clone, baseline: &[PodSample]) -> Self {
        let mut states = BTreeMap::<String, usize>::new();
        for sample in samples.clone() {
            *states.entry(sample.state.name().to_owned()).or_default() += 1;
        }
        let value = |sample: &PodSample| sample.state.value();
        let (pods, mean) = (samples.clone().count(), Decimal::mean(samples.clone().filter_map(value)));
        let uids = samples.map(|sample| &sample.uid).collect::<BTreeSet<_>>();
        let baseline = baseline.iter().filter(|sample| uids.contains(&sample.uid));
        let was_idle = pods > 0 && baseline.clone().filter(|sample| sample.state == SampleState::Idle).count() == pods;
        Self { pods, states, mean, baseline: Decimal::mean(baseline.filter_map(value)), was_idle, failing: 0 }
    }

    /// The number of pods that have a value.
    pub(crate) fn measured(&self) -> usize {
        self.states.get("Measured").copied().unwrap_or(0)
    }

    /// Counts of pods that lack an expected value, by state.
    pub fn unknown(&self) -> impl Iterator<Item = (&str, usize)> {
        const KNOWN: [&str; 4] = ["Measured", "Idle", "NotApplicable", "Gone"];
        self.states.iter().map(|(name, n)| (name.as_str(), *n)).filter(|(name, _)| !KNOWN.contains(name))
    }
}

impl Measurement {
    /// The words before a pod's cutoff. The rule for severe harm has higher ones than a step allows.
    pub(crate) const fn cutoff_label(&self) -> &'static str {
        if self.severe { "severe above" } else { "allowed" }
    }

    /// The containers in which the resize has caused OOM kills.
    pub(crate) fn oom_containers(&self) -> BTreeSet<Box<str>> {
        self.pods.iter().filter_map(|pod| Some(pod.oom_kills.as_ref()?.container.clone())).collect()
    }

    /// Judges the query results. Only the verdict of a full window can pass a step.
    pub fn new(
        policy: &AnalysisPolicy,
        evaluator: &dyn Evaluator,
        query_set: &QuerySet,
        expected: &ExpectedPods,
        results: EvaluatorResults<'_>,
        server: &ServerTiming,
    ) -> Self {
        let rules = evaluator.rules();
        let lookback = early::length(query_set.window, policy, server);
        let is_preview = matches!(query_set.window, WindowKind::Preview(_));
        let window =
            Window { end: query_set.at, lookback, interval: server.interval, lag: policy.collection_lag, is_preview };
        let mut current = read_samples(evaluator, expected, results.current, &window);
        let baseline = results.baseline.map_or_else(Baseline::default, |(end, result)| {
            Baseline::read(
                evaluator,
                expected,
                result,
                &Window { end, lookback: policy.lookback, is_preview: false, ..window },
            )
        });
        evaluator.relate(expected, &mut current, &baseline.samples);
        baseline.exclude_pods_without_traffic(&rules, &mut current);
        let baseline = baseline.samples;
        let [compared_current, compared_baseline] = [&current, &baseline]
            .map(|samples| samples.iter().map(|sample| negate_sample_if_below(sample, &rules)).collect::<Vec<_>>());
        let comparison_rules = EvaluatorRules { threshold: negate_if_below(rules.threshold, &rules), ..rules };
        let samples = ComparisonSamples { current: &compared_current, baseline: &compared_baseline };
        let baseline_warnings = results.baseline.iter().flat_map(|(_, baseline)| &baseline.warnings);
        let mut remarks = results.current.warnings.clone();
        remarks.extend(baseline_warnings.filter(|warning| !results.current.warnings.contains(warning)).cloned());
        remarks.extend(results.vanished_metrics().map(|metric| format!("Prometheus no longer has {metric} series")));
        // Only the remarks so far mean that data may be missing; the evaluator's own are added after the verdict.
        let is_partial = !remarks.is_empty();
        let mut remarks = remarks.into_iter().map(Remark::Other).collect::<Vec<_>>();
        let rule = AggregationRule { aggregation: policy.aggregation, percent: policy.percent };
        let mut comparison = Comparison::for_harm(Harm::Severe, &comparison_rules, samples);
        // A full window does not show whether the harm has ended, so the early check decides on it.
        let may_have_ended =
            query_set.window == WindowKind::Full && blame::tolerated_outage(policy, &evaluator.name()).is_some();
        let severe = evaluator.has_early_check()
            && !is_preview
            && !may_have_ended
            && judge(rule, &comparison, samples, is_partial) == Verdict::Fail;
        if !severe {
            comparison = Comparison::new(&comparison_rules, samples);
        }
        let verdict = judge(rule, &comparison, samples, is_partial);
        let pods = pod_measurements(&comparison, &current, &rules);
        let failing = pods.iter().filter(|pod| pod.fails == Fails::Yes).count();
        let group_stats = |group| GroupStats::of(current.iter().filter(move |sample| sample.group == group), &baseline);
        remarks.extend(evaluator.remarks(expected, &SeriesIndex::new(results.current, evaluator)));
        Self {
            evaluator: evaluator.name(),
            at: query_set.at,
            lookback,
            outcome: MeasurementOutcome::Judged(verdict),
            query: merge_queries(&query_set.queries),
            threshold: rules.threshold,
            canary: GroupStats { failing, ..group_stats(AnalysisGroup::Canary) },
            control: if rules.margin.is_some() { group_stats(AnalysisGroup::Control) } else { GroupStats::default() },
            pods,
            remarks,
            severe,
            basis: basis(rule, &comparison).with_sign_of(&rules),
        }
    }

    /// A measurement whose query failed.
    pub fn error(
        policy: &AnalysisPolicy,
        evaluator: &dyn Evaluator,
        query_set: &QuerySet,
        message: String,
        permanent: bool,
    ) -> Self {
        Self {
            evaluator: evaluator.name(),
            at: query_set.at,
            lookback: policy.lookback,
            outcome: MeasurementOutcome::Error { message, permanent },
            query: merge_queries(&query_set.queries),
            threshold: evaluator.rules().threshold,
            canary: GroupStats::default(),
            control: GroupStats::default(),
            pods: Vec::new(),
            remarks: Vec::new(),
            severe: false,
            basis: Basis::default(),
        }
    }

    /// A copy for the record, truncated to the worst pods.
    pub fn for_record(&self) -> Self {
        let mut truncated = self.clone();
        truncated.pods.truncate(MAX_RECORDED_PODS);
        truncated.canary.was_idle = false;
        truncated.control.was_idle = false;
        truncated.basis = Basis::default();
        truncated
    }

    pub fn unit(&self) -> Unit {
        Unit::of(&self.evaluator)
    }

    /// Whether it failed, or lacked only a control group to fail.
    pub(crate) const fn shows_harm(&self) -> bool {
        matches!(
            self.verdict(),
            Some(Verdict::Fail | Verdict::Inconclusive { why: InconclusiveReason::NoControl { .. } })
        )
    }

    /// Whether it is inconclusive only because canary pods were idle or had too little work.
    pub(crate) fn lacks_load(&self) -> bool {
        let lacks_work = |state: &str| matches!(state, "TooFewPeriods" | "TooFewRequests");
        let only_lacks_work = self.canary.unknown().all(|(state, _)| lacks_work(state));
        let Some(Verdict::Inconclusive { why }) = self.verdict() else { return false };
        match why {
            InconclusiveReason::NoLoad { .. } | InconclusiveReason::TooFewRequests { .. } => only_lacks_work,
            InconclusiveReason::Unknown { .. } | InconclusiveReason::TooFewKnown { .. } => {
                only_lacks_work && self.canary.unknown().next().is_some()
            }
            InconclusiveReason::NothingLeft
            | InconclusiveReason::NotSignificant { .. }
            | InconclusiveReason::NoControl { .. }
            | InconclusiveReason::NodeContended
            | InconclusiveReason::ControlAlsoRose
            | InconclusiveReason::PartialResult => false,
        }
    }

    pub const fn verdict(&self) -> Option<&Verdict> {
        match &self.outcome {
            MeasurementOutcome::Judged(verdict) => Some(verdict),
            MeasurementOutcome::Error { .. } => None,
        }
    }
}

impl Basis {
    fn with_sign_of(self, rules: &EvaluatorRules) -> Self {
        let Self::Mean { allowed, is_suspect } = self else { return self };
        Self::Mean { allowed: negate_if_below(allowed, rules), is_suspect }
    }
}

/// Negates the values of a `below` rule so that it can be judged as an `above` rule. Applying it twice restores them.
fn negate_if_below(value: Decimal, rules: &EvaluatorRules) -> Decimal {
    if rules.below { Decimal::ZERO.minus(value) } else { value }
}

fn negate_sample_if_below(sample: &PodSample, rules: &EvaluatorRules) -> PodSample {
    let mut sample = sample.clone();
    if let SampleState::Measured(measured) = &mut sample.state {
        measured.value = negate_if_below(measured.value, rules);
    }
    sample
}

/// The results of the canary pods, with their original sign.
fn pod_measurements(comparison: &Comparison<'_>, current: &[PodSample], rules: &EvaluatorRules) -> Vec<PodMeasurement> {
    let judged = comparison.judged.iter().map(|pod| PodMeasurement {
        sample: negate_sample_if_below(pod.sample, rules),
        baseline: pod.baseline.map(|baseline| negate_if_below(baseline.value, rules)),
        cutoff: Some(negate_if_below(comparison.shown_cutoff(pod), rules)),
        fails: pod.fails,
        capped: pod.capped,
        oom_kills: pod.oom_kills.clone(),
    });
    let excluded = current
        .iter()
        .filter(|sample| sample.group == AnalysisGroup::Canary && sample.state.class() == SampleClass::Excluded)
        .map(|sample| PodMeasurement {
            sample: sample.clone(),
            baseline: None,
            cutoff: None,
            fails: Fails::No,
            capped: false,
            oom_kills: None,
        });
    let mut pods = judged.chain(excluded).collect::<Vec<_>>();
    // Worst first: failing, then unknown, then by value and name.
    let severity =
        |pod: &PodMeasurement| (pod.fails, pod.sample.state.value().map(|value| negate_if_below(value, rules)));
    pods.sort_by(|a, b| severity(b).cmp(&severity(a)).then_with(|| a.sample.name.cmp(&b.sample.name)));
    pods
}

/// Merges queries that differ only in their metric into one that users can run themselves. Others are listed.
fn merge_queries(queries: &[String]) -> String {
    let parts = queries.iter().filter_map(|query| query.split_once('{')).collect::<Vec<_>>();
    let are_all_selectors = parts.len() == queries.len();
    let differ_only_in_metric = are_all_selectors && parts.windows(2).all(|pair| pair[0].1 == pair[1].1);
    match parts.first() {
        Some((_, matchers)) if queries.len() > 1 && differ_only_in_metric => {
            let names = parts.iter().map(|(name, _)| *name).collect::<Vec<_>>().join("|");
            format!("{{__name__=~\"{names}\",{matchers}")
        }
        _ => queries.join("; "),
    }
}
