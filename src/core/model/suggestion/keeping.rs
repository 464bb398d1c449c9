//! The subcommands that keep or restore values, by what manages the workload.

use super::{Suggestion, command, merge_branch};
use crate::core::model::managed_by::{Deployer, ManagedBy};
use crate::core::model::workload::WorkloadRef;

/// Keeps the values of a run that has taken them from a branch: git has them already, and the merge deploys them.
pub(crate) const MERGE_BRANCH: &str = "adopt --from git";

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

/// Whether the subcommand with these flags writes values where an operator would overwrite them, or not read them.
pub(crate) fn bypasses_operator(subcommand: &str, flags: &str) -> bool {
    matches!(subcommand, "adopt" | "commit" | MERGE_BRANCH) || flags.contains("--persist=adopt")
}

/// What to do in place of such a subcommand.
pub(crate) fn owner_advice(owner: &str) -> String {
    format!("to keep the values, set them in {owner}, which controls the template")
}

/// The subcommands that take rolled-back values out of the template and the manifest.
pub(crate) fn restore_subcommands(workload: &WorkloadRef, managed_by: Option<ManagedBy>) -> Vec<&'static str> {
    let first = persist_subcommand(workload, managed_by);
    let second = workload.kind.rolls_out_template().then_some(if managed_by.is_some() { "adopt" } else { "commit" });
    std::iter::once(first).chain(second).collect()
}

/// A subcommand for the workload. Where a tool manages the manifest, `adopt` needs that tool's deploy command.
pub(crate) fn suggestion(subcommand: &str, workload: &WorkloadRef, deployer: Option<&Deployer>) -> Suggestion {
    if subcommand == MERGE_BRANCH {
        return merge_branch(&workload.namespace);
    }
    let command = command(subcommand, workload).managed_by(deployer.map(|deployer| deployer.tool));
    command.deploying_with(deployer.filter(|_| subcommand == "adopt"))
}
