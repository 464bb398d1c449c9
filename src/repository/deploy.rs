//! How a commit reaches the cluster. `commit` derives its suggested commands from this.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use super::edit::order::is_unsynced;
use super::identify::Scope;
use super::json;
use crate::core::model::workload::managed_by::ManagedBy;

/// The revision that stands for the default branch of a repository.
pub(crate) const HEAD: &str = "HEAD";

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum DeployMethod {
    /// Argo CD or Flux syncs these revisions of the repository: [`HEAD`] if they are not known.
    Sync(BTreeSet<String>),
    /// A pipeline or a person runs a command. That may change what the files render, so kapr never invents one.
    #[default]
    Unknown,
}

impl DeployMethod {
    /// `changed`: the files of the source that the commit changes.
    pub(super) fn of<'a>(scope: Scope<'_>, changed: impl Iterator<Item = &'a String>) -> Self {
        let Scope { subject, source, .. } = scope;
        let live = subject.live;
        let are_unsynced = changed.map(|file| is_unsynced(scope, file)).reduce(|all, next| all && next);
        // Only the live Application shows that no other repository syncs it.
        let changes_only_owner = are_unsynced == Some(true) && !live.owners.is_empty();
        if changes_only_owner || !ManagedBy::of(&live.workload["metadata"]).is_some_and(ManagedBy::syncs_git) {
            return Self::Unknown;
        }

        // Use the first Argo CD or Flux object that names revisions: those in the cluster, then those declared in the
        // repository, innermost first.
        let declared = source.resolved.parents.iter().rev().map(|stage| &stage.owner);
        let mut revisions =
            live.owners.iter().chain(declared).map(|owner| subject.catalog.source_resolver.synced_revisions(owner));
        Self::Sync(revisions.find(|found| !found.is_empty()).unwrap_or_else(|| [HEAD.to_owned()].into()))
    }
}

/// The longest health check of the Flux Kustomizations whose declaration is among the `changed` files. Flux may sync the
/// merge with the old spec first. That check then waits for the workload that `adopt` has paused, and the new spec waits
/// for the check.
pub(super) fn health_check(scope: Scope<'_>, changed: &BTreeSet<String>) -> Option<Duration> {
    let stages = scope.source.resolved.parents.iter();
    let declared = stages.filter(|stage| !scope.subject.catalog.inputs(&stage.build).files.is_disjoint(changed));
    declared.filter_map(|stage| health_check_timeout(&stage.owner)).max()
}

pub(super) fn health_check_timeout(owner: &Value) -> Option<Duration> {
    let spec = &owner["spec"];
    let checks_health = spec["wait"] == true || !json::items(&spec["healthChecks"]).is_empty();
    let timeout = spec["timeout"].as_str().or(spec["interval"].as_str()).filter(|_| checks_health)?;
    humantime::parse_duration(timeout).ok()
}
