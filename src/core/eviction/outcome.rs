//! The result of `kapr evict`.

use std::sync::Arc;

use jiff::Timestamp;
use serde::Serialize;

use super::mode::Mode;
use super::objects::ResponderView;
use super::pod_state::PodState;
use crate::core::base::exit::Exit;
use crate::core::eviction::responder_failure::ResponderFailure;
use crate::core::model::pod::PodUid;
use crate::core::model::suggestion::{Hint, Suggestion};

/// The outcome for one pod.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "outcome", rename_all_fields = "camelCase")]
pub(crate) enum PodEvictionOutcome {
    /// The pod is gone.
    Evicted,
    /// Its containers have terminated, but the object still exists.
    #[serde(rename = "Ended")]
    Terminated { message: String },
    /// It was evicted and is still terminating.
    #[serde(rename = "Leaving")]
    Terminating {
        /// The end of its grace period, if the deletion was already observed.
        #[serde(skip_serializing_if = "Option::is_none")]
        deadline: Option<Timestamp>,
    },
    /// The eviction was withdrawn before the pod was deleted.
    #[serde(rename = "Stays")]
    NotEvicted { message: Hint },
    /// It cannot be evicted.
    Refused { message: Hint },
}

impl PodEvictionOutcome {
    /// Whether the pod is gone or has terminated.
    pub(crate) const fn is_evicted(&self) -> bool {
        matches!(self, Self::Evicted | Self::Terminated { .. })
    }

    pub(crate) const fn is_terminating(&self) -> bool {
        matches!(self, Self::Terminating { .. })
    }

    pub(crate) const fn state(&self) -> PodState {
        match self {
            Self::Evicted | Self::Terminated { .. } => PodState::Evicted,
            Self::Terminating { .. } => PodState::Terminating,
            Self::NotEvicted { .. } | Self::Refused { .. } => PodState::Stays,
        }
    }

    pub(crate) fn message(&self) -> Hint {
        match self {
            Self::Evicted | Self::Terminating { deadline: None } => Hint::default(),
            Self::Terminating { deadline: Some(deadline) } => format!("grace period until {deadline}").into(),
            Self::Terminated { message } => message.into(),
            Self::NotEvicted { message } | Self::Refused { message } => message.clone(),
        }
    }
}

/// The reason the command stopped early.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "reason", rename_all_fields = "camelCase")]
pub(crate) enum EvictStopReason {
    Interrupted {
        signal: i32,
    },
    TimedOut,
    /// With `--off-target`, a new pod lacks the values too.
    OffTarget {
        message: String,
    },
    /// A permission is missing, or no controller processes the eviction or replaces a pod.
    Refused {
        message: String,
    },
}

/// The last event, and the last line of `-o json`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EvictResult {
    pub outcome: Outcome,
    /// The process's exit code (docs/reference/exit-codes.md).
    pub exit_code: u8,
    pub namespace: String,
    pub mode: Mode,
    /// Set if the command stopped early.
    pub stopped: Option<EvictStopReason>,
    pub pods: Vec<PodResult>,
    /// What is wrong with the workloads at the end, such as a replacement that cannot be scheduled.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Those of `--node`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// The commands for the pods that are endangered, or that a surge or a failed responder has left.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub next: Vec<Suggestion>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub(crate) enum Outcome {
    /// Every pod was evicted.
    Evicted,
    /// Some pods were not evicted or are still terminating.
    PartlyEvicted,
    NotEvicted,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PodResult {
    /// Set if the command spans several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub name: Box<str>,
    pub uid: PodUid,
    pub node: Option<Arc<str>>,
    #[serde(flatten)]
    pub outcome: PodEvictionOutcome,
    /// The pod's own responders.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub responders: Vec<ResponderView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub responder_failure: Option<ResponderFailure>,
    /// `--surge=preferred` has left it, because no replacement can be created.
    #[serde(skip)]
    pub is_irreplaceable: bool,
    /// It is gone, and no node takes its replacement.
    #[serde(skip)]
    pub is_stranded: bool,
}

/// The overall outcome and exit code.
pub(crate) fn conclude(pods: &[PodResult], stopped: Option<&EvictStopReason>) -> (Outcome, Exit) {
    let evicted = pods.iter().filter(|pod| pod.outcome.is_evicted()).count();
    let outcome = match evicted {
        _ if evicted == pods.len() => Outcome::Evicted,
        0 if !pods.iter().any(|pod| pod.outcome.is_terminating()) => Outcome::NotEvicted,
        _ => Outcome::PartlyEvicted,
    };
    let has_stopped = pods.iter().flat_map(|pod| &pod.responder_failure).any(|failure| failure.stops_workload);
    let exit = match (outcome, stopped) {
        (Outcome::Evicted, _) if has_stopped || pods.iter().any(|pod| pod.is_stranded) => Exit::PartiallyDone,
        (Outcome::Evicted, Some(EvictStopReason::OffTarget { .. })) => Exit::PartiallyDone,
        (Outcome::Evicted, _) => Exit::Done,
        (_, Some(EvictStopReason::Interrupted { signal })) => Exit::from_signal(*signal),
        (_, Some(EvictStopReason::TimedOut)) => Exit::TimedOut,
        (Outcome::PartlyEvicted, _) => Exit::PartiallyDone,
        (Outcome::NotEvicted, _) if pods.iter().any(|pod| pod.is_irreplaceable) => Exit::PartiallyDone,
        (Outcome::NotEvicted, _) => Exit::Refused,
    };
    (outcome, exit)
}

impl EvictResult {
    pub(crate) fn responder_failures(&self) -> impl Iterator<Item = &ResponderFailure> {
        self.pods.iter().flat_map(|pod| &pod.responder_failure)
    }

    /// The result of two namespaces together. A signal or `--timeout` outweighs what has stopped only one of them.
    pub(crate) fn merged(mut self, other: Self) -> Self {
        let is_local = |stop: &EvictStopReason| {
            matches!(stop, EvictStopReason::Refused { .. } | EvictStopReason::OffTarget { .. })
        };
        self.stopped = self.stopped.into_iter().chain(other.stopped).min_by_key(is_local);
        self.namespace = format!("{},{}", self.namespace, other.namespace);
        self.pods.extend(other.pods);
        self.warnings.extend(other.warnings);
        self.next.extend(other.next);

        let (outcome, exit) = conclude(&self.pods, self.stopped.as_ref());
        Self { outcome, exit_code: exit.code(), ..self }
    }
}
