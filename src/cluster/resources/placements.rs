//! All nodes with their pools, and the pods on them, from one paged list of each.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube::core::{Request, Resource as _};
use serde::Deserialize;

use super::inventory::paged;
use super::nodes::node_pod;
use crate::cluster::cache::pod_watch::list_pods;
use crate::cluster::wire::partial_pod::{PartialPod, Quantities, StringInterner};
use crate::cluster::wire::pods_api::{Page, PodsApi};
use crate::cluster::{ClusterError, KubeCluster};
use crate::core::model::pod::POD_TEMPLATE_HASH;
use crate::core::model::resources::quantity::Millicores;
use crate::core::recommend::pools::{Load, PlacedPod, Placements, PoolNode};

/// The first of them that a node has names its pool.
const POOL_LABELS: [&str; 9] = [
    "karpenter.sh/nodepool",
    "karpenter.sh/provisioner-name",
    "cloud.google.com/gke-nodepool",
    "eks.amazonaws.com/nodegroup",
    "alpha.eksctl.io/nodegroup-name",
    "kubernetes.azure.com/agentpool",
    "agentpool",
    "node.kubernetes.io/instance-type",
    "beta.kubernetes.io/instance-type",
];

#[derive(Deserialize)]
struct PartialNode {
    metadata: NodeMeta,
    #[serde(default)]
    status: NodeStatus,
}

#[derive(Deserialize)]
struct NodeMeta {
    name: String,
    #[serde(default)]
    labels: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
struct NodeStatus {
    #[serde(default)]
    allocatable: serde_json::Value,
}

impl KubeCluster {
    /// The nodes come first, so that a user who may not list them waits for no list of pods.
    pub(crate) async fn placements(&self) -> Result<Placements, ClusterError> {
        let nodes = list_nodes(&self.read).await.map_err(|error| ClusterError::of("cannot list nodes", &error))?;
        let pods = list_pods(&PodsApi::all_namespaces(&self.read), "", &self.interner, placed_pod).await?.pods;
        Ok(Placements { nodes, pods })
    }
}

async fn list_nodes(client: &Client) -> kube::Result<Vec<PoolNode>> {
    let mut params = paged("");
    let mut nodes = Vec::new();
    loop {
        let request = Request::new(Node::url_path(&(), None)).list(&params).map_err(kube::Error::BuildRequest)?;
        let page = client.request::<Page<PartialNode>>(request).await?;
        nodes.extend(page.items.iter().flatten().filter_map(pool_node));

        params.continue_token = page.metadata.next.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(nodes);
        }
    }
}

/// `None` for a node that has not reported its size yet.
fn pool_node(PartialNode { metadata, status }: &PartialNode) -> Option<PoolNode> {
    let amounts = Quantities::deserialize(&status.allocatable).ok()?.amounts();
    // The API server writes 1000 as `1k`.
    let pods = Millicores::parse(status.allocatable["pods"].as_str()?).ok()?.get() / 1000;
    let pool = POOL_LABELS.iter().find_map(|label| metadata.labels.get(*label)).cloned().unwrap_or_default();
    Some(PoolNode { name: metadata.name.as_str().into(), pool, allocatable: Load::of(amounts, pods) })
}

/// `None` for a pod that has no node, has ended or is terminating.
fn placed_pod(pod: &PartialPod, interner: &StringInterner) -> Option<PlacedPod> {
    let meta = &pod.metadata;
    let node = pod.spec.as_ref()?.node_name.as_deref().filter(|node| !node.is_empty())?;
    let counted = node_pod(pod, &[]).filter(|_| meta.deletion_timestamp.is_none())?;

    let owner = meta.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
    let is_static = meta.annotations.as_ref().is_some_and(|annotations| annotations.is_mirror);
    let name = owner.filter(|_| !is_static).map(|owner| &*owner.name).or(meta.name.as_deref())?;
    let hash = meta.labels.as_ref().and_then(|labels| labels.get(POD_TEMPLATE_HASH));
    let without_hash = hash.and_then(|hash| name.strip_suffix(hash.as_str())?.strip_suffix('-'));

    Some(PlacedPod {
        uid: counted.uid,
        node: interner.intern(node),
        workload: interner.intern(&format!("{}/{}", meta.namespace.as_deref()?, without_hash.unwrap_or(name))),
        requests: counted.requests,
        goes_with_node: is_static || owner.is_some_and(|owner| &*owner.kind == "DaemonSet"),
    })
}
