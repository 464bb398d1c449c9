//! A note about a workload, with the kind by which an overview folds it.

use crate::core::model::suggestion::Hint;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Note {
    pub kind: NoteKind,
    pub text: Hint,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum NoteKind {
    /// A danger, a mistake in the settings, or a check that was not made. It is never folded.
    Warning,
    /// A risk of the new values that is never folded.
    Risk,
    RecurringPeak,
    Growth,
    BusierPod,
    SlowStart,
    PageCache,
    HeapKeepsLimit,
    FailedCut,
    Unused,
    Injected,
    PodLevelRequest,
    Unadopted,
    Preflight,
    Unmeasured,
    PartialData,
    NoOomMetrics,
    NoThrottlingMetrics,
}

impl NoteKind {
    pub(crate) const fn is_risk(self) -> bool {
        matches!(self, Self::Risk | Self::RecurringPeak | Self::Growth)
    }

    pub(crate) const fn is_serious(self) -> bool {
        self.is_risk() || matches!(self, Self::Warning)
    }

    pub(crate) fn note(self, text: impl Into<Hint>) -> Note {
        Note { kind: self, text: text.into() }
    }

    pub(crate) fn notes(self, texts: impl IntoIterator<Item = impl Into<Hint>>) -> impl Iterator<Item = Note> {
        texts.into_iter().map(move |text| self.note(text))
    }
}
