//! An informer for the pods of a namespace, shared by a fleet. Without it, each workload's list by label would make the
//! API server scan the whole namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::pod_watch;
use crate::cluster::PodWatchEvent;
use crate::cluster::wire::convert::pod_view;
use crate::cluster::wire::partial_pod::{PartialPod, StringInterner};
use crate::cluster::wire::pods_api::PodsApi;
use crate::core::model::pod::{PodUid, PodView};

pub(crate) struct PodInformer {
    index: watch::Sender<PodIndex>,
    /// The watch task, aborted on drop.
    _reading: JoinSet<()>,
}

/// A pod with its labels joined as `app=web,tier=front`.
#[derive(Clone)]
struct LabelledPod {
    labels: Arc<str>,
    pod: PodView,
}

impl LabelledPod {
    fn of(pod: &PartialPod, names: &StringInterner) -> Option<Self> {
        let labels = pod.metadata.labels.iter().flat_map(|labels| labels.iter());
        let labels = labels.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",");
        Some(Self { labels: labels.into(), pod: pod_view(pod, names)? })
    }
}

#[derive(Default)]
struct PodIndex {
    pods: BTreeMap<PodUid, LabelledPod>,
    /// Pods indexed by label set, so that a selector is evaluated once per set.
    by_labels: BTreeMap<Arc<str>, BTreeSet<PodUid>>,
    is_listed: bool,
    is_disconnected: bool,
    subscribers: Vec<PodSubscriber>,
}

/// A subscriber to the pods that match a selector.
struct PodSubscriber {
    selector: String,
    sender: mpsc::UnboundedSender<PodWatchEvent>,
}

impl PodInformer {
    pub(crate) fn new(api: PodsApi, names: StringInterner) -> Self {
        let index = watch::Sender::new(PodIndex::default());
        let mut changes = pod_watch::watch(api, String::new(), names, LabelledPod::of, None);
        let (mut reading, sender) = (JoinSet::new(), index.clone());
        reading.spawn(async move {
            while let Some(change) = changes.next().await {
                sender.send_modify(|index| index.apply(change));
            }
        });
        Self { index, _reading: reading }
    }

    /// The cached pods that match a selector. `None` if the selector is unsupported or the watch is disconnected.
    pub(crate) async fn pods(&self, selector: &str) -> Option<Vec<PodView>> {
        if !is_equality_selector(selector) {
            return None;
        }
        let mut index = self.index.subscribe();
        let index = index.wait_for(|index| index.is_listed || index.is_disconnected).await.ok()?;
        (!index.is_disconnected).then(|| index.matching(selector))
    }

    /// Subscribes to the same pods; `None` as for [`Self::pods`]. `listed` is the caller's list, which may be newer
    /// than the cache.
    pub(crate) fn watch(&self, selector: &str, listed: &[PodView]) -> Option<BoxStream<'static, PodWatchEvent>> {
        let (sender, mut changes) = mpsc::unbounded_channel();
        let is_subscribed = self.index.send_if_modified(|index| {
            // A listed pod that is not in the cache may have been deleted since, and no event would follow.
            let is_cached = listed.iter().all(|pod| index.pods.contains_key(&pod.uid));
            let can_serve = is_equality_selector(selector) && index.is_listed && !index.is_disconnected && is_cached;
            if can_serve {
                let _ = sender.send(PodWatchEvent::Connected);
                let _ = sender.send(PodWatchEvent::Listed(index.matching(selector)));
                for pod in listed {
                    let _ = sender.send(PodWatchEvent::Applied(pod.clone()));
                }
                index.subscribers.retain(|reader| !reader.sender.is_closed());
                index.subscribers.push(PodSubscriber { selector: selector.to_owned(), sender });
            }
            can_serve
        });
        let changes = stream::poll_fn(move |context| changes.poll_recv(context));
        is_subscribed.then(|| changes.boxed())
    }
}

impl PodIndex {
    fn matching(&self, selector: &str) -> Vec<PodView> {
        let picked = self.by_labels.iter().filter(|(labels, _)| selector_matches(selector, labels));
        let uids = picked.flat_map(|(_, uids)| uids).collect::<BTreeSet<_>>();
        uids.into_iter().map(|uid| self.pods[uid].pod.clone()).collect()
    }

