//! The result of one attempt to advance a run.

#[must_use]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Progress {
    /// There is nothing to do here, so the caller goes on.
    Continue,
    /// Nothing can happen until the next observation.
    Waiting,
    /// The run changed, so the next transition is tried at once.
    Changed,
}

impl Progress {
    /// `Changed` or `Waiting`.
    pub(super) const fn changed_if(has_changed: bool) -> Self {
        if has_changed { Self::Changed } else { Self::Waiting }
    }

    /// Whether the caller must return this instead of going on.
    pub(super) const fn blocks(self) -> bool {
        !matches!(self, Self::Continue)
    }
}
