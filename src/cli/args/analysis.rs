//! Analysis flags.

use std::time::Duration;

use clap::Args;
use clap::builder::{PossibleValue, TypedValueParser};

use super::global::choice;
use super::prometheus::PrometheusFlags;
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::policy::{
    Aggregation, AnalysisPatch, ControlMode, EvaluatorSpec, OnInconclusive, PromqlCheck,
};
use crate::core::record::run::policy::{parse_duration, parse_timeout};

// Each flag is a field of `spec.policy.analysis` in the recommendation file.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Analysis options")]
pub struct AnalysisFlags {
    /// Analyze each step with metrics: auto, or evaluators
    ///
    /// Comma-separated evaluators to run after each pause: cpu-throttling, cpu-pressure, cpu-starvation,
    /// memory-headroom, memory-pressure, latency, errors, restarts. auto selects them from the change and the available
    /// metrics. Add a threshold after a colon, such as memory-headroom:0.9 or latency:250ms.
    #[arg(long, value_name = "NAMES", add = clap_complete::ArgValueCandidates::new(crate::cli::args::candidates::evaluators), value_delimiter = ',')]
    pub analyze: Option<Vec<EvaluatorSpec>>,
    /// Add a custom query that fails above or below a value: NAME>VALUE=QUERY or NAME<VALUE=QUERY
    #[arg(long, value_name = "NAME>VALUE=QUERY", value_parser = parse_promql)]
    pub promql: Vec<PromqlCheck>,
    /// Length of the measurement window [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout)]
    pub lookback: Option<Duration>,
    /// Maximum age of the kubelet's counters when scraped [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub collection_lag: Option<Duration>,
    /// Share of throttled periods above which a pod can fail [default: 0.04 with --verify or auto, 0.25 otherwise]
    #[arg(long, value_name = "VALUE")]
    pub threshold: Option<Decimal>,
    /// How far a pod must exceed the control group to fail [default: 0.15 for `AnyPod`, 0.10 otherwise]
    #[arg(long, value_name = "VALUE")]
    pub margin: Option<Decimal>,
    /// How to combine pod values into a verdict [default: `AnyPod`]
    #[arg(long, value_name = "RULE", value_parser = aggregation(), ignore_case = true)]
    pub aggregation: Option<Aggregation>,
    /// With `PercentageOfPods`, fail the step if more than this percentage of pods fails [default: 20]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=100))]
    pub percent: Option<u8>,
    /// What to compare canary pods with [default: auto]
    #[arg(long, value_name = "GROUP", value_parser = control_mode())]
    pub control: Option<ControlMode>,
    /// Failed measurements in non-overlapping windows needed to fail a step, unless the harm is severe [default: 2]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=5))]
    pub looks: Option<u8>,
    /// Action when the analysis is inconclusive [default: rollback if it measured harm, hold otherwise]
    #[arg(long, value_name = "ACTION", value_parser = on_inconclusive())]
    pub on_inconclusive: Option<OnInconclusive>,
    /// How long to retry an inconclusive analysis [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub analysis_timeout: Option<Duration>,
    #[command(flatten)]
    pub prometheus: PrometheusFlags,
}

fn aggregation() -> impl TypedValueParser<Value = Aggregation> {
    choice([
        ("AnyPod", Aggregation::AnyPod),
        ("PercentageOfPods", Aggregation::PercentageOfPods),
        ("Average", Aggregation::Average),
    ])
}

fn control_mode() -> impl TypedValueParser<Value = ControlMode> {
    let auto = "Pods not yet resized, and each pod's own baseline";
    choice([
        (PossibleValue::new("auto").help(auto), ControlMode::Auto),
        (PossibleValue::new("none").help("Use only the threshold"), ControlMode::None),
    ])
}

fn on_inconclusive() -> impl TypedValueParser<Value = OnInconclusive> {
    choice([
        (PossibleValue::new("hold").help("Stop the run with exit code 11"), OnInconclusive::Hold),
        (PossibleValue::new("rollback").help("Roll back without denying the revision"), OnInconclusive::Rollback),
        (PossibleValue::new("continue").help("Continue as if the analysis had passed"), OnInconclusive::Continue),
    ])
}

fn parse_promql(text: &str) -> Result<PromqlCheck, String> {
    let expected_syntax = "expected NAME>VALUE=QUERY or NAME<VALUE=QUERY, such as 'errors>0.01=sum(rate(…[$window]))'";
    let operator_index = text.find(['<', '>']).ok_or(expected_syntax)?;
    let (name, rest) = (&text[..operator_index], &text[operator_index + 1..]);
    let (threshold, query) = rest.split_once('=').ok_or(expected_syntax)?;
    if name.is_empty() || query.trim().is_empty() {
        return Err(expected_syntax.to_owned());
    }
    let threshold = threshold.trim().parse::<Decimal>().map_err(|error| error.to_string())?;
    let above = text[operator_index..].starts_with('>').then_some(threshold);
    let below = above.is_none().then_some(threshold);
    Ok(PromqlCheck { name: name.trim().to_owned(), query: query.trim().to_owned(), above, below })
}

impl AnalysisFlags {
    /// `None` if no flag was given.
    pub fn patch(&self) -> Option<AnalysisPatch> {
        let patch = AnalysisPatch {
            evaluators: self.analyze.clone(),
            lookback: self.lookback,
            collection_lag: self.collection_lag,
            threshold: self.threshold,
            margin: self.margin,
            aggregation: self.aggregation,
            percent: self.percent,
            control: self.control,
            looks: self.looks,
            on_inconclusive: self.on_inconclusive,
            analysis_timeout: self.analysis_timeout,
            promql: None,
            added_queries: self.promql.clone(),
            prometheus: self.prometheus.source(),
        };
        (patch != AnalysisPatch::default()).then_some(patch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn promql_flags_parse_into_name_threshold_and_query() {
        let check = parse_promql("errors>0.01=sum(rate(x{a=\"b\"}[$window]))").unwrap();
        assert_eq!((check.name.as_str(), check.above, check.below), ("errors", Some(Decimal::percent(1)), None));
        assert_eq!(check.query, "sum(rate(x{a=\"b\"}[$window]))");
        let check = parse_promql("hits<0.9=q").unwrap();
        assert_eq!((check.above, check.below), (None, Some(Decimal::percent(90))));
        for bad in ["", "errors", "errors>1", "errors>x=q", ">1=q", "errors>1= "] {
            assert!(parse_promql(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn promql_adds_a_query_and_no_flags_give_no_patch() {
        assert_eq!(AnalysisFlags::default().patch(), None);
        let flags = AnalysisFlags { promql: vec![parse_promql("e>1=q").unwrap()], ..AnalysisFlags::default() };
        let patch = flags.patch().unwrap();
        assert_eq!(patch.evaluators, None);
        assert_eq!(patch.added_queries, flags.promql);
    }
}
