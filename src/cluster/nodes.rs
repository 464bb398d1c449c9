//! Node capacity and the pods that use it. Anything the user cannot read is omitted.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::api::{GetParams, ListParams};
use kube::core::{Request, Resource as _};
use kube::{Api, Client};
use serde::Deserialize as _;
use serde_json::Value;

use super::pods_api::PodsApi;
use super::recent::{A_MOMENT, Recent};
use super::seen_pod::{Block, Container, ContainerStatus, Meta, Quantities, SeenPod};
use super::shared_nodes::SharedNodes;
use super::{node_scalers, workloads};
use crate::core::footprint::footprint;
use crate::core::pod::{ContainerRole, PodUid};
use crate::core::resources::{Amounts, Resources};
use crate::core::room::{Detail, NodeRoom, Tenant};

/// Maximum number of nodes read concurrently.
const AT_ONCE: usize = 10;

/// A short-lived cache of node capacity. A fleet's workloads share nodes, and listing each node's pods is slow.
#[derive(Clone, Default)]
pub struct Rooms {
    recent: Arc<Recent<Question, NodeRoom>>,
    listed: Arc<Recent<(), Option<Arc<[Value]>>>>,
    /// Enabled only for fleets.
    pub(super) shared: Arc<OnceLock<SharedNodes>>,
}

/// The cache key. Preemption reads include the namespace, because only its PDBs may be readable.
type Question = (Arc<str>, Detail, Option<String>);

impl Rooms {
    /// All nodes; `None` if there are more than `limit` or they cannot be listed.
    pub async fn list(&self, client: &Client, limit: u32) -> Option<Arc<[Value]>> {
        let list = async {
            let request = Request::new(Node::url_path(&(), None)).list(&ListParams::default().limit(limit)).ok()?;
            let page = client.request::<Value>(request).await.ok()?;
            let is_complete = page["metadata"]["continue"].as_str().is_none_or(str::is_empty);
            page["items"].as_array().filter(|_| is_complete).map(|nodes| nodes.as_slice().into())
        };
        self.listed.ask((), A_MOMENT, |nodes| Some(nodes.clone()), async { Ok::<_, ()>(list.await) }).await.ok()?
    }

    /// Reads the named nodes, skipping unreadable ones.
    pub async fn read(&self, client: &Client, namespace: &str, names: Vec<Arc<str>>, detail: Detail) -> Vec<NodeRoom> {
        let mut known = match self.shared.get() {
            Some(shared) => shared.rooms(&names, detail).await.unwrap_or_default(),
            None => BTreeMap::new(),
        };
        let is_preemption = detail == Detail::WhoLeaves;
        let budgets = if is_preemption { budgets(client, namespace).await } else { Vec::new() };
        let requested = futures::stream::iter(names).map(|name| {
            let known = known.remove(&name);
            let cache_key = (Arc::clone(&name), detail, is_preemption.then(|| namespace.to_owned()));
            let room = room(client, namespace, name, &budgets, detail);
            // A pod list limited to one namespace is not valid for other namespaces, so it is not cached.
            let copy = move |room: &NodeRoom| (room.sees_all || detail == Detail::Size).then(|| room.clone());
            async move {
                if known.is_some() {
                    return known;
                }
                self.recent.ask(cache_key, A_MOMENT, copy, async { room.await.ok_or(()) }).await.ok()
            }
        });
        requested.buffered(AT_ONCE).filter_map(std::future::ready).collect().await
    }
}

/// Lists PDBs in all namespaces, falling back to `namespace`.
async fn budgets(client: &Client, namespace: &str) -> Vec<PodDisruptionBudget> {
    let all = ListParams::default();
    let found = match Api::<PodDisruptionBudget>::all(client.clone()).list(&all).await {
        Ok(found) => Ok(found),
        Err(_) => Api::<PodDisruptionBudget>::namespaced(client.clone(), namespace).list(&all).await,
    };
    found.map(|found| found.items).unwrap_or_default()
}

