//! The `Failed` and `TargetEvicted` conditions of `EvictionRequest` and `Eviction`.

use jiff::Timestamp;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Condition {
    /// The status is `True`.
    pub is_true: bool,
    pub reason: Box<str>,
    pub message: Box<str>,
    /// `lastTransitionTime`.
    pub since: Timestamp,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Conditions {
    pub failed: Option<Condition>,
    pub evicted: Option<Condition>,
}

impl Conditions {
    pub(crate) fn has_failed(&self) -> bool {
        self.failed.as_ref().is_some_and(|condition| condition.is_true)
    }

    pub(crate) fn is_evicted(&self) -> bool {
        self.evicted.as_ref().is_some_and(|condition| condition.is_true)
    }

    /// Whether a condition is `True`. The API server rejects any later change.
    pub(crate) fn is_final(&self) -> bool {
        self.has_failed() || self.is_evicted()
    }

    /// The conditions after applying `verdict`. `lastTransitionTime` changes only with the status.
    pub(crate) fn with_verdict(&self, verdict: EvictionVerdict, now: Timestamp) -> Self {
        verdict.conditions(now).copied_to(self, now)
    }

    /// Copies these conditions over `old`, keeping its transition times where the status is unchanged.
    pub(crate) fn copied_to(&self, old: &Self, now: Timestamp) -> Self {
        let copy = |new: Option<&Condition>, old: Option<&Condition>| {
            let new = new?;
            let since = old.filter(|old| old.is_true == new.is_true).map_or(now, |old| old.since);
            Some(Condition { since, ..new.clone() })
        };
        Self {
            failed: copy(self.failed.as_ref(), old.failed.as_ref()),
            evicted: copy(self.evicted.as_ref(), old.evicted.as_ref()),
        }
    }
}

/// The state that the two conditions express together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EvictionVerdict {
    /// An `EvictionRequest` has no `Eviction` yet.
    NotStarted,
    InProgress,
    /// The pod has terminated, and the active responder has not sent its final report.
    AwaitingFinalReport,
    /// The pod object is gone.
    Deleted,
    /// All containers have terminated.
    Terminal,
    /// No requester wants the eviction any more.
    Canceled,
    /// Every responder has finished, and the pod is still running.
    NoFurtherResponder,
    /// The pod cannot be evicted, for this reason.
    Invalid(&'static str),
}

impl EvictionVerdict {
    /// The conditions that the evictionrequest-controller writes.
    fn conditions(self, since: Timestamp) -> Conditions {
        let condition = |is_true, reason: &str, message: &str| {
            Some(Condition { is_true, reason: reason.into(), message: message.into(), since })
        };
        let awaiting = |message| condition(false, "AwaitingEviction", message);
        let as_evicted = |reason, message| (condition(false, "Succeeded", ""), condition(true, reason, message));
        let as_failed = |reason, message| (condition(true, reason, message), condition(false, "EvictionFailed", ""));
        let (failed, evicted) = match self {
            Self::NotStarted => {
                let message = "waiting for an Eviction to report on progress";
                (awaiting(message), awaiting(message))
            }
            Self::InProgress => (awaiting(""), awaiting("")),
            Self::AwaitingFinalReport => {
                (awaiting(""), awaiting("Target is evicted, but waiting for the last active responder update."))
            }
            Self::Deleted => as_evicted("PodDeleted", "Target pod has been deleted."),
            Self::Terminal => as_evicted("PodTerminal", "Pod has reached terminal state."),
            Self::Canceled => as_failed("CanceledDueToNoRequesters", "No active requesters with eviction intent."),
            Self::NoFurtherResponder => {
                as_failed("NoFurtherResponder", "All responders have completed without evicting the target.")
            }
            Self::Invalid(message) => as_failed("EvictionInvalid", message),
        };
        Conditions { failed, evicted }
    }
}
