//! `cpu-starvation`: the share of its expected CPU that a pod did not get.
//!
//! On a saturated node every pod waits for CPU, so pressure says little, but usage follows the requests. A pod also uses
//! less when it has less to do, so the expectation is the lowest that the data supports. This needs only CPU usage, which
//! every monitoring stack keeps.
//!
//! A pod that merely has less to do scores 0: with PSI, one that waits less than 10 % of the time or no more than
//! before; without PSI, one that uses less than half of its new request. Without PSI, a failure needs both a baseline
//! and a control group.

use std::collections::BTreeMap;
use std::time::Duration;

use super::IDLE_PODS;
use super::psi::{self, MIN_CONTENTION};
use crate::core::analysis::caveat::{GapReason, Remark};
use crate::core::analysis::evaluator::{Evaluator, EvaluatorRules, SevereRule};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::expected::{AnalysisGroup, ExpectedPod, ExpectedPods};
use crate::core::analysis::measurement::sample::{PodSample, SampleState, SampleValue};
use crate::core::analysis::measurement::window::{SeriesIndex, Window};
use crate::core::analysis::policy::{AnalysisPolicy, EvaluatorSpec};
use crate::core::analysis::series::metric_names::{CPU, CPU_WAITING};
use crate::core::analysis::series::selector::SeriesSelector;

pub(crate) const NAME: &str = "cpu-starvation";

/// For a pod that PSI shows to wait more than it did.
const THRESHOLD: Decimal = Decimal::percent(20);
/// Without PSI, a smaller shortfall may be uneven load.
const THRESHOLD_WITHOUT_PSI: Decimal = Decimal::percent(35);
const SEVERE: Decimal = Decimal::percent(60);

/// With a lower expectation, a shortfall is noise, and its absence proves nothing.
const MIN_MILLICORES: u64 = 10;

struct CpuStarvation {
    rules: EvaluatorRules,
    threshold_without_psi: Decimal,
}

pub(crate) fn make(policy: &AnalysisPolicy, spec: &EvaluatorSpec) -> Vec<Box<dyn Evaluator>> {
    let rules = EvaluatorRules {
        // The value is already relative to the baseline, so it needs no wider margin without a control group.
        min_margin: Some(policy.margin()),
        severe: Some(SevereRule { factor: 1, margin: SEVERE }),
        ..EvaluatorRules::share(spec.threshold.unwrap_or(THRESHOLD), policy)
    };
    vec![Box::new(CpuStarvation { rules, threshold_without_psi: spec.threshold.unwrap_or(THRESHOLD_WITHOUT_PSI) })]
}

/// The mean CPU usage of the control group, in millicores.
#[derive(Clone, Copy)]
struct ControlUsage {
    now: u64,
    before: Option<u64>,
}

/// The share of time in which the pod waited for CPU; `None` without PSI.
fn waiting(value: &SampleValue) -> Option<Decimal> {
    Decimal::ratio(value.part, value.whole)
}

fn total_usage(pod: &ExpectedPod, index: &SeriesIndex<'_>) -> Option<u64> {
    let usage = |name: &str| index.of_container(pod, name).metric(CPU)?.summary.thousandths_per_second();
    pod.containers.keys().map(|name| usage(name)).sum()
}

fn mean_control_usage(samples: &[PodSample]) -> Option<u64> {
    let control = samples.iter().filter(|sample| sample.group == AnalysisGroup::Control);
    let usage = control.filter_map(|sample| sample.state.measured()?.usage).collect::<Vec<_>>();
    usage.iter().sum::<u64>().checked_div(u64::try_from(usage.len()).ok()?)
}

/// The pod's shortfall, or why it has none. `request` is its new CPU request.
fn shortfall(
    now: &SampleValue,
    before: Option<&SampleValue>,
    control: Option<ControlUsage>,
    request: u64,
) -> Result<Decimal, SampleState> {
    let (usage, usage_before) = (now.usage.ok_or(SampleState::NoSeries)?, before.and_then(|before| before.usage));
    let with_drift = control.and_then(|control| usage_before?.saturating_mul(control.now).checked_div(control.before?));
    let expectations = [usage_before, control.map(|control| control.now), with_drift];
    let expected = expectations.into_iter().flatten().min().ok_or(SampleState::NotApplicable)?;
    if expected < MIN_MILLICORES {
        return Err(SampleState::NotApplicable);
    }
    // A container that lacks CPU waits more than it did, and the kernel still gives it about its request.
    let does_not_wait = |share| share < MIN_CONTENTION || Some(share) <= before.and_then(waiting);
    let has_less_to_do = waiting(now).map_or(usage.saturating_mul(2) < request, does_not_wait);
    let missing =
        Decimal::ratio(expected.saturating_sub(usage), expected).filter(|_| !has_less_to_do).unwrap_or_default();
    // Without PSI, only the baseline and the control group together tell starvation from lower load. A very large
    // shortfall still stops the run.
    let is_comparable = waiting(now).is_some() || (control.is_some() && usage_before.is_some());
    let stops_run = control.is_none() && missing > SEVERE;
    if is_comparable || stops_run { Ok(missing) } else { Err(SampleState::NotApplicable) }
}

