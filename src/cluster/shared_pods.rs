//! An informer for the pods of a namespace, shared by a fleet. Without it, each workload's list by label would make the
//! API server scan the whole namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::PodChange;
use super::pod_watch;
use super::pods_api::PodsApi;
use super::seen_pod::{Names, SeenPod};
use super::translate::pod_view;
use crate::core::pod::{PodUid, PodView};

pub(super) struct SharedPods {
    seen: watch::Sender<Seen>,
    /// The watch task, aborted on drop.
    _reading: JoinSet<()>,
}

/// A pod with its labels joined as `app=web,tier=front`.
#[derive(Clone)]
struct Labelled {
    labels: Arc<str>,
    pod: PodView,
}

impl Labelled {
    fn of(pod: &SeenPod, names: &Names) -> Option<Self> {
        let labels = pod.metadata.labels.iter().flat_map(|labels| labels.iter());
        let labels = labels.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",");
        Some(Self { labels: labels.into(), pod: pod_view(pod, names)? })
    }
}

#[derive(Default)]
struct Seen {
    pods: BTreeMap<PodUid, Labelled>,
    /// Pods indexed by label set, so that a selector is evaluated once per set.
    alike: BTreeMap<Arc<str>, BTreeSet<PodUid>>,
    is_listed: bool,
    is_blind: bool,
    readers: Vec<Reader>,
}

/// A subscriber to the pods that match a selector.
struct Reader {
    selector: String,
    tell: mpsc::UnboundedSender<PodChange>,
}

impl SharedPods {
    pub(super) fn new(api: PodsApi, names: Names) -> Self {
        let seen = watch::Sender::new(Seen::default());
        let mut changes = pod_watch::watch(api, String::new(), names, Labelled::of, None);
        let (mut reading, sender) = (JoinSet::new(), seen.clone());
        reading.spawn(async move {
            while let Some(change) = changes.next().await {
                sender.send_modify(|seen| seen.note(change));
            }
        });
        Self { seen, _reading: reading }
    }

    /// The cached pods that match a selector. `None` if the selector is unsupported or the watch is disconnected.
    pub(super) async fn pods(&self, selector: &str) -> Option<Vec<PodView>> {
        if !is_plain(selector) {
            return None;
        }
        let mut seen = self.seen.subscribe();
        let seen = seen.wait_for(|seen| seen.is_listed || seen.is_blind).await.ok()?;
        (!seen.is_blind).then(|| seen.picked(selector))
    }

    /// Subscribes to the same pods; `None` as for [`Self::pods`]. `listed` is the caller's list, which may be newer
    /// than the cache.
    pub(super) fn watch(&self, selector: &str, listed: &[PodView]) -> Option<BoxStream<'static, PodChange>> {
        let (tell, mut changes) = mpsc::unbounded_channel();
        let is_subscribed = self.seen.send_if_modified(|seen| {
            // A listed pod that is not in the cache may have been deleted since, and no event would follow.
            let is_cached = listed.iter().all(|pod| seen.pods.contains_key(&pod.uid));
            let can_serve = is_plain(selector) && seen.is_listed && !seen.is_blind && is_cached;
            if can_serve {
                let _ = tell.send(PodChange::Connected);
                let _ = tell.send(PodChange::Listed(seen.picked(selector)));
                for pod in listed {
                    let _ = tell.send(PodChange::Seen(pod.clone()));
                }
                seen.readers.retain(|reader| !reader.tell.is_closed());
                seen.readers.push(Reader { selector: selector.to_owned(), tell });
            }
            can_serve
        });
        let changes = stream::poll_fn(move |context| changes.poll_recv(context));
        is_subscribed.then(|| changes.boxed())
    }
}

impl Seen {
    fn picked(&self, selector: &str) -> Vec<PodView> {
        let picked = self.alike.iter().filter(|(labels, _)| picks(selector, labels));
        let uids = picked.flat_map(|(_, uids)| uids).collect::<BTreeSet<_>>();
        uids.into_iter().map(|uid| self.pods[uid].pod.clone()).collect()
    }

    /// Adds a pod to the label index and interns its labels.
    fn file(&mut self, one: Labelled) -> (PodUid, Labelled) {
        let alike = self.alike.entry(one.labels);
        let labels = Arc::clone(alike.key());
        alike.or_default().insert(one.pod.uid.clone());
        (one.pod.uid.clone(), Labelled { labels, pod: one.pod })
    }

    fn remove(&mut self, uid: &PodUid) -> Option<Labelled> {
        let one = self.pods.remove(uid)?;
        if self.alike.get_mut(&one.labels).is_some_and(|uids| uids.remove(uid) && uids.is_empty()) {
            self.alike.remove(&one.labels);
        }
        Some(one)
    }

    fn note(&mut self, change: PodChange<Labelled>) {
        match change {
            PodChange::Listed(all) => {
                self.alike.clear();
                self.pods = all.into_iter().map(|one| self.file(one)).collect();
                self.is_listed = true;
                self.tell(|seen, reader| Some(PodChange::Listed(seen.picked(&reader.selector))));
            }
            PodChange::Seen(one) => {
                let before = self.remove(&one.pod.uid);
                let (uid, one) = self.file(one);
                self.pods.insert(uid, one.clone());
                self.tell(|_, reader| {
                    let was_picked = || before.as_ref().is_some_and(|one| picks(&reader.selector, &one.labels));
                    if picks(&reader.selector, &one.labels) {
                        Some(PodChange::Seen(one.pod.clone()))
                    } else {
                        was_picked().then(|| PodChange::Deleted(one.pod.uid.clone()))
                    }
                });
            }
            PodChange::Deleted(uid) => {
                let Some(one) = self.remove(&uid) else { return };
                self.tell(|_, reader| picks(&reader.selector, &one.labels).then(|| PodChange::Deleted(uid.clone())));
            }
            PodChange::Blind(message) => {
                self.is_blind = true;
                self.tell(|_, _| Some(PodChange::Blind(message.clone())));
            }
            PodChange::Connected => {
                self.is_blind = false;
                self.tell(|_, _| Some(PodChange::Connected));
            }
            PodChange::Refused(message) => {
                self.is_blind = true;
                self.tell(|_, _| Some(PodChange::Refused(message.clone())));
            }
        }
    }

