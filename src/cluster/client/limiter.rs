//! Request concurrency limits and retry delays.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http::header::{HeaderMap, RETRY_AFTER};
use http::{Request, Response, StatusCode};
use kube::client::Body;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::request_path::resource_path;
use crate::core::base::backoff::Backoff;

/// Maximum number of in-flight requests per process, excluding watches.
const MAX_IN_FLIGHT: usize = 100;
/// Maximum number of in-flight reads during [`THROTTLE_PERIOD`].
const MAX_THROTTLED_READS: usize = 2;
/// Cap on `Retry-After`, because a response may ask for as long as a day. API Priority and Fairness stays within it.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(32);
/// Backoff between the attempts of a read, which share one deadline (30 s by default).
const READ_BACKOFF: Backoff = Backoff { initial: Duration::from_millis(200), max: Duration::from_secs(5) };
/// How long reads are throttled after a 429. If all reads were retried at once, API Priority and Fairness would keep
/// rejecting them and increase its delay.
const THROTTLE_PERIOD: Duration = Duration::from_mins(1);

pub(crate) struct ConcurrencyLimiter {
    permits: Semaphore,
    throttled_permits: Semaphore,
    /// When a read last got a 429.
    throttled_at: Mutex<Option<Instant>>,
}

impl ConcurrencyLimiter {
    pub(crate) const fn new() -> Self {
        Self {
            permits: Semaphore::const_new(MAX_IN_FLIGHT),
            throttled_permits: Semaphore::const_new(MAX_THROTTLED_READS),
            throttled_at: Mutex::new(None),
        }
    }

    /// Runs one attempt once a permit is available.
    pub(crate) async fn run<B, E>(
        &self,
        is_read: bool,
        call: impl Future<Output = Result<Response<B>, E>>,
    ) -> Result<Response<B>, E> {
        let throttled_at = || self.throttled_at.lock().unwrap_or_else(PoisonError::into_inner);
        let is_throttled = is_read && throttled_at().is_some_and(|at| at.elapsed() < THROTTLE_PERIOD);
        // Acquire in this order, so that throttled reads do not hold permits that patches need.
        let _throttled = if is_throttled { self.throttled_permits.acquire().await.ok() } else { None };
        let _permit = self.permits.acquire().await;
        let response = call.await?;
        if is_read && response.status() == StatusCode::TOO_MANY_REQUESTS {
            *throttled_at() = Some(Instant::now());
        }
        Ok(response)
    }
}

/// Lease and record requests bypass the limiter, because a run cannot proceed without them.
pub(crate) fn bypasses_limiter(request: &Request<Body>) -> bool {
    matches!(resource_path(request.uri().path())[..], ["leases" | "configmaps", _])
}

/// Retryable statuses: throttling, an API server restart, or an etcd leader change.
pub(crate) const fn is_retryable(status: StatusCode) -> bool {
    matches!(status.as_u16(), 429 | 500 | 502 | 503 | 504)
}

/// The longer of `Retry-After` and [`READ_BACKOFF`], capped at the backoff's maximum. `attempt` starts at 1.
pub(crate) fn retry_delay(headers: &HeaderMap, attempt: u32) -> Duration {
    retry_after(headers).clamp(READ_BACKOFF.delay(attempt - 1), READ_BACKOFF.max)
}

/// The `Retry-After` delay, capped at [`MAX_RETRY_AFTER`]; zero if absent.
pub(crate) fn retry_after(headers: &HeaderMap) -> Duration {
    let seconds = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
    Duration::from_secs(seconds.unwrap_or_default()).min(MAX_RETRY_AFTER)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("/apis/coordination.k8s.io/v1/namespaces/shop/leases/kapr-web", true)]
    #[case("/api/v1/namespaces/shop/configmaps/kapr-web", true)]
    #[case("/api/v1/namespaces/shop/configmaps", false)]
    #[case("/api/v1/namespaces/leases/pods/web-0/resize", false)]
    #[case("/api/v1/namespaces/shop/pods/configmaps/resize", false)]
    fn only_leases_and_config_maps_bypass_the_limiter(#[case] path: &str, #[case] want: bool) {
        assert_eq!(bypasses_limiter(&Request::get(path).body(Body::empty()).unwrap()), want);
    }

    /// Seconds taken by ten concurrent reads that each return `status` after one second.
    async fn seconds_for_ten_reads(limiter: &ConcurrencyLimiter, status: u16) -> u64 {
        let started = Instant::now();
        let read = || async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            Response::builder().status(status).body(())
        };
        futures::future::join_all((0..10).map(|_| limiter.run(true, read()))).await;
        started.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn reads_are_throttled_for_a_while_after_a_429() {
        let limiter = ConcurrencyLimiter::new();
        assert_eq!(
            [
                seconds_for_ten_reads(&limiter, 503).await,
                seconds_for_ten_reads(&limiter, 429).await,
                seconds_for_ten_reads(&limiter, 200).await
            ],
            [1, 1, 5],
            "only the reads after the 429 run two at a time"
        );
        tokio::time::advance(THROTTLE_PERIOD).await;
        assert_eq!(seconds_for_ten_reads(&limiter, 200).await, 1);
    }
}
