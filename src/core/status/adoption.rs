//! Whether `adopt` would be refused, so that `status` suggests only commands that work.

use super::{Status, suggestion};
use crate::core::adopt::preflight::check_workload;
use crate::core::adopt::{AdoptableValues, WorkloadSnapshot};
use crate::core::journal::Record;
use crate::core::model::resources::{ContainerResources, format_set_flags};
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::plan::plan;
use crate::core::run::observation::Observation;
use crate::core::run::policy::Policy;
use crate::core::standing::{Standing, Todo};
use crate::core::suggestion::Suggestion;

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
    standing: &Standing,
    observation: &Observation<'_>,
    server_minor: u32,
) -> Option<AdoptionBlocker> {
    let workload = observation.workload.view()?;
    let pods = observation.pods.values().filter(|pod| !pod.terminating);
    let adoptable = AdoptableValues::of(record, standing, workload, pods.clone()).ok()?;
    adoptable.count_pods_to_resize(record, workload, pods.clone(), server_minor).err()?;
    let can_resize =
        plan(workload, pods, &adoptable.values, &Policy::default(), server_minor).eligible().next().is_some();
    Some(if can_resize { AdoptionBlocker::Pods(adoptable.values) } else { AdoptionBlocker::NoEligiblePods })
}

impl Status {
    /// The suggested commands, most likely first. An `adopt` that would be refused is replaced by a command that works.
    pub(crate) fn next_commands(&self) -> Vec<Suggestion> {
        let suggest = |subcommand| suggestion(subcommand, &self.workload, self.deployer.as_ref());
        let rollout = |values: &ContainerResources| suggest("rollout").with_flags(&format_set_flags(values));
        let resolve = |subcommand: &&'static str| match (*subcommand, &self.adoption_blocker, &self.standing.todo) {
            ("rollout", _, Todo::Accept(values)) => rollout(values),
            ("rollout", ..) => rollout(&self.standing.values()),
            ("adopt", Some(AdoptionBlocker::Pods(values)), _) => {
                rollout(values).with_flags(if self.deployer.is_none() { " --persist=adopt" } else { "" })
            }
            ("adopt", Some(_), _) => suggest("export"),
            (subcommand, ..) => suggest(subcommand),
        };
        let has_values = !self.standing.values().is_empty() || matches!(self.standing.todo, Todo::Accept(_));
        self.subcommands.iter().filter(|subcommand| has_values || **subcommand != "rollout").map(resolve).collect()
    }

    /// The values that `adopt` would write by itself, if that is suggested.
    pub(crate) fn values_to_adopt(&self, template: &ContainerResources) -> Option<ContainerResources> {
        let mut values = self.standing.values();
        values.retain(|name, _| template.contains_key(name));
        (self.deployer.is_none() && self.subcommands.contains(&"adopt") && !values.is_empty()).then_some(values)
    }

    /// Sets the blocker if the workload itself prevents an adoption. This replaces any `AdoptionBlocker::Pods`.
    pub fn check_adoption(&mut self, snapshot: &WorkloadSnapshot, values: &ContainerResources) {
        if let Some(refusal) = check_workload(snapshot, &self.workload, values, None) {
            self.adoption_blocker = Some(AdoptionBlocker::Workload(Box::new(refusal)));
        }
    }
}
