//! The subcommands that keep or restore values, by what manages the workload.

use super::{Suggestion, command};
use crate::core::model::resources::{ContainerResources, Resources};
use crate::core::model::workload::WorkloadRef;
use crate::core::model::workload::managed_by::{Deployer, ManagedBy};

/// The subcommand that persists values which exist only on the running pods.
pub(crate) const fn persist_subcommand(workload: &WorkloadRef, managed_by: Option<ManagedBy>) -> &'static str {
    let kind = workload.kind;
    match managed_by {
        None if kind.rolls_out_template() => "adopt",
        // A workload with an immutable template is recreated from its manifest.
        Some(_) if kind.rolls_out_template() || kind.has_immutable_template() => "commit",
        Some(_) | None => "export",
    }
}

/// An operator would overwrite what such a subcommand writes, or not read it.
pub(crate) fn owner_advice(owner: &str) -> String {
    format!("to keep the values, set them in {owner}, which controls the template")
}

/// The commands that write the values into the template, one for each container. They replace the pods.
pub(crate) fn set_resources(workload: &WorkloadRef, values: &ContainerResources) -> Vec<Suggestion> {
    let commands = values.iter().map(|(name, values)| {
        let flags = format!(" -c {name}{}{}", amounts_flag(values, "requests"), amounts_flag(values, "limits"));
        Suggestion::kubectl("set resources").on(workload).with_flags(&flags)
    });
    commands.collect()
}

/// ` --limits=cpu=1,memory=1Gi`, or nothing.
fn amounts_flag(values: &Resources, section: &str) -> String {
    let amounts = values.present().filter_map(|(key, amount)| {
        let resource = key.path().strip_prefix(section)?.strip_prefix('.')?;
        Some(format!("{resource}={}", key.exact(amount)))
    });
    let amounts = amounts.collect::<Vec<_>>().join(",");
    if amounts.is_empty() { amounts } else { format!(" --{section}={amounts}") }
}

/// A subcommand for the workload. Where a tool manages the manifest, `adopt` needs that tool's deploy command.
pub(crate) fn suggestion(subcommand: &str, workload: &WorkloadRef, deployer: Option<&Deployer>) -> Suggestion {
    let command = command(subcommand, workload).managed_by(deployer.map(|deployer| deployer.tool));
    command.deploying_with(deployer.filter(|_| subcommand == "adopt"))
}
