//! Scheduling of a periodic background request.

use std::time::Duration;

use tokio::time::Instant;

/// A periodic task that never runs concurrently with itself.
#[derive(Debug)]
pub(super) struct Chore {
    pub due: Instant,
    busy: bool,
}

impl Chore {
    pub(super) const fn at(due: Instant) -> Self {
        Self { due, busy: false }
    }

    /// Whether to start now. If so, the task counts as running.
    pub(super) fn begins(&mut self, now: Instant) -> bool {
        let begins = !self.busy && now >= self.due;
        self.busy |= begins;
        begins
    }

    pub(super) fn ends(&mut self, again_after: Duration) {
        *self = Self::at(Instant::now() + again_after);
    }
}
