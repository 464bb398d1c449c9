//! How a commit reaches the cluster. `commit` derives its suggested commands from this.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use super::files::{folder, is_gotmpl, is_kustomization};
use super::identify::{Scope, Source};
use super::json;
use super::render::build::{Build, ChartSource, HelmBuild};
use crate::core::model::workload::managed_by::ManagedBy;
use crate::repository::images::OtherImage;

/// The revision that stands for the default branch of a repository.
pub(crate) const HEAD: &str = "HEAD";

/// Paths are relative to the root of the work tree.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum DeployMethod {
    /// Argo CD or Flux syncs these revisions of the repository: [`HEAD`] if they are not known.
    Sync(BTreeSet<String>),
    KubectlApply {
        path: String,
        is_kustomization: bool,
        /// The manifest sets no namespace.
        needs_namespace: bool,
    },
    HelmUpgrade {
        release: String,
        namespace: String,
        chart: String,
        values_files: Vec<String>,
    },
    /// kubectl or Helm would deploy another image than the one that runs.
    SetsImage(OtherImage),
    /// For example, a release whose chart is not in the work tree.
    #[default]
    Unknown,
}

impl DeployMethod {
    /// The upgrade that kapr prints reuses the release's values, so it removes none.
    pub(crate) fn for_removal(self) -> Self {
        if matches!(self, Self::HelmUpgrade { .. }) { Self::Unknown } else { self }
    }

    pub(crate) const fn other_image(&self) -> Option<&OtherImage> {
        if let Self::SetsImage(image) = self { Some(image) } else { None }
    }

    /// For an edit of an Application that nothing syncs.
    pub(super) fn of_owner(scope: Scope<'_>) -> Self {
        match &scope.source.resolved.parents[..] {
            // A manifest without a namespace cannot be applied, because only the user knows that of Argo CD.
            [stage] if json::namespace(&stage.owner).is_some() && can_be_applied(scope, &stage.build) => {
                let entry = stage.build.label();
                let is_kustomization = is_kustomization(&entry);
                let path = if is_kustomization { folder(&entry) } else { &entry }.to_owned();
                Self::KubectlApply { path, is_kustomization, needs_namespace: false }
            }
            _ => Self::Unknown,
        }
    }

    /// `leaf` is the last build of `selected`, narrowed to the entries that define the workload.
    pub(super) fn of(scope: Scope<'_>, leaf: &Build) -> Self {
        let Scope { subject, source, .. } = scope;
        let live = subject.live;
        if ManagedBy::of(&live.workload["metadata"]).is_some_and(ManagedBy::syncs_git) {
            // Use the first Argo CD or Flux object that names revisions: those in the cluster, then those declared in
            // the repository, innermost first.
            let declared = source.resolved.parents.iter().rev().map(|stage| &stage.owner);
            let mut revisions =
                live.owners.iter().chain(declared).map(|owner| subject.catalog.source_resolver.synced_revisions(owner));
            return Self::Sync(revisions.find(|found| !found.is_empty()).unwrap_or_else(|| [HEAD.to_owned()].into()));
        }
        // kubectl and helm would omit the patches and substitutions of the Argo CD or Flux object.
        if !source.resolved.parents.is_empty() {
            return Self::Unknown;
        }
        if let Some(image) = source.rendered.as_ref().and_then(|rendered| OtherImage::find(rendered, &live.workload)) {
            return Self::SetsImage(image);
        }
        match (leaf, live.release_name()) {
            (Build::Manifests(manifests), None) if manifests.entries.len() == 1 && can_be_applied(scope, leaf) => {
                let entry = manifests.entries[0].as_str();
                let is_kustomization = is_kustomization(entry);
                let path = if is_kustomization { folder(entry) } else { entry }.to_owned();
                let needs_namespace = source.rendered.as_ref().and_then(json::namespace).is_none();
                Self::KubectlApply { path, is_kustomization, needs_namespace }
            }
            // Only Helmfile can evaluate its layers and templated values files.
            (Build::Helm(HelmBuild { chart: ChartSource::Local(chart), files, helmfile: None, .. }), Some(release))
                if !files.iter().any(|file| is_gotmpl(file)) && !may_be_other_environment(source) =>
            {
                Self::HelmUpgrade {
                    release: release.to_owned(),
                    namespace: live.release_namespace().unwrap_or(&subject.workload.namespace).to_owned(),
                    chart: chart.clone(),
                    values_files: files.clone(),
                }
            }
            _ => Self::Unknown,
        }
    }
}

fn can_be_applied(scope: Scope<'_>, build: &Build) -> bool {
    !may_be_other_environment(scope.source) && !scope.subject.catalog.inputs(build).needs_build_flags
}

/// A deploy of another environment's files would replace this cluster's objects, so kapr suggests no command for it.
const fn may_be_other_environment(source: &Source) -> bool {
    source.naming.assumed.is_some()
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
