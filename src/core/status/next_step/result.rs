//! What the state of a workload adds to the result of its run.

use super::{Next, NextStep};
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::{Suggestion, follow_up};
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::Run;
use crate::core::record::standing::Standing;
use crate::core::rollout::control::lowered_by_run;
use crate::core::rollout::run_result::RunResult;

impl RunResult {
    pub(crate) fn apply_next(&mut self, next: &Next, run: &Run, standing: &Standing) {
        self.next = next.commands();
        self.remaining_edit.clone_from(&next.edit);
        self.check_time.clone_from(&next.check_time);
        if !self.conclusion.is_validated() {
            let of_others = standing.pod_only.replacements(&ContainerResources::new());
            of_others.settings().for_each(|value| self.new_pod_values.set(value));
            return;
        }
        self.new_pod_values = standing.pod_only.replacements(&self.target);

        let is_settled = !matches!(next.step, NextStep::Undo(_) | NextStep::Fix(_));
        if is_settled && !self.next.iter().any(Suggestion::measures) {
            self.next.extend(follow_up_of(run, &self.workload));
        }
    }
}

/// `None` unless the run has lowered a value and knows a Prometheus.
pub(super) fn follow_up_of(run: &Run, workload: &WorkloadRef) -> Option<Suggestion> {
    let prometheus = &run.started.policy.analysis.prometheus;
    let is_cut = !lowered_by_run(run).is_empty();
    (prometheus.is_configured() && is_cut)
        .then(|| follow_up().with_flags(&prometheus.as_url_flag().unwrap_or_default()).on(workload))
}
