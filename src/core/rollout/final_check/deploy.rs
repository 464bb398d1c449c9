//! Whether the deploy command of `adopt` has succeeded for a workload.

use super::Live;
use crate::core::model::resources::{ContainerResources, restrict_to_keys};
use crate::core::model::workload::WorkloadView;
use crate::core::record::evidence::problem::Problem;
use crate::core::record::journal::Record;

/// What a deploy should leave.
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Expectation<'a> {
    pub before: &'a WorkloadView,
    pub values: &'a ContainerResources,
    /// No restart was announced, so other values are a failure.
    pub keeps_pods: bool,
    /// As it was before the deploy, because the run's own process may end it when the template changes.
    pub had_unfinished_run: bool,
    pub is_named: bool,
    pub allow_unhealthy: bool,
}

#[derive(Debug)]
pub(crate) enum AfterDeploy {
    Succeeded,
    /// The template has got these in place of the expected ones.
    OtherValues(ContainerResources),
    /// The template has changed during a run, so all pods get values without its verdict.
    OvertookRun,
    /// New pods may end the problem.
    Wait(Problem),
    Failed(Problem),
    /// The deploy has not changed the values, and old trouble must not fail a pipeline for the other workloads.
    OldTrouble(Problem),
}

impl Expectation<'_> {
    pub(crate) fn judge(&self, live: Live<'_>, record: &Record, has_time: bool) -> AfterDeploy {
        let Self { before, values, allow_unhealthy, .. } = *self;
        let template = &live.workload.template;
        let is_changed = *template != before.template;
        if self.had_unfinished_run && is_changed {
            return AfterDeploy::OvertookRun;
        }
        // The run judges its own pods.
        if self.had_unfinished_run && values.is_empty() {
            return AfterDeploy::Succeeded;
        }

        let has_other_values = is_changed && !template.gives_all(values);
        let deployed = if has_other_values { restrict_to_keys(template, values) } else { values.clone() };
        if has_other_values && self.keeps_pods {
            return AfterDeploy::OtherValues(deployed);
        }

        let Some(problem) = live.after_deploy(record, &deployed, allow_unhealthy) else {
            return AfterDeploy::Succeeded;
        };
        if !is_changed && !self.is_named {
            AfterDeploy::OldTrouble(problem)
        } else if has_time && live.may_recover(before, record, &deployed, allow_unhealthy) {
            AfterDeploy::Wait(problem)
        } else {
            AfterDeploy::Failed(problem)
        }
    }
}
