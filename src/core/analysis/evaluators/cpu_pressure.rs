//! `cpu-pressure`: the share of the time in which some task of the container waited for CPU (PSI "some").
//!
//! Works without a CPU limit and detects contention caused by a low request. A noisy neighbor raises it too, so it is
//! compared with the control group. There are no series if the kernel or kubelet lacks PSI, or the metric is dropped.

use crate::core::analysis::decimal::Decimal;
use crate::core::analysis::evaluator::{Evaluator, EvaluatorRules};
use crate::core::analysis::expected::ExpectedPod;
use crate::core::analysis::policy::{AnalysisPolicy, ControlMode, EvaluatorSpec};
use crate::core::analysis::sample::{PodSample, SampleState, SampleValue};
use crate::core::analysis::selector::SeriesSelector;
use crate::core::analysis::window::{SeriesIndex, Window};

pub(crate) const NAME: &str = "cpu-pressure";

const WAITING: &str = "container_pressure_cpu_waiting_seconds_total";

struct CpuPressure {
    rules: EvaluatorRules,
}

pub(crate) fn make(policy: &AnalysisPolicy, spec: &EvaluatorSpec) -> Vec<Box<dyn Evaluator>> {
    let rules = EvaluatorRules {
        margin: (policy.control == ControlMode::Auto).then(|| policy.margin()),
        lower_bound: Some(Decimal::ZERO),
        upper_bound: Some(Decimal::ONE),
        ..EvaluatorRules::absolute(spec.threshold.unwrap_or(Decimal::percent(25)), policy)
    };
    vec![Box::new(CpuPressure { rules })]
}

impl Evaluator for CpuPressure {
    fn name(&self) -> String {
        NAME.to_owned()
    }

    fn queries(&self, selector: &SeriesSelector<'_>) -> Vec<String> {
        selector.range_queries(&[WAITING])
    }

    fn rules(&self) -> EvaluatorRules {
        self.rules
    }

    fn required_metrics(&self) -> &'static [&'static str] {
        &[WAITING]
    }

    fn sample(&self, pod: &ExpectedPod, index: &SeriesIndex<'_>, window: &Window) -> PodSample {
        index.sample_containers(pod, |container, series| {
            let waiting = &series.counter(WAITING, container, window)?.summary;
            let (waiting_ms, elapsed_ms, samples) = (waiting.thousandths(), waiting.span_ms(), waiting.samples);
            SampleValue::ratio(waiting_ms, elapsed_ms, samples).ok_or(SampleState::TooFewSamples { samples })
        })
    }
}
