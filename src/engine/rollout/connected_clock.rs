//! The connected-time clock, which all run timeouts use. It advances only while the cluster is reachable.

use std::time::Duration;

use tokio::time::Instant;

use crate::core::base::time::ConnectedInstant;

#[derive(Debug)]
pub(crate) struct ConnectedClock {
    advanced_at: Instant,
    elapsed: Duration,
    /// The time between the start of an outage and its detection, to be deducted after the outage.
    overcounted: Duration,
    /// The state at the previous `advance`.
    was_disconnected: bool,
}

impl ConnectedClock {
    pub(crate) fn new() -> Self {
        Self {
            advanced_at: Instant::now(),
            elapsed: Duration::ZERO,
            overcounted: Duration::ZERO,
            was_disconnected: false,
        }
    }

    /// Advances the clock, once per reconcile. `is_disconnected` is set during an outage, which began at
    /// `last_contact`. A gap of `suspension_gap` or more means that the process was suspended, and does not count.
    pub(crate) fn advance(&mut self, is_disconnected: bool, last_contact: Instant, suspension_gap: Duration) {
        let now = Instant::now();
        let gap = now.duration_since(std::mem::replace(&mut self.advanced_at, now));
        if is_disconnected && !self.was_disconnected {
            self.overcounted += now.saturating_duration_since(last_contact).min(suspension_gap);
        }
        if !is_disconnected && !self.was_disconnected && gap < suspension_gap {
            let deducted = self.overcounted.min(gap);
            self.overcounted -= deducted;
            self.elapsed += gap.saturating_sub(deducted);
        }
        self.was_disconnected = is_disconnected;
    }

    pub(crate) fn now(&self) -> ConnectedInstant {
        ConnectedInstant::after_start(self.elapsed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUSPENSION_GAP: Duration = Duration::from_secs(5);

    #[derive(Clone, Copy, PartialEq)]
    enum Api {
        Up,
        Down,
    }

    /// Returns the clock's time in seconds.
    async fn advance_by(clock: &mut ConnectedClock, seconds: u64, api: Api, last_contact: Instant) -> u64 {
        tokio::time::advance(Duration::from_secs(seconds)).await;
        clock.advance(api == Api::Down, last_contact, SUSPENSION_GAP);
        clock.now().since(ConnectedInstant::default()).as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn time_advances_only_while_connected() {
        let (mut clock, start) = (ConnectedClock::new(), Instant::now());
        assert_eq!(advance_by(&mut clock, 2, Api::Up, start).await, 2);
        let last_contact = Instant::now();
        assert_eq!(advance_by(&mut clock, 3, Api::Up, last_contact).await, 5);
        // The outage is detected 4 s after the last response, so the first 4 s after it ends do not count.
        assert_eq!(advance_by(&mut clock, 1, Api::Down, last_contact).await, 5);
        assert_eq!(advance_by(&mut clock, 4, Api::Down, last_contact).await, 5);
        assert_eq!(advance_by(&mut clock, 1, Api::Up, last_contact).await, 5);
        assert_eq!(advance_by(&mut clock, 4, Api::Up, last_contact).await, 5);
        assert_eq!(advance_by(&mut clock, 1, Api::Up, last_contact).await, 6);
        assert_eq!(advance_by(&mut clock, 60, Api::Up, last_contact).await, 6, "the process was suspended");
    }
}
