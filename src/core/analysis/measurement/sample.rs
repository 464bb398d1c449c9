//! A pod's sample in one window: a value, or the reason why there is none.

use std::cmp::Reverse;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::expected::{AnalysisGroup, ExpectedPod};
use crate::core::analysis::verdict::oom::OomCounters;
use crate::core::model::pod::PodUid;

/// The state of a container's sample. A pod takes the state of one of its containers; see `PodSample::of_containers`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "state", rename_all_fields = "camelCase")]
pub enum SampleState {
    Measured(SampleValue),
    /// Almost no load and no throttling. Counts as zero, but is no evidence for a pass.
    Idle,
    /// The server has no series for this container.
    NoSeries,
    /// The total is present, but the throttled periods or the latency histogram are missing.
    NoNumerator,
    /// The newest sample is too old, or the counters do not advance although the container is busy.
    Stale {
        /// How long there has been no update.
        seconds: u64,
    },
    /// The window has too few points, or they span too little of it.
    TooFewSamples {
        samples: u32,
    },
    /// Some throttling, but too few active periods for a meaningful ratio.
    TooFewPeriods {
        periods: u64,
    },
    /// Too few requests for a percentile or an error rate.
    TooFewRequests {
        requests: u64,
    },
    /// The request counter does not tell errors from successes.
    NoStatusLabel,
    /// The container started during or shortly before the window.
    Restarted,
    /// The evaluator does not apply, such as throttling without a CPU limit.
    NotApplicable,
    /// The pod no longer exists.
    Gone,
    /// Several series where one was expected, such as the same pod name in several clusters.
    Ambiguous {
        series: u32,
    },
}

/// A value and its inputs.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SampleValue {
    pub value: Decimal,
    /// Numerator and denominator, such as throttled and total periods. Both are 0 if the value is not a ratio.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub part: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub whole: u64,
    /// CPU usage in millicores, if queried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<u64>,
    /// The CPU limit in millicores, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// The number of points of the series in the window.
    pub samples: u32,
    /// The OOM kill counters of all of the pod's targeted containers, if queried.
    #[serde(default, skip_serializing_if = "OomCounters::is_empty")]
    pub oom_counters: OomCounters,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
const fn is_zero(n: &u64) -> bool {
    *n == 0
}

impl SampleValue {
    /// A value without a numerator and denominator.
    pub fn plain(value: Decimal, samples: u32) -> Self {
        Self { value, samples, ..Self::default() }
    }

    /// `part / whole`, capped at 1 because the two are not read atomically. `None` if `whole` is 0.
    pub(crate) fn ratio(part: u64, whole: u64, samples: u32) -> Option<Self> {
        Some(Self { part, whole, ..Self::plain(Decimal::ratio(part, whole)?.min(Decimal::ONE), samples) })
    }
}

/// How a state counts towards the verdict.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SampleClass {
    Measured,
    Idle,
    /// An expected value is missing.
    Unknown,
    /// No value is expected.
    Excluded,
}

impl SampleState {
    pub(crate) fn ambiguous(series: usize) -> Self {
        Self::Ambiguous { series: u32::try_from(series).unwrap_or(u32::MAX) }
    }

    pub const fn class(&self) -> SampleClass {
        match self {
            Self::Measured(_) => SampleClass::Measured,
            Self::Idle => SampleClass::Idle,
            Self::NotApplicable | Self::Gone => SampleClass::Excluded,
            Self::NoSeries
            | Self::NoNumerator
            | Self::Stale { .. }
            | Self::TooFewSamples { .. }
            | Self::TooFewPeriods { .. }
            | Self::TooFewRequests { .. }
            | Self::NoStatusLabel
            | Self::Restarted
            | Self::Ambiguous { .. } => SampleClass::Unknown,
        }
    }

    /// Whether the container ran, but did too little work to be judged.
    pub(crate) const fn lacks_work(&self) -> bool {
        matches!(self, Self::Idle | Self::TooFewPeriods { .. } | Self::TooFewRequests { .. })
    }

    pub const fn name(&self) -> &'static str {
        match self {
            Self::Measured(_) => "Measured",
            Self::Idle => "Idle",
            Self::NoSeries => "NoSeries",
            Self::NoNumerator => "NoNumerator",
            Self::Stale { .. } => "Stale",
            Self::TooFewSamples { .. } => "TooFewSamples",
            Self::TooFewPeriods { .. } => "TooFewPeriods",
            Self::TooFewRequests { .. } => "TooFewRequests",
            Self::NoStatusLabel => "NoStatusLabel",
            Self::Restarted => "Restarted",
            Self::NotApplicable => "NotApplicable",
            Self::Gone => "Gone",
            Self::Ambiguous { .. } => "Ambiguous",
        }
    }

    pub const fn measured(&self) -> Option<&SampleValue> {
        if let Self::Measured(measured) = self { Some(measured) } else { None }
    }

    pub(crate) fn value(&self) -> Option<Decimal> {
        self.measured().map(|measured| measured.value)
    }
}

