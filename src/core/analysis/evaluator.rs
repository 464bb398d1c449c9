//! The `Evaluator` trait and its registry. An evaluator defines its queries, how to read a sample from their result,
//! and the rules to judge the sample by. Aggregation, the control group, retries and recording are shared.
//!
//! To add an evaluator, add a file to `evaluators/` and register it here.
//!
//! kapr sends one query per metric, by exact name. Its length does not depend on the number of pods.
//!
//! The queries return the window's raw samples, not a ratio. A server-side ratio drops a pod whose numerator is
//! missing, turns an idle pod into NaN, and hides the age of its data.
//!
//! Histogram buckets are the exception: they multiply the number of series, so the server sums their increase by pod.
//! The raw request counter next to them shows whether the data is fresh and complete.

use std::time::Duration;

use jiff::Timestamp;

use super::auto;
use super::evaluators::{
    cpu_pressure, cpu_starvation, cpu_throttling, http_requests, memory_headroom, memory_pressure, promql, restarts,
};
use super::policy::{AnalysisPolicy, ControlMode, EvaluatorSpec};
use super::series::{Labels, QueryResult};
use crate::core::analysis::caveat::{GapReason, Remark};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::expected::{AnalysisGroup, ExpectedPod, ExpectedPods};
use crate::core::analysis::measurement::sample::{PodSample, SampleState};
use crate::core::analysis::measurement::window::{SeriesIndex, Window};
use crate::core::analysis::series::selector::SeriesSelector;

/// The registry of evaluators: name and constructor.
const REGISTRY: &[(&str, EvaluatorConstructor)] = &[
    (auto::NAME, auto::make),
    (cpu_throttling::NAME, cpu_throttling::make),
    (cpu_pressure::NAME, cpu_pressure::make),
    (cpu_starvation::NAME, cpu_starvation::make),
    (memory_headroom::NAME, memory_headroom::make),
    (memory_pressure::NAME, memory_pressure::make),
    (http_requests::LATENCY, http_requests::make),
    (http_requests::ERRORS, http_requests::make),
    (restarts::NAME, restarts::make),
    (promql::NAME, promql::make),
];

type EvaluatorConstructor = fn(&AnalysisPolicy, &EvaluatorSpec) -> Vec<Box<dyn Evaluator>>;

/// The values accepted by `--analyze`.
pub(crate) const NAMES: [&str; REGISTRY.len()] = {
    let mut names = [""; REGISTRY.len()];
    let mut i = 0;
    while i < names.len() {
        names[i] = REGISTRY[i].0;
        i += 1;
    }
    names
};

/// How samples become a verdict.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent properties of a metric")]
pub struct EvaluatorRules {
    /// A pod can fail only strictly above this value.
    pub threshold: Decimal,
    /// Required distance above the control group and the baseline; `None` uses the threshold alone.
    pub margin: Option<Decimal>,
    /// If set, the margin is at least this share of the reference value (the control group mean or the baseline).
    pub relative_margin: Option<Decimal>,
    /// If set, the margin scales down: it is the reference value, clamped between this minimum and `margin`.
    pub min_margin: Option<Decimal>,
    /// Lower and upper bounds of the metric, if any.
    pub lower_bound: Option<Decimal>,
    pub upper_bound: Option<Decimal>,
    /// Set if high values of the metric are uninformative, so that CPU usage is judged instead (see `compare`).
    pub saturates: bool,
    /// A pass requires at least one pod under load.
    pub requires_load: bool,
    /// Number of non-overlapping windows that must fail.
    pub required_failures: u8,
    /// Fail on `value < threshold`. Samples are negated before they are judged.
    pub below: bool,
    /// Set if the metric approaches its upper bound under load, so that the margin must shrink to stay below it.
    pub compresses: bool,
    /// `None` if no value fails a step without confirmation.
    pub severe: Option<SevereRule>,
}

