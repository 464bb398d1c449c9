//! An informer for the pods of a namespace, shared by a fleet. Without it, each workload's list by label would make the
//! API server scan the whole namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::sync::mpsc;

use super::pod_watch;
use super::reflector::{Store, WatchCache};
use crate::cluster::WatchEvent;
use crate::cluster::wire::convert::pod_view;
use crate::cluster::wire::partial_pod::{PartialPod, StringInterner};
use crate::cluster::wire::pods_api::PodsApi;
use crate::core::model::pod::{PodUid, PodView};

pub(crate) struct PodInformer(WatchCache<PodIndex>);

/// A pod with its labels joined as `app=web,tier=front`.
#[derive(Clone)]
struct LabelledPod {
    labels: Arc<str>,
    pod: PodView,
}

impl LabelledPod {
    fn of(pod: &PartialPod, interner: &StringInterner) -> Option<Self> {
        let labels = pod.metadata.labels.iter().flat_map(|labels| labels.iter());
        let labels = labels.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",");
        Some(Self { labels: labels.into(), pod: pod_view(pod, interner)? })
    }
}

#[derive(Default)]
struct PodIndex {
    pods: BTreeMap<PodUid, LabelledPod>,
    /// Pods indexed by label set, so that a selector is evaluated once per set.
    by_labels: BTreeMap<Arc<str>, BTreeSet<PodUid>>,
    subscribers: Vec<PodSubscriber>,
}

/// A subscriber to the pods that match a selector.
struct PodSubscriber {
    selector: String,
    sender: mpsc::UnboundedSender<WatchEvent>,
}

impl PodSubscriber {
    fn selects(&self, pod: &LabelledPod) -> bool {
        selector_matches(&self.selector, &pod.labels)
    }
}

impl PodInformer {
    pub(crate) fn new(api: PodsApi, interner: StringInterner) -> Self {
        let (selector, initial_list) = (String::new(), None);
        Self(WatchCache::new(pod_watch::watch(api, selector, interner, LabelledPod::of, initial_list)))
    }

    /// The cached pods that match a selector. `None` if the selector is unsupported or the watch is disconnected.
    pub(crate) async fn pods(&self, selector: &str) -> Option<Vec<PodView>> {
        if !is_equality_selector(selector) {
            return None;
        }
        self.0.wait_for_list().await;
        self.0.if_synced(|index| index.matching(selector))
    }

    /// Subscribes to the pods that match a selector. `listed` is the caller's list, which may be newer than the cache.
    /// `None` if the selector is unsupported, or the cache is not synced or lacks a listed pod.
    pub(crate) fn watch(&self, selector: &str, listed: &[PodView]) -> Option<BoxStream<'static, WatchEvent>> {
        self.0.if_synced(|index| {
            // A listed pod that is not in the cache may have been deleted since, and no event would follow.
            if !is_equality_selector(selector) || !listed.iter().all(|pod| index.pods.contains_key(&pod.uid)) {
                return None;
            }
            let (sender, mut events) = mpsc::unbounded_channel();
            let _ = sender.send(WatchEvent::Connected);
            let _ = sender.send(WatchEvent::Listed(index.matching(selector)));
            // Replay the caller's pods. The subscriber keeps the newer version of each.
            for pod in listed {
                let _ = sender.send(WatchEvent::Applied(pod.clone()));
            }
            index.subscribers.retain(|subscriber| !subscriber.sender.is_closed());
            index.subscribers.push(PodSubscriber { selector: selector.to_owned(), sender });
            Some(stream::poll_fn(move |context| events.poll_recv(context)).boxed())
        })?
    }
}

impl PodIndex {
    fn matching(&self, selector: &str) -> Vec<PodView> {
        let label_sets = self.by_labels.iter().filter(|(labels, _)| selector_matches(selector, labels));
        let uids = label_sets.flat_map(|(_, uids)| uids).collect::<BTreeSet<_>>();
        uids.into_iter().map(|uid| self.pods[uid].pod.clone()).collect()
    }

    /// Adds a pod to the label index and interns its labels.
    fn index_labels(&mut self, labelled: LabelledPod) -> (PodUid, LabelledPod) {
        let label_set = self.by_labels.entry(labelled.labels);
        let labels = Arc::clone(label_set.key());
        label_set.or_default().insert(labelled.pod.uid.clone());
        (labelled.pod.uid.clone(), LabelledPod { labels, pod: labelled.pod })
    }

