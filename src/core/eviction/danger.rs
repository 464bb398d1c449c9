//! What an eviction would cost a pod for good. Such a pod stays, unless the user names it or passes `--force`.

use std::fmt;

use jiff::Timestamp;

use super::job::JobView;
use super::places::Obstacles;

/// An annotation that asks node autoscalers not to evict its pod.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Protection {
    /// As `KEY=VALUE`.
    pub annotation: String,
    /// `None` if it does not end.
    pub until: Option<Timestamp>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Danger {
    /// No autoscaler adds one either.
    NoNode(Obstacles),
    Protected {
        annotation: String,
    },
    NoController,
    FailsJob {
        name: Box<str>,
        job: JobView,
    },
}

/// A clause about the pod, such as `it has no controller, …`.
pub(crate) fn describe(dangers: &[Danger]) -> String {
    dangers.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

impl fmt::Display for Danger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoNode(obstacles) => write!(f, "no node accepts its replacement ({obstacles})"),
            Self::Protected { annotation } => write!(f, "it asks not to be evicted ({annotation})"),
            Self::NoController => f.write_str("it has no controller, so nothing would replace it"),
            Self::FailsJob { name, job } if job.fails_on_disruption => {
                write!(f, "job/{name} would fail (its podFailurePolicy has a FailJob rule for disruptions)")
            }
            Self::FailsJob { name, job: JobView { backoff_limit, failed: 0, .. } } => {
                write!(f, "job/{name} would fail (backoffLimit {backoff_limit})")
            }
            Self::FailsJob { name, job: JobView { backoff_limit, failed, .. } } => {
                write!(f, "job/{name} would fail (backoffLimit {backoff_limit}, {failed} failed before)")
            }
        }
    }
}
