//! Analysis settings: evaluators, window and thresholds. Each is a flag of `rollout` and a field of
//! `spec.policy.analysis`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::auto;
use super::evaluator::NAMES;
use super::evaluators::{
    cpu_pressure, cpu_starvation, cpu_throttling, http_requests, memory_headroom, memory_pressure, promql, restarts,
};
use super::http::HttpMetrics;
use super::source::PrometheusSource;
use crate::core::analysis::measurement::decimal::{Decimal, DecimalError};
use crate::core::analysis::source::label_name_error;
use crate::core::base::quote::quote;
use crate::core::model::recommendation::duration_text;

const DEFAULT_THRESHOLD: Decimal = Decimal::percent(25);

/// How the values of the canary pods become one verdict.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Aggregation {
    /// Fail if any pod is above its cutoff (see `compare.rs`).
    #[default]
    AnyPod,
    /// Fail if more than `percent` of the pods are above their cutoff.
    PercentageOfPods,
    /// Judge the mean of the non-idle pods.
    Average,
}

/// What canary pods are compared with.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ControlMode {
    /// The pods that the run has not resized, and each canary pod's baseline.
    #[default]
    Auto,
    /// The threshold alone. Often fails unchanged workloads; see `compare.rs` for the rates.
    None,
}

/// The action for an inconclusive analysis.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnInconclusive {
    /// Stop the run and let the user decide. Unless it is explicit, it does not apply to measured harm.
    #[default]
    Hold,
    /// Roll back without denying the revision.
    Rollback,
    /// Treat it as a pass.
    Continue,
}

/// An evaluator name with an optional threshold: `memory-headroom`, `memory-headroom:0.9` or `latency:250ms`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EvaluatorSpec {
    pub name: String,
    /// In milliseconds for `latency`.
    pub threshold: Option<Decimal>,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum EvaluatorSpecError {
    #[error("unknown evaluator {}; valid evaluators: {known}", quote(.name))]
    Unknown { name: String, known: String },
    #[error("invalid threshold for {name}: {source}")]
    Threshold { name: String, source: DecimalError },
    #[error("invalid threshold for latency: expected a duration, such as latency:250ms")]
    Latency,
    #[error("auto takes no threshold; add an evaluator with one, such as auto,latency:250ms")]
    Auto,
}

impl EvaluatorSpec {
    pub(crate) fn named(name: &str) -> Self {
        Self { name: name.to_owned(), threshold: None }
    }
}

impl FromStr for EvaluatorSpec {
    type Err = EvaluatorSpecError;

    fn from_str(text: &str) -> Result<Self, EvaluatorSpecError> {
        let (name, threshold) = text.split_once(':').map_or((text, None), |(name, rest)| (name, Some(rest)));
        let name = name.trim();
        if !NAMES.contains(&name) {
            return Err(EvaluatorSpecError::Unknown { name: name.to_owned(), known: NAMES.join(", ") });
        }
        let parse = |text: &str| match name {
            auto::NAME => Err(EvaluatorSpecError::Auto),
            http_requests::LATENCY => {
                let millis =
                    humantime::parse_duration(text).ok().and_then(|limit| u32::try_from(limit.as_millis()).ok());
                millis.map(|millis| Decimal::from_integer(millis.into())).ok_or(EvaluatorSpecError::Latency)
            }
            _ => text.parse().map_err(|source| EvaluatorSpecError::Threshold { name: name.to_owned(), source }),
        };
        let threshold = threshold.map(str::trim).map(parse).transpose()?;
        Ok(Self { name: name.to_owned(), threshold })
    }
}

impl fmt::Display for EvaluatorSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        let unit = if self.name == http_requests::LATENCY { "ms" } else { "" };
        self.threshold.map_or(Ok(()), |threshold| write!(f, ":{threshold}{unit}"))
    }
}

impl Serialize for EvaluatorSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for EvaluatorSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// A user-defined query. `$namespace`, `$workload`, `$pods` (a regular expression for the workload's pods) and
/// `$window` (such as `300s`) are substituted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PromqlCheck {
    /// The name used in output and in the record.
    pub name: String,
    /// Must return a vector with a `pod` label, a one-element vector without it, or a scalar.
    pub query: String,
    /// Fails strictly above this value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub above: Option<Decimal>,
    /// Fails below this value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub below: Option<Decimal>,
}

/// The settings that the user set to their default value. A default gives way where a run knows better, but an
/// explicit value does not. Any other value is explicit without a mark.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ExplicitDefaults {
    pub threshold: bool,
    pub on_inconclusive: bool,
}