    fn remove(&mut self, uid: &PodUid) -> Option<LabelledPod> {
        let labelled = self.pods.remove(uid)?;
        let was_last = self.by_labels.get_mut(&labelled.labels).is_some_and(|uids| uids.remove(uid) && uids.is_empty());
        if was_last {
            self.by_labels.remove(&labelled.labels);
        }
        Some(labelled)
    }

    fn broadcast(&self, event_for: impl Fn(&PodSubscriber) -> Option<WatchEvent>) {
        for subscriber in &self.subscribers {
            if let Some(event) = event_for(subscriber) {
                let _ = subscriber.sender.send(event);
            }
        }
    }
}

impl Store for PodIndex {
    type Object = LabelledPod;

    fn apply(&mut self, event: WatchEvent<LabelledPod>) {
        match event {
            WatchEvent::Listed(pods) => {
                self.by_labels.clear();
                self.pods = pods.into_iter().map(|labelled| self.index_labels(labelled)).collect();
                self.broadcast(|subscriber| Some(WatchEvent::Listed(self.matching(&subscriber.selector))));
            }
            WatchEvent::Applied(labelled) => {
                let previous = self.remove(&labelled.pod.uid);
                let (uid, labelled) = self.index_labels(labelled);
                self.pods.insert(uid, labelled.clone());
                self.broadcast(|subscriber| {
                    if subscriber.selects(&labelled) {
                        return Some(WatchEvent::Applied(labelled.pod.clone()));
                    }
                    let was_selected = previous.as_ref().is_some_and(|previous| subscriber.selects(previous));
                    was_selected.then(|| WatchEvent::Deleted(Arc::clone(&labelled.pod.uid.0)))
                });
            }
            WatchEvent::Deleted(uid) => {
                let Some(labelled) = self.remove(&PodUid(Arc::clone(&uid))) else { return };
                self.broadcast(|subscriber| {
                    subscriber.selects(&labelled).then(|| WatchEvent::Deleted(Arc::clone(&uid)))
                });
            }
            WatchEvent::Disconnected(message) => self.broadcast(|_| Some(WatchEvent::Disconnected(message.clone()))),
            WatchEvent::Connected => self.broadcast(|_| Some(WatchEvent::Connected)),
            WatchEvent::Forbidden(message) => self.broadcast(|_| Some(WatchEvent::Forbidden(message.clone()))),
        }
    }
}

/// Whether a selector has only equality requirements, as nearly all do.
pub(crate) fn is_equality_selector(selector: &str) -> bool {
    selector.split(',').all(|requirement| requirement.contains('=') && !requirement.contains(['!', ' ']))
}