/// A value above `factor` times the reference value plus `margin` is severe: it fails the step at once, also in a short
/// window or without a control group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SevereRule {
    pub factor: u64,
    pub margin: Decimal,
}

impl EvaluatorRules {
    /// Rules with only a threshold, no bounds, and the policy's number of windows.
    pub(crate) fn absolute(threshold: Decimal, policy: &AnalysisPolicy) -> Self {
        Self {
            threshold,
            margin: None,
            relative_margin: None,
            min_margin: None,
            lower_bound: None,
            upper_bound: None,
            saturates: false,
            requires_load: false,
            required_failures: policy.looks,
            below: false,
            compresses: false,
            severe: None,
        }
    }

    /// For a value from 0 to 1, which is compared with the control group if the policy has one.
    pub(crate) fn share(threshold: Decimal, policy: &AnalysisPolicy) -> Self {
        Self {
            margin: (policy.control == ControlMode::Auto).then(|| policy.margin()),
            lower_bound: Some(Decimal::ZERO),
            upper_bound: Some(Decimal::ONE),
            ..Self::absolute(threshold, policy)
        }
    }
}

/// The `PromQL` queries of one evaluator at one evaluation time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuerySet {
    pub evaluator: String,
    /// Evaluation time (`time=`).
    pub at: Timestamp,
    /// Empty if the evaluator needs only pod status.
    pub queries: Vec<String>,
    /// The queries fetch the baseline from before the run's first write.
    pub is_baseline: bool,
    pub window: WindowKind,
}

/// What a window is measured for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WindowKind {
    /// The only kind that can pass a step.
    Full,
    /// Of the early check, which can fail a step.
    Early,
    /// The time since the resize, before the first early check. Its values are only displayed.
    Preview(Duration),
}

/// The ends of the baseline windows, where they are known.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BaselineAt {
    /// Before any earlier runs whose values were not validated.
    pub rates: Option<Timestamp>,
    /// The run's start, because a total since an earlier time, such as OOM kills, would count those of other runs.
    pub totals: Option<Timestamp>,
}

impl BaselineAt {
    /// The time of the evaluator's baseline queries, if it has any.
    pub(crate) fn of(self, evaluator: &dyn Evaluator) -> Option<Timestamp> {
        let at = if evaluator.rules().margin.is_some() { self.rates } else { self.totals };
        at.filter(|_| evaluator.needs_baseline())
    }
}

/// One signal that the analysis judges.
pub trait Evaluator: Send + Sync {
    /// The name used in output and in the record.
    fn name(&self) -> String;

    /// The queries, whose results are merged; empty if pod status is enough. Their text must not grow with the number
    /// of pods.
    fn queries(&self, selector: &SeriesSelector<'_>) -> Vec<String>;

    fn rules(&self) -> EvaluatorRules;

    /// The sample of a pod that is not gone.
    fn sample(&self, pod: &ExpectedPod, index: &SeriesIndex<'_>, window: &Window) -> PodSample;

    /// The sample of a pod from before the run.
    fn baseline_sample(&self, pod: &ExpectedPod, index: &SeriesIndex<'_>, window: &Window) -> PodSample {
        self.sample(pod, index, window)
    }

    /// Sets values that depend on other pods or on the baseline, before any is judged.
    fn relate(&self, _expected: &ExpectedPods, _current: &mut [PodSample], _baseline: &[PodSample]) {}

    /// Whether a pod with this baseline may do too little work in the next windows.
    fn lacks_traffic(&self, baseline: &SampleState) -> bool {
        baseline.lacks_work()
    }

    /// Whether a pod that has never had traffic may have no series.
    fn creates_series_on_use(&self) -> bool {
        false
    }

    /// Whether a short window can show severe harm.
    fn has_early_check(&self) -> bool {
        self.rules().severe.is_some()
    }

    /// Whether the evaluator reads each pod's baseline.
    fn needs_baseline(&self) -> bool {
        self.rules().margin.is_some()
    }

    /// The pod that a series belongs to.
    fn pod_name<'a>(&self, labels: &'a Labels) -> &'a str {
        &labels.pod
    }

