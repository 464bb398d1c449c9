//! Wall clocks. Sleeps use tokio's timer, so that tests can pause time.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};

pub trait Clock: Send + Sync {
    fn now(&self) -> Timestamp;
}

#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        Timestamp::now()
    }
}

/// A local clock, corrected for skew from the API server, so that records use the cluster's time.
#[derive(Clone)]
pub struct CorrectedClock {
    pub local: Arc<dyn Clock>,
    /// Server time minus local time.
    pub correction: SignedDuration,
}

impl Clock for CorrectedClock {
    fn now(&self) -> Timestamp {
        let now = self.local.now();
        now.checked_add(self.correction).unwrap_or(now)
    }
}

/// A clock that follows tokio's time from a fixed start, for tests.
#[derive(Clone, Copy, Debug)]
pub struct TokioClock {
    start: Timestamp,
    start_instant: tokio::time::Instant,
}

impl TokioClock {
    pub fn starting_at(start: Timestamp) -> Self {
        Self { start, start_instant: tokio::time::Instant::now() }
    }
}

impl Clock for TokioClock {
    fn now(&self) -> Timestamp {
        crate::core::base::time::after(self.start, self.start_instant.elapsed())
    }
}

/// An instant on both clocks: the monotonic clock stops during system suspend, and the wall clock can be adjusted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DualInstant {
    pub instant: tokio::time::Instant,
    wall: std::time::SystemTime,
}

impl DualInstant {
    pub(crate) fn now() -> Self {
        Self { instant: tokio::time::Instant::now(), wall: std::time::SystemTime::now() }
    }

    /// The longer of the two elapsed times, so that a suspend is counted.
    pub(crate) fn elapsed(self) -> std::time::Duration {
        self.instant.elapsed().max(self.wall.elapsed().unwrap_or_default())
    }
}
