//! The nodes and volumes that decide where the replacement of a pod can run.

use std::collections::BTreeMap;

use jiff::Timestamp;
use kube::Client;
use kube::api::{GetParams, ListParams};
use kube::core::Request;
use serde::Deserialize;
use serde_json::{Value, json};

use super::partial_pod;
use crate::cluster::json_api::send_json_opt;
use crate::cluster::resources::node_autoscalers;
use crate::cluster::resources::placements::is_sized_on_demand;
use crate::cluster::resources::workloads;
use crate::cluster::wire::pods_api::Page;
use crate::core::base::json::text;
use crate::core::eviction::places::{BoundVolume, Constraints, find_node};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::capacity::node_autoscaler::NodeAutoscaler;

/// One request. In a larger cluster, most pods find a place among these.
const MAX_NODES: u32 = 500;

/// Empty if they cannot be listed.
#[derive(Default)]
pub(crate) struct NodeList {
    pub nodes: Vec<Value>,
    pub is_complete: bool,
    has_cluster_autoscaler: bool,
}

#[derive(Deserialize)]
struct PartialNode {
    metadata: NodeMeta,
    #[serde(default)]
    spec: Value,
}

#[derive(Deserialize)]
struct NodeMeta {
    name: String,
    #[serde(default)]
    labels: Value,
}

impl PartialNode {
    fn to_json(&self) -> Value {
        json!({"metadata": {"name": self.metadata.name, "labels": self.metadata.labels}, "spec": self.spec})
    }
}

impl NodeList {
    pub(crate) async fn read(client: &Client, now: Timestamp) -> Self {
        let Ok(request) = Request::new("/api/v1/nodes").list(&ListParams::default().limit(MAX_NODES)) else {
            return Self::default();
        };
        let (page, by_status) =
            tokio::join!(client.request::<Page<PartialNode>>(request), node_autoscalers::of_cluster(client, now));
        let Ok(page) = page else { return Self { has_cluster_autoscaler: by_status.is_some(), ..Self::default() } };

        let mut items = page.items.unwrap_or_default();
        items.sort_by(|one, other| one.metadata.name.cmp(&other.metadata.name));
        let nodes = items.iter().map(PartialNode::to_json).collect::<Vec<_>>();
        let mut detected = by_status.into_iter().chain(nodes.iter().filter_map(node_autoscalers::of_node));
        Self {
            has_cluster_autoscaler: detected.any(|autoscaler| autoscaler == NodeAutoscaler::ClusterAutoscaler),
            is_complete: page.metadata.next.is_none_or(|token| token.is_empty()),
            nodes,
        }
    }

    /// Karpenter and a serverless provider replace only their own nodes.
    pub(crate) fn is_autoscaled(&self, node: Option<&str>) -> bool {
        let node = node.and_then(|name| find_node(&self.nodes, name));
        let is_managed = |node: &Value| {
            let labels = BTreeMap::deserialize(&node["metadata"]["labels"]).unwrap_or_default();
            is_sized_on_demand(text(&node["metadata"]["name"]), &labels)
        };
        self.has_cluster_autoscaler || node.is_some_and(is_managed)
    }
}

/// `None` if the claim or its volume cannot be read.
pub(crate) async fn bound_volume(client: &Client, namespace: &str, claim: &str) -> Option<BoundVolume> {
    let claims = Request::new(format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims"));
    let found = send_json_opt(client, claims.get(claim, &GetParams::default())).await.ok()?.unwrap_or_default();

    let volume = match found["spec"]["volumeName"].as_str().filter(|name| !name.is_empty()) {
        Some(name) => {
            let request = Request::new("/api/v1/persistentvolumes").get(name, &GetParams::default());
            send_json_opt(client, request).await.ok()?.unwrap_or_default()
        }
        None => Value::Null,
    };
    Some(BoundVolume { claim: claim.to_owned(), nodes: volume["spec"]["nodeAffinity"]["required"].clone() })
}

/// What the new pods of a StatefulSet are like.
pub(crate) struct CurrentTemplate {
    pub revision: String,
    pub constraints: Constraints,
}

/// `None` if it cannot be read, or if a partition gives some new pods an older one.
pub(crate) async fn current_template(client: &Client, set: &WorkloadRef) -> Option<CurrentTemplate> {
    let set = workloads::manifest(client, set).await.ok()??;
    if set["spec"]["updateStrategy"]["rollingUpdate"]["partition"].as_u64() > Some(0) {
        return None;
    }

    let spec = partial_pod::Spec::deserialize(&set["spec"]["template"]["spec"]).ok()?;
    Some(CurrentTemplate {
        revision: set["status"]["updateRevision"].as_str()?.to_owned(),
        constraints: spec.constraints(),
    })
}
