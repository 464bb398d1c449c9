//! Whether a workload is healthy at its values. The gate and `adopt` ask here before they keep them.

use super::Live;
use crate::core::model::pod::PodView;
use crate::core::model::pod::resize;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadView;
use crate::core::record::evidence::problem::{NamedPod, Problem};
use crate::core::record::evidence::recheck::{self, EVICTED, UnhealthyPod};
use crate::core::record::journal::RunStarted;
use crate::core::record::standing::timeline::Cut;

/// A pod that a lowered memory request has exposed to eviction.
pub(crate) struct Eviction<'a> {
    pod: &'a PodView,
    cut: Cut,
}

impl<'a> Eviction<'a> {
    /// Those at the cut of a run, by the pod's name. `cuts` is asked only if a pod was evicted.
    pub(crate) fn all(pods: impl Iterator<Item = &'a PodView>, cuts: impl FnOnce() -> Vec<Cut>) -> Vec<Self> {
        let mut evicted = pods.filter(|pod| !pod.is_live() && pod.eviction.is_some()).collect::<Vec<_>>();
        if evicted.is_empty() {
            return Vec::new();
        }
        evicted.sort_by_key(|pod| &pod.name);

        let mut cuts = cuts();
        cuts.retain(|cut| cut.stands && cut.by.run().is_some());
        let with_cut = evicted.into_iter().filter_map(|pod| {
            let cut = cuts.iter().filter(|cut| cut.has_evicted(pod)).max_by_key(|cut| cut.started)?;
            Some(Self { pod, cut: cut.clone() })
        });
        with_cut.collect()
    }

    pub(crate) fn into_unhealthy(self) -> UnhealthyPod {
        UnhealthyPod {
            pod: self.pod.name.clone(),
            container: self.cut.slot.container,
            reason: EVICTED,
            needs_more_memory: false,
        }
    }
}

impl Live<'_> {
    /// The pods that have crashed at `values`, and those that were evicted for exceeding one of them.
    pub(crate) fn unhealthy_at(&self, values: &ContainerResources) -> Vec<UnhealthyPod> {
        let mut unhealthy = recheck::unhealthy_pods(
            &self.facts.record.summaries(self.now),
            values,
            self.pods.iter().copied(),
            self.now,
        );

        // A lowered request stays in force unless `values` changes it.
        let is_kept =
            |Eviction { cut, .. }: &Eviction<'_>| values.amount(&cut.slot).is_none_or(|amount| amount == cut.new);
        unhealthy.extend(self.evictions().into_iter().filter(is_kept).map(Eviction::into_unhealthy));
        unhealthy
    }

    /// The most serious problem of the pods after a deploy of `values`.
    pub(crate) fn after_deploy(&self, values: &ContainerResources, allow_unhealthy: bool) -> Option<Problem> {
        let is_down = self.workload.replicas > 0 && !self.pods.iter().any(|pod| pod.is_ready());
        let outage = (is_down && !allow_unhealthy).then_some(Problem::NoneReady);
        self.problem_of_pods(values, allow_unhealthy).or(outage)
    }

    /// Whether that problem may end as pods start, or as the deploy replaces those of the template `before` it.
    pub(crate) fn may_recover(
        mut self,
        before: &WorkloadView,
        values: &ContainerResources,
        allow_unhealthy: bool,
    ) -> bool {
        if self.workload.template_hash != before.template_hash && !super::is_paused(self.workload) {
            let is_observed = self.workload.template_hash.is_some();
            self.pods = self.pods.iter().copied().filter(|pod| is_observed && !self.is_due(pod)).collect();
        }
        self.problem_of_pods(values, allow_unhealthy).is_none()
    }

    fn problem_of_pods(&self, values: &ContainerResources, allow_unhealthy: bool) -> Option<Problem> {
        if !allow_unhealthy && let Some(run) = &self.facts.record.run {
            let unhealthy = recheck::objecting(&self.unhealthy_at(values));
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

    pub(super) fn evicted(&self) -> Option<Problem> {
        let evictions = self.evictions();
        let run = evictions.iter().filter_map(|eviction| eviction.cut.by.run()).max()?;
        Some(Problem::Evicted { pods: evictions.iter().map(|eviction| NamedPod::of(eviction.pod)).collect(), run })
    }

    fn evictions(&self) -> Vec<Eviction<'_>> {
        Eviction::all(self.facts.pods.iter().copied(), || self.facts.standing().cuts(self.now))
    }
}
