//! What qualifies a check: why a part of it was impossible, and remarks on a pass.
//!
//! Records and JSON have them as sentences. Only the `From<&str>` conversions here read those.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::core::analysis::series::metric_names::OOM_EVENTS;

/// The parts of a check that share a reason, such as `latency or errors`. Empty for the whole check.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GapSubject(Vec<String>);

const SUBJECT_SEPARATOR: &str = " or ";

pub(crate) const CPU_CONTENTION: &str = "CPU contention";
pub(crate) const MEMORY_CONTENTION: &str = "memory contention";

impl GapSubject {
    pub(crate) fn one(part: impl Into<String>) -> Self {
        Self(vec![part.into()])
    }

    pub(crate) fn push(&mut self, part: &str) {
        self.0.push(part.to_owned());
    }

    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn parts(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }
}

impl fmt::Display for GapSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(SUBJECT_SEPARATOR))
    }
}

impl From<&str> for GapSubject {
    fn from(text: &str) -> Self {
        Self(text.split(SUBJECT_SEPARATOR).filter(|part| !part.is_empty()).map(str::to_owned).collect())
    }
}

/// Why something cannot be checked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum GapReason {
    /// With the reason why none was discovered.
    NoPrometheus(String),
    NoSeriesAtAll,
    NoSeriesWithLabels,
    /// With the metric.
    NoSeries(String),
    /// With the histogram.
    NoBuckets(String),
    NoRequestMetrics,
    NoPsi,
    AppliedToNoPod,
    QuietNodes,
    UnknownContention,
    NeedsMemoryShortage,
    NoNodeForTrial,
    NoRoomForTrial,
    Other(String),
}

const NO_PROMETHEUS: &str = "no Prometheus is configured and ";
const NO_SERIES: &str = "Prometheus has no ";
const NO_SERIES_END: &str = " series for these pods";
const NO_BUCKETS: &str = "the histogram is not published: Prometheus has no ";
const NO_BUCKETS_END: &str = "_bucket series for these pods";

impl fmt::Display for GapReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoPrometheus(reason) => return write!(f, "{NO_PROMETHEUS}{reason}"),
            Self::NoSeries(metric) => return write!(f, "{NO_SERIES}{metric}{NO_SERIES_END}"),
            Self::NoBuckets(histogram) => return write!(f, "{NO_BUCKETS}{histogram}{NO_BUCKETS_END}"),
            Self::NoSeriesAtAll => "Prometheus has no series for these pods",
            Self::NoSeriesWithLabels => "Prometheus has no series for these pods with the labels of --prometheus-label",
            Self::NoRequestMetrics => {
                "Prometheus has no HTTP server metrics for these pods from OpenTelemetry, Istio, Linkerd, Spring Boot or \
                 http_request_duration_seconds"
            }
            Self::NoPsi => "the pressure counters are always 0: the nodes have no PSI, which needs cgroup v2",
            Self::AppliedToNoPod => "it applied to no pod",
            Self::QuietNodes => "the nodes were quiet, so the CPU request was not tested under contention",
            Self::UnknownContention => "without PSI, it is unknown whether the CPU request was tested under contention",
            Self::NeedsMemoryShortage => "a memory request has an effect only once its node runs short of memory",
            Self::NoNodeForTrial => "its anti-affinity, host ports or node selection leave no node for a trial pod",
            Self::NoRoomForTrial => "no node has room for a trial pod",
            Self::Other(text) => text,
        })
    }
}

impl From<&str> for GapReason {
    fn from(text: &str) -> Self {
        let fixed = [
            Self::NoSeriesAtAll,
            Self::NoSeriesWithLabels,
            Self::NoRequestMetrics,
            Self::NoPsi,
            Self::AppliedToNoPod,
            Self::QuietNodes,
            Self::UnknownContention,
            Self::NeedsMemoryShortage,
            Self::NoNodeForTrial,
            Self::NoRoomForTrial,
        ];
        let between = |start: &str, end: &str| Some(text.strip_prefix(start)?.strip_suffix(end)?.to_owned());
        fixed
            .into_iter()
            .find(|reason| reason.to_string() == text)
            .or_else(|| between(NO_PROMETHEUS, "").map(Self::NoPrometheus))
            .or_else(|| between(NO_SERIES, NO_SERIES_END).map(Self::NoSeries))
            .or_else(|| between(NO_BUCKETS, NO_BUCKETS_END).map(Self::NoBuckets))
            .unwrap_or_else(|| Self::Other(text.to_owned()))
    }
}

