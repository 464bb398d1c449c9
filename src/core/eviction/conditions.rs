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

    pub fn is_evicted(&self) -> bool {
        self.evicted.as_ref().is_some_and(|condition| condition.is_true)
    }

    /// Whether a condition is `True`. The API server rejects any later change.
    pub(crate) fn is_final(&self) -> bool {
        self.has_failed() || self.is_evicted()
    }

    /// The conditions after applying `verdict`. `lastTransitionTime` changes only with the status.
    pub(crate) fn with_verdict(&self, verdict: &EvictionVerdict, now: Timestamp) -> Self {
        let (failed, evicted) = verdict.condition_values();
        let next = |old: Option<&Condition>, (is_true, reason, message): ConditionValue| {
            let since = old.filter(|old| old.is_true == is_true).map_or(now, |old| old.since);
            Some(Condition { is_true, reason, message, since })
        };
        Self { failed: next(self.failed.as_ref(), failed), evicted: next(self.evicted.as_ref(), evicted) }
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

/// Status, reason and message.
type ConditionValue = (bool, Box<str>, Box<str>);

/// The state that the two conditions express together.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EvictionVerdict {
    Awaiting {
        message: &'static str,
    },
    /// The pod object is gone.
    Deleted,
    /// All containers have terminated.
    Terminal,
    Canceled,
    NoFurtherResponder,
    Invalid {
        message: String,
    },
}

/// Condition message of an `EvictionRequest` that has no `Eviction` yet.
pub(crate) const NO_EVICTION_YET: &str = "waiting for an Eviction to report on progress";

/// Condition message while a terminated pod waits for the active responder's final report.
pub(crate) const AWAITING_FINAL_REPORT: &str = "Target is evicted, but waiting for the last active responder update.";

impl EvictionVerdict {
    /// The `Failed` and `TargetEvicted` values that the evictionrequest-controller writes.
    fn condition_values(&self) -> (ConditionValue, ConditionValue) {
        let condition = |is_true: bool, reason: &str, message: &str| (is_true, reason.into(), message.into());
        let failed =
            |reason: &str, message: &str| (condition(true, reason, message), condition(false, "EvictionFailed", ""));
        match self {
            Self::Awaiting { message: AWAITING_FINAL_REPORT } => {
                (condition(false, "AwaitingEviction", ""), condition(false, "AwaitingEviction", AWAITING_FINAL_REPORT))
            }
            Self::Awaiting { message } => {
                (condition(false, "AwaitingEviction", message), condition(false, "AwaitingEviction", message))
            }
            Self::Deleted => {
                (condition(false, "Succeeded", ""), condition(true, "PodDeleted", "Target pod has been deleted."))
            }
            Self::Terminal => {
                (condition(false, "Succeeded", ""), condition(true, "PodTerminal", "Pod has reached terminal state."))
            }
            Self::Canceled => failed("CanceledDueToNoRequesters", "No active requesters with eviction intent."),
            Self::NoFurtherResponder => {
                failed("NoFurtherResponder", "All responders have completed without evicting the target.")
            }
            Self::Invalid { message } => failed("EvictionInvalid", message),
        }
    }
}