/// What preflight chose, and the user did not. Explicit settings are applied as they are.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "independent choices")]
pub struct Chosen {
    /// The names of the evaluators that `auto` added.
    pub evaluators: Vec<String>,
    /// Without PSI and a control group with load, `cpu-starvation` can only stop the run.
    pub starvation_cannot_pass: bool,
    /// The steps between the first and the last check only readiness.
    pub skips_middle_steps: bool,
    /// No flag has asked for the analysis, so it never holds the run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_by_default: bool,
    /// The pods were idle at the start. Throttling is measured in case a load begins.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_idle: bool,
}

impl Chosen {
    /// Whether a step passes although its pods lack the load for a verdict.
    pub(crate) const fn tolerates_idle_pods(&self) -> bool {
        self.is_by_default || self.was_idle
    }
}

/// The resolved analysis settings.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AnalysisPolicy {
    /// Empty disables the analysis.
    pub evaluators: Vec<EvaluatorSpec>,
    /// The measurement window.
    #[serde(with = "duration_text")]
    pub lookback: Duration,
    /// The maximum age of counters at scrape time. 30 s covers the kubelet's housekeeping interval (10 s with
    /// jitter, up to 28 s for idle containers).
    #[serde(with = "duration_text")]
    pub collection_lag: Duration,
    /// The threshold of `cpu-throttling`. Other evaluators have their own defaults.
    pub threshold: Decimal,
    /// How far the canary may exceed the control group without failing. Defaults to 0.15 for `AnyPod`, otherwise 0.10.
    pub margin: Option<Decimal>,
    pub aggregation: Aggregation,
    /// With `PercentageOfPods`, the percentage of pods that may exceed their cutoff.
    pub percent: u8,
    pub control: ControlMode,
    /// Number of non-overlapping windows that must fail.
    pub looks: u8,
    pub on_inconclusive: OnInconclusive,
    /// How long an inconclusive analysis is retried.
    #[serde(with = "duration_text")]
    pub analysis_timeout: Duration,
    pub promql: Vec<PromqlCheck>,
    pub prometheus: PrometheusSource,
    /// The request metrics that `latency` and `errors` read. Set by preflight.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http_metrics: Option<HttpMetrics>,
    /// Stored beside the policy (`core/record/journal/settings.rs`).
    #[serde(skip)]
    pub explicit: ExplicitDefaults,
    /// Stored beside the policy too.
    #[serde(skip)]
    pub chosen: Chosen,
}

impl Default for AnalysisPolicy {
    fn default() -> Self {
        Self {
            evaluators: Vec::new(),
            lookback: Duration::from_mins(5),
            collection_lag: Duration::from_secs(30),
            threshold: DEFAULT_THRESHOLD,
            margin: None,
            aggregation: Aggregation::AnyPod,
            percent: 20,
            control: ControlMode::Auto,
            looks: 2,
            on_inconclusive: OnInconclusive::Hold,
            analysis_timeout: Duration::from_mins(10),
            promql: Vec::new(),
            prometheus: PrometheusSource::default(),
            http_metrics: None,
            explicit: ExplicitDefaults::default(),
            chosen: Chosen::default(),
        }
    }
}

impl AnalysisPolicy {
    /// Whether every setting has its default, so that serialization can skip it.
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The threshold of `cpu-throttling`, if the user chose it.
    pub(crate) fn explicit_threshold(&self) -> Option<Decimal> {
        (self.explicit.threshold || self.threshold != DEFAULT_THRESHOLD).then_some(self.threshold)
    }

    /// The action for an inconclusive analysis, if the user chose it.
    pub(crate) fn explicit_on_inconclusive(&self) -> Option<OnInconclusive> {
        (self.explicit.on_inconclusive || self.on_inconclusive != OnInconclusive::default())
            .then_some(self.on_inconclusive)
    }

    pub(crate) fn is_enabled(&self) -> bool {
        !self.evaluators.is_empty()
    }

    pub fn selects(&self, evaluator: &str) -> bool {
        self.evaluators.iter().any(|spec| spec.name == evaluator)
    }

    /// Whether the user has listed the evaluators. Custom queries alone are no such list, because they add to other checks.
    pub(crate) fn has_explicit_list(&self) -> bool {
        self.evaluators.iter().any(|spec| spec.name != promql::NAME)
    }

    pub(crate) fn has_chosen(&self, evaluator: &str) -> bool {
        self.chosen.evaluators.iter().any(|name| name == evaluator)
    }

    /// Whether any evaluator reads more than pod status.
    pub(crate) fn needs_prometheus(&self) -> bool {
        self.evaluators.iter().any(|spec| spec.name != restarts::NAME)
    }

