//! When a call may go out: how many are on their way at once, and how long a read waits before it is sent again.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http::header::{HeaderMap, RETRY_AFTER};
use http::{Request, Response, StatusCode};
use kube::client::Body;
use tokio::sync::Semaphore;
use tokio::time::Instant;

const FIRST_RETRY: Duration = Duration::from_millis(200);
/// So many calls that are no watches are on their way at once, however many workloads this process works on.
const AT_ONCE: usize = 100;
/// The most that priority and fairness asks for. No wait is longer, whatever `Retry-After` says: it may say a day.
const LONGEST_ASKED: Duration = Duration::from_secs(32);
/// A read has 30 s for all of its tries.
const LONGEST_RETRY: Duration = Duration::from_secs(5);
/// So long after "too many requests" reads go out two at a time. Priority and fairness asks for longer and longer pauses while
/// it has to refuse, as it would if all came back together.
const CAREFUL_FOR: Duration = Duration::from_mins(1);

pub(super) struct Turns {
    all: Semaphore,
    careful: Semaphore,
    /// When a read was last turned away.
    refused: Mutex<Option<Instant>>,
}

impl Turns {
    pub(super) const fn new() -> Self {
        Self { all: Semaphore::const_new(AT_ONCE), careful: Semaphore::const_new(2), refused: Mutex::new(None) }
    }

    /// One try of a call, when it is its turn.
    pub(super) async fn of<B, E>(
        &self,
        is_read: bool,
        call: impl Future<Output = Result<Response<B>, E>>,
    ) -> Result<Response<B>, E> {
        let refused = || self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        let is_careful = is_read && refused().is_some_and(|at| at.elapsed() < CAREFUL_FOR);
        // In this order: reads that wait for each other keep no patch waiting.
        let _careful = if is_careful { self.careful.acquire().await.ok() } else { None };
        let _turn = self.all.acquire().await;
        let answer = call.await?;
        if is_read && answer.status() == StatusCode::TOO_MANY_REQUESTS {
            *refused() = Some(Instant::now());
        }
        Ok(answer)
    }
}

/// The lease and the record wait for no turn: without them nothing may go on.
pub(super) fn is_first(request: &Request<Body>) -> bool {
    ["/leases/", "/configmaps/"].iter().any(|part| request.uri().path().contains(part))
}

/// What passes by itself: too much at once, a restart, a lost leader of etcd behind the server.
pub(super) const fn is_passing(status: StatusCode) -> bool {
    matches!(status.as_u16(), 429 | 500 | 502 | 503 | 504)
}

/// What the server asks for, else doubling from [`FIRST_RETRY`]; never more than [`LONGEST_RETRY`].
pub(super) fn retry_pause(headers: &HeaderMap, attempt: u32) -> Duration {
    asked_pause(headers).max(FIRST_RETRY * 2_u32.saturating_pow(attempt - 1)).min(LONGEST_RETRY)
}

/// Zero where the server asks for none.
pub(super) fn asked_pause(headers: &HeaderMap) -> Duration {
    let seconds = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
    Duration::from_secs(seconds.unwrap_or_default()).min(LONGEST_ASKED)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many seconds ten reads take that are each answered so after one.
    async fn seconds(turns: &Turns, status: u16) -> u64 {
        let begun = Instant::now();
        let read = || async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            Response::builder().status(status).body(())
        };
        futures::future::join_all((0..10).map(|_| turns.of(true, read()))).await;
        begun.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn after_too_many_reads_they_go_two_at_a_time_for_a_while() {
        let turns = Turns::new();
        assert_eq!([seconds(&turns, 503).await, seconds(&turns, 429).await, seconds(&turns, 200).await], [1, 1, 5]);
        tokio::time::advance(CAREFUL_FOR).await;
        assert_eq!(seconds(&turns, 200).await, 1);
    }
}
