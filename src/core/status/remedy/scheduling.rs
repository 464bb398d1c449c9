//! The lower request with which a pod would find a node.

use super::{Diagnosis, MIB, Remedy, free_room};
use crate::core::model::pod::{ContainerRole, PodView, QosClass};
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting, Slot};

impl Diagnosis<'_> {
    /// Never for a resource of which the running pods have too little.
    pub(super) fn lower_request(&self, pod: &PodView, reason: &str) -> Option<Remedy> {
        let mut values = ContainerResources::new();
        for key in ResourceKey::REQUESTS {
            if !reason.contains(if key.is_cpu() { "Insufficient cpu" } else { "Insufficient memory" }) {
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
        let used = running.iter().filter_map(|view| view.usage.get(key)).max().unwrap_or_default();
        (amount > used && amount < request).then_some(Setting { slot, amount })
    }
}