pub(crate) fn selector_matches(selector: &str, labels: &str) -> bool {
    selector.split(',').all(|requirement| labels.split(',').any(|label| label == requirement))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::core::testing;

    fn pod(uid: &str, labels: &str) -> LabelledPod {
        LabelledPod { labels: labels.into(), pod: PodView { uid: PodUid::new(uid), ..testing::pod(&[]) } }
    }

    type Events = mpsc::UnboundedSender<WatchEvent<LabelledPod>>;

    async fn start_informer(initial: impl IntoIterator<Item = WatchEvent<LabelledPod>>) -> (PodInformer, Events) {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let informer =
            PodInformer(WatchCache::new(stream::poll_fn(move |context| receiver.poll_recv(context)).boxed()));
        send(&sender, initial).await;
        (informer, sender)
    }

    /// Returns once the informer has applied the events: the test runtime has one thread.
    async fn send(sender: &Events, events: impl IntoIterator<Item = WatchEvent<LabelledPod>>) {
        events.into_iter().for_each(|event| assert!(sender.send(event).is_ok()));
        tokio::task::yield_now().await;
    }

    /// Drains and abbreviates a subscriber's pending events.
    fn drain(subscription: &mut BoxStream<'static, WatchEvent>) -> Vec<String> {
        std::iter::from_fn(|| subscription.next().now_or_never().flatten()).map(abbreviate).collect()
    }

    fn abbreviate(event: WatchEvent) -> String {
        match event {
            WatchEvent::Listed(pods) => pods.iter().map(|pod| pod.uid.to_string()).collect::<Vec<_>>().join(" "),
            WatchEvent::Applied(pod) => format!("+{}", pod.uid),
            WatchEvent::Deleted(uid) => format!("-{uid}"),
            WatchEvent::Disconnected(_) => "disconnected".to_owned(),
            WatchEvent::Connected => "connected".to_owned(),
            WatchEvent::Forbidden(_) => "forbidden".to_owned(),
        }
    }

    #[tokio::test]
    async fn subscribers_get_only_matching_pods() {
        let pods = vec![pod("a", "app=web,hash=1"), pod("b", "app=db")];
        let (informer, events) = start_informer([WatchEvent::Connected, WatchEvent::Listed(pods)]).await;
        assert_eq!(informer.pods("app=web").await.map(|pods| pods.len()), Some(1));
        let mut web = informer.watch("app=web", &[]).unwrap();
        let mut narrow = informer.watch("app=web,hash=1", &[]).unwrap();
        assert_eq!(
            (drain(&mut web), drain(&mut narrow)),
            (vec!["connected".into(), "a".into()], vec!["connected".into(), "a".into()])
        );
        // A run's own list may be newer than the cache.
        let mut later = informer.watch("app=web", &[pod("a", "").pod]).unwrap();
        assert_eq!(drain(&mut later), ["connected", "a", "+a"]);
        assert!(informer.watch("app=web", &[pod("deleted", "").pod]).is_none());
        // A relabeled pod is reported as deleted to selectors that no longer match.
        send(&events, [WatchEvent::Applied(pod("a", "app=web,hash=2")), WatchEvent::Applied(pod("b", "app=db,x=y"))])
            .await;
        assert_eq!((drain(&mut web), drain(&mut narrow)), (vec!["+a".to_owned()], vec!["-a".to_owned()]));
        send(&events, [WatchEvent::Deleted("a".into()), WatchEvent::Deleted("b".into())]).await;
        assert_eq!((drain(&mut web), drain(&mut narrow)), (vec!["-a".to_owned()], Vec::new()));
    }

    #[test]
    fn the_index_follows_label_changes() {
        let mut index = PodIndex::default();
        for (event, web_uids, label_set_count) in [
            (
                WatchEvent::Listed(vec![pod("a", "app=web,hash=2"), pod("b", "app=web"), pod("c", "app=web")]),
                "a b c",
                2,
            ),
            (WatchEvent::Applied(pod("b", "app=web")), "a b c", 2),
            (WatchEvent::Applied(pod("b", "app=db")), "a c", 3),
            (WatchEvent::Deleted("a".into()), "c", 2),
            (WatchEvent::Listed(vec![pod("d", "app=web")]), "d", 1),
        ] {
            index.apply(event);
            assert_eq!(abbreviate(WatchEvent::Listed(index.matching("app=web"))), web_uids);
            assert_eq!(index.by_labels.len(), label_set_count);
        }
    }

    #[tokio::test]
    async fn lookups_miss_until_the_cache_is_synced() {
        let (informer, events) = start_informer([WatchEvent::Disconnected("silent".to_owned())]).await;
        assert!(informer.pods("app=web").await.is_none() && informer.watch("app=web", &[]).is_none());
        send(&events, [WatchEvent::Connected]).await;
        assert!(informer.watch("app=web", &[]).is_none(), "there is no list yet");
        send(&events, [WatchEvent::Listed(vec![pod("a", "app=web")])]).await;
        let mut web = informer.watch("app=web", &[]).unwrap();
        send(
            &events,
            [WatchEvent::Disconnected("silent".to_owned()), WatchEvent::Connected, WatchEvent::Listed(Vec::new())],
        )
        .await;
        assert_eq!(drain(&mut web), ["connected", "a", "disconnected", "connected", ""]);
        assert_eq!(informer.pods("app=web").await.map(|pods| pods.len()), Some(0));
    }

    #[tokio::test]
    async fn non_equality_selectors_are_left_to_the_api_server() {
        let (informer, _events) = start_informer([WatchEvent::Listed(vec![pod("a", "app=web")])]).await;
        for selector in ["", "app in (web,db)", "app=web,!canary", "app=web,tier"] {
            assert!(informer.pods(selector).await.is_none() && informer.watch(selector, &[]).is_none(), "{selector:?}");
        }
    }
}
