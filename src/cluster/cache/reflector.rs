//! A reflector: a cache of objects kept current by one watch, holding only the fields that kapr uses. While the watch
//! is disconnected or forbidden, lookups miss and callers read from the server.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use kube::runtime::watcher;
use kube::{Api, Resource};
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::cluster::eviction::LifecycleWatchEvent;
use crate::cluster::eviction::client::changes;

/// Maximum wait for the initial list.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Reflector<V> {
    store: watch::Receiver<ReflectorStore<V>>,
    started_at: Instant,
    /// The watch task, aborted on drop.
    _reading: JoinSet<()>,
}

struct ReflectorStore<V> {
    /// Objects by UID.
    objects: BTreeMap<Box<str>, V>,
    /// Whether the cache is synced. `None` before the first response.
    is_synced: Option<bool>,
}

impl<V: Clone + Send + Sync + 'static> Reflector<V> {
    pub fn of<K>(api: Api<K>, config: watcher::Config, view: fn(&K) -> Option<V>) -> Self
    where
        K: Resource + Clone + DeserializeOwned + Debug + Send + 'static,
    {
        Self::new(changes(api, config, move |object| Some((object.meta().uid.as_deref()?.into(), view(object)?))))
    }

    /// Builds the cache from events that pair each object with its UID.
    pub(crate) fn new(mut changes: BoxStream<'static, LifecycleWatchEvent<(Box<str>, V)>>) -> Self {
        let (sender, store) = watch::channel(ReflectorStore { objects: BTreeMap::new(), is_synced: None });
        let mut reading = JoinSet::new();
        let read = async move {
            while let Some(change) = changes.next().await {
                let is_final = matches!(change, LifecycleWatchEvent::Disconnected { is_forbidden: true, .. });
                sender.send_modify(|store| store.apply(change));
                if is_final {
                    return;
                }
            }
        };
        reading.spawn(read);
        Self { store, started_at: Instant::now(), _reading: reading }
    }

    /// The objects that match `filter`. `None` if the cache may be stale.
    pub async fn list(&self, filter: impl Fn(&V) -> bool) -> Option<Vec<V>> {
        let mut store = self.store.clone();
        let _ = timeout_at(self.started_at + SYNC_TIMEOUT, store.wait_for(|store| store.is_synced.is_some())).await;
        let store = store.borrow();
        (store.is_synced == Some(true)).then(|| store.objects.values().filter(|one| filter(one)).cloned().collect())
    }
}

impl<V> ReflectorStore<V> {
    fn apply(&mut self, change: LifecycleWatchEvent<(Box<str>, V)>) {
        self.is_synced = Some(!matches!(change, LifecycleWatchEvent::Disconnected { .. }));
        match change {
            LifecycleWatchEvent::Listed(all) => {
                self.objects.clear();
                self.objects.extend(all);
            }
            LifecycleWatchEvent::Applied((uid, one)) => drop(self.objects.insert(uid, one)),
            LifecycleWatchEvent::Deleted(uid) => drop(self.objects.remove(&uid)),
            LifecycleWatchEvent::Disconnected { .. } => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use rstest::rstest;

    use super::*;

    type Told = LifecycleWatchEvent<(Box<str>, u8)>;

    fn listed() -> Told {
        LifecycleWatchEvent::Listed(vec![("a".into(), 1), ("b".into(), 2)])
    }

    fn blind(is_forbidden: bool) -> Told {
        LifecycleWatchEvent::Disconnected { reason: String::new(), is_forbidden }
    }

    #[rstest]
    #[case::a_silent_server(vec![], None)]
    #[case::changes(vec![listed(), LifecycleWatchEvent::Applied(("b".into(), 3)), LifecycleWatchEvent::Deleted("a".into())], Some(vec![3]))]
    #[case::broken(vec![listed(), blind(false)], None)]
    #[case::relisted(vec![listed(), blind(false), LifecycleWatchEvent::Listed(Vec::new())], Some(Vec::new()))]
    #[case::forbidden(vec![listed(), blind(true), listed()], None)]
    #[tokio::test(start_paused = true)]
    async fn only_a_synced_cache_returns_objects(#[case] changes: Vec<Told>, #[case] want: Option<Vec<u8>>) {
        let watched = Reflector::new(stream::iter(changes).chain(stream::pending()).boxed());
        assert_eq!(watched.list(|_| true).await, want);
    }
}
