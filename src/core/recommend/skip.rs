//! The reasons why a workload or container gets no recommendation.

use std::fmt;
use std::time::Duration;

use super::MIN_HISTORY;
use crate::core::analysis::source::coverage::Coverage;
use crate::core::analysis::usage::short_duration;
use crate::core::model::resources::ResourceKey;
use crate::core::model::team_settings::{InvalidAnnotation, Origin};
use crate::core::preflight::error::PreflightError;

#[derive(Clone, PartialEq, Debug)]
pub enum SkipReason {
    Ignored(Origin),
    InvalidAnnotation(InvalidAnnotation),
    NoRunningPods,
    /// No single set of values preserves the quality-of-service class of every pod.
    PodsDiffer,
    /// Prometheus returned only part of the history, for this reason.
    IncompleteHistory(String),
    /// Prometheus has no data for this period.
    NoHistory(Duration),
    /// It has none for any container of the workload.
    NotInStore {
        span: Duration,
        coverage: Coverage,
    },
    /// The history is shorter than [`MIN_HISTORY`].
    ShortHistory,
    /// The run with this number is still active.
    RunUnfinished(u32),
    /// The record cannot be read, for this reason, so the denied revisions are unknown.
    UnreadableRecord(String),
    /// A `LimitRange` would reject or default this key.
    LimitRange(ResourceKey),
    /// A node could never hold the values, as this message says.
    TooLarge(String),
    /// A rollout of the recommendation would be refused.
    Preflight(PreflightError),
}

impl fmt::Display for SkipReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ignored(origin) => write!(f, "{origin} excludes it"),
            Self::InvalidAnnotation(invalid) => invalid.fmt(f),
            Self::NoRunningPods => f.write_str("it has no running pods"),
            Self::PodsDiffer => f.write_str(
                "its pods differ in their containers, in which values they set, or in which requests equal their limits",
            ),
            Self::IncompleteHistory(reason) | Self::UnreadableRecord(reason) | Self::TooLarge(reason) => f.write_str(reason),
            Self::NoHistory(span) => write!(f, "Prometheus has no data for the last {}", short_duration(*span)),
            Self::NotInStore { span, coverage } => write!(f, "{}: it {}", Self::NoHistory(*span), coverage.cause()),
            Self::ShortHistory => write!(f, "Prometheus has less than {} of data", short_duration(MIN_HISTORY)),
            Self::RunUnfinished(run) => write!(f, "run {run} has not finished"),
            Self::LimitRange(key) => write!(f, "a LimitRange would reject or change {key} in a resize of its pods"),
            Self::Preflight(error) => error.fmt(f),
        }
    }
}
