//! `promql`: a user-defined query and threshold.
//!
//! A vector with a `pod` label gives per-pod values. A scalar, or a one-element vector without that label, applies to
//! every canary pod.

use std::collections::BTreeSet;

use crate::core::analysis::evaluator::{Evaluator, EvaluatorRules};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::expected::ExpectedPod;
use crate::core::analysis::measurement::sample::{PodSample, SampleState, SampleValue};
use crate::core::analysis::measurement::window::{SeriesIndex, Window};
use crate::core::analysis::policy::{AnalysisPolicy, EvaluatorSpec, PromqlCheck};
use crate::core::analysis::series::selector::SeriesSelector;

pub(crate) const NAME: &str = "promql";

pub(crate) fn evaluator_name(query: &str) -> String {
    format!("{NAME}:{query}")
}

/// Whether this evaluator is that of a custom query.
pub(crate) fn is_custom(evaluator: &str) -> bool {
    evaluator.strip_prefix(NAME).is_some_and(|rest| rest.starts_with(':'))
}

struct Promql {
    check: PromqlCheck,
    rules: EvaluatorRules,
}

/// One evaluator per bound: a query with both `above` and `below` yields two.
pub(crate) fn make(policy: &AnalysisPolicy, spec: &EvaluatorSpec) -> Vec<Box<dyn Evaluator>> {
    let mut evaluators: Vec<Box<dyn Evaluator>> = Vec::new();
    for check in &policy.promql {
        // The threshold of `promql:N` applies only to a query without bounds of its own.
        let above = check.above.or(spec.threshold.filter(|_| check.below.is_none()));
        for (threshold, below) in [(above, false), (check.below, true)] {
            let Some(threshold) = threshold else { continue };
            let rules = EvaluatorRules { below, ..EvaluatorRules::absolute(threshold, policy) };
            evaluators.push(Box::new(Promql { check: check.clone(), rules }));
        }
    }
    evaluators
}

impl Evaluator for Promql {
    fn name(&self) -> String {
        evaluator_name(&self.check.name) + if self.rules.below { ":below" } else { "" }
    }

    fn queries(&self, selector: &SeriesSelector<'_>) -> Vec<String> {
        let query = self.check.query.replace("$namespace", selector.namespace());
        let query = query.replace("$workload", selector.workload_name());
        vec![query.replace("$pods", &selector.pod_regex()).replace("$window", &selector.lookback_text())]
    }

    fn rules(&self) -> EvaluatorRules {
        self.rules
    }

    fn sample(&self, pod: &ExpectedPod, index: &SeriesIndex<'_>, _window: &Window) -> PodSample {
        let mut series = index.of_pod(&pod.name).collect::<Vec<_>>();
        if series.is_empty() {
            // A result without a pod label applies to every pod.
            series.extend(index.of_pod(""));
        }
        // Series from different scrapers of one cluster are copies, and the worst one counts.
        let scrapers = series.iter().map(|series| series.labels.scraper).collect::<BTreeSet<_>>();
        let is_one_cluster = series.windows(2).all(|pair| pair[0].labels.cluster == pair[1].labels.cluster);
        if scrapers.len() < series.len() || !is_one_cluster {
            return PodSample::of_pod(pod, SampleState::ambiguous(series.len()));
        }
        let values = series.iter().filter_map(|series| Decimal::from_f64(series.summary.last.value));
        let worst = if self.rules.below { values.min() } else { values.max() };
        let state = worst.map_or(SampleState::NoSeries, |value| SampleState::Measured(SampleValue::plain(value, 1)));
        PodSample::of_pod(pod, state)
    }
}
