//! A short-lived cache of the `PodDisruptionBudget`s' `disruptionsAllowed`, refreshed when a restart waits for it.

use std::time::Duration;

use tokio::time::Instant;

use super::periodic_task::PeriodicTask;
use crate::core::model::workload::disruption_budget::DisruptionBudget;

/// How long a cached value is valid.
const CACHE_TTL: Duration = Duration::from_secs(2);

/// How long the disruption controller may take to count an unavailable pod.
const CONTROLLER_LAG: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct PdbCache {
    cached: DisruptionBudget,
    /// When the cached value was requested.
    requested_at: Instant,
    /// The times of recent and imminent disruptions.
    disruptions: Vec<Instant>,
    refresh: PeriodicTask,
}

impl PdbCache {
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        Self {
            cached: DisruptionBudget::Unknown,
            requested_at: now,
            disruptions: Vec::new(),
            refresh: PeriodicTask::at(now),
        }
    }

    /// Records that this many pods became unavailable, or are about to.
    pub(crate) fn record_disruptions(&mut self, pods: usize) {
        self.disruptions.retain(|at| at.elapsed() < CONTROLLER_LAG + CACHE_TTL);
        self.disruptions.extend(std::iter::repeat_n(Instant::now(), pods));
    }

    /// Whether to start a read now. If so, it counts as in flight.
    pub(crate) fn try_start_read(&mut self) -> bool {
        !self.is_fresh() && self.refresh.try_start(Instant::now())
    }

    /// Stores the result of a read; `None` if it failed.
    pub(crate) fn store(&mut self, requested_at: Instant, budget: Option<DisruptionBudget>) {
        let backoff = if budget.is_some() { Duration::ZERO } else { CACHE_TTL };
        self.refresh.finish(backoff);
        if let Some(budget) = budget {
            (self.cached, self.requested_at) = (budget, requested_at);
        }
    }

    fn is_fresh(&self) -> bool {
        self.cached != DisruptionBudget::Unknown && self.requested_at.elapsed() < CACHE_TTL
    }

    /// The cached budget, less the disruptions that it may not include yet. An expired limit allows no disruptions.
    pub(crate) fn current(&self) -> DisruptionBudget {
        match &self.cached {
            DisruptionBudget::Limited { name, allowed } => {
                let uncounted = self.disruptions.iter().filter(|at| **at + CONTROLLER_LAG > self.requested_at).count();
                let allowed = if self.is_fresh() { allowed.saturating_sub(uncounted) } else { 0 };
                DisruptionBudget::Limited { name: name.clone(), allowed }
            }
            known if self.is_fresh() => known.clone(),
            _ => DisruptionBudget::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limited(allowed: usize) -> DisruptionBudget {
        DisruptionBudget::Limited { name: "web".into(), allowed }
    }

    async fn advance_by(seconds: u64) {
        tokio::time::advance(Duration::from_secs(seconds)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn disruptions_are_subtracted_until_the_controller_counts_them() {
        let mut cache = PdbCache::new();
        assert!(cache.try_start_read() && !cache.try_start_read());
        cache.store(Instant::now(), Some(limited(2)));
        assert_eq!((cache.current(), cache.try_start_read()), (limited(2), false));
        cache.record_disruptions(1);
        assert_eq!(cache.current(), limited(1));
        advance_by(1).await;
        cache.store(Instant::now(), Some(limited(2)));
        assert_eq!(cache.current(), limited(1), "read before the controller caught up");
        advance_by(2).await;
        assert_eq!((cache.current(), cache.try_start_read()), (limited(0), true));
        cache.store(Instant::now(), Some(limited(1)));
        assert_eq!(cache.current(), limited(1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_cached_value_expires() {
        let mut cache = PdbCache::new();
        cache.store(Instant::now(), Some(DisruptionBudget::Unlimited));
        cache.record_disruptions(1);
        assert_eq!(cache.current(), DisruptionBudget::Unlimited);
        advance_by(2).await;
        assert_eq!((cache.current(), cache.try_start_read()), (DisruptionBudget::Unknown, true));
        cache.store(Instant::now(), None);
        assert!(!cache.try_start_read(), "a failed read is not retried immediately");
    }
}
