//! An informer for all nodes and their pods, which saves a fleet from reading each node repeatedly.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Node;
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::runtime::watcher::Config;
use kube::{Api, Client};
use serde_json::json;
use tokio::sync::OnceCell;

use super::lifecycle::Change;
use super::nodes::{empty_room, tenant};
use super::pods_api::PodsApi;
use super::seen_pod::{Names, SeenPod};
use super::watched::Watched;
use super::{PodChange, pod_watch};
use crate::core::room::{Detail, NodeRoom, Tenant};

/// Page size of the node list. A node is about 10 kB, including its image list.
const PAGE: u32 = 100;

pub(super) struct SharedNodes {
    client: Client,
    workloads: usize,
    /// The number of nodes. `None` if the server does not report it.
    count: OnceCell<Option<usize>>,
    nodes: OnceLock<Watched<NodeRoom>>,
    pods: OnceLock<Watched<Placed>>,
}

/// A pod and its node. `None` if it uses no node capacity.
type Placed = Option<Arc<(Arc<str>, Tenant)>>;

impl SharedNodes {
    pub(super) fn new(client: Client, workloads: usize) -> Self {
        Self { client, workloads, count: OnceCell::new(), nodes: OnceLock::new(), pods: OnceLock::new() }
    }

    /// The cached capacity of the named nodes. `None` means that the caller must read them from the server.
    pub(super) async fn rooms(&self, names: &[Arc<str>], detail: Detail) -> Option<BTreeMap<Arc<str>, NodeRoom>> {
        if names.is_empty() || detail == Detail::WhoLeaves {
            return None;
        }
        // A few small workloads do not justify listing a large cluster.
        let count = (*self.count.get_or_init(|| self.count()).await)?;
        if self.workloads * names.len() < count && self.nodes.get().is_none() {
            return None;
        }
        let only = Config::default().page_size(PAGE);
        let nodes = self.nodes.get_or_init(|| Watched::of(self.api(), only, |node| empty_room(&json!(node))));
        let pods = (detail == Detail::Tenants).then(|| self.pods.get_or_init(|| self.watch()));
        let mut rooms = BTreeMap::new();
        for node in nodes.all(|node| names.contains(&node.name)).await? {
            rooms.insert(Arc::clone(&node.name), NodeRoom { sees_all: pods.is_some(), ..node });
        }
        if let Some(pods) = pods {
            let is_here = |pod: &Placed| pod.as_ref().is_some_and(|pod| rooms.contains_key(&pod.0));
            for pod in pods.all(is_here).await?.into_iter().flatten() {
                rooms.get_mut(&pod.0)?.tenants.push(pod.1.clone());
            }
        }
        Some(rooms)
    }

    fn api(&self) -> Api<DynamicObject> {
        Api::all_with(self.client.clone(), &ApiResource::erase::<Node>(&()))
    }

    async fn count(&self) -> Option<usize> {
        let list = self.api().list(&ListParams::default().limit(1)).await.ok()?.metadata;
        let others = if list.continue_.is_none_or(|token| token.is_empty()) { 0 } else { list.remaining_item_count? };
        usize::try_from(1 + others).ok()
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
