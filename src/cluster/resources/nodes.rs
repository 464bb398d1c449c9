//! Node capacity and the pods that use it. Anything the user cannot read is omitted.

use std::collections::{BTreeMap, BTreeSet};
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

use super::{node_autoscalers, workloads};
use crate::cluster::cache::node_informer::NodeInformer;
use crate::cluster::cache::ttl_cache::{DEFAULT_TTL, TtlCache};
use crate::cluster::client::snapshot::LIFETIME as SNAPSHOT_LIFETIME;
use crate::cluster::wire::partial_pod::{Container, ContainerStatus, Meta, PartialPod, PartialResources, Quantities};
use crate::cluster::wire::pods_api::PodsApi;
use crate::core::model::pod::effective_resources::effective_resources;
use crate::core::model::pod::{ContainerRole, PodUid};
use crate::core::model::resources::{Amounts, Resources};
use crate::core::preflight::capacity::{NodeCapacity, NodeDetail, NodePod};

/// Maximum number of nodes read concurrently.
const MAX_CONCURRENT_READS: usize = 10;

/// A short-lived cache of node capacity. A fleet's workloads share nodes, and listing each node's pods is slow.
#[derive(Clone, Default)]
pub struct NodeCapacityCache {
    capacities: Arc<TtlCache<CacheKey, NodeCapacity>>,
    node_list: Arc<TtlCache<(), Option<Arc<[Value]>>>>,
    /// Only for a snapshot, which lists the pods of each node once.
    pod_lists: Option<Arc<TtlCache<PodListKey, PodList>>>,
    /// Enabled only for fleets.
    pub(crate) informer: Arc<OnceLock<NodeInformer>>,
}

/// The node name, the level of detail and, for [`NodeDetail::Preemption`], the namespace. That level includes PDBs,
/// which differ by namespace if the user cannot list them cluster-wide.
type CacheKey = (Arc<str>, NodeDetail, Option<String>);

/// `None` if the list has failed.
type PodList = Option<Arc<[ListedPod]>>;

/// What is kept of a pod on a node. A [`PartialPod`] takes many times the memory.
struct ListedPod {
    pod: NodePod,
    identity: Arc<BudgetIdentity>,
}

/// What decides whether a PDB covers a pod. The pods of one workload mostly share it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct BudgetIdentity {
    namespace: Option<Box<str>>,
    labels: BTreeMap<String, String>,
}

impl ListedPod {
    fn all(pods: Vec<PartialPod>) -> Arc<[Self]> {
        let mut identities = BTreeSet::<Arc<BudgetIdentity>>::new();
        let mut listed = Vec::new();
        for partial in pods {
            let Some(pod) = node_pod(&partial) else { continue };
            let Meta { namespace, labels, .. } = partial.metadata;
            let own = BudgetIdentity { namespace, labels: labels.unwrap_or_default() };
            let identity = identities.get(&own).cloned().unwrap_or_else(|| Arc::new(own));
            identities.insert(identity.clone());
            listed.push(Self { pod, identity });
        }
        listed.into()
    }

