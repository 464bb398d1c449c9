//! The workloads of a recommendation file that a rollout leaves out, although it would refuse them by name.

use super::{PreflightReport, RunSpec};

impl PreflightReport {
    /// Why a workload without an eligible pod has nothing to do.
    pub(crate) fn idle_reason(&self, spec: &RunSpec) -> Option<&'static str> {
        if self.is_resumed(spec) || self.safety.branch_refusal.is_some() || self.plan.eligible().next().is_some() {
            None
        } else if self.plan.pods.is_empty() {
            (self.workload.replicas == 0).then_some("it is scaled to zero")
        } else {
            let is_done = self.safety.is_on_all_pods && self.safety.unhealthy.is_empty() && !self.has_work(spec);
            (is_done && self.record.denial(&spec.revision()).is_none())
                .then_some("its pods have the values, and none is eligible")
        }
    }
}
