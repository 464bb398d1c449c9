//! Whether `adopt` would be refused, so that `status` suggests only commands that work.

use super::Status;
use crate::core::adopt::WorkloadSnapshot;
use crate::core::adopt::preflight::{adoptable_values, check_workload, count_pods_to_resize, is_created_since};
use crate::core::journal::Record;
use crate::core::model::resources::ContainerResources;
use crate::core::persist::values::later_changes;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::plan::plan;
use crate::core::run::observation::{Observation, ObservedWorkload};
use crate::core::run::outcome::RunOutcome;
use crate::core::run::policy::Policy;

#[derive(Clone, PartialEq, Debug)]
pub enum AdoptionBlocker {
    /// Some pods must first be resized to these values.
    Pods(ContainerResources),
    /// The template cannot be changed without replacing pods.
    Workload(Box<PreflightError>),
    /// Pods lack the values, and none can be resized now.
    NoEligiblePods,
}

/// `Pods` if the preflight of `adopt` would refuse the current pods.
pub(super) fn pods_blocker(
    record: &Record,
    observation: &Observation<'_>,
    server_minor: u32,
) -> Option<AdoptionBlocker> {
    let ObservedWorkload::Present(workload) = observation.workload else { return None };
    let pods = observation.pods.values().filter(|pod| !pod.terminating);
    let validated = adoptable_values(record, &workload.reference).ok()?;
    let (validated, _) = validated.for_template(record, workload, pods.clone()).ok()?;
    let plan = plan(workload, pods, &validated.target, &Policy::default(), server_minor);
    let is_new = |uid: &_| observation.pods.get(uid).is_some_and(|pod| is_created_since(record, pod));
    count_pods_to_resize(&plan, &workload.reference, &validated, is_new).err()?;
    let can_resize = plan.eligible().next().is_some();
    Some(if can_resize {
        AdoptionBlocker::Pods(validated.target_with_earlier_values)
    } else {
        AdoptionBlocker::NoEligiblePods
    })
}

impl Status {
    /// The values that `adopt` would write. `None` if it has nothing to write or is not the suggested subcommand.
    pub(crate) fn values_to_adopt(&self) -> Option<ContainerResources> {
        let validated =
            adoptable_values(&self.record, &self.workload).ok().filter(|validated| !validated.ended_as_persisted)?;
        let mut values = validated.target;
        let in_template = self.record.run.as_ref()?.started.template_target();
        values.retain(|name, _| in_template.contains_key(name));
        (super::persist_subcommand(&self.workload, self.managed_by) == "adopt" && self.owner.is_none())
            .then_some(values)
    }

    /// Whether a later change of the template has overtaken the last run, so that no command keeps its values.
    pub(crate) fn is_overtaken(&self) -> bool {
        let Some(run) = self.record.run.as_ref().filter(|run| run.outcome().is_some_and(RunOutcome::is_validated))
        else {
            return false;
        };
        let runs = self.record.all_runs();
        !later_changes(&runs, run.started.run, &run.started.target, &self.new_pod_values).is_empty()
    }

    /// Sets the blocker if the workload itself prevents an adoption. This replaces any `AdoptionBlocker::Pods`.
    pub fn check_adoption(&mut self, snapshot: &WorkloadSnapshot, values: &ContainerResources) {
        if let Some(refusal) = check_workload(snapshot, &self.workload, values, None) {
            self.adoption_blocker = Some(AdoptionBlocker::Workload(Box::new(refusal)));
        }
    }
}
