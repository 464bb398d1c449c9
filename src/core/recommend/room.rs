//! Whether the pods that replace others can be admitted and scheduled with their higher requests.
//!
//! The workloads are fitted one after the other, because one branch has them all. Nothing that a cut frees is counted,
//! because its canary may fail.
//!
//! In a cluster of up to 200 nodes, kapr assumes that a pod may move to any node without a taint, unless it belongs to
//! a DaemonSet. Selectors, affinities, surge pods and init containers that follow a value are not considered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Candidate;
use crate::core::model::resources::{Amounts, ContainerResources, ResourceKey, Resources};
use crate::core::model::workload::WorkloadKind;
use crate::core::preflight::capacity::{NodeCapacity, QuotaUsage};

/// The pods of a workload whose requests rise.
pub(crate) struct Growth {
    pub namespace: String,
    /// Each pod needs its own node.
    pub is_daemon_set: bool,
    pods: Vec<GrowingPod>,
}

struct GrowingPod {
    /// `None` for the next pod of a workload that has none.
    node: Option<Arc<str>>,
    before: Amounts,
    after: Amounts,
}

impl GrowingPod {
    fn added(&self, key: ResourceKey) -> u64 {
        self.after.get(key).unwrap_or(0).saturating_sub(self.before.get(key).unwrap_or(0))
    }
}

impl Growth {
    /// `None` if no request rises.
    pub(crate) fn of(candidate: &Candidate, values: &ContainerResources) -> Option<Self> {
        let with_values =
            |name: &str, current: &Resources| current.overlaid(&values.get(name).copied().unwrap_or_default());
        let mut pods = Vec::new();
        for pod in candidate.pods() {
            let before = pod.effective_container_resources(|_, view| view.desired).requests;
            let after = pod.effective_container_resources(|name, view| with_values(name, &view.desired)).requests;
            pods.push(GrowingPod { node: pod.node.clone(), before, after });
        }

        let current = candidate.current();
        let rises =
            values.settings().any(|one| !one.slot.key.is_limit() && Some(one.amount) > current.amount(&one.slot));
        if pods.is_empty() {
            let requests = current.iter().map(|(name, own)| with_values(name, own).requests);
            let after = requests.fold(Amounts::default(), |sum, own| sum.combine(own, u64::saturating_add));
            pods.push(GrowingPod { node: None, before: Amounts::default(), after });
        }
        let is_daemon_set = candidate.subject.kind == WorkloadKind::DaemonSet.name();
        rises.then(|| Self { namespace: candidate.subject.namespace.clone(), is_daemon_set, pods })
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Arc<str>> {
        self.pods.iter().filter_map(|pod| pod.node.as_ref())
    }
}

/// What is free. A node or a namespace is absent if it cannot be read.
#[derive(Clone, Default)]
pub(crate) struct Room {
    nodes: BTreeMap<Arc<str>, Amounts>,
    /// The nodes that take any pod. Empty if they are not known.
    pub open_nodes: BTreeSet<Arc<str>>,
    quotas: BTreeMap<String, Vec<QuotaUsage>>,
}

#[derive(Default, PartialEq, Eq, Debug)]
pub(crate) struct Fit {
    /// It is a `DaemonSet` that one of its nodes cannot hold.
    pub is_left_out: bool,
    /// A pod fits none of the known nodes.
    pub lacks_nodes: bool,
    pub warnings: Vec<String>,
}

impl Room {
    pub(crate) fn add_nodes(&mut self, nodes: &[NodeCapacity]) {
        for node in nodes.iter().filter(|node| node.has_all_pods) {
            let used =
                node.pods.iter().fold(Amounts::default(), |sum, pod| sum.combine(pod.requests, u64::saturating_add));
            self.nodes.insert(node.name.clone(), minus(node.allocatable, used));
        }
    }

    pub(crate) fn add_quotas(&mut self, namespace: &str, quotas: Vec<QuotaUsage>) {
        self.quotas.insert(namespace.to_owned(), quotas);
    }

    /// Takes the room that the pods need, unless the workload is left out.
    pub(crate) fn take(&mut self, growth: &Growth) -> Fit {
        if growth.is_daemon_set
            && let Some(node) = self.full_node(growth)
        {
            let warning = format!("its values are left out, because node {node} has no room for the requests");
            return Fit { is_left_out: true, warnings: vec![warning], ..Fit::default() };
        }

        let mut warnings = self.take_quotas(growth);
        let is_unknown = self.nodes.is_empty() || growth.nodes().any(|node| !self.nodes.contains_key(node));
        let homeless = growth.pods.iter().filter(|pod| !self.schedule(pod)).count();
        if is_unknown || homeless > 0 && self.open_nodes.is_empty() {
            warnings.push("not checked: whether the nodes have room for the new requests".to_owned());
        } else if homeless > 0 {
            let pods = growth.pods.len();
            warnings.push(format!("the nodes have no room for the new requests of {homeless} of its {pods} pods"));
        }
        Fit { is_left_out: false, lacks_nodes: homeless > 0, warnings }
    }