    pub(crate) fn uses_request_metrics(&self) -> bool {
        self.selects(http_requests::LATENCY) || self.selects(http_requests::ERRORS)
    }

    /// The first validation error, if any.
    pub(crate) fn validation_error(&self) -> Option<String> {
        let spec = |name: &str| self.evaluators.iter().find(|spec| spec.name == name);
        if self.percent == 0 || self.percent > 100 {
            return Some("percent: must be between 1 and 100".to_owned());
        }
        if self.looks == 0 {
            return Some("looks: must be at least 1".to_owned());
        }
        if self.lookback < Duration::from_secs(1) {
            return Some("lookback: must be at least 1s".to_owned());
        }
        if let Some(error) = self.prometheus.label_names.validation_error() {
            return Some(format!("labelNames: {error}"));
        }
        if let Some(error) = self.prometheus.labels.keys().find_map(|name| label_name_error(name)) {
            return Some(format!("labels: {error}"));
        }
        if self.control == ControlMode::None
            && spec(http_requests::LATENCY).is_some_and(|spec| spec.threshold.is_none())
        {
            return Some("without a control group, latency requires a threshold, such as latency:250ms".to_owned());
        }
        let is_share = |threshold| (Decimal::ZERO..Decimal::ONE).contains(&threshold);
        if spec(http_requests::ERRORS).is_some_and(|spec| !spec.threshold.is_none_or(is_share)) {
            return Some(
                "the threshold of errors must be a share below 1, such as errors:0.05 or errors:5%".to_owned(),
            );
        }
        let promql_spec = spec(promql::NAME)?;
        if self.promql.is_empty() {
            return Some("the promql evaluator requires a query in analysis.promql".to_owned());
        }
        let lacks_threshold = |check: &&PromqlCheck| check.above.is_none() && check.below.is_none();
        let check = self.promql.iter().find(lacks_threshold)?;
        let has_default_threshold = promql_spec.threshold.is_some();
        (!has_default_threshold).then(|| format!("query {:?} requires a threshold: set above or below", check.name))
    }

    /// Warnings for ratios whose threshold is above 1, which is probably meant as a percentage.
    pub(crate) fn threshold_warnings(&self) -> impl Iterator<Item = String> {
        self.evaluators.iter().filter_map(|EvaluatorSpec { name, threshold }| {
            let threshold = match name.as_str() {
                cpu_throttling::NAME => threshold.unwrap_or(self.threshold),
                cpu_pressure::NAME | cpu_starvation::NAME | memory_headroom::NAME | memory_pressure::NAME => (*threshold)?,
                _ => return None,
            };
            (threshold > Decimal::ONE).then(|| {
                format!("{name} is a ratio from 0 to 1, so its threshold {threshold} has no effect; did you mean {threshold}%?")
            })
        })
    }

    /// The margin above the control group. The defaults keep false failures rare. On two unchanged pods with a 60 s
    /// window, `AnyPod` had 1.4 % false failures at a margin of 0.10 and none at 0.15; `Average` had 0.3 % at 0.10.
    pub fn margin(&self) -> Decimal {
        self.margin.unwrap_or(match self.aggregation {
            Aggregation::AnyPod => Decimal::percent(15),
            Aggregation::PercentageOfPods | Aggregation::Average => Decimal::percent(10),
        })
    }
}

/// Analysis settings from one layer, such as flags or a file. Unset fields keep the value of the layer below.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AnalysisPatch {
    pub evaluators: Option<Vec<EvaluatorSpec>>,
    #[serde(with = "duration_text::option")]
    pub lookback: Option<Duration>,
    #[serde(with = "duration_text::option")]
    pub collection_lag: Option<Duration>,
    pub threshold: Option<Decimal>,
    pub margin: Option<Decimal>,
    pub aggregation: Option<Aggregation>,
    pub percent: Option<u8>,
    pub control: Option<ControlMode>,
    pub looks: Option<u8>,
    pub on_inconclusive: Option<OnInconclusive>,
    #[serde(with = "duration_text::option")]
    pub analysis_timeout: Option<Duration>,
    pub promql: Option<Vec<PromqlCheck>>,
    /// Those of `--promql`. They select their evaluator, and replace only the queries of the same name.
    #[serde(skip)]
    pub added_queries: Vec<PromqlCheck>,
    /// Replaced as a whole, because connection settings from two layers cannot be mixed.
    pub prometheus: Option<PrometheusSource>,
}

