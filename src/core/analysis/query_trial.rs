//! What a custom query returns before the resize. A query that is empty or fails now would do the same in the analysis.

use std::time::Duration;

use jiff::Timestamp;

use super::evaluator::{Evaluator, read_samples};
use super::measurement::decimal::Decimal;
use super::measurement::expected::ExpectedPods;
use super::measurement::sample::SampleState;
use super::measurement::window::Window;
use super::series::QueryResult;

const ZERO_IDIOM: &str =
    "check its labels; a count of errors is also empty while there are none, so write (ERRORS or 0 * TOTAL) / TOTAL";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct QueryTrial {
    evaluator: String,
    threshold: Decimal,
    fails_below: bool,
    /// That of the worst pod.
    value: Option<Decimal>,
    pods: usize,
    pods_without_value: usize,
    /// A pod has several series.
    is_ambiguous: bool,
}

impl QueryTrial {
    pub(crate) fn of(evaluator: &dyn Evaluator, expected: &ExpectedPods, result: &QueryResult) -> Self {
        // A custom query has its own window.
        let zero = Duration::ZERO;
        let window = Window { end: Timestamp::MAX, lookback: zero, interval: zero, lag: zero, is_preview: false };
        let samples = read_samples(evaluator, expected, result, &window);
        let values = samples.iter().filter_map(|sample| sample.state.value());
        let pods_without_value = samples.iter().filter(|sample| sample.state == SampleState::NoSeries).count();

        let rules = evaluator.rules();
        Self {
            evaluator: evaluator.name(),
            threshold: rules.threshold,
            fails_below: rules.below,
            is_ambiguous: values.clone().count() + pods_without_value < samples.len(),
            value: if rules.below { values.min() } else { values.max() },
            pods: samples.len(),
            pods_without_value,
        }
    }

    fn rule(&self) -> String {
        format!("{} {}", if self.fails_below { "below" } else { "above" }, self.threshold)
    }

    fn fails(&self, value: Decimal) -> bool {
        if self.fails_below { value < self.threshold } else { value > self.threshold }
    }

    /// `None` if a warning has the threshold.
    pub(crate) fn notice(&self) -> Option<String> {
        let value = self.value.filter(|value| !self.fails(*value))?;
        Some(format!("The query {} is {value} now, and fails {}", self.evaluator, self.rule()))
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let Self { evaluator, pods, pods_without_value, .. } = self;
        let rule = self.rule();
        let mut warnings = Vec::new();

        if let Some(value) = self.value.filter(|value| self.fails(*value)) {
            warnings
                .push(format!("the query {evaluator} already fails before the resize: it is {value}, which is {rule}; unless it recovers, the run will be rolled back, and these values denied"));
        }
        if self.is_ambiguous {
            warnings.push(format!(
                "the query {evaluator} returns several series for a pod, so the analysis would be inconclusive: aggregate it \
                 with sum or with sum by (pod)"
            ));
        }
        if *pods_without_value > 0 {
            let scope = if pods_without_value < pods {
                format!(" for {pods_without_value} of {pods} pods")
            } else {
                String::new()
            };
            warnings.push(format!(
                "the query {evaluator}, which fails {rule}, is empty now{scope}, so the analysis would be inconclusive: {ZERO_IDIOM}"
            ));
        }
        warnings
    }
}
