//! Adaptive limit on concurrent patch requests. After a 429, send nothing until `Retry-After`, resume at half the
//! accepted concurrency, and then grow again.

use std::time::Duration;

use crate::core::base::time::{ConnectedInstant, Deadlines};

/// The limit without throttling. Further requests would only queue.
const MAX_CONCURRENT_PATCHES: usize = 100;
/// The limit doubles after this long without a 429.
const DOUBLES_AFTER: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PatchThrottle {
    Unthrottled,
    /// No patch before `resume_at`. `accepted` counts the patches of the burst that got no 429. The server may have
    /// handled fewer than that at once, so only half as many are sent next.
    Throttled {
        resume_at: ConnectedInstant,
        accepted: usize,
    },
}

impl PatchThrottle {
    /// One of `sent` concurrent patches got a 429, with a `Retry-After` that ends at `resume_at`.
    pub(crate) fn throttled(self, sent: usize, now: ConnectedInstant, resume_at: ConnectedInstant) -> Self {
        let (resume_at, accepted) = match self {
            // Another 429 from the same burst.
            Self::Throttled { resume_at: pending_resume, accepted } if now < pending_resume => {
                (resume_at.max(pending_resume), accepted)
            }
            Self::Throttled { .. } | Self::Unthrottled => (resume_at, sent),
        };
        Self::Throttled { resume_at, accepted: accepted.saturating_sub(1) }
    }

    pub(crate) fn concurrency(self, now: ConnectedInstant, deadlines: &mut Deadlines) -> usize {
        match self {
            Self::Unthrottled => MAX_CONCURRENT_PATCHES,
            Self::Throttled { resume_at, .. } if !deadlines.reached(resume_at) => 0,
            Self::Throttled { resume_at, accepted } => {
                let doublings = now.since(resume_at).as_secs() / DOUBLES_AFTER.as_secs();
                // Seven doublings exceed the maximum from any start.
                (0..doublings.min(7)).fold((accepted / 2).max(1), |count, _| count * 2).min(MAX_CONCURRENT_PATCHES)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    /// `throttled_count` of 100 patches get a 429 with `Retry-After: 2`.
    #[rstest]
    #[case::not_throttled(0, 0, 100)]
    #[case::during_retry_after(93, 1, 0)]
    #[case::half_of_the_accepted(86, 2, 7)]
    #[case::doubled(86, 12, 14)]
    #[case::at_least_one(100, 2, 1)]
    #[case::recovered(100, 86_400, 100)]
    fn concurrency_after_a_throttled_burst(#[case] throttled_count: usize, #[case] second: u64, #[case] want: usize) {
        let at = |second| ConnectedInstant::after_start(Duration::from_secs(second));
        let throttle =
            (0..throttled_count).fold(PatchThrottle::Unthrottled, |throttle, _| throttle.throttled(100, at(0), at(2)));
        assert_eq!(throttle.concurrency(at(second), &mut Deadlines::at(at(second))), want);
    }
}
