//! A delay between reconciles that bounds their CPU use: one reconcile of 10,000 pods takes milliseconds, too long to
//! run for every watch event.

use std::time::Duration;

use tokio::time::Instant;

/// The delay as a multiple of the reconcile duration.
const DELAY_FACTOR: u32 = 40;
const MAX_DELAY: Duration = Duration::from_millis(100);

pub(crate) struct Debounce {
    /// The earliest time of the next reconcile.
    pub until: Instant,
    last_duration: Duration,
}

impl Debounce {
    pub(crate) fn new(now: Instant) -> Self {
        Self { until: now, last_duration: Duration::ZERO }
    }

    /// Starts the delay. It is based on the shorter of the last two reconcile durations, because CPU contention
    /// inflates single samples.
    pub(crate) fn begin(&mut self, now: Instant, reconcile_time: Duration) {
        let previous = std::mem::replace(&mut self.last_duration, reconcile_time);
        self.until = now + (reconcile_time.min(previous) * DELAY_FACTOR).min(MAX_DELAY);
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::few_pods(&[100, 100], 4)]
    #[case::many_pods(&[2_000, 2_000], 80)]
    #[case::capped(&[50_000, 50_000], 100)]
    #[case::one_slow_reconcile(&[100, 9_000], 4)]
    #[case::after_a_slow_reconcile(&[100, 9_000, 100], 4)]
    fn the_delay_scales_with_reconcile_time(#[case] reconcile_micros: &[u64], #[case] delay_millis: u64) {
        let now = Instant::now();
        let mut debounce = Debounce::new(now);
        for reconcile_time in reconcile_micros {
            debounce.begin(now, Duration::from_micros(*reconcile_time));
        }
        assert_eq!(debounce.until - now, Duration::from_millis(delay_millis));
    }
}
