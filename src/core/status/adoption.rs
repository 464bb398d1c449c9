//! Whether `adopt` or `rollout` would be refused, so that `status` suggests only commands that work.

use super::Status;
use super::remedy::Remedy;
use super::suggestions::is_undo_next;
use crate::core::model::resources::{ContainerResources, format_set_flags};
use crate::core::model::suggestion::add_helm_upgrade;
use crate::core::model::suggestion::keeping::MERGE_BRANCH;
use crate::core::model::suggestion::keeping::suggestion;
use crate::core::model::suggestion::{Suggestion, from_git};
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::plan::plan;
use crate::core::record::journal::Record;
use crate::core::record::run::policy::Policy;
use crate::core::record::standing::{Standing, Todo};
use crate::core::rollout::adopt::preflight::check_workload;
use crate::core::rollout::adopt::{AdoptableValues, WorkloadSnapshot};
use crate::core::rollout::observation::Observation;
use crate::core::rollout::undo::Undo;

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
    let pods = observation.pods.values().filter(|pod| pod.is_live());
    let adoptable = AdoptableValues::of(record, &named(standing, record), workload, pods.clone()).ok()?;
    adoptable.count_pods_to_resize(record, workload, pods, server_minor).err()?;
    let can_resize = has_eligible_pod(&adoptable.values, observation, server_minor);
    Some(if can_resize { AdoptionBlocker::Pods(adoptable.values) } else { AdoptionBlocker::NoEligiblePods })
}

/// What stands for a suggested `adopt`, which names the workload and so takes up reverted values again.
fn named(standing: &Standing, record: &Record) -> Standing {
    standing.clone().revived(record)
}

fn has_eligible_pod(values: &ContainerResources, observation: &Observation<'_>, server_minor: u32) -> bool {
    let pods = observation.pods.values().filter(|pod| pod.is_live());
    let Some(workload) = observation.workload.view() else { return false };
    plan(workload, pods, values, &Policy::default(), server_minor).eligible().next().is_some()
}

/// The values of a suggested `rollout`: those to accept, or else those that stand.
fn rollout_values(standing: &Standing) -> ContainerResources {
    if let Todo::Accept(values) = &standing.todo { values.clone() } else { standing.values() }
}

/// Whether a suggested `rollout` has values, and a pod to validate them on.
pub(super) fn can_roll_out(standing: &Standing, observation: &Observation<'_>, server_minor: u32) -> bool {
    let values = rollout_values(standing);
    !values.is_empty() && has_eligible_pod(&values, observation, server_minor)
}

impl Status {
    /// The suggested commands, most likely first. An `adopt` that would be refused is replaced by a command that works.
    pub(crate) fn next_commands(&self) -> Vec<Suggestion> {
        let suggest = |subcommand| suggestion(subcommand, &self.workload, self.deployer.as_ref());
        let rollout = |values: &ContainerResources| suggest("rollout").with_flags(&format_set_flags(values));
        let resolve = |subcommand: &&'static str| match (*subcommand, &self.adoption_blocker) {
            ("rollout", _) => rollout(&rollout_values(&self.standing)),
            ("adopt", Some(AdoptionBlocker::Pods(values))) => {
                rollout(values).with_flags(if self.deployer.is_none() { " --persist=adopt" } else { "" })
            }
            (MERGE_BRANCH, Some(AdoptionBlocker::Pods(_))) => {
                from_git("rollout", &self.workload.namespace).on(&self.workload)
            }
            ("adopt", Some(_)) => suggest("export"),
            (subcommand, _) => suggest(subcommand),
        };
        // Reverted values do not stand, so nothing replaces the `adopt` that would take them up again.
        let omits_adopt = self.adoption_blocker.is_some() && matches!(self.standing.todo, Todo::Accept(_));
        let subcommands = self.subcommands.iter().filter(|subcommand| !omits_adopt || **subcommand != "adopt");
        // They are the first subcommands, and have their own operands.
        let undo = self.undo.as_ref().filter(|undo| is_undo_next(undo, &self.standing, &self.final_check));
        let steps = undo.map(Undo::commands).unwrap_or_default();
        let others = subcommands.skip(steps.len()).map(resolve);
        let others = steps.into_iter().chain(others);
        let fix = self.fix().map(Remedy::commands).unwrap_or_default();
        let mut commands = fix.iter().cloned().chain(others.filter(|other| !fix.contains(other))).collect::<Vec<_>>();
        if let Some(upgrade) = &self.helm_upgrade {
            add_helm_upgrade(&mut commands, upgrade);
        }
        commands
    }

    /// The values that `adopt` would write by itself, if that is suggested.
    pub(crate) fn values_to_adopt(&self, template: &ContainerResources) -> Option<ContainerResources> {
        let mut values = named(&self.standing, &self.record).values();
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
