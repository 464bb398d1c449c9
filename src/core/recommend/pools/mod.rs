//! How many nodes of each pool could go with new requests, at most.
//!
//! For CPU, for memory and for the number of pods, kapr adds up what the pool's pods need, and counts the fewest nodes
//! that have that much room. DaemonSets and static pods go with their node, so they only reduce its room. The largest of
//! the three counts is the number of nodes that must stay.
//!
//! No scheduler can use fewer nodes, as long as the pods stay in their pool. It may need more, because a pod cannot be
//! split, and because of affinities, volumes and budgets.

mod groups;
mod load;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;

pub(crate) use self::load::{Dimension, Load};
use super::{Candidate, Capacity, NodeFill, WorkloadRecommendation};
use crate::core::model::pod::{PodUid, PodView};
use crate::core::model::resources::{Amounts, ContainerResources};
use crate::core::preflight::plan::Plan;
use crate::core::rollout::fleet::RequestsDelta;

const NAMED_WORKLOADS: usize = 3;

/// The nodes of a cluster, and the pods that hold room on them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Placements {
    pub nodes: Vec<PoolNode>,
    pub pods: Vec<PlacedPod>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct PoolNode {
    pub name: Arc<str>,
    /// Empty if the node has no label for a pool or an instance type.
    pub pool: String,
    pub allocatable: Load,
    /// Those that keep pods away for good, as `KEY=VALUE`.
    pub taints: BTreeSet<String>,
    pub is_control_plane: bool,
    /// Its provider chooses each node's size for its pods, so the number of nodes says nothing about the bill.
    pub is_sized_on_demand: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct PlacedPod {
    pub uid: PodUid,
    pub node: Arc<str>,
    /// As `NAMESPACE/NAME`.
    pub workload: Arc<str>,
    pub requests: Amounts,
    /// It is a static pod, or belongs to a DaemonSet.
    pub goes_with_node: bool,
}

/// The selected pods, each with the change of its requests.
#[derive(Clone, Debug, Default)]
pub(crate) struct PodChanges(BTreeMap<PodUid, RequestsDelta>);

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Pool {
    pub name: String,
    pub nodes: u64,
    pub allocatable: Load,
    pub before: Load,
    pub after: Load,
    /// `None` if the nodes are sized on demand.
    pub bound: Option<NodeBound>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeBound {
    /// What needs the most nodes with the new requests.
    pub limited_by: Dimension,
    /// The workloads that need the most of it.
    pub largest: Vec<Arc<str>>,
    /// At most this many nodes could go.
    pub could_go: u64,
    /// How many of them could go without the change.
    pub could_go_today: u64,
    /// At least this many more nodes are needed.
    pub lacking: u64,
}

impl PodChanges {
    /// Adds the pods of a candidate, with the values that the output has for it.
    pub(crate) fn add_recommendation(&mut self, candidate: &Candidate, workload: &WorkloadRecommendation) {
        let values = workload.for_file().map_or_default(|file| file.containers().clone());
        for pod in candidate.pods() {
            let delta =
                RequestsDelta::between(requests_with(pod, &ContainerResources::new()), requests_with(pod, &values));
            self.0.insert(pod.uid.clone(), delta);
        }
    }

    pub(crate) fn add_plan(&mut self, plan: &Plan) {
        for pod in &plan.pods {
            let delta = RequestsDelta::between(pod.effective.before.requests, pod.effective.after.requests);
            self.0.insert(pod.uid.clone(), pod.to_resize().map_or_default(|_| delta));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn load_of(&self, pod: &PlacedPod) -> Load {
        Load::of(pod.requests, 1).changed_by(self.0.get(&pod.uid).copied().unwrap_or_default())
    }
}

fn requests_with(pod: &PodView, values: &ContainerResources) -> Amounts {
    let of_containers = pod.effective_container_resources(|name, view| {
        view.desired.overlaid(&values.get(name).copied().unwrap_or_default())
    });
    of_containers.overlaid(&pod.pod_level).requests
}

impl Placements {
    /// The pools that run a selected pod, by name.
    pub(crate) fn pools(&self, changes: &PodChanges) -> Vec<Pool> {
        let selected = self.nodes_of_selected(changes);
        let nodes = self.nodes.iter().filter(|node| !node.is_control_plane || selected.contains(&node.name));
        let mut groups = groups::of(nodes);
        groups.retain(|group| group.iter().any(|node| selected.contains(&node.name)));

        let names = groups::names(&groups);
        let mut members = groups.into_iter().map(|nodes| Members { nodes, pods: Vec::new() }).collect::<Vec<_>>();
        let mut index_of = BTreeMap::new();
        for (index, one) in members.iter().enumerate() {
            index_of.extend(one.nodes.iter().map(|node| (&node.name, index)));
        }
        for pod in &self.pods {
            if let Some(index) = index_of.get(&pod.node) {
                members[*index].pods.push(pod);
            }
        }

        let mut pools =
            members.into_iter().zip(names).map(|(one, name)| one.into_pool(name, changes)).collect::<Vec<_>>();
        pools.sort_by(|one, other| one.name.cmp(&other.name));
        pools
    }

    fn nodes_of_selected(&self, changes: &PodChanges) -> BTreeSet<&Arc<str>> {
        self.pods.iter().filter(|pod| changes.0.contains_key(&pod.uid)).map(|pod| &pod.node).collect()
    }

    /// The sums over the nodes that run a selected pod.
    pub(crate) fn fill(&self, changes: &PodChanges) -> Option<NodeFill> {
        let names = self.nodes_of_selected(changes);
        let nodes = self.nodes.iter().filter(|node| names.contains(&node.name));
        let Load { millicores, bytes, .. } = nodes.clone().map(|node| node.allocatable).sum();
        let pods = self.pods.iter().filter(|pod| names.contains(&pod.node));

        (millicores > 0 && bytes > 0).then(|| NodeFill {
            read: nodes.count(),
            total: names.len(),
            allocatable: Capacity { millicores, bytes },
            requested: pods.map(|pod| Capacity::from(pod.requests)).sum(),
        })
    }
}

/// Those of one pool.
struct Members<'a> {
    nodes: Vec<&'a PoolNode>,
    pods: Vec<&'a PlacedPod>,
}

/// What the pods of a pool need in one dimension.
#[derive(Clone, Copy)]
struct Need {
    dimension: Dimension,
    nodes: u64,
    /// In millionths of the room. It tells which of two equal counts is the tighter one.
    share: u128,
}

impl Members<'_> {
    fn into_pool(self, name: String, changes: &PodChanges) -> Pool {
        let is_counted = !self.nodes.iter().any(|node| node.is_sized_on_demand);
        Pool {
            name,
            nodes: self.nodes.len() as u64,
            allocatable: self.nodes.iter().map(|node| node.allocatable).sum(),
            before: self.pods.iter().map(|pod| Load::of(pod.requests, 1)).sum(),
            after: self.pods.iter().map(|pod| changes.load_of(pod)).sum(),
            bound: is_counted.then(|| self.bound(changes)),
        }
    }

    fn bound(&self, changes: &PodChanges) -> NodeBound {
        let nodes = self.nodes.len() as u64;
        let today = self.largest_need(&PodChanges::default());
        let after = self.largest_need(changes);

        let could_go = nodes.saturating_sub(after.nodes);
        NodeBound {
            limited_by: after.dimension,
            largest: self.largest_workloads(after.dimension, changes),
            could_go,
            could_go_today: nodes.saturating_sub(today.nodes).min(could_go),
            lacking: after.nodes.saturating_sub(nodes),
        }
    }

    fn largest_need(&self, changes: &PodChanges) -> Need {
        let [cpu, memory, pods] = Dimension::ALL.map(|dimension| self.need(dimension, changes));
        std::cmp::max_by_key(pods, std::cmp::max_by_key(memory, cpu, Need::rank), Need::rank)
    }

    fn need(&self, dimension: Dimension, changes: &PodChanges) -> Need {
        let mut rooms =
            self.nodes.iter().map(|node| (&node.name, node.allocatable.get(dimension))).collect::<BTreeMap<_, _>>();
        let mut needed = 0_u64;
        for pod in &self.pods {
            let amount = changes.load_of(pod).get(dimension);
            match rooms.get_mut(&pod.node).filter(|_| pod.goes_with_node) {
                Some(room) => *room = room.saturating_sub(amount),
                None => needed = needed.saturating_add(amount),
            }
        }

        let rooms = rooms.into_values().collect::<Vec<_>>();
        let all_room = rooms.iter().copied().map(u128::from).sum::<u128>();
        Need { dimension, nodes: fewest_nodes(needed, rooms), share: u128::from(needed) * 1_000_000 / all_room.max(1) }
    }

    fn largest_workloads(&self, dimension: Dimension, changes: &PodChanges) -> Vec<Arc<str>> {
        let mut sums = BTreeMap::<&Arc<str>, Load>::new();
        for pod in &self.pods {
            let sum = sums.entry(&pod.workload).or_default();
            *sum = sum.plus(changes.load_of(pod));
        }

        let mut sums = sums.into_iter().filter(|(_, sum)| sum.get(dimension) > 0).collect::<Vec<_>>();
        sums.sort_by_key(|(_, sum)| Reverse(sum.get(dimension)));
        sums.into_iter().take(NAMED_WORKLOADS).map(|(name, _)| name.clone()).collect()
    }
}

impl Need {
    const fn rank(&self) -> impl Ord + use<> {
        (self.nodes, self.share)
    }
}

/// At least one. The roomiest nodes stay, and a new one is taken to be like the roomiest.
fn fewest_nodes(needed: u64, mut rooms: Vec<u64>) -> u64 {
    rooms.sort_unstable_by_key(|room| Reverse(*room));
    let mut left = needed;
    for (count, room) in (1..).zip(&rooms) {
        left = left.saturating_sub(*room);
        if left == 0 {
            return count;
        }
    }

    // More nodes do not help if DaemonSets fill each of them.
    let roomiest = rooms.first().copied().filter(|room| *room > 0);
    (rooms.len() as u64).saturating_add(roomiest.map_or(1, |room| left.div_ceil(room)))
}

#[cfg(test)]
mod tests;
