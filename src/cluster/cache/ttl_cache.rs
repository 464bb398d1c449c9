//! A TTL cache that coalesces concurrent loads of the same key.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, timeout};

/// The TTL of most entries.
pub const DEFAULT_TTL: Duration = Duration::from_secs(10);

/// Maximum wait for another caller's load of the same key.
const COALESCE_TIMEOUT: Duration = Duration::from_secs(2);

/// A value and its expiry time. Locked while the value is loading.
type CacheSlot<A> = Arc<tokio::sync::Mutex<Option<(Instant, A)>>>;

pub struct TtlCache<Q, A>(Mutex<BTreeMap<Q, CacheSlot<A>>>);

impl<Q, A> Default for TtlCache<Q, A> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<Q: Ord, A> TtlCache<Q, A> {
    /// Returns the cached value, or loads it. `copy` returns `None` for a value that must not be cached.
    pub async fn get_or_load<E>(
        &self,
        key: Q,
        ttl: Duration,
        copy: impl Fn(&A) -> Option<A>,
        ask: impl Future<Output = Result<A, E>>,
    ) -> Result<A, E> {
        let place = self.slot(key);
        // If the server hangs, callers must not time out one after another.
        let Ok(mut kept) = timeout(COALESCE_TIMEOUT, place.lock()).await else { return ask.await };
        if let Some(answer) = kept.as_ref().filter(|kept| is_fresh(kept)).and_then(|(_, answer)| copy(answer)) {
            return Ok(answer);
        }
        let answer = ask.await?;
        *kept = copy(&answer).map(|answer| (Instant::now() + ttl, answer));
        Ok(answer)
    }

    fn slot(&self, key: Q) -> CacheSlot<A> {
        let mut places = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        places.retain(|_, place| place.try_lock().map_or(true, |kept| kept.as_ref().is_none_or(is_fresh)));
        Arc::clone(places.entry(key).or_default())
    }
}

fn is_fresh<A>((until, _): &(Instant, A)) -> bool {
    Instant::now() < *until
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    async fn ask(recent: &TtlCache<&'static str, u32>, answer: Result<u32, ()>) -> Result<u32, ()> {
        recent.get_or_load("how full", DEFAULT_TTL, |answer| Some(*answer), ready(answer)).await
    }

    #[tokio::test(start_paused = true)]
    async fn values_are_cached_until_the_ttl_and_errors_never() {
        let recent = TtlCache::default();
        assert_eq!(ask(&recent, Err(())).await, Err(()));
        assert_eq!(ask(&recent, Ok(1)).await, Ok(1));
        assert_eq!(ask(&recent, Ok(2)).await, Ok(1));
        tokio::time::advance(DEFAULT_TTL).await;
        assert_eq!(ask(&recent, Ok(3)).await, Ok(3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_hung_load_blocks_other_callers_only_briefly() {
        let (recent, begun) = (TtlCache::default(), Instant::now());
        let silent = recent.get_or_load("how full", DEFAULT_TTL, |answer| Some(*answer), pending::<Result<u32, ()>>());
        let others = async { tokio::join!(ask(&recent, Ok(1)), ask(&recent, Ok(2))) };
        tokio::select! {
            biased;
            _ = silent => unreachable!("it is silent"),
            answers = others => assert_eq!(answers, (Ok(1), Ok(2))),
        }
        assert_eq!(begun.elapsed(), COALESCE_TIMEOUT);
    }
}
