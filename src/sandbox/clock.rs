//! The sandbox's wall clock. It advances with tokio's clock, so tests can pause and advance it.

use std::time::Duration;

use jiff::Timestamp;
use tokio::time::Instant;

/// The cluster's wall clock.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    start_instant: Instant,
    start_time: Timestamp,
}

impl Clock {
    pub(super) fn new(start_time: Option<Timestamp>) -> Self {
        Self { start_instant: Instant::now(), start_time: start_time.unwrap_or_else(Timestamp::now) }
    }

    pub(super) fn wall(&self) -> Timestamp {
        self.start_time + self.start_instant.elapsed()
    }

    /// The current time as objects store it: RFC 3339, truncated to whole seconds.
    pub(super) fn timestamp(&self) -> String {
        format_whole_seconds(self.wall())
    }

    pub(super) fn timestamp_after(&self, wait: Duration) -> String {
        format_whole_seconds(self.wall() + wait)
    }
}

fn format_whole_seconds(at: Timestamp) -> String {
    Timestamp::from_second(at.as_second()).unwrap_or(at).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_wall_clock_moves_with_tokio() {
        let clock = Clock::new(Some("2026-01-01T00:00:00Z".parse().expect("a timestamp")));
        tokio::time::advance(Duration::from_secs(90)).await;
        assert_eq!(clock.timestamp(), "2026-01-01T00:01:30Z");
    }
}
