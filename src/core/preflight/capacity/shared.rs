//! The nodes and quotas of one cluster that lack room for the increases of several workloads together.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{NodeCapacity, PodResize, QuotaUsage, in_one_unit};
use crate::core::base::name_list::name_list;
use crate::core::model::resources::ResourceKey;

/// The most workloads that a message names.
const MAX_NAMES: usize = 6;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Place {
    Node(Arc<str>),
    Quota { namespace: Box<str>, name: Box<str> },
}

/// One resource of a node or quota.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Pool {
    place: Place,
    key: ResourceKey,
}

impl Pool {
    fn of_quota(namespace: &str, quota: &QuotaUsage, key: ResourceKey) -> Self {
        Self { place: Place::Quota { namespace: namespace.into(), name: quota.name.clone() }, key }
    }
}

/// What is unused in each pool that was read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Room(BTreeMap<Pool, u64>);

impl Room {
    /// Ignores a node whose pods were not read.
    pub(crate) fn add_nodes(&mut self, nodes: &[NodeCapacity]) {
        for node in nodes.iter().filter(|node| !node.pods.is_empty()) {
            let used = node.used();
            for key in ResourceKey::REQUESTS {
                let allocatable = node.allocatable.get(key).unwrap_or(u64::MAX);
                let left = allocatable.saturating_sub(used.get(key).unwrap_or(0));
                self.set(Pool { place: Place::Node(node.name.clone()), key }, left);
            }
        }
    }

    pub(crate) fn add_quotas(&mut self, namespace: &str, quotas: &[QuotaUsage]) {
        for quota in quotas {
            for (key, hard) in quota.hard.present() {
                let left = hard.saturating_sub(quota.used.get(key).unwrap_or(0));
                self.set(Pool::of_quota(namespace, quota, key), left);
            }
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        for (pool, left) in other.0 {
            self.set(pool, left);
        }
    }

    pub(crate) fn has_nodes(&self) -> bool {
        self.0.keys().any(|pool| matches!(pool.place, Place::Node(_)))
    }

    /// Another workload's preflight may have seen more of a node's pods.
    fn set(&mut self, pool: Pool, left: u64) {
        self.0.entry(pool).and_modify(|known| *known = left.min(*known)).or_insert(left);
    }
}

/// What one workload takes from each pool. A negative amount is what it frees.
#[derive(Clone, Debug, Default)]
pub(crate) struct Demand(BTreeMap<Pool, i128>);

impl Demand {
    pub(crate) fn new(namespace: &str, resizes: &[PodResize], quotas: &[QuotaUsage]) -> Self {
        let mut amounts = BTreeMap::<Pool, i128>::new();
        for resize in resizes {
            let nodes = resize
                .node
                .iter()
                .flat_map(|node| ResourceKey::REQUESTS.map(|key| Pool { place: Place::Node(node.clone()), key }));
            let quotas = quotas
                .iter()
                .flat_map(|quota| quota.hard.present().map(|(key, _)| Pool::of_quota(namespace, quota, key)));

            for pool in nodes.chain(quotas) {
                let before = resize.effective.before.get(pool.key).unwrap_or(0);
                let after = resize.effective.after.get(pool.key).unwrap_or(0);
                *amounts.entry(pool).or_default() += i128::from(after) - i128::from(before);
            }
        }
        amounts.retain(|_, amount| *amount != 0);
        Self(amounts)
    }

    /// Whether each quota would have room after all decreases of the `others`.
    pub(crate) fn may_fit_quotas(&self, room: &Room, others: &[&Self]) -> bool {
        let mut of_quotas = self.0.iter().filter(|(pool, _)| matches!(pool.place, Place::Quota { .. }));
        of_quotas.all(|(pool, amount)| {
            let freed = others.iter().filter_map(|other| other.0.get(pool)).filter(|other| **other < 0).sum::<i128>();
            room.0.get(pool).is_none_or(|left| amount + freed <= i128::from(*left))
        })
    }

