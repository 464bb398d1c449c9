//! What qualifies a check: why a part of it was impossible, and remarks on a pass.
//!
//! The sentences here are only printed. `record::stored_text` has those of records and JSON.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::core::analysis::series::metric_names::OOM_EVENTS;

/// The parts of a check that share a reason, such as `latency or errors`. Empty for the whole check.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GapSubject(Vec<String>);

/// Records identify the part by this name, so it must not change.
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
        f.write_str(&self.0.join(" or "))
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
    NotRequested,
    Other(String),
}

impl fmt::Display for GapReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoPrometheus(reason) => return write!(f, "no Prometheus is configured and {reason}"),
            Self::NoSeries(metric) => return write!(f, "Prometheus has no {metric} series for these pods"),
            Self::NoBuckets(histogram) => {
                let buckets = Self::NoSeries(format!("{histogram}_bucket"));
                return write!(f, "the histogram is not published: {buckets}");
            }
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
Self::NotRequested => "not requested",
            Self::Other(text) => text,
        })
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
            _ if self.reason == GapReason::NotRequested => {
                write!(f, "not checked: {} ({})", self.subject.0.join(", "), self.reason)
            }
            _ if !self.subject.is_empty() => write!(f, "cannot check {}: {}", self.subject, self.reason),
            OptionalCheck::Metrics => write!(f, "cannot check metrics: {}", self.reason),
            OptionalCheck::Startup => write!(f, "cannot check startup: {}", self.reason),
        }
    }
}
