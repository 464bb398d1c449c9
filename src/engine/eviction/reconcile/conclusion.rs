//! The result of the eviction loop.

use super::EvictionLoop;
use crate::cluster::eviction::Lifecycle;
use crate::core::eviction::event::Event;
use crate::core::eviction::outcome::{EvictResult, Outcome, conclude};
use crate::engine::eviction::pod_slot::{PodSlot, Scope};

impl<L: Lifecycle + Sync> EvictionLoop<'_, L> {
    /// Whether the scheduler finds no node for a replacement in the pod's workload, and none will be added.
    pub(super) fn is_stranded(&self, slot: &PodSlot) -> bool {
        let Some(Scope::Workload(controller)) = &slot.workload else { return false };
        let verdict = self.spec.verdicts.get(&slot.eviction.target.uid);
        verdict.is_some_and(|verdict| !verdict.may_get_node) && self.availability.has_more_unschedulable(controller)
    }

    pub(super) fn conclude(mut self) -> EvictResult {
        let slots = self.eviction_order().filter_map(|uid| self.pods.get(uid));
        let pods = slots.map(|slot| self.pod_result(slot)).collect::<Vec<_>>();
        let stopped = self.stopped.take().map(|(stop, _)| stop);
        let (outcome, exit) = conclude(&pods, stopped.as_ref());
        let namespace = self.runner.namespace.clone();
        let is_unplanned = outcome != Outcome::Evicted || !self.fallbacks.is_empty();
        let is_short = is_unplanned && self.knows_desired_replicas() && self.availability.missing() > 0;
        let shortage =
            is_short.then(|| format!("pods of the selected workloads: {}", self.availability.describe_readiness()));
        let arrivals = self.arrivals.iter().filter(|pod| self.availability.workload_of(&pod.uid).is_some());
        let arrivals = arrivals.map(|pod| format!("{} is on the node too, and stays there", pod.name));
        let warnings = shortage
            .into_iter()
            .chain(self.availability.unschedulable())
            .chain(self.strict_budget_warnings())
            .chain(arrivals)
            .chain(self.fallbacks.values().cloned())
            .collect();
        let result = EvictResult {
            outcome,
            exit_code: exit.code(),
            namespace,
            mode: self.spec.mode,
            stopped,
            pods,
            warnings,
            nodes: self.spec.nodes.clone(),
            next: self.next_commands(),
        };
        self.emit(&Event::Result(Box::new(result.clone())));
        result
    }
}
