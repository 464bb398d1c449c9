//! What the user has said about the source of a workload, with flags or in `.kapr.yaml`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::config::RepositoryConfig;
use super::discovery::pipeline::Pipeline;
use super::discovery::subject::Subject;
use super::error::PlacementError;
use super::files::{Files, Snapshot};
use super::identify::answer::{NAME, name_in, names};
use super::render::build::{Build, HelmBuild};
use super::{Declaration, DeclaredRelease};
use crate::core::model::workload::WorkloadRef;

/// Paths are relative to the root of the work tree.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Naming {
    /// A manifest, a patch, a kustomization or a directory.
    pub file: Option<String>,
    /// The values file to edit.
    pub values_file: Option<String>,
    pub declaration: Option<Declaration>,
    /// The user says that the named source serves only this environment.
    pub is_exclusive: bool,
    /// Set once the entries of `.kapr.yaml` have been applied.
    pub named_by: Option<NamedBy>,
    /// The paths that `.kapr.yaml` has for any workload of the namespace.
    pub saved_overlays: BTreeSet<String>,
    /// The selected workloads that the flags are not meant for.
    pub exempt: Arc<BTreeSet<WorkloadRef>>,
    /// `.kapr.yaml` with the answers of this command, which no commit has yet.
    pub(crate) unsaved: Option<Arc<RepositoryConfig>>,
    /// The candidate that an undo takes for the source.
    pub(crate) assumed: Option<Pipeline>,
    /// The path of each container's resources in `values_file`, such as `web.resources`.
    pub values_paths: BTreeMap<String, String>,
}

/// Where a naming comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NamedBy {
    Nothing,
    Flags,
    Entry,
    /// An entry in the oldest format, which may be another cluster's.
    EntryWithoutCluster,
}

impl Naming {
    pub(crate) const fn declared_release(&self) -> Option<&DeclaredRelease> {
        if let Some(Declaration::Release(release)) = &self.declaration { Some(release) } else { None }
    }

    pub(super) fn declared_environment(&self) -> Option<&str> {
        if let Some(Declaration::Environment(name)) = &self.declaration { Some(name) } else { None }
    }

    /// Whether they say that the source is a chart, and which values it reads.
    pub(crate) const fn names_chart(&self) -> bool {
        self.values_file.is_some() || self.declaration.is_some()
    }

    pub(crate) const fn names_source(&self) -> bool {
        self.file.is_some() || self.names_chart()
    }

    /// The path given with `--values-file` or, failing that, with `--file`.
    pub(super) fn named_file(&self) -> Option<&str> {
        self.values_file.as_deref().or(self.file.as_deref())
    }

    pub(super) fn without_source(&self) -> Self {
        Self {
            file: None,
            values_file: None,
            values_paths: BTreeMap::new(),
            declaration: None,
            named_by: self.named_by.map(|_| NamedBy::Nothing),
            ..self.clone()
        }
    }

    pub(crate) fn assuming(&self, candidate: Pipeline) -> Self {
        Self { assumed: Some(candidate), named_by: Some(NamedBy::Nothing), ..self.without_source() }
    }

    pub(super) fn config(&self, snapshot: Snapshot<'_>) -> Result<RepositoryConfig, PlacementError> {
        self.unsaved.as_deref().cloned().map_or_else(|| RepositoryConfig::of(snapshot), Ok)
    }

    fn paths_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut String> {
        let release =
            if let Some(Declaration::Release(release)) = &mut self.declaration { Some(release) } else { None };
        let of_release =
            release.into_iter().flat_map(|release| release.chart.iter_mut().chain(&mut release.values_files));
        of_release.chain(&mut self.values_file).chain(&mut self.file)
    }

    pub(crate) fn has_pattern(&self) -> bool {
        self.clone().paths_mut().any(|path| path.contains(NAME))
    }

    /// With the workload's name in place of `{name}`.
    pub(super) fn expanded(&self, subject: Subject<'_>) -> Self {
        let mut expanded = self.clone();
        let Some(pattern) = expanded.paths_mut().rfind(|path| path.contains(NAME)).cloned() else { return expanded };

        let names = names(subject);
        let name = name_in(&subject.catalog.files, &pattern, &names).unwrap_or(&names[0]);
        expanded.paths_mut().for_each(|path| *path = path.replace(NAME, name));
        expanded
    }

    /// Whether `.kapr.yaml` names one file, which may be out of date, and not a whole source.
    pub(super) const fn has_saved_file(&self) -> bool {
        match self.named_by {
            Some(NamedBy::Entry) => self.declaration.is_none(),
            Some(NamedBy::EntryWithoutCluster) => true,
            Some(NamedBy::Nothing | NamedBy::Flags) | None => false,
        }
    }

    /// One values file without a chart only names the file to edit. kapr then finds the rest of the source.
    pub(crate) fn with_release(self, release: DeclaredRelease) -> Self {
        match (&release.chart, &release.values_files[..]) {
            (None, []) => self,
            (None, [file]) => Self { values_file: Some(file.clone()), ..self },
            (_, files) => {
                let values_file = files.last().filter(|_| !self.values_paths.is_empty()).cloned();
                Self { values_file, declaration: Some(Declaration::Release(release)), ..self }
            }
        }
    }

    /// Whether a build is that of the declaration.
    pub(crate) fn declares(&self, helm: &HelmBuild) -> bool {
        let declared = self.declared_release();
        helm.uses_release_values
            && helm.helmfile.is_none()
            && declared.is_some_and(|own| own.values_files == helm.files)
    }

    /// The declared values files that git does not have.
    pub(crate) fn untracked_files<'b>(&self, files: &Files, build: &'b Build) -> Vec<&'b String> {
        match build {
            Build::Helm(helm) if self.declares(helm) => helm.files.iter().filter(|file| !files.has(file)).collect(),
            _ => Vec::new(),
        }
    }
}
