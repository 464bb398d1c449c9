//! Scheduling of a periodic background request.

use std::time::Duration;

use tokio::time::Instant;

/// A periodic task that never runs concurrently with itself.
#[derive(Debug)]
pub(crate) struct PeriodicTask {
    pub due: Instant,
    running: bool,
}

impl PeriodicTask {
    pub(crate) const fn at(due: Instant) -> Self {
        Self { due, running: false }
    }

    /// Whether to start now. If so, the task counts as running.
    pub(crate) fn try_start(&mut self, now: Instant) -> bool {
        let is_due = !self.running && now >= self.due;
        self.running |= is_due;
        is_due
    }

    pub(crate) fn finish(&mut self, again_after: Duration) {
        *self = Self::at(Instant::now() + again_after);
    }
}
