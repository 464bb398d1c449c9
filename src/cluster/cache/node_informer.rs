//! An informer for all nodes and their pods, which saves a fleet from reading each node repeatedly.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use k8s_openapi::api::core::v1::Node;
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::runtime::watcher::Config;
use kube::{Api, Client};
use serde_json::json;
use tokio::sync::OnceCell;

use super::pod_watch;
use super::reflector::Reflector;
use crate::cluster::resources::nodes::{node_capacity, node_pod};
use crate::cluster::wire::partial_pod::{PartialPod, StringInterner};
use crate::cluster::wire::pods_api::PodsApi;
use crate::core::preflight::capacity::{NodeCapacity, NodeDetail, NodePod};

/// Page size of the node list. A node is about 10 kB, including its image list.
const PAGE_SIZE: u32 = 100;

pub(crate) struct NodeInformer {
    client: Client,
    workload_count: usize,
    /// The number of nodes. `None` if the server does not report it.
    node_count: OnceCell<Option<usize>>,
    nodes: OnceLock<Reflector<NodeCapacity>>,
    pods: OnceLock<Reflector<CachedPod>>,
}

struct ScheduledPod {
    node: Arc<str>,
    pod: NodePod,
}

/// `None` if the pod uses no node capacity.
type CachedPod = Option<Arc<ScheduledPod>>;

impl NodeInformer {
    pub(crate) fn new(client: Client, workload_count: usize) -> Self {
        Self { client, workload_count, node_count: OnceCell::new(), nodes: OnceLock::new(), pods: OnceLock::new() }
    }

    /// The cached capacity of the named nodes. `None` means that the caller must read them from the server.
    pub(crate) async fn capacities(
        &self,
        names: &[Arc<str>],
        detail: NodeDetail,
    ) -> Option<BTreeMap<Arc<str>, NodeCapacity>> {
        // Preemption needs PDBs and nominated pods, which are not cached.
        if names.is_empty() || detail == NodeDetail::Preemption {
            return None;
        }
        // A few small workloads do not justify listing a large cluster.
        let node_count = (*self.node_count.get_or_init(|| self.count_nodes()).await)?;
        let estimated_node_reads = self.workload_count * names.len();
        let is_watching = self.nodes.get().is_some();
        if estimated_node_reads < node_count && !is_watching {
            return None;
        }
        let config = Config::default().page_size(PAGE_SIZE);
        let nodes = self.nodes.get_or_init(|| Reflector::of(self.api(), config, |node| node_capacity(&json!(node))));
        let pods = (detail == NodeDetail::Pods).then(|| self.pods.get_or_init(|| self.watch_pods()));
        let mut capacities = BTreeMap::new();
        for node in nodes.list(|node| names.contains(&node.name)).await? {
            capacities.insert(Arc::clone(&node.name), NodeCapacity { has_all_pods: pods.is_some(), ..node });
        }
        if let Some(pods) = pods {
            let is_on_named_node = |pod: &CachedPod| pod.as_ref().is_some_and(|pod| capacities.contains_key(&pod.node));
            for scheduled in pods.list(is_on_named_node).await?.into_iter().flatten() {
                capacities.get_mut(&scheduled.node)?.pods.push(scheduled.pod.clone());
            }
        }
        Some(capacities)
    }

    fn api(&self) -> Api<DynamicObject> {
        Api::all_with(self.client.clone(), &ApiResource::erase::<Node>(&()))
    }

    async fn count_nodes(&self) -> Option<usize> {
        let page = self.api().list(&ListParams::default().limit(1)).await.ok()?.metadata;
        let is_last_page = page.continue_.is_none_or(|token| token.is_empty());
        let remaining = if is_last_page { 0 } else { page.remaining_item_count? };
        usize::try_from(1 + remaining).ok()
    }

    fn watch_pods(&self) -> Reflector<CachedPod> {
        let api = PodsApi::all_namespaces(&self.client);
        let (selector, initial_list) = (String::new(), None);
        Reflector::new(pod_watch::watch(api, selector, StringInterner::default(), cached_pod, initial_list))
    }
}

fn cached_pod(pod: &PartialPod, interner: &StringInterner) -> Option<(Arc<str>, CachedPod)> {
    let node = pod.spec.as_ref()?.node_name.as_deref().map(|node| interner.intern(node));
    let uid = pod.metadata.uid.as_deref()?.into();
    Some((uid, node.zip(node_pod(pod)).map(|(node, pod)| Arc::new(ScheduledPod { node, pod }))))
}