    fn under(&self, pdbs: &[PodDisruptionBudget]) -> NodePod {
        let pdb_indexes = (0..pdbs.len()).filter(|index| covers(&pdbs[*index], &self.identity)).collect();
        NodePod { pdb_indexes, ..self.pod.clone() }
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct PodListKey {
    node: Arc<str>,
    /// `None` for all namespaces.
    namespace: Option<String>,
}

impl NodeCapacityCache {
    pub(crate) fn new(is_snapshot: bool) -> Self {
        Self { pod_lists: is_snapshot.then(Arc::default), ..Self::default() }
    }

    /// All nodes; `None` if there are more than `limit` or they cannot be listed.
    pub async fn list(&self, client: &Client, limit: u32) -> Option<Arc<[Value]>> {
        let list = async {
            let request = Request::new(Node::url_path(&(), None)).list(&ListParams::default().limit(limit)).ok()?;
            let page = client.request::<Value>(request).await.ok()?;
            let is_complete = page["metadata"]["continue"].as_str().is_none_or(str::is_empty);
            page["items"].as_array().filter(|_| is_complete).map(|nodes| nodes.as_slice().into())
        };
        let load = async { Ok::<_, ()>(list.await) };
        self.node_list.get_or_load((), DEFAULT_TTL, |nodes| Some(nodes.clone()), load).await.ok()?
    }

    /// Reads the named nodes, skipping unreadable ones.
    pub async fn read(
        &self,
        client: &Client,
        namespace: &str,
        names: Vec<Arc<str>>,
        detail: NodeDetail,
    ) -> Vec<NodeCapacity> {
        let mut informer_capacities = match self.informer.get() {
            Some(informer) => informer.capacities(&names, detail).await.unwrap_or_default(),
            None => BTreeMap::new(),
        };
        let is_preemption = detail == NodeDetail::Preemption;
        let pdbs = if is_preemption { list_pdbs(client, namespace).await } else { Vec::new() };
        let reads = futures::stream::iter(names).map(|name| {
            let from_informer = informer_capacities.remove(&name);
            let cache_key = (Arc::clone(&name), detail, is_preemption.then(|| namespace.to_owned()));
            let from_api = Box::pin(self.read_node(client, namespace, name, &pdbs, detail));
            // A pod list limited to one namespace is not valid for other namespaces, so it is not cached.
            let clone_if_cacheable = move |capacity: &NodeCapacity| {
                (capacity.has_all_pods || detail == NodeDetail::Allocatable).then(|| capacity.clone())
            };
            async move {
                if from_informer.is_some() {
                    return from_informer;
                }
                self.capacities
                    .get_or_load(cache_key, DEFAULT_TTL, clone_if_cacheable, async { from_api.await.ok_or(()) })
                    .await
                    .ok()
            }
        });
        reads.buffered(MAX_CONCURRENT_READS).filter_map(std::future::ready).collect().await
    }

    async fn read_node(
        &self,
        client: &Client,
        namespace: &str,
        name: Arc<str>,
        pdbs: &[PodDisruptionBudget],
        detail: NodeDetail,
    ) -> Option<NodeCapacity> {
        // Untyped, because `podPreemptionPolicy` is newer than the k8s-openapi types.
        let request = Request::new(Node::url_path(&(), None)).get(&name, &GetParams::default()).ok()?;
        let node = async { node_capacity(&client.request(request).await.ok()?) };
        if detail == NodeDetail::Allocatable {
            return node.await;
        }
        let (node, cluster_wide) = tokio::join!(node, self.pods_on(client, &name, None));
        let node = node?;
        let has_all_pods = cluster_wide.is_some();
        let pods = match cluster_wide {
            Some(pods) => pods,
            // Fall back to the namespace if the user cannot list pods cluster-wide.
            None => self.pods_on(client, &name, Some(namespace)).await?,
        };
        let mut node_pods = pods.iter().map(|pod| pod.under(pdbs)).collect::<Vec<_>>();
        if detail == NodeDetail::Preemption {
            // An empty `spec.nodeName` selects the pods that are not bound yet.
            let params = ListParams::default().fields(&format!("status.nominatedNodeName={name},spec.nodeName="));
            let nominated = PodsApi::all_namespaces(client)
                .list(&params)
                .await
                .ok()
                .and_then(|page| page.items)
                .unwrap_or_default();
            let nominated = nominated.iter().filter_map(node_pod);
            node_pods.extend(nominated.map(|pod| NodePod { is_nominated: true, ..pod }));
        }
        let allowed = |pdb: &PodDisruptionBudget| pdb.status.as_ref().and_then(|status| status.disruptions_allowed);
        let disruptions_allowed = pdbs.iter().map(|pdb| allowed(pdb).unwrap_or_default().into()).collect();
        Some(NodeCapacity { pods: node_pods, has_all_pods, disruptions_allowed, ..node })
    }

    async fn pods_on(&self, client: &Client, node: &Arc<str>, namespace: Option<&str>) -> PodList {
        let api =
            namespace.map_or_else(|| PodsApi::all_namespaces(client), |namespace| PodsApi::new(client, namespace));
        let on_node = ListParams::default().fields(&format!("spec.nodeName={node}"));
        let list = async { Some(ListedPod::all(api.list(&on_node).await.ok()?.items.unwrap_or_default())) };
        let Some(lists) = &self.pod_lists else { return list.await };

        let key = PodListKey { node: Arc::clone(node), namespace: namespace.map(str::to_owned) };
        lists.get_unless_loading(key, SNAPSHOT_LIFETIME, list).await?
    }
}

/// Lists PDBs in all namespaces, falling back to `namespace`.
async fn list_pdbs(client: &Client, namespace: &str) -> Vec<PodDisruptionBudget> {
    let params = ListParams::default();
    let list = match Api::<PodDisruptionBudget>::all(client.clone()).list(&params).await {
        Ok(list) => Ok(list),
        Err(_) => Api::<PodDisruptionBudget>::namespaced(client.clone(), namespace).list(&params).await,
    };
    list.map_or_default(|list| list.items)
}

/// Converts a node, without its pods.
pub(crate) fn node_capacity(node: &Value) -> Option<NodeCapacity> {
    Some(NodeCapacity {
        name: node["metadata"]["name"].as_str()?.into(),
        allocatable: Quantities::deserialize(&node["status"]["allocatable"]).ok()?.amounts(),
        disables_preemption: is_set(&node["spec"]["podPreemptionPolicy"]["disableResizePreemption"]),
        autoscaler: node_autoscalers::of_node(node),
        ..NodeCapacity::default()
    })
}

/// Whether a PDB covers a pod. As in the scheduler, an empty selector or a pod without labels never matches.
fn covers(pdb: &PodDisruptionBudget, pod: &BudgetIdentity) -> bool {
    let selector = pdb.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    let selector = selector.filter(|selector| **selector != LabelSelector::default());
    let labels = Some(&pod.labels).filter(|labels| !labels.is_empty());
    pdb.metadata.namespace.as_deref() == pod.namespace.as_deref()
        && selector.zip(labels).is_some_and(|(selector, labels)| workloads::selects(selector, labels))
}

/// Whether a field has a value other than null, false or an empty list.
fn is_set(value: &Value) -> bool {
    !matches!(value, Value::Null | Value::Bool(false)) && value.as_array().is_none_or(|list| !list.is_empty())
}

/// Converts a pod, with its requests as the scheduler counts them, and without its PDBs. `None` if it has terminated.
pub(crate) fn node_pod(pod: &PartialPod) -> Option<NodePod> {
    let (spec, status) = (pod.spec.as_ref()?, pod.status.as_ref());
    if matches!(status.and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed")) {
        return None;
    }
    let conditions = status.and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    // While a resize is Deferred or Infeasible, the requests in the spec are not allocated and do not count.
    let is_resize_pending = conditions.iter().any(|condition| &*condition.kind == "PodResizePending");
    let requests =
        |partial: &Option<PartialResources>| partial.as_ref().map_or_default(|partial| partial.resources().requests);
    let container_resources = |container: &Container, statuses: Option<&Vec<ContainerStatus>>| {
        let status = statuses.into_iter().flatten().find(|status| status.name == container.name);
        let desired = requests(&container.resources);
        let allocated = status.and_then(|status| status.allocated_resources.as_ref()).map(Quantities::amounts);
        let actual = status.map(|status| requests(&status.resources));
        let reserved = allocated.unwrap_or_default().combine(actual.unwrap_or_default(), u64::max);
        let counted =
            if is_resize_pending && !reserved.is_empty() { reserved } else { desired.combine(reserved, u64::max) };
        Resources { requests: counted, limits: Amounts::default() }
    };
    let (statuses, init_statuses) = status
        .map_or((None, None), |status| (status.container_statuses.as_ref(), status.init_container_statuses.as_ref()));
    let init = spec.init_containers.iter().flatten();
    let init = init.map(|container| (container.init_role(), container_resources(container, init_statuses)));
    let regular = spec.containers.iter().flatten();
    let regular = regular.map(|container| (ContainerRole::Regular, container_resources(container, statuses)));
    let container_total = effective_resources(init.chain(regular)).requests;
    let pod_level = requests(&spec.resources);
    let pod_requests =
        Amounts { cpu: pod_level.cpu.or(container_total.cpu), memory: pod_level.memory.or(container_total.memory) };
    let overhead = spec.overhead.as_ref().map_or_default(Quantities::amounts);
    let meta = &pod.metadata;
    Some(NodePod {
        uid: PodUid::new(meta.uid.as_deref()?),
        name: format!("{}/{}", meta.namespace.as_deref()?, meta.name.as_deref()?).into(),
        priority: spec.priority.unwrap_or(0),
        requests: pod_requests.combine(overhead, u64::saturating_add),
        started_at: status.and_then(|status| status.start_time),
        pdb_indexes: Vec::new(),
        is_nominated: false,
    })
}
