//! The lower request with which a pod would find a node.

use super::{Diagnosis, MIB, Remedy, free_room};
use crate::core::model::pod::{ContainerRole, PodView, QosClass};
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting, Slot};
use crate::core::model::suggestion::Suggestion;

/// The pods that fill the nodes may be in any namespace.
pub(super) fn search_for_waste(reason: &str) -> Option<Remedy> {
    let lacks_room = ResourceKey::REQUESTS.into_iter().any(|key| lacks(reason, key));
    lacks_room.then(|| Remedy::FindWaste(Suggestion::kapr("recommend").in_all_namespaces()))
}

/// `reason` is the scheduler's message.
fn lacks(reason: &str, key: ResourceKey) -> bool {
    reason.contains(if key.is_cpu() { "Insufficient cpu" } else { "Insufficient memory" })
}

impl Diagnosis<'_> {
    /// Never for a resource of which the running pods have too little.
    pub(super) fn lower_request(&self, pod: &PodView, reason: &str) -> Option<Remedy> {
        let mut values = ContainerResources::new();
        for key in ResourceKey::REQUESTS {
            if !lacks(reason, key) {
                continue;
            }
            let mut reached = self.troubles.iter().filter_map(|trouble| trouble.kind.reached_limit());
            if reached.any(|limit| limit.slot.key.is_cpu() == key.is_cpu()) || self.is_outdated(pod) {
                return None;
            }
            let request = self.fitting_request(pod, key)?;
            if self.workload.template.given(&request.slot).is_some_and(|amount| amount <= request.amount) {
                return None;
            }
            values.set(request);
        }

        if pod.qos == QosClass::Guaranteed {
            values.values_mut().for_each(|container| container.limits = container.requests);
        }

        (!values.is_empty() && pod.pod_level.is_empty()).then(|| Remedy::LowerRequest(self.template_change(&values)))
    }

    /// For the container with the largest request: what a running pod has, or else a share of the most free room.
    /// That share needs usage to support it, unless no node could ever hold the pod.
    fn fitting_request(&self, pod: &PodView, key: ResourceKey) -> Option<Setting> {
        let (name, largest) = pod.containers.iter().max_by_key(|(_, view)| view.desired.get(key))?;
        let request = largest.desired.get(key)?;
        let slot = Slot { container: name.to_string(), key };
        let running = self
            .pods
            .iter()
            .filter(|other| other.is_live() && other.is_ready())
            .filter_map(|other| other.containers.get(name))
            .collect::<Vec<_>>();
        if let Some(amount) =
            running.iter().filter_map(|view| view.desired.get(key)).filter(|amount| *amount < request).max()
        {
            return Some(Setting { slot, amount });
        }

        // One share is for the surge pod of a later update.
        let shares = self.workload.replicas.saturating_sub(running.len() as u64).max(1) + 1;
        let room = self.facts.nodes.iter().filter_map(|node| free_room(node, key)).max()?;
        let others = pod.containers.iter().filter(|(other, view)| *other != name && view.role != ContainerRole::Init);
        let share = (room / shares).checked_sub(others.filter_map(|(_, view)| view.desired.get(key)).sum())?;
        let amount = share - share % if key.is_cpu() { 10 } else { 16 * MIB };
        let used = running.iter().filter_map(|view| view.usage.get(key)).max();
        let fits_no_node = self.facts.nodes.iter().all(|node| node.allocatable.get(key) < Some(request));
        let is_supported = used.map_or(fits_no_node && amount > 0, |used| amount > used);
        (is_supported && amount < request).then_some(Setting { slot, amount })
    }
}