impl AnalysisPatch {
    /// Applies this patch to `policy`.
    pub(crate) fn apply_to(&self, policy: AnalysisPolicy) -> AnalysisPolicy {
        let mut evaluators = self.evaluators.clone().unwrap_or(policy.evaluators);
        if !self.added_queries.is_empty() && evaluators.iter().all(|spec| spec.name != promql::NAME) {
            evaluators.push(EvaluatorSpec::named(promql::NAME));
        }

        let mut queries = self.promql.clone().unwrap_or(policy.promql);
        queries.retain(|query| self.added_queries.iter().all(|added| added.name != query.name));
        queries.extend(self.added_queries.iter().cloned());

        AnalysisPolicy {
            evaluators,
            lookback: self.lookback.unwrap_or(policy.lookback),
            collection_lag: self.collection_lag.unwrap_or(policy.collection_lag),
            threshold: self.threshold.unwrap_or(policy.threshold),
            margin: self.margin.or(policy.margin),
            aggregation: self.aggregation.unwrap_or(policy.aggregation),
            percent: self.percent.unwrap_or(policy.percent),
            control: self.control.unwrap_or(policy.control),
            looks: self.looks.unwrap_or(policy.looks),
            on_inconclusive: self.on_inconclusive.unwrap_or(policy.on_inconclusive),
            analysis_timeout: self.analysis_timeout.unwrap_or(policy.analysis_timeout),
            promql: queries,
            prometheus: self.prometheus.clone().unwrap_or(policy.prometheus),
            http_metrics: policy.http_metrics,
            chosen: policy.chosen,
            explicit: ExplicitDefaults {
                threshold: self.threshold.map_or(policy.explicit.threshold, |value| value == DEFAULT_THRESHOLD),
                on_inconclusive: self
                    .on_inconclusive
                    .map_or(policy.explicit.on_inconclusive, |action| action == OnInconclusive::default()),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_overrides_only_its_own_fields() {
        let text =
            r#"{"evaluators":["cpu-throttling","memory-headroom:0.9"],"threshold":"30%","lookback":"2m","percent":10}"#;
        let patch: AnalysisPatch = serde_json::from_str(text).unwrap();
        let got = patch.apply_to(AnalysisPolicy::default());
        assert_eq!(got.evaluators[1].threshold, Some("0.9".parse().unwrap()));
        assert_eq!((got.threshold, got.percent), (Decimal::percent(30), 10));
        assert_eq!(got.lookback, Duration::from_mins(2));
        assert_eq!(got.collection_lag, AnalysisPolicy::default().collection_lag);
        let record = serde_json::to_string(&got).unwrap();
        assert_eq!(serde_json::from_str::<AnalysisPolicy>(&record).unwrap(), got);
    }

    #[test]
    fn an_unknown_evaluator_is_rejected() {
        let error = "cpu-throtling".parse::<EvaluatorSpec>().unwrap_err().to_string();
        assert!(
            error.starts_with("unknown evaluator \"cpu-throtling\"; valid evaluators: auto, cpu-throttling,"),
            "{error}"
        );
    }

    #[test]
    fn a_latency_threshold_is_a_duration() {
        assert_eq!("latency:1s 500ms".parse::<EvaluatorSpec>().unwrap().to_string(), "latency:1500ms");
        assert_eq!("latency:0.25".parse::<EvaluatorSpec>(), Err(EvaluatorSpecError::Latency));
        assert_eq!("auto:1".parse::<EvaluatorSpec>(), Err(EvaluatorSpecError::Auto));
    }

    #[test]
    fn a_threshold_that_no_ratio_can_exceed_is_reported() {
        let policy_for =
            |spec: &str| AnalysisPolicy { evaluators: vec![spec.parse().unwrap()], ..AnalysisPolicy::default() };
        for (spec, is_valid) in [("errors:5", false), ("errors:1", false), ("errors:5%", true), ("errors", true)] {
            assert_eq!(policy_for(spec).validation_error().is_none(), is_valid, "{spec}");
        }
        assert_eq!(
            policy_for("cpu-throttling:25").threshold_warnings().collect::<Vec<_>>(),
            ["cpu-throttling is a ratio from 0 to 1, so its threshold 25 has no effect; did you mean 25%?"]
        );
        assert_eq!(policy_for("memory-headroom:1").threshold_warnings().count(), 0);
    }

    #[test]
    fn the_margin_follows_the_aggregation() {
        let mut policy = AnalysisPolicy::default();
        assert_eq!(policy.margin(), Decimal::percent(15));
        policy.aggregation = Aggregation::Average;
        assert_eq!(policy.margin(), Decimal::percent(10));
        policy.margin = Some(Decimal::percent(5));
        assert_eq!(policy.margin(), Decimal::percent(5));
    }
}