    fn tell(&self, event_for: impl Fn(&Self, &Reader) -> Option<PodChange>) {
        for reader in &self.readers {
            if let Some(change) = event_for(self, reader) {
                let _ = reader.tell.send(change);
            }
        }
    }
}

/// Whether a selector has only equality requirements, as nearly all do.
fn is_plain(selector: &str) -> bool {
    selector.split(',').all(|wanted| wanted.contains('=') && !wanted.contains(['!', ' ']))
}

fn picks(selector: &str, labels: &str) -> bool {
    selector.split(',').all(|wanted| labels.split(',').any(|label| label == wanted))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::core::testing;

    fn pod(uid: &str, labels: &str) -> Labelled {
        Labelled { labels: labels.into(), pod: PodView { uid: PodUid::new(uid), ..testing::pod(&[]) } }
    }

    fn shared(changes: impl IntoIterator<Item = PodChange<Labelled>>) -> SharedPods {
        let shared = SharedPods { seen: watch::Sender::new(Seen::default()), _reading: JoinSet::new() };
        note(&shared, changes);
        shared
    }

    fn note(shared: &SharedPods, changes: impl IntoIterator<Item = PodChange<Labelled>>) {
        changes.into_iter().for_each(|change| shared.seen.send_modify(|seen| seen.note(change)));
    }

    /// Drains and abbreviates a subscriber's pending events.
    fn told(changes: &mut BoxStream<'static, PodChange>) -> Vec<String> {
        std::iter::from_fn(|| changes.next().now_or_never().flatten()).map(short).collect()
    }

    fn short(change: PodChange) -> String {
        match change {
            PodChange::Listed(pods) => pods.iter().map(|pod| pod.uid.to_string()).collect::<Vec<_>>().join(" "),
            PodChange::Seen(pod) => format!("+{}", pod.uid),
            PodChange::Deleted(uid) => format!("-{uid}"),
            PodChange::Blind(_) => "blind".to_owned(),
            PodChange::Connected => "connected".to_owned(),
            PodChange::Refused(_) => "refused".to_owned(),
        }
    }

    #[tokio::test]
    async fn subscribers_get_only_matching_pods() {
        let (web, db) = (pod("a", "app=web,hash=1"), pod("b", "app=db"));
        let shared = shared([PodChange::Connected, PodChange::Listed(vec![web, db])]);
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
        note(&shared, [PodChange::Seen(pod("a", "app=web,hash=2")), PodChange::Seen(pod("b", "app=db,x=y"))]);
        assert_eq!((told(&mut web), told(&mut one)), (vec!["+a".to_owned()], vec!["-a".to_owned()]));
        note(&shared, [PodChange::Deleted(PodUid::new("a")), PodChange::Deleted(PodUid::new("b"))]);
        assert_eq!((told(&mut web), told(&mut one)), (vec!["-a".to_owned()], Vec::new()));
    }

    #[test]
    fn the_index_follows_label_changes() {
        let mut seen = Seen::default();
        for (change, web, sets_of_labels) in [
            (PodChange::Listed(vec![pod("a", "app=web,hash=2"), pod("b", "app=web"), pod("c", "app=web")]), "a b c", 2),
            (PodChange::Seen(pod("b", "app=web")), "a b c", 2),
            (PodChange::Seen(pod("b", "app=db")), "a c", 3),
            (PodChange::Deleted(PodUid::new("a")), "c", 2),
            (PodChange::Listed(vec![pod("d", "app=web")]), "d", 1),
        ] {
            seen.note(change);
            assert_eq!(short(PodChange::Listed(seen.picked("app=web"))), web);
            assert_eq!(seen.alike.len(), sets_of_labels);
        }
    }

    #[tokio::test]
    async fn lookups_miss_until_the_cache_is_synced() {
        let shared = shared([PodChange::Blind("silent".to_owned())]);
        assert!(shared.pods("app=web").await.is_none() && shared.watch("app=web", &[]).is_none());
        note(&shared, [PodChange::Connected]);
        assert!(shared.watch("app=web", &[]).is_none(), "there is no list yet");
        note(&shared, [PodChange::Listed(vec![pod("a", "app=web")])]);
        let mut web = shared.watch("app=web", &[]).unwrap();
        note(&shared, [PodChange::Blind("silent".to_owned()), PodChange::Connected, PodChange::Listed(Vec::new())]);
        assert_eq!(told(&mut web), ["connected", "a", "blind", "connected", ""]);
        assert_eq!(shared.pods("app=web").await.map(|pods| pods.len()), Some(0));
    }

    #[tokio::test]
    async fn other_selectors_are_left_to_the_api_server() {
        let shared = shared([PodChange::Listed(vec![pod("a", "app=web")])]);
        for selector in ["", "app in (web,db)", "app=web,!canary", "app=web,tier"] {
            assert!(shared.pods(selector).await.is_none() && shared.watch(selector, &[]).is_none(), "{selector:?}");
        }
    }
}
