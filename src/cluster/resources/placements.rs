//! All nodes with their pools, and the pods on them, from one paged list of each.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, Taint};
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

const KARPENTER_LABELS: [&str; 2] = ["karpenter.sh/nodepool", "karpenter.sh/provisioner-name"];

const CONTROL_PLANE_LABELS: [&str; 2] = ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];

/// Taints whose keys start like this tell a node's present state, and not what it is for.
const PASSING_TAINTS: [&str; 4] =
    ["node.kubernetes.io/", "node.cloudprovider.kubernetes.io/", "ToBeDeletedByClusterAutoscaler", "karpenter.sh/"];

#[derive(Deserialize)]
struct PartialNode {
    metadata: NodeMeta,
    #[serde(default)]
    spec: NodeSpec,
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
struct NodeSpec {
    taints: Option<Vec<Taint>>,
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
fn pool_node(PartialNode { metadata, spec, status }: &PartialNode) -> Option<PoolNode> {
    let amounts = Quantities::deserialize(&status.allocatable).ok()?.amounts();
    // The API server writes 1000 as `1k`.
    let pods = Millicores::parse(status.allocatable["pods"].as_str()?).ok()?.get() / 1000;
    let labels = &metadata.labels;
    let label = POOL_LABELS.iter().find_map(|label| labels.get(*label)).map(String::as_str);
    let serverless = serverless_product(&metadata.name, labels);
    let taints = spec.taints.iter().flatten().filter(|taint| is_lasting(taint));

    Some(PoolNode {
        name: metadata.name.as_str().into(),
        pool: serverless.or(label).unwrap_or_default().to_owned(),
        allocatable: Load::of(amounts, pods),
        taints: taints.map(taint_text).collect(),
        is_control_plane: CONTROL_PLANE_LABELS.iter().any(|label| labels.contains_key(*label)),
        is_sized_on_demand: is_sized_on_demand(&metadata.name, labels),
    })
}

pub(crate) fn is_sized_on_demand(name: &str, labels: &BTreeMap<String, String>) -> bool {
    serverless_product(name, labels).is_some() || KARPENTER_LABELS.iter().any(|label| labels.contains_key(*label))
}

/// Set for a node whose pods are billed by their requests.
fn serverless_product(name: &str, labels: &BTreeMap<String, String>) -> Option<&'static str> {
    if labels.get("eks.amazonaws.com/compute-type").is_some_and(|kind| kind == "fargate") {
        return Some("Fargate");
    }
    // The names of other GKE nodes start with `gke-`.
    name.starts_with("gk3-").then_some("Autopilot")
}

fn is_lasting(taint: &Taint) -> bool {
    taint.effect != "PreferNoSchedule" && !PASSING_TAINTS.iter().any(|start| taint.key.starts_with(start))
}

fn taint_text(Taint { key, value, .. }: &Taint) -> String {
    value.as_ref().filter(|value| !value.is_empty()).map_or_else(|| key.clone(), |value| format!("{key}={value}"))
}

/// `None` for a pod that has no node, has ended or is terminating.
fn placed_pod(pod: &PartialPod, interner: &StringInterner) -> Option<PlacedPod> {
    let meta = &pod.metadata;
    let node = pod.spec.as_ref()?.node_name.as_deref().filter(|node| !node.is_empty())?;
    let counted = node_pod(pod).filter(|_| meta.deletion_timestamp.is_none())?;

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

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, json};

    use super::*;

    fn node(name: &str, labels: &Value, taints: &Value) -> PoolNode {
        let status = json!({"allocatable": {"cpu": "4", "memory": "16Gi", "pods": "110"}});
        let node = json!({"metadata": {"name": name, "labels": labels}, "spec": {"taints": taints}, "status": status});
        pool_node(&serde_json::from_value(node).unwrap()).unwrap()
    }

    #[rstest]
    #[case("ip-1", json!({"eks.amazonaws.com/nodegroup": "general"}), "general", false)]
    #[case("ip-1", json!({"karpenter.sh/nodepool": "spot"}), "spot", true)]
    #[case("fargate-ip-1", json!({"eks.amazonaws.com/compute-type": "fargate"}), "Fargate", true)]
    #[case("gk3-shop-pool-1", json!({"cloud.google.com/gke-nodepool": "pool-1"}), "Autopilot", true)]
    #[case("gke-shop-pool-1", json!({"cloud.google.com/gke-nodepool": "pool-1"}), "pool-1", false)]
    fn a_provider_is_recognized(
        #[case] name: &str,
        #[case] labels: Value,
        #[case] pool: &str,
        #[case] on_demand: bool,
    ) {
        let node = node(name, &labels, &Value::Null);
        assert_eq!((node.pool.as_str(), node.is_sized_on_demand), (pool, on_demand));
    }

    #[test]
    fn a_cordon_does_not_take_a_node_out_of_its_pool() {
        let taints = json!([
            {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"},
            {"key": "DeletionCandidateOfClusterAutoscaler", "effect": "PreferNoSchedule"},
            {"key": "gpu", "value": "true", "effect": "NoSchedule"},
        ]);
        assert_eq!(node("a", &json!({}), &taints).taints, ["gpu=true".to_owned()].into());
    }
}
