//! How many patches may be without an answer. An API server that says "too many requests" gets none for as long as it asks, then
//! half as many at once as it has taken, and more again with time.

use std::time::Duration;

use crate::core::time::{Limits, Steady};

/// More would only wait for their turn.
const MOST: usize = 100;
/// After so long without a refusal, twice as many are tried.
const DOUBLES_AFTER: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Pace {
    Full,
    /// No patch before `from`. Of those that went out together it has taken so many, some of them one after the other.
    Slowed {
        from: Steady,
        taken: usize,
    },
}

impl Pace {
    /// The server has turned one of `sent` patches away, and wants none before `from`.
    pub(super) fn slowed(self, sent: usize, now: Steady, from: Steady) -> Self {
        let (from, sent) = match self {
            // One more of those that went out together.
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

    /// Of a hundred patches so many are refused, for two seconds.
    #[rstest]
    #[case::none_is_refused(0, 0, 100)]
    #[case::while_the_server_wants_none(93, 1, 0)]
    #[case::half_of_what_it_took(86, 2, 7)]
    #[case::twice_as_many(86, 12, 14)]
    #[case::one_is_always_tried(100, 2, 1)]
    #[case::forgotten(100, 86_400, 100)]
    fn after_a_burst(#[case] refused: usize, #[case] second: u64, #[case] want: usize) {
        let at = |second| Steady::after_start(Duration::from_secs(second));
        let pace = (0..refused).fold(Pace::Full, |pace, _| pace.slowed(100, at(0), at(2)));
        assert_eq!(pace.at_once(at(second), &mut Limits::at(at(second))), want);
    }
}
