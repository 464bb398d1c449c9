//! A TTL cache that coalesces concurrent loads of the same key.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, timeout};

/// The TTL of most entries.
pub(crate) const DEFAULT_TTL: Duration = Duration::from_secs(10);

/// Maximum wait for another caller's load of the same key.
const COALESCE_TIMEOUT: Duration = Duration::from_secs(2);

/// An expiry time and a value. Locked while the value is loading.
type CacheSlot<V> = Arc<tokio::sync::Mutex<Option<(Instant, V)>>>;

pub(crate) struct TtlCache<K, V>(Mutex<BTreeMap<K, CacheSlot<V>>>);

impl<K, V> Default for TtlCache<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord, V> TtlCache<K, V> {
    /// Returns the cached value, or loads it. `clone_cacheable` returns `None` for a value that must not be cached.
    pub(crate) async fn get_or_load<E>(
        &self,
        key: K,
        ttl: Duration,
        clone_cacheable: impl Fn(&V) -> Option<V>,
        load: impl Future<Output = Result<V, E>>,
    ) -> Result<V, E> {
        let slot = self.slot(key);
        // If another load hangs, bypass the cache. Otherwise the waiting callers would time out one after another.
        let Ok(mut cached) = timeout(COALESCE_TIMEOUT, slot.lock()).await else { return load.await };
        let fresh = cached.as_ref().filter(|cached| is_fresh(cached));
        if let Some(value) = fresh.and_then(|(_, value)| clone_cacheable(value)) {
            return Ok(value);
        }
        let value = load.await?;
        *cached = clone_cacheable(&value).map(|value| (Instant::now() + ttl, value));
        Ok(value)
    }

    /// For a load that is too large for every caller to repeat. `None` if another caller's takes long.
    pub(crate) async fn get_unless_loading(&self, key: K, ttl: Duration, load: impl Future<Output = V>) -> Option<V>
    where
        V: Clone,
    {
        let slot = self.slot(key);
        let mut cached = timeout(DEFAULT_TTL, slot.lock()).await.ok()?;
        if !cached.as_ref().is_some_and(is_fresh) {
            let value = load.await;
            *cached = Some((Instant::now() + ttl, value));
        }
        cached.as_ref().map(|(_, value)| value.clone())
    }

    /// The slot of `key`. Whenever the cache has doubled, also evicts expired slots, except those that are locked.
    fn slot(&self, key: K) -> CacheSlot<V> {
        let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if slots.len().is_power_of_two() && !slots.contains_key(&key) {
            slots.retain(|_, slot| slot.try_lock().map_or(true, |cached| cached.as_ref().is_none_or(is_fresh)));
        }
        Arc::clone(slots.entry(key).or_default())
    }
}

fn is_fresh<V>((expires_at, _): &(Instant, V)) -> bool {
    Instant::now() < *expires_at
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    async fn lookup(cache: &TtlCache<&'static str, u32>, on_miss: Result<u32, ()>) -> Result<u32, ()> {
        cache.get_or_load("key", DEFAULT_TTL, |value| Some(*value), ready(on_miss)).await
    }

    #[tokio::test(start_paused = true)]
    async fn values_are_cached_until_the_ttl_and_errors_never() {
        let cache = TtlCache::default();
        assert_eq!(lookup(&cache, Err(())).await, Err(()));
        assert_eq!(lookup(&cache, Ok(1)).await, Ok(1));
        assert_eq!(lookup(&cache, Ok(2)).await, Ok(1));
        tokio::time::advance(DEFAULT_TTL).await;
        assert_eq!(lookup(&cache, Ok(3)).await, Ok(3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_hung_load_blocks_other_callers_only_briefly() {
        let (cache, started) = (TtlCache::default(), Instant::now());
        let hung_load = cache.get_or_load("key", DEFAULT_TTL, |value| Some(*value), pending::<Result<u32, ()>>());
        let others = async { tokio::join!(lookup(&cache, Ok(1)), lookup(&cache, Ok(2))) };
        tokio::select! {
            biased;
            _ = hung_load => unreachable!("the hung load never completes"),
            results = others => assert_eq!(results, (Ok(1), Ok(2))),
        }
        assert_eq!(started.elapsed(), COALESCE_TIMEOUT);
    }
}
