//! Which nodes count as one pool. Labels do not decide that, because the pods move freely between the node groups of
//! several zones.

use std::collections::{BTreeMap, BTreeSet};

use super::{Dimension, PoolNode};
use crate::core::base::name_list::name_list;
use crate::core::model::resources::ResourceKey;

/// The allocatable memory of equal machines differs a little.
const SIZE_TOLERANCE_PERCENT: u64 = 2;

const MAX_LABELS: usize = 3;

/// Nodes of one size with the same taints are a group. Those that are sized on demand go by their label.
pub(super) fn of<'a>(nodes: impl Iterator<Item = &'a PoolNode>) -> Vec<Vec<&'a PoolNode>> {
    let mut groups = Vec::<Vec<&PoolNode>>::new();
    for node in nodes {
        match groups.iter_mut().find(|group| are_alike(group[0], node)) {
            Some(group) => group.push(node),
            None => groups.push(vec![node]),
        }
    }
    groups
}

fn are_alike(one: &PoolNode, other: &PoolNode) -> bool {
    if one.is_sized_on_demand || other.is_sized_on_demand {
        return one.is_sized_on_demand == other.is_sized_on_demand && one.pool == other.pool;
    }
    one.taints == other.taints && have_one_size(one, other)
}

fn have_one_size(one: &PoolNode, other: &PoolNode) -> bool {
    Dimension::ALL.into_iter().all(|dimension| {
        let [one, other] = [one, other].map(|node| node.allocatable.get(dimension));
        one.abs_diff(other) <= one.max(other).saturating_mul(SIZE_TOLERANCE_PERCENT) / 100
    })
}

/// The labels of each group's nodes. Groups with the same labels also get their size and their taints.
pub(super) fn names(groups: &[Vec<&PoolNode>]) -> Vec<String> {
    let labels = groups.iter().map(|group| labels_of(group)).collect::<Vec<_>>();
    let mut counts = BTreeMap::<&str, usize>::new();
    for label in &labels {
        *counts.entry(label).or_default() += 1;
    }

    let names = labels.iter().zip(groups).map(|(label, group)| match counts[label.as_str()] {
        1 => label.clone(),
        _ => format!("{label} ({})", traits_of(group[0])).trim_start().to_owned(),
    });
    names.collect()
}

fn labels_of(group: &[&PoolNode]) -> String {
    let mut labels = group.iter().map(|node| node.pool.as_str()).collect::<BTreeSet<_>>();
    let has_unlabeled = labels.len() > 1 && labels.remove("");
    name_list(labels, MAX_LABELS) + if has_unlabeled { ", <none>" } else { "" }
}

fn traits_of(node: &PoolNode) -> String {
    let cpu = format!("{} CPU", ResourceKey::RequestsCpu.display(node.allocatable.millicores));
    let memory = ResourceKey::RequestsMemory.display(node.allocatable.bytes);
    [cpu, memory].into_iter().chain(node.taints.iter().cloned()).collect::<Vec<_>>().join(", ")
}