    /// Whether, at the current load, no pod would do enough work in a window to pass.
    fn lacks_load(&self, _expected: &ExpectedPods, _index: &SeriesIndex<'_>, _lookback: Duration) -> bool {
        false
    }

    /// `false` if, on pods like these, the evaluator could stop a run but never pass a step.
    fn can_pass(&self, _expected: &ExpectedPods, _index: &SeriesIndex<'_>) -> bool {
        true
    }

    /// Further preflight checks of the series, once [`Self::required_metrics`] exist. `Err` is the reason why no
    /// measurement can be judged; `Ok(Some(_))` is the reason why measurements would be inconclusive at the current
    /// load.
    fn check_series(
        &self,
        _expected: &ExpectedPods,
        _index: &SeriesIndex<'_>,
        _lookback: Duration,
    ) -> Result<Option<String>, GapReason> {
        Ok(None)
    }

    /// Whether the result has the required metrics, but none with real values.
    fn has_only_placeholders(&self, _result: &QueryResult) -> bool {
        false
    }

    /// Notes for the user that do not affect the verdict.
    fn remarks(&self, _expected: &ExpectedPods, _index: &SeriesIndex<'_>) -> Vec<Remark> {
        Vec::new()
    }

    /// Metrics that preflight requires to exist.
    fn required_metrics(&self) -> &'static [&'static str] {
        &[]
    }
}

/// The evaluators that a policy selects, in order.
pub fn evaluators(policy: &AnalysisPolicy) -> Vec<Box<dyn Evaluator>> {
    let make = |spec: &EvaluatorSpec| {
        let entry = REGISTRY.iter().find(|(name, _)| *name == spec.name);
        entry.map_or_default(|(_, make)| make(policy, spec))
    };
    policy.evaluators.iter().flat_map(make).collect()
}

/// Whether the policy may need more than request metrics, custom queries and pod status.
pub(crate) fn reads_container_metrics(policy: &AnalysisPolicy) -> bool {
    let others = [http_requests::LATENCY, http_requests::ERRORS, restarts::NAME, promql::NAME];
    policy.evaluators.iter().any(|spec| !others.contains(&spec.name.as_str()))
}

/// One sample for each expected pod, canary pods first. Control pods that are gone are skipped.
pub fn read_samples(
    evaluator: &dyn Evaluator,
    expected: &ExpectedPods,
    result: &QueryResult,
    window: &Window,
) -> Vec<PodSample> {
    let index = SeriesIndex::new(result, evaluator);
    sample_pods(expected, |pod| evaluator.sample(pod, &index, window))
}

/// Like [`read_samples`], for a window from before the run.
pub(crate) fn read_baseline(
    evaluator: &dyn Evaluator,
    expected: &ExpectedPods,
    result: &QueryResult,
    window: &Window,
) -> Vec<PodSample> {
    let index = SeriesIndex::new(result, evaluator);
    // A restart after the window, as the resize may cause, leaves its rates valid. Totals, such as OOM kills, start over.
    let compares_rates = evaluator.rules().margin.is_some();
    sample_pods(expected, |pod| {
        let mut pod = pod.clone();
        for container in pod.containers.values_mut() {
            container.started.take_if(|started| compares_rates && *started > window.end);
        }
        evaluator.baseline_sample(&pod, &index, window)
    })
}

fn sample_pods(expected: &ExpectedPods, sample: impl Fn(&ExpectedPod) -> PodSample) -> Vec<PodSample> {
    let pods = expected.pods.iter().filter(|pod| pod.group == AnalysisGroup::Canary || !pod.gone);
    pods.map(|pod| if pod.gone { PodSample::of_pod(pod, SampleState::Gone) } else { sample(pod) }).collect()
}
