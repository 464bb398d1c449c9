//! How long the loop gathers what comes before it looks again: ten thousand pods take milliseconds to look at.

use std::time::Duration;

use tokio::time::Instant;

/// A rest is so many times as long as a look.
const TIMES: u32 = 40;
const LONGEST: Duration = Duration::from_millis(100);

pub(super) struct Rest {
    /// There is no look before.
    pub until: Instant,
    last_look: Duration,
}

impl Rest {
    pub fn over(now: Instant) -> Self {
        Self { until: now, last_look: Duration::ZERO }
    }

    /// The shorter of the last two looks counts: on a busy machine, some spend most of their time waiting for a processor.
    pub fn begin(&mut self, now: Instant, look: Duration) {
        let before = std::mem::replace(&mut self.last_look, look);
        self.until = now + (look.min(before) * TIMES).min(LONGEST);
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::few_pods(&[100, 100], 4)]
    #[case::many_pods(&[2_000, 2_000], 80)]
    #[case::never_longer(&[50_000, 50_000], 100)]
    #[case::a_look_that_was_held_up(&[100, 9_000], 4)]
    #[case::and_the_one_after_it(&[100, 9_000, 100], 4)]
    fn a_rest_follows_what_a_look_costs(#[case] looks_in_micros: &[u64], #[case] millis: u64) {
        let now = Instant::now();
        let mut rest = Rest::over(now);
        for look in looks_in_micros {
            rest.begin(now, Duration::from_micros(*look));
        }
        assert_eq!(rest.until - now, Duration::from_millis(millis));
    }
}
