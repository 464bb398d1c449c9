//! Whether a workload is healthy at its values. The gate and `adopt` ask here before they keep them.

use super::{Live, NamedPod, Problem};
use crate::core::evidence::recheck::{self, EVICTED, UnhealthyPod};
use crate::core::journal::{Record, RunStarted};
use crate::core::model::pod::PodView;
use crate::core::model::resize;
use crate::core::model::resources::ContainerResources;
use crate::core::standing::Standing;
use crate::core::standing::timeline::Cut;

/// A pod that a lowered memory request has exposed to eviction.
struct Eviction<'a> {
    pod: &'a PodView,
    cut: Cut,
}

impl Live<'_> {
    /// The pods that have crashed at `values`, and those that were evicted for exceeding one of them.
    pub(crate) fn unhealthy_at(&self, record: &Record, values: &ContainerResources) -> Vec<UnhealthyPod> {
        let mut unhealthy =
            recheck::unhealthy_pods(&record.summaries(self.now), values, self.pods.iter().copied(), self.now);
        for Eviction { pod, cut } in self.evictions(record) {
            if values.has(&cut.setting()) {
                unhealthy.push(UnhealthyPod { pod: pod.name.clone(), container: cut.slot.container, reason: EVICTED });
            }
        }
        unhealthy
    }

    /// The most serious problem of the pods after a deploy of `values`.
    pub(crate) fn after_deploy(
        &self,
        record: &Record,
        values: &ContainerResources,
        allow_unhealthy: bool,
    ) -> Option<Problem> {
        if !allow_unhealthy && let Some(run) = &record.run {
            let unhealthy = self.unhealthy_at(record, values);
            if !unhealthy.is_empty() {
                return Some(Problem::Crashed { pods: unhealthy });
            }
            let deployed = RunStarted { target: values.clone(), ..run.started.clone() };
            if let Some(unready) = self.unready(&deployed, run, &[]) {
                return Some(unready);
            }
        }
        self.named(|pod| !resize::reports_values(pod, values)).map(|pods| Problem::LacksValues { pods })
    }

    pub(super) fn evicted(&self, record: &Record) -> Option<Problem> {
        let evictions = self.evictions(record);
        let run = evictions.iter().filter_map(|eviction| eviction.cut.by.run()).max()?;
        Some(Problem::Evicted { pods: evictions.iter().map(|eviction| NamedPod::of(eviction.pod)).collect(), run })
    }

    /// Those at the cut of a run, by the pod's name.
    fn evictions(&self, record: &Record) -> Vec<Eviction<'_>> {
        let mut evicted = self.ended.iter().copied().filter(|pod| pod.eviction.is_some()).collect::<Vec<_>>();
        if evicted.is_empty() {
            return Vec::new();
        }
        evicted.sort_by_key(|pod| &pod.name);

        let mut cuts = Standing::of(record, Some(self.workload), self.pods.iter().copied()).cuts(self.now);
        cuts.retain(|cut| cut.stands && cut.by.run().is_some());
        let with_cut = evicted.into_iter().filter_map(|pod| {
            let cut = cuts.iter().filter(|cut| cut.has_evicted(pod)).max_by_key(|cut| cut.started)?;
            Some(Eviction { pod, cut: cut.clone() })
        });
        with_cut.collect()
    }
}