    /// For a workload whose decreases may come after the increases of others, or never.
    #[must_use]
    pub(crate) fn without_decreases(mut self) -> Self {
        self.0.retain(|_, amount| *amount > 0);
        self
    }
}

/// A pool that runs out. Workloads are named by their indexes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SharedShortage {
    pool: Pool,
    /// The sum of the increases at the moment of the largest shortage.
    needed: u64,
    /// What is unused, including what earlier decreases have freed by then.
    left: u64,
    pub competitors: Vec<usize>,
    /// The workloads whose increase may fail to fit only because of the others' increases.
    pub displaced: Vec<usize>,
}

impl SharedShortage {
    pub(crate) fn node(&self) -> Option<&str> {
        match &self.pool.place {
            Place::Node(name) => Some(name),
            Place::Quota { .. } => None,
        }
    }

    /// `labels` has the name of each workload.
    pub(crate) fn message(&self, labels: &[String]) -> String {
        let key = self.pool.key;
        let place = match &self.pool.place {
            Place::Node(name) => format!("node {name}"),
            Place::Quota { namespace, name } => format!("ResourceQuota {name} in {namespace}"),
        };
        let (missing, _) = in_one_unit(key, self.needed - self.left, self.left);
        let (needed, left) = in_one_unit(key, self.needed, self.left);
        let names = name_list(self.competitors.iter().map(|index| &labels[*index]), MAX_NAMES);
        format!("{place} is {missing} short of {key}: {names} together need {needed} more, and it has {left} left")
    }
}

/// One workload's part of a pool.
#[derive(Clone, Copy)]
struct Claim {
    workload: usize,
    amount: i128,
}

/// The pools from which at least two workloads take something.
fn shared_pools(demands: &[Demand]) -> BTreeMap<&Pool, Vec<Claim>> {
    let mut pools = BTreeMap::<&Pool, Vec<Claim>>::new();
    for (workload, demand) in demands.iter().enumerate() {
        for (pool, amount) in &demand.0 {
            pools.entry(pool).or_default().push(Claim { workload, amount: *amount });
        }
    }
    pools.retain(|_, claims| claims.iter().filter(|claim| claim.amount > 0).count() > 1);
    pools
}

/// The shared nodes whose room is unknown.
pub(crate) fn unread_nodes(demands: &[Demand], room: &Room) -> BTreeSet<Arc<str>> {
    let unread = shared_pools(demands).into_keys().filter(|pool| !room.0.contains_key(pool));
    let names = unread.filter_map(|pool| match &pool.place {
        Place::Node(name) => Some(name.clone()),
        Place::Quota { .. } => None,
    });
    names.collect()
}

/// `demands` are in the order in which the workloads start. `is_serial` says that each ends before the next one starts.
pub(crate) fn shared_shortages(demands: &[Demand], room: &Room, is_serial: bool) -> Vec<SharedShortage> {
    let pools = shared_pools(demands).into_iter();
    pools.filter_map(|(pool, claims)| shortage(pool, &claims, *room.0.get(pool)?, is_serial)).collect()
}

fn displaced(claims: &[Claim], unused: u64, is_serial: bool) -> Vec<usize> {
    let mut displaced = Vec::new();
    let mut without_others = i128::from(unused);
    let mut in_turn = without_others;
    for claim in claims {
        in_turn -= claim.amount;
        if claim.amount < 0 {
            without_others -= claim.amount;
        } else if claim.amount <= without_others && (in_turn < 0 || !is_serial) {
            displaced.push(claim.workload);
        }
    }
    displaced
}

