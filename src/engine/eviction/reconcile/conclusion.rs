//! The result of the eviction loop.

use super::EvictionLoop;
use crate::cluster::eviction::Lifecycle;
use crate::core::eviction::event::Event;
use crate::core::eviction::outcome::{EvictResult, Outcome, conclude};

impl<L: Lifecycle + Sync> EvictionLoop<'_, L> {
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