    /// Adds a pod to the label index and interns its labels.
    fn index(&mut self, one: LabelledPod) -> (PodUid, LabelledPod) {
        let alike = self.by_labels.entry(one.labels);
        let labels = Arc::clone(alike.key());
        alike.or_default().insert(one.pod.uid.clone());
        (one.pod.uid.clone(), LabelledPod { labels, pod: one.pod })
    }

    fn remove(&mut self, uid: &PodUid) -> Option<LabelledPod> {
        let one = self.pods.remove(uid)?;
        if self.by_labels.get_mut(&one.labels).is_some_and(|uids| uids.remove(uid) && uids.is_empty()) {
            self.by_labels.remove(&one.labels);
        }
        Some(one)
    }

    fn apply(&mut self, change: PodWatchEvent<LabelledPod>) {
        match change {
            PodWatchEvent::Listed(all) => {
                self.by_labels.clear();
                self.pods = all.into_iter().map(|one| self.index(one)).collect();
                self.is_listed = true;
                self.broadcast(|index, reader| Some(PodWatchEvent::Listed(index.matching(&reader.selector))));
            }
            PodWatchEvent::Applied(one) => {
                let before = self.remove(&one.pod.uid);
                let (uid, one) = self.index(one);
                self.pods.insert(uid, one.clone());
                self.broadcast(|_, reader| {
                    let was_picked =
                        || before.as_ref().is_some_and(|one| selector_matches(&reader.selector, &one.labels));
                    if selector_matches(&reader.selector, &one.labels) {
                        Some(PodWatchEvent::Applied(one.pod.clone()))
                    } else {
                        was_picked().then(|| PodWatchEvent::Deleted(one.pod.uid.clone()))
                    }
                });
            }
            PodWatchEvent::Deleted(uid) => {
                let Some(one) = self.remove(&uid) else { return };
                self.broadcast(|_, reader| {
                    selector_matches(&reader.selector, &one.labels).then(|| PodWatchEvent::Deleted(uid.clone()))
                });
            }
            PodWatchEvent::Disconnected(message) => {
                self.is_disconnected = true;
                self.broadcast(|_, _| Some(PodWatchEvent::Disconnected(message.clone())));
            }
            PodWatchEvent::Connected => {
                self.is_disconnected = false;
                self.broadcast(|_, _| Some(PodWatchEvent::Connected));
            }
            PodWatchEvent::Forbidden(message) => {
                self.is_disconnected = true;
                self.broadcast(|_, _| Some(PodWatchEvent::Forbidden(message.clone())));
            }
        }
    }

    fn broadcast(&self, event_for: impl Fn(&Self, &PodSubscriber) -> Option<PodWatchEvent>) {
        for reader in &self.subscribers {
            if let Some(change) = event_for(self, reader) {
                let _ = reader.sender.send(change);
            }
        }
    }
}

/// Whether a selector has only equality requirements, as nearly all do.
fn is_equality_selector(selector: &str) -> bool {
    selector.split(',').all(|requirement| requirement.contains('=') && !requirement.contains(['!', ' ']))
}

