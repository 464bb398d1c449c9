//! Adaptive limit on concurrent patch requests. After a 429, send nothing until `Retry-After`, resume at half the
//! accepted concurrency, and then grow again.

use std::time::Duration;

use crate::core::time::{Limits, Steady};

/// Further requests would only queue.
const MOST: usize = 100;
/// The limit doubles after this long without a 429.
const DOUBLES_AFTER: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Pace {
    Full,
    /// No patch before `from`. The server accepted this many of the throttled burst, not necessarily concurrently.
    Slowed {
        from: Steady,
        taken: usize,
    },
}

impl Pace {
    /// One of `sent` concurrent patches got a 429, with a `Retry-After` that ends at `from`.
    pub(super) fn slowed(self, sent: usize, now: Steady, from: Steady) -> Self {
        let (from, sent) = match self {
            // Another 429 from the same burst.
            Self::Slowed { from: asked, taken } if now < asked => (from.max(asked), taken),
            Self::Slowed { .. } | Self::Full => (from, sent),
        };
        Self::Slowed { from, taken: sent.saturating_sub(1) }
    }

    pub(super) fn at_once(self, now: Steady, limits: &mut Limits) -> usize {
        match self {
            Self::Full => MOST,
            Self::Slowed { from, .. } if !limits.reached(from) => 0,
            Self::Slowed { from, taken } => {
                let doubled = now.since(from).as_secs() / DOUBLES_AFTER.as_secs();
                (0..doubled.min(7)).fold((taken / 2).max(1), |count, _| count * 2).min(MOST)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    /// `refused` of 100 patches get a 429 with `Retry-After: 2`.
    #[rstest]
    #[case::not_throttled(0, 0, 100)]
    #[case::during_retry_after(93, 1, 0)]
    #[case::half_of_the_accepted(86, 2, 7)]
    #[case::doubled(86, 12, 14)]
    #[case::at_least_one(100, 2, 1)]
    #[case::recovered(100, 86_400, 100)]
    fn after_a_burst(#[case] refused: usize, #[case] second: u64, #[case] want: usize) {
        let at = |second| Steady::after_start(Duration::from_secs(second));
        let pace = (0..refused).fold(Pace::Full, |pace, _| pace.slowed(100, at(0), at(2)));
        assert_eq!(pace.at_once(at(second), &mut Limits::at(at(second))), want);
    }
}