impl Evaluator for CpuStarvation {
    fn name(&self) -> String {
        NAME.to_owned()
    }

    fn queries(&self, selector: &SeriesSelector<'_>) -> Vec<String> {
        selector.range_queries(&[CPU, CPU_WAITING])
    }

    fn rules(&self) -> EvaluatorRules {
        self.rules
    }

    fn required_metrics(&self) -> &'static [&'static str] {
        &[CPU]
    }

    fn needs_baseline(&self) -> bool {
        true
    }

    /// A value of 0 with the containers' total usage, because the kernel divides CPU between pods first. The numerator
    /// and denominator are those of the longest wait.
    fn sample(&self, pod: &ExpectedPod, index: &SeriesIndex<'_>, window: &Window) -> PodSample {
        let mut sample = index.sample_containers(pod, |container, series| {
            let samples = series.counter(CPU, container, window)?.summary.samples;
            let waiting = psi::share_of_time(CPU_WAITING, container, series, window).ok();
            Ok(waiting.filter(|_| !psi::is_placeholder(series)).unwrap_or(SampleValue::plain(Decimal::ZERO, samples)))
        });
        sample.at_least = None;
        if let SampleState::Measured(value) = &mut sample.state {
            value.value = Decimal::ZERO;
            value.usage = total_usage(pod, index);
        }
        sample
    }

    fn relate(&self, expected: &ExpectedPods, current: &mut [PodSample], baseline: &[PodSample]) {
        let control = mean_control_usage(current).map(|now| ControlUsage { now, before: mean_control_usage(baseline) });
        let baselines = baseline.iter().filter_map(|sample| Some((&sample.uid, sample.state.measured()?)));
        let baselines = baselines.collect::<BTreeMap<_, _>>();
        let request =
            |pod: &ExpectedPod| pod.containers.values().filter_map(|container| container.cpu_request).sum::<u64>();
        let requests = expected.pods.iter().map(|pod| (&pod.uid, request(pod))).collect::<BTreeMap<_, _>>();
        for sample in current.iter_mut().filter(|sample| sample.group == AnalysisGroup::Canary) {
            let SampleState::Measured(now) = &mut sample.state else { continue };
            let request = requests.get(&sample.uid).copied().unwrap_or_default();
            match shortfall(now, baselines.get(&sample.uid).copied(), control, request) {
                Ok(missing) => {
                    let is_evident = waiting(now).is_some() || missing > self.threshold_without_psi;
                    now.value = if is_evident { missing } else { Decimal::ZERO };
                    // One window without PSI never proves severe harm.
                    sample.at_least = (waiting(now).is_none() && missing > SEVERE).then_some(SEVERE);
                }
                Err(state) => sample.state = state,
            }
        }
    }

    fn check_series(
        &self,
        expected: &ExpectedPods,
        index: &SeriesIndex<'_>,
        _lookback: Duration,
    ) -> Result<Option<String>, GapReason> {
        let has_load = expected.pods.iter().any(|pod| total_usage(pod, index) >= Some(MIN_MILLICORES));
        Ok((!has_load).then(|| IDLE_PODS.to_owned()))
    }

    /// Without PSI, it needs a canary pod and a control pod with load.
    fn can_pass(&self, expected: &ExpectedPods, index: &SeriesIndex<'_>) -> bool {
        let busy = expected.pods.iter().filter(|pod| total_usage(pod, index) >= Some(MIN_MILLICORES));
        busy.count() > 1 || psi::highest_waiting(expected.pods.iter(), index).is_some()
    }

    fn remarks(&self, expected: &ExpectedPods, index: &SeriesIndex<'_>) -> Vec<Remark> {
        let canaries = || expected.in_group(AnalysisGroup::Canary);
        let lacks_psi = canaries().next().is_some() && psi::highest_waiting(canaries(), index).is_none();
        Vec::from_iter(lacks_psi.then_some(Remark::UnknownContention))
    }
}