/// A note on a measurement.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Remark {
    QuietNodes,
    UnknownContention,
    NoChildKillCounter,
    /// `memory-headroom` had a threshold that only an OOM kill exceeds.
    KillsOnly,
    Other(String),
}

impl Remark {
    /// Why the measurement says nothing about contention for CPU.
    pub(crate) const fn untested_contention(&self) -> Option<GapReason> {
        match self {
            Self::QuietNodes => Some(GapReason::QuietNodes),
            Self::UnknownContention => Some(GapReason::UnknownContention),
            Self::NoChildKillCounter | Self::KillsOnly | Self::Other(_) => None,
        }
    }
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::QuietNodes => GapReason::QuietNodes.fmt(f),
            Self::UnknownContention => GapReason::UnknownContention.fmt(f),
            Self::NoChildKillCounter => {
                write!(f, "cannot check for OOM-killed child processes: Prometheus has no {OOM_EVENTS} series")
            }
            Self::KillsOnly => f.write_str("memory-headroom checked only for OOM kills"),
            Self::Other(text) => f.write_str(text),
        }
    }
}

impl From<&str> for Remark {
    fn from(text: &str) -> Self {
        let fixed = [Self::QuietNodes, Self::UnknownContention, Self::NoChildKillCounter, Self::KillsOnly];
        fixed.into_iter().find(|remark| remark.to_string() == text).unwrap_or_else(|| Self::Other(text.to_owned()))
    }
}

macro_rules! stored_as_text {
    ($($type:ty),+) => {$(
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Ok(String::deserialize(deserializer)?.as_str().into())
            }
        }
    )+};
}
stored_as_text!(GapSubject, GapReason, Remark);

/// The checks that depend on the workload and the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum OptionalCheck {
    Metrics,
    Startup,
}

/// A check, or a part of one, that cannot run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Gap {
    pub check: OptionalCheck,
    #[serde(default, skip_serializing_if = "GapSubject::is_empty")]
    pub subject: GapSubject,
    pub reason: GapReason,
}

impl Gap {
    pub(crate) fn whole(check: OptionalCheck, reason: GapReason) -> Self {
        Self { check, subject: GapSubject::default(), reason }
    }

    pub(crate) fn of_metrics(part: &str, reason: GapReason) -> Self {
        Self { check: OptionalCheck::Metrics, subject: GapSubject::one(part), reason }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.check {
            _ if !self.subject.is_empty() => write!(f, "cannot check {}: {}", self.subject, self.reason),
            OptionalCheck::Metrics => write!(f, "cannot check metrics: {}", self.reason),
            OptionalCheck::Startup => write!(f, "cannot check startup: {}", self.reason),
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    /// The texts are those that 0.4.0 has stored.
    #[rstest]
    #[case("Prometheus has no series for these pods", GapReason::NoSeriesAtAll)]
    #[case("Prometheus has no up series for these pods", GapReason::NoSeries("up".into()))]
    #[case("the histogram is not published: Prometheus has no h_bucket series for these pods", GapReason::NoBuckets("h".into()))]
    #[case("no Prometheus is configured and none was found", GapReason::NoPrometheus("none was found".into()))]
    #[case("no node has room for a trial pod", GapReason::NoRoomForTrial)]
    #[case("an extra pod is not safe: no node is named", GapReason::Other("an extra pod is not safe: no node is named".into()))]
    fn a_stored_reason_keeps_its_type_and_text(#[case] text: &str, #[case] reason: GapReason) {
        assert_eq!(serde_json::from_value::<GapReason>(text.into()).unwrap(), reason);
        assert_eq!(serde_json::to_value(reason).unwrap(), text);
    }

    #[rstest]
    #[case("the nodes were quiet, so the CPU request was not tested under contention", Remark::QuietNodes)]
    #[case("a server warns: the nodes were quiet", Remark::Other("a server warns: the nodes were quiet".into()))]
    fn a_stored_remark_keeps_its_type_and_text(#[case] text: &str, #[case] remark: Remark) {
        assert_eq!(serde_json::from_value::<Remark>(text.into()).unwrap(), remark);
        assert_eq!(serde_json::to_value(remark).unwrap(), text);
    }
}
