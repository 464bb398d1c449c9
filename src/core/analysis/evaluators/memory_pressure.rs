//! `memory-pressure`: the share of the time in which all tasks of the container stalled on memory (PSI "full").
//!
//! A limit that is too low for the page cache makes a container read the same files again and again. That causes no OOM
//! kill, and the working set stays small.

use super::psi;
use crate::core::analysis::evaluator::{Evaluator, EvaluatorRules, SevereRule};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::expected::ExpectedPod;
use crate::core::analysis::measurement::sample::{PodSample, SampleState};
use crate::core::analysis::measurement::window::{SeriesIndex, Window};
use crate::core::analysis::policy::{AnalysisPolicy, EvaluatorSpec};
use crate::core::analysis::series::QueryResult;
use crate::core::analysis::series::metric_names::{CPU_WAITING, MEMORY_STALLED};
use crate::core::analysis::series::selector::SeriesSelector;

pub(crate) const NAME: &str = "memory-pressure";

/// The default threshold and the smallest margin. A pod with enough memory measured 0, and a thrashing one 0.15.
const MARGIN: Decimal = Decimal::percent(1);

struct MemoryPressure {
    rules: EvaluatorRules,
}

pub(crate) fn make(policy: &AnalysisPolicy, spec: &EvaluatorSpec) -> Vec<Box<dyn Evaluator>> {
    let rules = EvaluatorRules {
        min_margin: policy.margin.is_none().then_some(MARGIN),
        severe: Some(SevereRule { factor: 3, margin: Decimal::percent(10) }),
        ..EvaluatorRules::share(spec.threshold.unwrap_or(MARGIN), policy)
    };
    vec![Box::new(MemoryPressure { rules })]
}

impl Evaluator for MemoryPressure {
    fn name(&self) -> String {
        NAME.to_owned()
    }

    /// No memory pressure is normal, so only CPU pressure shows whether the node has PSI.
    fn queries(&self, selector: &SeriesSelector<'_>) -> Vec<String> {
        selector.range_queries(&[MEMORY_STALLED, CPU_WAITING])
    }

    fn rules(&self) -> EvaluatorRules {
        self.rules
    }

    fn required_metrics(&self) -> &'static [&'static str] {
        &[MEMORY_STALLED]
    }

    fn has_only_placeholders(&self, result: &QueryResult) -> bool {
        psi::has_only_placeholders(result)
    }

    fn sample(&self, pod: &ExpectedPod, index: &SeriesIndex<'_>, window: &Window) -> PodSample {
        index.sample_containers(pod, |container, series| {
            let value = psi::share_of_time(MEMORY_STALLED, container, series, window)?;
            if value.part == 0 && psi::is_placeholder(series) { Err(SampleState::NoSeries) } else { Ok(value) }
        })
    }
}