    fn full_node<'a>(&self, growth: &'a Growth) -> Option<&'a Arc<str>> {
        growth.pods.iter().find_map(|pod| {
            let node = pod.node.as_ref()?;
            (!holds(*self.nodes.get(node)?, minus(pod.after, pod.before))).then_some(node)
        })
    }

    /// On its own node if it can, and else on an open one. Selectors and affinities are not considered.
    fn schedule(&mut self, pod: &GrowingPod) -> bool {
        let added = minus(pod.after, pod.before);
        if let Some(free) = pod.node.as_ref().and_then(|node| self.nodes.get_mut(node))
            && holds(*free, added)
        {
            *free = minus(*free, added);
            return true;
        }
        let mut open = self.nodes.iter_mut().filter(|(name, _)| self.open_nodes.contains(*name));
        let Some((_, free)) = open.find(|(_, free)| holds(**free, pod.after)) else { return false };
        *free = minus(*free, pod.after);
        true
    }

    fn take_quotas(&mut self, growth: &Growth) -> Vec<String> {
        let Some(quotas) = self.quotas.get_mut(&growth.namespace) else {
            return vec!["not checked: whether the quotas have room for the new requests".to_owned()];
        };
        let mut warnings = Vec::new();
        for quota in quotas {
            for key in ResourceKey::REQUESTS {
                let added = growth.pods.iter().map(|pod| pod.added(key)).sum::<u64>();
                let used = quota.used.get(key).unwrap_or(0).saturating_add(added);
                quota.used.set(key, Some(used));
                if let Some(hard) = quota.hard.get(key)
                    && added > 0
                    && used > hard
                {
                    let excess = key.display(used - hard);
                    warnings.push(format!("the new {key} exceeds quota {} by {excess}: raise it first", quota.name));
                }
            }
        }
        warnings
    }
}

fn minus(total: Amounts, part: Amounts) -> Amounts {
    let mut left = Resources::default();
    for key in ResourceKey::REQUESTS {
        left.set(key, total.get(key).map(|total| total.saturating_sub(part.get(key).unwrap_or(0))));
    }
    left.requests
}

fn holds(free: Amounts, requests: Amounts) -> bool {
    ResourceKey::REQUESTS.into_iter().all(|key| requests.get(key).unwrap_or(0) <= free.get(key).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::testing::parse_resources;

    fn cpu(amount: &str) -> Resources {
        parse_resources(&format!("requests.cpu={amount}"))
    }

    /// One pod on node `a`, which has no request so far.
    fn growth(amount: &str, is_daemon_set: bool) -> Growth {
        let pod = GrowingPod { node: Some("a".into()), before: Amounts::default(), after: cpu(amount).requests };
        Growth { namespace: "shop".into(), is_daemon_set, pods: vec![pod] }
    }

    fn room(quotas: Vec<QuotaUsage>) -> Room {
        let nodes = [("a".into(), cpu("1").requests), ("b".into(), cpu("2").requests)].into();
        Room { nodes, open_nodes: ["b".into()].into(), quotas: [("shop".into(), quotas)].into() }
    }

    #[test]
    fn a_daemon_set_needs_its_own_node_and_other_pods_may_move() {
        let mut room = room(Vec::new());
        assert!(room.take(&growth("1500m", true)).is_left_out);
        assert_eq!(room.take(&growth("1500m", false)), Fit::default());
        assert_eq!(
            room.take(&growth("1500m", false)).warnings,
            ["the nodes have no room for the new requests of 1 of its 1 pods"]
        );
    }

    #[test]
    fn workloads_share_a_quota() {
        let mut room = room(vec![QuotaUsage { name: "team".into(), hard: cpu("1"), used: cpu("200m") }]);
        assert_eq!(room.take(&growth("500m", false)), Fit::default());
        assert_eq!(
            room.take(&growth("500m", false)).warnings,
            ["the new requests.cpu exceeds quota team by 200m: raise it first"]
        );
    }

    #[test]
    fn what_cannot_be_read_is_named() {
        let fit = Room::default().take(&growth("1", true));
        assert!(!fit.is_left_out && fit.warnings.len() == 2, "{fit:?}");
    }
}
