//! Whether the nodes have room for the replacements together. This adds up the amounts of one resource, and does not
//! pack them, so it can miss a shortage, but it invents none.

use std::collections::{BTreeMap, BTreeSet};

pub(crate) struct Replacement<'a> {
    pub amount: u64,
    /// Those that accept it.
    pub nodes: &'a BTreeSet<String>,
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Shortage {
    pub needed: u64,
    /// On the nodes that accept a replacement, and could hold one.
    pub free: u64,
}

/// The largest one: of all replacements, or of those that are confined to some of the nodes.
pub(crate) fn shortage(replacements: &[Replacement<'_>], free_by_node: &BTreeMap<&str, u64>) -> Option<Shortage> {
    let all = replacements.iter().flat_map(|one| one.nodes).cloned().collect::<BTreeSet<_>>();
    let node_sets = replacements.iter().map(|one| one.nodes).chain([&all]).collect::<BTreeSet<_>>();

    let balances = node_sets.into_iter().map(|nodes| {
        let amounts = replacements.iter().filter(|one| one.nodes.is_subset(nodes)).map(|one| one.amount);
        let smallest = amounts.clone().filter(|amount| *amount > 0).min().unwrap_or_default();
        let rooms = nodes.iter().filter_map(|name| free_by_node.get(name.as_str()));
        Shortage { needed: amounts.sum(), free: rooms.filter(|room| **room >= smallest).sum() }
    });
    balances.filter(|balance| balance.needed > balance.free).max_by_key(|shortage| shortage.needed - shortage.free)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    /// The nodes a and b have 20 and 40 free. Each amount comes with the nodes that accept its pod.
    #[rstest]
    #[case::they_fit(&[(20, "ab"), (20, "ab"), (20, "ab")], None)]
    #[case::only_each_alone(&[(20, "ab"), (20, "ab"), (20, "ab"), (5, "ab")], Some(Shortage { needed: 65, free: 60 }))]
    #[case::confined(&[(15, "a"), (15, "a"), (1, "ab")], Some(Shortage { needed: 30, free: 20 }))]
    #[case::larger_than_any_gap(&[(50, "ab")], Some(Shortage { needed: 50, free: 0 }))]
    fn replacements_are_added_up(#[case] pods: &[(u64, &str)], #[case] expected: Option<Shortage>) {
        let accepting = pods.iter().map(|(_, nodes)| nodes.chars().map(String::from).collect()).collect::<Vec<_>>();
        let replacements = pods.iter().zip(&accepting).map(|(&(amount, _), nodes)| Replacement { amount, nodes });

        assert_eq!(shortage(&replacements.collect::<Vec<_>>(), &[("a", 20), ("b", 40)].into()), expected);
    }
}
