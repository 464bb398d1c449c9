//! The nodes and volumes that decide where the replacement of a pod can run.

use kube::Client;
use kube::api::{GetParams, ListParams};
use kube::core::Request;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cluster::json_api::send_json_opt;
use crate::cluster::wire::pods_api::Page;
use crate::core::eviction::places::BoundVolume;

/// One request. In a larger cluster, most pods find a place among these.
const MAX_NODES: u32 = 500;

/// Empty if they cannot be listed.
#[derive(Default)]
pub(crate) struct NodeList {
    pub nodes: Vec<Value>,
    pub is_complete: bool,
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
    pub(crate) async fn read(client: &Client) -> Self {
        let Ok(request) = Request::new("/api/v1/nodes").list(&ListParams::default().limit(MAX_NODES)) else {
            return Self::default();
        };
        let Ok(page) = client.request::<Page<PartialNode>>(request).await else { return Self::default() };
        Self {
            nodes: page.items.iter().flatten().map(PartialNode::to_json).collect(),
            is_complete: page.metadata.next.is_none_or(|token| token.is_empty()),
        }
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