fn shortage(pool: &Pool, claims: &[Claim], unused: u64, is_serial: bool) -> Option<SharedShortage> {
    let totals = claims.iter().scan(0, |total, claim| {
        *total += claim.amount;
        Some(*total)
    });
    let (peak, taken) = totals.enumerate().max_by_key(|(_, total)| *total)?;
    let increases = claims[..=peak].iter().filter(|claim| claim.amount > 0).collect::<Vec<_>>();
    // The preflight of a single workload reports its own shortage.
    if taken <= i128::from(unused) || increases.len() < 2 {
        return None;
    }

    let needed = increases.iter().map(|claim| claim.amount).sum::<i128>();
    let freed = needed - taken;
    Some(SharedShortage {
        pool: pool.clone(),
        needed: u64::try_from(needed).ok()?,
        left: u64::try_from(i128::from(unused) + freed).ok()?,
        competitors: increases.iter().map(|claim| claim.workload).collect(),
        displaced: displaced(claims, unused, is_serial),
    })
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::model::pod::PodUid;
    use crate::core::model::resources::BeforeAfter;
    use crate::core::testing::parse_resources;

    /// One pod on `n1`, which has 1000m so far.
    fn demand(change: i64, quotas: &[QuotaUsage]) -> Demand {
        let before = parse_resources("requests.cpu=1000m");
        let after = parse_resources(&format!("requests.cpu={}m", 1000 + change));
        let effective = BeforeAfter { before, after };
        let resize = PodResize { uid: PodUid::new("u"), node: Some("n1".into()), effective, preempts_below: None };
        Demand::new("shop", &[resize], quotas)
    }

    fn node_with_1000m_left() -> Room {
        Room([(Pool { place: Place::Node("n1".into()), key: ResourceKey::RequestsCpu }, 1000)].into())
    }

    fn messages(demands: &[Demand], room: &Room) -> String {
        let labels = ["a", "b", "c", "d"].map(str::to_owned);
        shared_shortages(demands, room, true).iter().map(|shortage| shortage.message(&labels)).collect()
    }

    #[rstest]
    #[case::fit_together(&[500, 500], "")]
    #[case::fit_one_by_one(&[450, 450, 450], "350m short of requests.cpu: a, b, c together need 1350m more, and it has 1000m left")]
    #[case::one_increase(&[1200, -100], "")]
    #[case::decrease_first(&[-400, 450, 450, 450], "")]
    #[case::small_decrease(&[-300, 450, 450, 450], "50m short of requests.cpu: b, c, d together need 1350m more, and it has 1300m left")]
    #[case::decrease_last(&[600, 600, -900], "200m short of requests.cpu: a, b together need 1200m more, and it has 1000m left")]
    fn increases_add_up_in_their_order(#[case] changes: &[i64], #[case] want: &str) {
        let demands = changes.iter().map(|change| demand(*change, &[])).collect::<Vec<_>>();
        assert_eq!(messages(&demands, &node_with_1000m_left()).trim_start_matches("node n1 is "), want);
    }

    #[test]
    fn an_uncertain_decrease_is_no_room() {
        let demands = [-400, 600, 600].map(|change| demand(change, &[]).without_decreases());
        assert_eq!(shared_shortages(&demands, &node_with_1000m_left(), false)[0].competitors, [1, 2]);
    }

    #[rstest]
    #[case::only_the_last_in_turn(&[450, 450, 450], true, &[2])]
    #[case::any_at_the_same_time(&[450, 450, 450], false, &[0, 1, 2])]
    #[case::too_large_by_itself(&[600, 1100], false, &[0])]
    #[case::after_a_decrease(&[-500, 1100, 1100], true, &[2])]
    fn only_the_increases_of_others_displace(#[case] changes: &[i64], #[case] is_serial: bool, #[case] want: &[usize]) {
        let demands = changes.iter().map(|change| demand(*change, &[])).collect::<Vec<_>>();
        assert_eq!(shared_shortages(&demands, &node_with_1000m_left(), is_serial)[0].displaced, want);
    }

    #[rstest]
    #[case(-99, false)]
    #[case(-100, true)]
    fn only_a_sufficient_decrease_makes_room_in_a_quota(#[case] change: i64, #[case] want: bool) {
        let hard = parse_resources("requests.cpu=3");
        let quotas = [QuotaUsage { name: "team".into(), hard, used: parse_resources("requests.cpu=2500m") }];
        let mut room = Room::default();
        room.add_quotas("shop", &quotas);

        assert_eq!(demand(600, &quotas).may_fit_quotas(&room, &[&demand(change, &quotas)]), want);
    }

    #[test]
    fn a_quota_is_shared_and_an_unread_node_is_named() {
        let hard = parse_resources("requests.cpu=3");
        let quotas = [QuotaUsage { name: "team".into(), hard, used: parse_resources("requests.cpu=2500m") }];
        let demands = [300, 300].map(|change| demand(change, &quotas));
        let mut room = Room::default();
        room.add_quotas("shop", &quotas);

        assert_eq!(
            messages(&demands, &room),
            "ResourceQuota team in shop is 100m short of requests.cpu: a, b together need 600m more, and it has 500m left"
        );
        assert_eq!(unread_nodes(&demands, &room), ["n1".into()].into());
    }
}
