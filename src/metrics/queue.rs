//! The queue in front of one Prometheus, which all runs of a command share.
//!
//! - At most 4 of the 8 concurrent queries read usage history.
//! - A measurement that is due before `--analysis-timeout` is made, even if the queue delays it. `--timeout` includes
//!   time in the queue.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Semaphore, watch};

use super::error::MetricsErrorKind;

/// Well below the 20 queries that Prometheus evaluates at once by default, so that its other clients are served.
pub(super) const MAX_IN_FLIGHT: usize = 8;

/// After this many unanswered queries in a row, the server is down. Some were sent after others had failed, so they were
/// not just one batch of expensive queries.
const MAX_UNANSWERED: usize = 2 * MAX_IN_FLIGHT;

pub(super) struct QueryQueue {
    permits: Semaphore,
    /// The queries in a row that the server has not answered.
    unanswered: AtomicUsize,
    /// Tells the waiting queries that the server is down.
    outage: watch::Sender<Option<MetricsErrorKind>>,
}

impl QueryQueue {
    pub(super) fn new() -> Self {
        Self {
            permits: Semaphore::new(MAX_IN_FLIGHT),
            unanswered: AtomicUsize::new(0),
            outage: watch::Sender::new(None),
        }
    }

    /// Runs `query` when it is its turn. Waiting has no timeout, but ends with the server's error if that is down.
    /// Otherwise a fleet would take hours to learn of an outage, a few timeouts at a time.
    pub(super) async fn run<T>(
        &self,
        query: impl Future<Output = Result<T, MetricsErrorKind>>,
    ) -> Result<T, MetricsErrorKind> {
        let _permit = tokio::select! {
            biased;
            error = self.next_outage() => return Err(error),
            permit = self.permits.acquire() => permit,
        };
        let result = query.await;
        match &result {
            Err(error) if is_unanswered(error) => {
                if self.unanswered.fetch_add(1, Ordering::Relaxed) + 1 >= MAX_UNANSWERED {
                    self.outage.send_replace(Some(error.clone()));
                }
            }
            Ok(_) | Err(_) => self.unanswered.store(0, Ordering::Relaxed),
        }
        result
    }

    /// Ignores earlier outages, so that a new query finds out whether the server is back.
    async fn next_outage(&self) -> MetricsErrorKind {
        let mut outage = self.outage.subscribe();
        // The sender is `self`'s, so it is never dropped during the wait.
        let _ = outage.changed().await;
        let error = outage.borrow().clone();
        error.expect("only errors are sent")
    }
}

/// Whether the error would be the same for any query.
const fn is_unanswered(error: &MetricsErrorKind) -> bool {
    matches!(
        error,
        MetricsErrorKind::Timeout(_)
            | MetricsErrorKind::Unreachable(_)
            | MetricsErrorKind::TokenCommand(_)
            | MetricsErrorKind::AwsKeys(_)
            | MetricsErrorKind::Unavailable { .. }
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    async fn query(is_answered: bool) -> Result<(), MetricsErrorKind> {
        sleep(TIMEOUT).await;
        if is_answered { Ok(()) } else { Err(MetricsErrorKind::Timeout(TIMEOUT)) }
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_is_down_fails_the_waiting_queries_but_no_later_ones() {
        let queue = QueryQueue::new();
        let started = Instant::now();
        let results = join_all((0..1000).map(|_| queue.run(query(false)))).await;
        assert!(results.iter().all(|result| *result == Err(MetricsErrorKind::Timeout(TIMEOUT))));
        assert!(started.elapsed() <= 3 * TIMEOUT, "{:?}", started.elapsed());

        let results = join_all((0..100).map(|_| queue.run(query(true)))).await;
        assert!(results.iter().all(Result::is_ok));
    }

    #[tokio::test(start_paused = true)]
    async fn some_timeouts_do_not_fail_other_queries() {
        let queue = QueryQueue::new();
        let is_answered = |index: usize| index % 20 >= MAX_IN_FLIGHT;
        let results = join_all((0..200).map(|index| queue.run(query(is_answered(index))))).await;
        assert!(results.iter().enumerate().all(|(index, result)| result.is_ok() == is_answered(index)));
    }
}
