//! A short-lived cache of the `PodDisruptionBudget`s' `disruptionsAllowed`, refreshed when a restart waits for it.

use std::time::Duration;

use tokio::time::Instant;

use crate::core::rollout::observation::Budget;

/// How long a cached value is valid.
const TRUE_FOR: Duration = Duration::from_secs(2);

/// How long the disruption controller may take to count an unavailable pod.
const SETTLES: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Allowance {
    known: Budget,
    /// When the cached value was requested.
    at: Instant,
    /// The times of recent and imminent disruptions.
    falls: Vec<Instant>,
    asking: bool,
    /// The earliest retry after a failed read.
    again: Instant,
}

impl Allowance {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self { known: Budget::Unknown, at: now, falls: Vec::new(), asking: false, again: now }
    }

    /// Records that these pods became unavailable, or are about to.
    pub(super) fn shake(&mut self, pods: usize) {
        self.falls.retain(|fall| fall.elapsed() < SETTLES + TRUE_FOR);
        self.falls.extend(std::iter::repeat_n(Instant::now(), pods));
    }

    /// Whether to start a read now. If so, it counts as in flight.
    pub(super) fn asks(&mut self) -> bool {
        let asks = !self.asking && Instant::now() >= self.again && !self.is_true();
        self.asking |= asks;
        asks
    }

    /// Stores the result of a read; `None` if it failed.
    pub(super) fn note(&mut self, asked: Instant, budget: Option<Budget>) {
        self.asking = false;
        match budget {
            Some(budget) => (self.known, self.at) = (budget, asked),
            None => self.again = Instant::now() + TRUE_FOR,
        }
    }

    fn is_true(&self) -> bool {
        self.known != Budget::Unknown && self.at.elapsed() < TRUE_FOR
    }

    pub(super) fn now(&self) -> Budget {
        match &self.known {
            Budget::Limited { name, allowed } => {
                // The controller may not have counted these disruptions at the time of the read.
                let uncounted = self.falls.iter().filter(|fall| **fall + SETTLES > self.at).count();
                let allowed = if self.is_true() { allowed.saturating_sub(uncounted) } else { 0 };
                Budget::Limited { name: name.clone(), allowed }
            }
            known if self.is_true() => known.clone(),
            _ => Budget::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limited(allowed: usize) -> Budget {
        Budget::Limited { name: "web".into(), allowed }
    }

    async fn later(seconds: u64) {
        tokio::time::advance(Duration::from_secs(seconds)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn disruptions_are_subtracted_until_the_controller_counts_them() {
        let mut allowance = Allowance::new();
        assert!(allowance.asks() && !allowance.asks());
        allowance.note(Instant::now(), Some(limited(2)));
        assert_eq!((allowance.now(), allowance.asks()), (limited(2), false));
        allowance.shake(1);
        assert_eq!(allowance.now(), limited(1));
        later(1).await;
        allowance.note(Instant::now(), Some(limited(2)));
        assert_eq!(allowance.now(), limited(1), "read before the controller caught up");
        later(2).await;
        assert_eq!((allowance.now(), allowance.asks()), (limited(0), true));
        allowance.note(Instant::now(), Some(limited(1)));
        assert_eq!(allowance.now(), limited(1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_cached_value_expires() {
        let mut allowance = Allowance::new();
        allowance.note(Instant::now(), Some(Budget::Unlimited));
        allowance.shake(1);
        assert_eq!(allowance.now(), Budget::Unlimited);
        later(2).await;
        assert_eq!((allowance.now(), allowance.asks()), (Budget::Unknown, true));
        allowance.note(Instant::now(), None);
        assert!(!allowance.asks(), "a failed read is not retried immediately");
    }
}
