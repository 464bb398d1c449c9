//! Which resource fills the nodes first, for the field `nodes` in JSON. `pools/` has what people read.
//!
//! - Each share is the requests of all namespaces, divided by what is allocatable.
//! - The sums cover the nodes that run the selected workloads, or a sample of at most 32 of them.
//! - Node pools, pod counts and other resources are not considered.
//! - Without permission to get nodes and to list the pods of all namespaces, the field is null.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::Capacity;
use crate::core::model::resources::ResourceKey;
use crate::core::preflight::capacity::NodeCapacity;

/// Each node costs two requests.
const MAX_NODES: usize = 32;

/// The sums over some nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct NodeFill {
    /// How many nodes the sums cover.
    pub read: usize,
    /// How many nodes run the workloads' pods.
    pub total: usize,
    pub allocatable: Capacity,
    /// By the pods of all namespaces.
    pub requested: Capacity,
}

impl NodeFill {
    /// The nodes to read. They are spread over the names, because those of a pool sort together.
    pub(crate) fn sample(names: &BTreeSet<Arc<str>>) -> Vec<Arc<str>> {
        let step = names.len().div_ceil(MAX_NODES).max(1);
        names.iter().step_by(step).cloned().collect()
    }

    /// `None` unless a node is known with all its pods.
    pub(crate) fn of(nodes: &[NodeCapacity], total: usize) -> Option<Self> {
        let known = nodes.iter().filter(|node| node.has_all_pods).collect::<Vec<_>>();
        let allocatable = known.iter().map(|node| Capacity::from(node.allocatable)).sum::<Capacity>();
        if allocatable.millicores == 0 || allocatable.bytes == 0 {
            return None;
        }

        let requested = known.iter().flat_map(|node| &node.pods).map(|pod| Capacity::from(pod.requests)).sum();
        Some(Self { read: known.len(), total, allocatable, requested })
    }

    /// The request that takes the larger share of the nodes. `None` if the shares are equal.
    pub(crate) fn fills_first(&self) -> Option<ResourceKey> {
        // Both shares on a common denominator.
        let cpu = u128::from(self.requested.millicores) * u128::from(self.allocatable.bytes);
        let memory = u128::from(self.requested.bytes) * u128::from(self.allocatable.millicores);

        match cpu.cmp(&memory) {
            Ordering::Greater => Some(ResourceKey::RequestsCpu),
            Ordering::Less => Some(ResourceKey::RequestsMemory),
            Ordering::Equal => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::model::pod::PodUid;
    use crate::core::preflight::capacity::NodePod;
    use crate::core::testing::parse_resources;

    fn node(requests: &str) -> NodeCapacity {
        let pod = NodePod {
            uid: PodUid::new("a"),
            name: "shop/a".into(),
            priority: 0,
            requests: parse_resources(requests).requests,
            started_at: None,
            pdb_indexes: Vec::new(),
            is_nominated: false,
        };
        let allocatable = parse_resources("requests.cpu=4,requests.memory=16Gi").requests;
        NodeCapacity { allocatable, pods: vec![pod], has_all_pods: true, ..NodeCapacity::default() }
    }

    #[rstest::rstest]
    #[case("requests.cpu=3,requests.memory=8Gi", Some(ResourceKey::RequestsCpu))]
    #[case("requests.cpu=1,requests.memory=8Gi", Some(ResourceKey::RequestsMemory))]
    #[case("requests.cpu=2,requests.memory=8Gi", None)]
    fn the_larger_share_fills_the_nodes(#[case] requests: &str, #[case] want: Option<ResourceKey>) {
        assert_eq!(NodeFill::of(&[node(requests)], 1).unwrap().fills_first(), want);
    }

    #[test]
    fn the_pods_of_one_namespace_say_nothing() {
        assert_eq!(NodeFill::of(&[NodeCapacity { has_all_pods: false, ..node("requests.cpu=3") }], 1), None);
    }

    #[test]
    fn many_nodes_are_sampled() {
        let names = |count: usize| (0..count).map(|index| Arc::from(index.to_string())).collect();
        assert_eq!([0, 32, 1000].map(|count| NodeFill::sample(&names(count)).len()), [0, 32, 32]);
    }
}
