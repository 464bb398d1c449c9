//! `cpu-pressure`: the share of the time in which some task of the container waited for CPU (PSI "some").
//!
//! Works without a CPU limit and detects contention caused by a low request. A noisy neighbor raises it too, so it is
//! compared with the control group.

use super::MAX_IDLE_MILLICORES;
use super::psi::{self, MIN_CONTENTION};
use crate::core::analysis::caveat::Remark;
use crate::core::analysis::evaluator::{Evaluator, EvaluatorRules, SevereRule};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::expected::{AnalysisGroup, ExpectedPod, ExpectedPods};
use crate::core::analysis::measurement::sample::{PodSample, SampleState};
use crate::core::analysis::measurement::window::{SeriesIndex, Window};
use crate::core::analysis::policy::{AnalysisPolicy, EvaluatorSpec};
use crate::core::analysis::series::QueryResult;
use crate::core::analysis::series::metric_names::{CPU, CPU_WAITING};
use crate::core::analysis::series::selector::SeriesSelector;

pub(crate) const NAME: &str = "cpu-pressure";

struct CpuPressure {
    rules: EvaluatorRules,
}

pub(crate) fn make(policy: &AnalysisPolicy, spec: &EvaluatorSpec) -> Vec<Box<dyn Evaluator>> {
    let rules = EvaluatorRules {
        compresses: true,
        severe: Some(SevereRule { factor: 1, margin: Decimal::percent(50) }),
        ..EvaluatorRules::share(spec.threshold.unwrap_or(Decimal::percent(25)), policy)
    };
    vec![Box::new(CpuPressure { rules })]
}

impl Evaluator for CpuPressure {
    fn name(&self) -> String {
        NAME.to_owned()
    }

    fn queries(&self, selector: &SeriesSelector<'_>) -> Vec<String> {
        selector.range_queries(&[CPU_WAITING, CPU])
    }

    fn rules(&self) -> EvaluatorRules {
        self.rules
    }

    fn required_metrics(&self) -> &'static [&'static str] {
        &[CPU_WAITING]
    }

    fn has_only_placeholders(&self, result: &QueryResult) -> bool {
        psi::has_only_placeholders(result)
    }

    fn sample(&self, pod: &ExpectedPod, index: &SeriesIndex<'_>, window: &Window) -> PodSample {
        index.sample_containers(pod, |container, series| {
            let value = psi::share_of_time(CPU_WAITING, container, series, window)?;
            if !psi::is_placeholder(series) {
                return Ok(value);
            }
            let usage = series.metric(CPU).and_then(|usage| usage.summary.thousandths_per_second());
            Err(if usage.is_some_and(|usage| usage <= MAX_IDLE_MILLICORES) {
                SampleState::Idle
            } else {
                SampleState::NoSeries
            })
        })
    }

    fn remarks(&self, expected: &ExpectedPods, index: &SeriesIndex<'_>) -> Vec<Remark> {
        let waiting = psi::highest_waiting(expected.in_group(AnalysisGroup::Canary), index);
        let is_quiet = waiting.is_some_and(|waiting| waiting < MIN_CONTENTION);
        Vec::from_iter(is_quiet.then_some(Remark::QuietNodes))
    }
}