fn selector_matches(selector: &str, labels: &str) -> bool {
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

    fn shared(changes: impl IntoIterator<Item = PodWatchEvent<LabelledPod>>) -> PodInformer {
        let shared = PodInformer { index: watch::Sender::new(PodIndex::default()), _reading: JoinSet::new() };
        note(&shared, changes);
        shared
    }

    fn note(shared: &PodInformer, changes: impl IntoIterator<Item = PodWatchEvent<LabelledPod>>) {
        changes.into_iter().for_each(|change| shared.index.send_modify(|index| index.apply(change)));
    }

    /// Drains and abbreviates a subscriber's pending events.
    fn told(changes: &mut BoxStream<'static, PodWatchEvent>) -> Vec<String> {
        std::iter::from_fn(|| changes.next().now_or_never().flatten()).map(short).collect()
    }

    fn short(change: PodWatchEvent) -> String {
        match change {
            PodWatchEvent::Listed(pods) => pods.iter().map(|pod| pod.uid.to_string()).collect::<Vec<_>>().join(" "),
            PodWatchEvent::Applied(pod) => format!("+{}", pod.uid),
            PodWatchEvent::Deleted(uid) => format!("-{uid}"),
            PodWatchEvent::Disconnected(_) => "blind".to_owned(),
            PodWatchEvent::Connected => "connected".to_owned(),
            PodWatchEvent::Forbidden(_) => "refused".to_owned(),
        }
    }

    #[tokio::test]
    async fn subscribers_get_only_matching_pods() {
        let (web, db) = (pod("a", "app=web,hash=1"), pod("b", "app=db"));
        let shared = shared([PodWatchEvent::Connected, PodWatchEvent::Listed(vec![web, db])]);
        assert_eq!(shared.pods("app=web").await.map(|pods| pods.len()), Some(1));
        let mut web = shared.watch("app=web", &[]).unwrap();
        let mut one = shared.watch("app=web,hash=1", &[]).unwrap();
        assert_eq!(
            (told(&mut web), told(&mut one)),
            (vec!["connected".into(), "a".into()], vec!["connected".into(), "a".into()])
        );
        // A run's own list may be newer than the cache.
        let mut later = shared.watch("app=web", &[pod("a", "").pod]).unwrap();
        assert_eq!(told(&mut later), ["connected", "a", "+a"]);
        assert!(shared.watch("app=web", &[pod("deleted", "").pod]).is_none());
        // A relabeled pod is reported as deleted to selectors that no longer match.
        note(
            &shared,
            [PodWatchEvent::Applied(pod("a", "app=web,hash=2")), PodWatchEvent::Applied(pod("b", "app=db,x=y"))],
        );
        assert_eq!((told(&mut web), told(&mut one)), (vec!["+a".to_owned()], vec!["-a".to_owned()]));
        note(&shared, [PodWatchEvent::Deleted(PodUid::new("a")), PodWatchEvent::Deleted(PodUid::new("b"))]);
        assert_eq!((told(&mut web), told(&mut one)), (vec!["-a".to_owned()], Vec::new()));
    }

    #[test]
    fn the_index_follows_label_changes() {
        let mut index = PodIndex::default();
        for (change, web, sets_of_labels) in [
            (
                PodWatchEvent::Listed(vec![pod("a", "app=web,hash=2"), pod("b", "app=web"), pod("c", "app=web")]),
                "a b c",
                2,
            ),
            (PodWatchEvent::Applied(pod("b", "app=web")), "a b c", 2),
            (PodWatchEvent::Applied(pod("b", "app=db")), "a c", 3),
            (PodWatchEvent::Deleted(PodUid::new("a")), "c", 2),
            (PodWatchEvent::Listed(vec![pod("d", "app=web")]), "d", 1),
        ] {
            index.apply(change);
            assert_eq!(short(PodWatchEvent::Listed(index.matching("app=web"))), web);
            assert_eq!(index.by_labels.len(), sets_of_labels);
        }
    }

    #[tokio::test]
    async fn lookups_miss_until_the_cache_is_synced() {
        let shared = shared([PodWatchEvent::Disconnected("silent".to_owned())]);
        assert!(shared.pods("app=web").await.is_none() && shared.watch("app=web", &[]).is_none());
        note(&shared, [PodWatchEvent::Connected]);
        assert!(shared.watch("app=web", &[]).is_none(), "there is no list yet");
        note(&shared, [PodWatchEvent::Listed(vec![pod("a", "app=web")])]);
        let mut web = shared.watch("app=web", &[]).unwrap();
        note(
            &shared,
            [
                PodWatchEvent::Disconnected("silent".to_owned()),
                PodWatchEvent::Connected,
                PodWatchEvent::Listed(Vec::new()),
            ],
        );
        assert_eq!(told(&mut web), ["connected", "a", "blind", "connected", ""]);
        assert_eq!(shared.pods("app=web").await.map(|pods| pods.len()), Some(0));
    }

    #[tokio::test]
    async fn other_selectors_are_left_to_the_api_server() {
        let shared = shared([PodWatchEvent::Listed(vec![pod("a", "app=web")])]);
        for selector in ["", "app in (web,db)", "app=web,!canary", "app=web,tier"] {
            assert!(shared.pods(selector).await.is_none() && shared.watch(selector, &[]).is_none(), "{selector:?}");
        }
    }
}