impl fmt::Display for SampleState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Measured(SampleValue { value, .. }) => write!(f, "{value:.2}"),
            Self::Idle => f.write_str("idle"),
            Self::NoSeries => f.write_str("no series in Prometheus"),
            Self::NoNumerator => {
                f.write_str("a required metric is missing (throttled periods, or the latency histogram)")
            }
            Self::Stale { seconds } => write!(f, "stale: no update for {seconds}s"),
            Self::TooFewSamples { samples } => write!(f, "too few samples: {samples}"),
            Self::TooFewPeriods { periods } => write!(f, "too few active periods: {periods}"),
            Self::TooFewRequests { requests } => write!(f, "too few requests: {requests}"),
            Self::NoStatusLabel => f.write_str("the request counter has no status label"),
            Self::Restarted => f.write_str("started during the window"),
            Self::NotApplicable => f.write_str("not applicable"),
            Self::Gone => f.write_str("gone"),
            Self::Ambiguous { series } => write!(f, "{series} series instead of one: several clusters?"),
        }
    }
}

/// One pod in one window.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PodSample {
    pub uid: PodUid,
    pub name: Box<str>,
    pub group: AnalysisGroup,
    /// The container whose state the pod takes; empty if there is none.
    pub container: Box<str>,
    #[serde(flatten)]
    pub state: SampleState,
    /// A lower bound of the pod's value. For an estimate, it is the lower confidence bound. For a pod with an unknown
    /// container, it is the highest value among the measured containers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_least: Option<Decimal>,
}

impl PodSample {
    /// A sample that belongs to no particular container.
    pub(crate) fn of_pod(pod: &ExpectedPod, state: SampleState) -> Self {
        let (uid, name) = (pod.uid.clone(), pod.name.clone());
        Self { uid, name, group: pod.group, container: "".into(), state, at_least: None }
    }

    /// Combines container samples: the highest value, or unknown if any container is unknown. Among equals, the first
    /// container is named.
    pub(crate) fn of_containers(pod: &ExpectedPod, containers: &[(&str, SampleState)]) -> Self {
        let of_class = |class| containers.iter().filter(move |(_, state)| state.class() == class);
        let highest = of_class(SampleClass::Measured).min_by_key(|(_, state)| Reverse(state.value()));
        let unknown = of_class(SampleClass::Unknown).next();
        let Some((container, state)) = unknown.or(highest).or_else(|| of_class(SampleClass::Idle).next()) else {
            return Self::of_pod(pod, SampleState::NotApplicable);
        };
        let at_least = unknown.and(highest).and_then(|(_, state)| state.value());
        Self { container: (*container).into(), at_least, ..Self::of_pod(pod, state.clone()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod_sample(states: &[(&str, SampleState)]) -> PodSample {
        let (uid, name, group) = (PodUid::new("u"), "web-0".into(), AnalysisGroup::Canary);
        PodSample::of_containers(&ExpectedPod { uid, name, group, gone: false, containers: [].into() }, states)
    }

    fn measured(hundredths: u32) -> SampleState {
        SampleState::Measured(SampleValue::plain(Decimal::percent(hundredths), 10))
    }

    #[test]
    fn the_highest_container_value_decides() {
        let sample = pod_sample(&[("app", measured(10)), ("proxy", measured(40)), ("log", SampleState::Idle)]);
        assert_eq!((&*sample.container, sample.state), ("proxy", measured(40)));
    }

    #[test]
    fn an_unknown_container_leaves_the_pod_unknown_with_a_lower_bound() {
        let sample = pod_sample(&[("app", measured(40)), ("proxy", SampleState::NoSeries)]);
        assert_eq!((sample.state, sample.at_least), (SampleState::NoSeries, Some(Decimal::percent(40))));
    }

    #[test]
    fn inapplicable_containers_are_ignored() {
        assert_eq!(pod_sample(&[("app", measured(10)), ("log", SampleState::NotApplicable)]).state, measured(10));
        assert_eq!(pod_sample(&[("log", SampleState::NotApplicable)]).state, SampleState::NotApplicable);
        let idle = pod_sample(&[("log", SampleState::NotApplicable), ("app", SampleState::Idle)]);
        assert_eq!(idle.state, SampleState::Idle);
    }

    #[test]
    fn a_sample_round_trips() {
        let sample = pod_sample(&[("app", measured(40))]);
        let text = serde_json::to_string(&sample).unwrap();
        assert_eq!(serde_json::from_str::<PodSample>(&text).unwrap(), sample);
    }
}