async fn room(
    client: &Client,
    namespace: &str,
    name: Arc<str>,
    budgets: &[PodDisruptionBudget],
    detail: Detail,
) -> Option<NodeRoom> {
    // Untyped, because `podPreemptionPolicy` is newer than the k8s-openapi types.
    let request = Request::new(Node::url_path(&(), None)).get(&name, &GetParams::default()).ok()?;
    let node = async { empty_room(&client.request(request).await.ok()?) };
    if detail == Detail::Size {
        return node.await;
    }
    let here = ListParams::default().fields(&format!("spec.nodeName={name}"));
    let all = PodsApi::everywhere(client);
    let (node, everywhere) = tokio::join!(node, all.list(&here));
    let node = node?;
    let sees_all = everywhere.is_ok();
    let pods = match everywhere {
        Ok(pods) => pods,
        // Fall back to the namespace if the user cannot list pods cluster-wide.
        Err(_) => PodsApi::new(client, namespace).list(&here).await.ok()?,
    };
    let mut tenants = pods.items.iter().flatten().filter_map(|pod| tenant(pod, budgets)).collect::<Vec<_>>();
    if detail == Detail::WhoLeaves {
        let coming = ListParams::default().fields(&format!("status.nominatedNodeName={name},spec.nodeName="));
        let coming = all.list(&coming).await.ok().and_then(|found| found.items).unwrap_or_default();
        let coming = coming.iter().filter_map(|pod| tenant(pod, &[]));
        tenants.extend(coming.map(|tenant| Tenant { is_coming: true, ..tenant }));
    }
    let allowed = |budget: &PodDisruptionBudget| budget.status.as_ref().and_then(|status| status.disruptions_allowed);
    let budgets = budgets.iter().map(|budget| allowed(budget).unwrap_or_default().into()).collect();
    Some(NodeRoom { tenants, sees_all, budgets, ..node })
}

/// Converts a node, without its pods.
pub(super) fn empty_room(node: &Value) -> Option<NodeRoom> {
    Some(NodeRoom {
        name: node["metadata"]["name"].as_str()?.into(),
        allocatable: Quantities::deserialize(&node["status"]["allocatable"]).ok()?.amounts(),
        spares: is_set(&node["spec"]["podPreemptionPolicy"]["disableResizePreemption"]),
        scaler: node_scalers::of_node(node),
        ..NodeRoom::default()
    })
}

/// Matches a PDB as the scheduler does: an empty selector matches no pod.
fn covers(budget: &PodDisruptionBudget, pod: &Meta) -> bool {
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    let selector = selector.filter(|selector| **selector != LabelSelector::default());
    let labels = pod.labels.as_ref().filter(|labels| !labels.is_empty());
    budget.metadata.namespace.as_deref() == pod.namespace.as_deref()
        && selector.zip(labels).is_some_and(|(selector, labels)| workloads::selects(selector, labels))
}

fn is_set(value: &Value) -> bool {
    !matches!(value, Value::Null | Value::Bool(false)) && value.as_array().is_none_or(|list| !list.is_empty())
}

/// Converts a pod, with its requests as the scheduler counts them. `None` if it has terminated.
pub(super) fn tenant(pod: &SeenPod, budgets: &[PodDisruptionBudget]) -> Option<Tenant> {
    let (spec, status) = (pod.spec.as_ref()?, pod.status.as_ref());
    if matches!(status.and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed")) {
        return None;
    }
    let conditions = status.and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let is_deferred =
        conditions.iter().any(|c| &*c.kind == "PodResizePending" && c.reason.as_deref() == Some("Deferred"));
    let requests = |block: &Option<Block>| block.as_ref().map(|block| block.resources().requests).unwrap_or_default();
    let block = |container: &Container, all: Option<&Vec<ContainerStatus>>| {
        let status = all.into_iter().flatten().find(|status| status.name == container.name);
        let requested = requests(&container.resources);
        let granted = status.and_then(|status| status.allocated_resources.as_ref()).map(Quantities::amounts);
        let has = status.map(|status| requests(&status.resources));
        let given = granted.unwrap_or_default().with(has.unwrap_or_default(), u64::max);
        let requests = if is_deferred && !given.is_empty() { given } else { requested.with(given, u64::max) };
        Resources { requests, limits: Amounts::default() }
    };
    let (statuses, init) = status
        .map_or((None, None), |status| (status.container_statuses.as_ref(), status.init_container_statuses.as_ref()));
    let before = spec.init_containers.iter().flatten().map(|container| {
        (if container.is_sidecar() { ContainerRole::Sidecar } else { ContainerRole::Init }, block(container, init))
    });
    let main = spec.containers.iter().flatten().map(|container| (ContainerRole::Regular, block(container, statuses)));
    let together = footprint(before.chain(main)).requests;
    let own = requests(&spec.resources);
    let requested = Amounts { cpu: own.cpu.or(together.cpu), memory: own.memory.or(together.memory) };
    let overhead = spec.overhead.as_ref().map(Quantities::amounts).unwrap_or_default();
    let meta = &pod.metadata;
    Some(Tenant {
        uid: PodUid::new(meta.uid.as_deref()?),
        name: format!("{}/{}", meta.namespace.as_deref()?, meta.name.as_deref()?).into(),
        priority: spec.priority.unwrap_or(0),
        asks: requested.with(overhead, u64::saturating_add),
        since: status.and_then(|status| status.start_time),
        budgets: (0..budgets.len()).filter(|at| covers(&budgets[*at], meta)).collect(),
        is_coming: false,
    })
}
