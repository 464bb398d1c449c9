//! All nodes listed once, and all pods on them watched once, for a fleet that would otherwise ask about each node again and again.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube::api::ListParams;
use kube::core::{Request, Resource as _};
use serde_json::value::RawValue;
use tokio::sync::OnceCell;

use super::lifecycle::Change;
use super::nodes::{empty_room, tenant};
use super::pods_api::{Page, PodsApi};
use super::seen_pod::{Names, SeenPod};
use super::watched::Watched;
use super::{PodChange, pod_watch};
use crate::core::room::{Detail, NodeRoom, Tenant};

/// Nodes in one page: with the names of its images, each has about 10 kB.
const PAGE: u32 = 250;

pub(super) struct SharedNodes {
    client: Client,
    workloads: usize,
    /// `None` in both: nodes cannot be listed.
    count: OnceCell<Option<usize>>,
    nodes: OnceCell<Option<BTreeMap<Arc<str>, NodeRoom>>>,
    pods: OnceLock<Watched<Placed>>,
}

/// A pod with its node; `None`: it takes no room on any.
type Placed = Option<Arc<(Arc<str>, Tenant)>>;

impl SharedNodes {
    pub(super) fn new(client: Client, workloads: usize) -> Self {
        Self { client, workloads, count: OnceCell::new(), nodes: OnceCell::new(), pods: OnceLock::new() }
    }

    /// Those of these nodes that were there at the first question. `None`: each is to be asked for.
    pub(super) async fn rooms(&self, names: &[Arc<str>], detail: Detail) -> Option<BTreeMap<Arc<str>, NodeRoom>> {
        if names.is_empty() || detail == Detail::WhoLeaves {
            return None;
        }
        // A few small workloads are no reason to read a large cluster.
        let count = (*self.count.get_or_init(|| self.count()).await)?;
        if self.workloads * names.len() < count && !self.nodes.initialized() {
            return None;
        }
        let nodes = self.nodes.get_or_init(|| self.list()).await.as_ref()?;
        let mut rooms = BTreeMap::new();
        let sees_all = detail == Detail::Tenants;
        for node in names.iter().filter_map(|name| nodes.get(name)) {
            rooms.insert(Arc::clone(&node.name), NodeRoom { sees_all, ..node.clone() });
        }
        if sees_all {
            let is_here = |pod: &Placed| pod.as_ref().is_some_and(|pod| rooms.contains_key(&pod.0));
            for pod in self.pods.get_or_init(|| self.watch()).all(is_here).await?.into_iter().flatten() {
                rooms.get_mut(&pod.0)?.tenants.push(pod.1.clone());
            }
        }
        Some(rooms)
    }

    async fn count(&self) -> Option<usize> {
        Some(1 + self.page(&ListParams::default().limit(1)).await?.metadata.remaining_item_count.unwrap_or_default())
    }

    async fn list(&self) -> Option<BTreeMap<Arc<str>, NodeRoom>> {
        let (mut all, mut params) = (BTreeMap::new(), ListParams::default().limit(PAGE));
        loop {
            let Page { metadata, items } = self.page(&params).await?;
            let rooms = items.into_iter().flatten().filter_map(|node| empty_room(&node.get().parse().ok()?));
            all.extend(rooms.map(|room| (Arc::clone(&room.name), room)));
            params.continue_token = metadata.next.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                return Some(all);
            }
        }
    }

    async fn page(&self, params: &ListParams) -> Option<Page<Box<RawValue>>> {
        self.client.request(Request::new(Node::url_path(&(), None)).list(params).ok()?).await.ok()
    }

    fn watch(&self) -> Watched<Placed> {
        let pods = pod_watch::watch(PodsApi::everywhere(&self.client), String::new(), Names::default(), placed, None);
        let changes = pods.filter_map(|change| async move {
            Some(match change {
                PodChange::Listed(all) => Change::Listed(all),
                PodChange::Seen(one) => Change::Seen(one),
                PodChange::Deleted(uid) => Change::Deleted((*uid.0).into()),
                PodChange::Blind(reason) => Change::Blind { reason, is_forbidden: false },
                PodChange::Refused(reason) => Change::Blind { reason, is_forbidden: true },
                PodChange::Connected => return None,
            })
        });
        Watched::new(changes.boxed())
    }
}

fn placed(pod: &SeenPod, names: &Names) -> Option<(Box<str>, Placed)> {
    let node = pod.spec.as_ref()?.node_name.as_deref().map(|node| names.shared(node));
    Some((pod.metadata.uid.clone()?, node.zip(tenant(pod, &[])).map(Arc::new)))
}
