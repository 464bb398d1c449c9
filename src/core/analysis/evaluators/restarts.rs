//! `restarts`: container restarts that resizes do not account for. Reads pod status and sends no query.

use crate::core::analysis::evaluator::{Evaluator, EvaluatorRules};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::expected::ExpectedPod;
use crate::core::analysis::measurement::sample::{PodSample, SampleValue};
use crate::core::analysis::measurement::window::{SeriesIndex, Window};
use crate::core::analysis::policy::{AnalysisPolicy, EvaluatorSpec};
use crate::core::analysis::series::selector::SeriesSelector;

pub(crate) const NAME: &str = "restarts";

struct Restarts {
    rules: EvaluatorRules,
}

pub(crate) fn make(policy: &AnalysisPolicy, spec: &EvaluatorSpec) -> Vec<Box<dyn Evaluator>> {
    let threshold = spec.threshold.unwrap_or(Decimal::ZERO);
    // Restart counts have no noise, so one measurement is enough.
    let rules = EvaluatorRules {
        lower_bound: Some(Decimal::ZERO),
        required_failures: 1,
        ..EvaluatorRules::absolute(threshold, policy)
    };
    vec![Box::new(Restarts { rules })]
}

impl Evaluator for Restarts {
    fn name(&self) -> String {
        NAME.to_owned()
    }

    fn queries(&self, _selector: &SeriesSelector<'_>) -> Vec<String> {
        Vec::new()
    }

    fn rules(&self) -> EvaluatorRules {
        self.rules
    }

    fn sample(&self, pod: &ExpectedPod, index: &SeriesIndex<'_>, _window: &Window) -> PodSample {
        index.sample_containers(pod, |container, _| {
            Ok(SampleValue::plain(Decimal::from_integer(container.restarts.into()), 1))
        })
    }
}
