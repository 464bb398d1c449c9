//! Caches that one watch keeps current: `WatchCache` with any store, and `Reflector` with objects by UID. While the
//! watch is disconnected or forbidden, lookups miss and callers read from the server.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use kube::runtime::watcher;
use kube::{Api, Resource};
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::list_watch::watch_objects;
use crate::cluster::WatchEvent;

/// Maximum wait for the initial list.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);

/// The contents of a cache.
pub(crate) trait Store: Default + Send + Sync + 'static {
    type Object: Send;

    fn apply(&mut self, event: WatchEvent<Self::Object>);
}

/// A store that one watch keeps current.
pub(crate) struct WatchCache<S> {
    state: watch::Sender<CacheState<S>>,
    started_at: Instant,
    /// Aborted on drop.
    _task: JoinSet<()>,
}

#[derive(Default)]
struct CacheState<S> {
    store: S,
    is_listed: bool,
    is_disconnected: bool,
}

impl<S: Store> WatchCache<S> {
    pub(crate) fn new(mut events: BoxStream<'static, WatchEvent<S::Object>>) -> Self {
        let state = watch::Sender::new(CacheState::<S>::default());
        let (mut task, writer) = (JoinSet::new(), state.clone());
        task.spawn(async move {
            while let Some(event) = events.next().await {
                let is_forbidden = matches!(event, WatchEvent::Forbidden(_));
                writer.send_modify(|state| {
                    state.is_listed |= matches!(event, WatchEvent::Listed(_));
                    state.is_disconnected = is_forbidden || matches!(event, WatchEvent::Disconnected(_));
                    state.store.apply(event);
                });
                if is_forbidden {
                    return;
                }
            }
        });
        Self { state, started_at: Instant::now(), _task: task }
    }

    /// Waits until the initial list has arrived or failed.
    pub(super) async fn wait_for_list(&self) {
        let _ = self.state.subscribe().wait_for(|state| state.is_listed || state.is_disconnected).await;
    }

    /// Calls `access` with the store. `None` if the store may be stale.
    pub(super) fn if_synced<T>(&self, access: impl FnOnce(&mut S) -> T) -> Option<T> {
        let mut result = None;
        // Used only as a write lock: returning false notifies no receiver.
        self.state.send_if_modified(|state| {
            result = (state.is_listed && !state.is_disconnected).then(|| access(&mut state.store));
            false
        });
        result
    }
}

/// A cache of objects by UID. `V` holds only the fields that kapr uses.
pub(crate) type Reflector<V> = WatchCache<BTreeMap<Arc<str>, V>>;

impl<V: Clone + Send + Sync + 'static> Reflector<V> {
    pub(crate) fn of<K>(api: Api<K>, config: watcher::Config, view: fn(&K) -> Option<V>) -> Self
    where
        K: Resource + Clone + DeserializeOwned + Debug + Send + 'static,
    {
        Self::new(watch_objects(api, config, move |object| Some((object.meta().uid.as_deref()?.into(), view(object)?))))
    }

    /// The objects that match `filter`. `None` if the cache may be stale.
    pub(crate) async fn list(&self, filter: impl Fn(&V) -> bool) -> Option<Vec<V>> {
        let _ = timeout_at(self.started_at + SYNC_TIMEOUT, self.wait_for_list()).await;
        self.if_synced(|objects| objects.values().filter(|object| filter(object)).cloned().collect())
    }
}

impl<V: Send + Sync + 'static> Store for BTreeMap<Arc<str>, V> {
    type Object = (Arc<str>, V);

    fn apply(&mut self, event: WatchEvent<Self::Object>) {
        match event {
            WatchEvent::Listed(objects) => {
                self.clear();
                self.extend(objects);
            }
            WatchEvent::Applied((uid, object)) => drop(self.insert(uid, object)),
            WatchEvent::Deleted(uid) => drop(self.remove(&uid)),
            WatchEvent::Connected | WatchEvent::Disconnected(_) | WatchEvent::Forbidden(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use rstest::rstest;

    use super::*;

    type TestEvent = WatchEvent<(Arc<str>, u8)>;

    fn listed() -> TestEvent {
        WatchEvent::Listed(vec![("a".into(), 1), ("b".into(), 2)])
    }

    fn disconnected() -> TestEvent {
        WatchEvent::Disconnected(String::new())
    }

    #[rstest]
    #[case::no_events(vec![], None)]
    #[case::changes(vec![listed(), WatchEvent::Applied(("b".into(), 3)), WatchEvent::Deleted("a".into())], Some(vec![3]))]
    #[case::disconnected(vec![listed(), disconnected()], None)]
    #[case::relisted(vec![listed(), disconnected(), WatchEvent::Listed(Vec::new())], Some(Vec::new()))]
    #[case::forbidden(vec![listed(), WatchEvent::Forbidden(String::new()), listed()], None)]
    #[tokio::test(start_paused = true)]
    async fn only_a_synced_cache_returns_objects(#[case] changes: Vec<TestEvent>, #[case] want: Option<Vec<u8>>) {
        let cache = Reflector::new(stream::iter(changes).chain(stream::pending()).boxed());
        assert_eq!(cache.list(|_| true).await, want);
    }
}
