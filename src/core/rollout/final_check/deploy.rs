//! Whether the deploy command of `adopt` has succeeded for a workload.

use super::Live;
use crate::core::model::resources::{ContainerResources, Setting, restrict_to_keys};
use crate::core::model::workload::WorkloadView;
use crate::core::record::evidence::problem::Problem;
use crate::core::record::journal::Record;

/// What a deploy should leave.
pub(crate) struct Expectation<'a> {
    pub before: &'a WorkloadView,
    pub values: &'a ContainerResources,
    /// No restart was announced, so other values are a failure.
    pub keeps_pods: bool,
    /// See `Standing::unpassed`.
    pub unpassed: &'a [Setting],
    /// What the checkout renders. A sync may bring that after the command has ended.
    pub in_git: &'a ContainerResources,
    pub concern: Concern,
    pub allow_unhealthy: bool,
}

/// How a workload has come into the command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Concern {
    Named,
    /// By a label, a file or the branch.
    Selected,
    /// It only shares the namespace, so it is judged only if the deploy changes its values.
    Bystander,
}

#[derive(Debug)]
pub(crate) enum AfterDeploy {
    Succeeded,
    /// The template has got these in place of the expected ones.
    OtherValues(ContainerResources),
    /// All pods get these values, although their run has not passed.
    Unpassed(ContainerResources),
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
        let brought = self.unpassed.iter().filter(|value| template.gives(value) || self.in_git.gives(value));
        let brought: ContainerResources = brought.cloned().collect();
        if !brought.is_empty() {
            return AfterDeploy::Unpassed(brought);
        }
        // That run has judged its own pods.
        if !self.unpassed.is_empty() && values.is_empty() {
            return AfterDeploy::Succeeded;
        }

        let is_changed = *template != before.template;
        if !is_changed && self.concern == Concern::Bystander {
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
        if !is_changed && self.concern != Concern::Named {
            AfterDeploy::OldTrouble(problem)
        } else if has_time && live.may_recover(before, record, &deployed, allow_unhealthy) {
            AfterDeploy::Wait(problem)
        } else {
            AfterDeploy::Failed(problem)
        }
    }
}
