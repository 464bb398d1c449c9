//! A source that the user has declared, with flags or in `.kapr.yaml`, because no owner can be read.

use super::lookup::Lookup;

use crate::repository::edit::order::looks_shared;

use super::owner::application_sources;
use crate::repository::files::{Edits, Snapshot, base_name, join};
use crate::repository::render::build::{Build, ChartSource, HelmBuild};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Declaration {
    Release(DeclaredRelease),
    /// The environment of a helmfile.
    Environment(String),
}

/// Paths are relative to the root of the work tree.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DeclaredRelease {
    /// Only an entry of `.kapr.yaml` has it.
    pub name: Option<String>,
    pub chart: Option<String>,
    /// Lowest precedence first. They need not be tracked.
    pub values_files: Vec<String>,
}

impl DeclaredRelease {
    pub(crate) fn chart_source(&self) -> Option<ChartSource> {
        Some(ChartSource::Local(join("", self.chart.as_ref()?)?))
    }
}

impl Lookup<'_> {
    /// Whether a build is that of the declaration.
    pub(crate) fn declares(&self, helm: &HelmBuild) -> bool {
        let declared = self.options.declared_release();
        helm.uses_release_values
            && helm.helmfile.is_none()
            && declared.is_some_and(|own| own.values_files == helm.files)
    }

    /// The declared values files that git does not have.
    pub(crate) fn untracked_files<'b>(&self, build: &'b Build) -> Vec<&'b String> {
        match build {
            Build::Helm(helm) if self.declares(helm) => {
                helm.files.iter().filter(|file| !self.snapshot.files.has(file)).collect()
            }
            _ => Vec::new(),
        }
    }

    /// The values file that a release is taken to have for itself: the last one, unless that is outside git.
    pub(crate) fn own_layer<'h>(&'h self, helm: &'h HelmBuild) -> Option<&'h str> {
        let last = helm.files.last()?;
        let tracked = helm.files.iter().rfind(|file| self.snapshot.has(file) || self.creates(helm, file));
        Some(self.snapshot.files.resolve(tracked.filter(|file| !looks_shared(file)).unwrap_or(last)))
    }

    /// Whether a file is the last one of the declaration, or an Application's optional last one, and is yet to be created.
    pub(crate) fn creates(&self, helm: &HelmBuild, file: &String) -> bool {
        let mut sources = self.subject.live.owners.iter().flat_map(application_sources);
        let is_optional = sources.any(|source| source["helm"]["ignoreMissingValueFiles"] == true);
        (self.declares(helm) || is_optional) && helm.files.last() == Some(file) && self.snapshot.files.may_create(file)
    }

    /// The build under the first name of a release for which it renders the workload.
    pub(crate) fn declared_build(&self, declared: &DeclaredRelease) -> HelmBuild {
        let mut builds = self.possible_builds(declared);
        let index = if builds.len() > 1 { builds.iter().position(|helm| self.is_rendered_by(helm)) } else { None };
        builds.swap_remove(index.unwrap_or_default())
    }

    pub(crate) fn is_rendered_by(&self, helm: &HelmBuild) -> bool {
        let unedited = Snapshot { edits: &Edits::new(), ..self.snapshot };
        let output = self.subject.catalog.renderer.render(
            unedited,
            &Build::Helm(helm.clone()),
            self.subject.live.release.as_ref(),
        );
        self.subject.workload_index(&output.objects).is_some()
    }

    /// Never empty. They all read the same files.
    pub(crate) fn possible_builds(&self, declared: &DeclaredRelease) -> Vec<HelmBuild> {
        let last_file = declared.values_files.last().map_or("", String::as_str);
        let helm = HelmBuild {
            chart: declared.chart_source().unwrap_or_else(|| self.subject.chart_reading(last_file)),
            namespace: self.subject.release_namespace().to_owned(),
            uses_release_values: true,
            files: declared.values_files.clone(),
            ..HelmBuild::default()
        };
        let names = self.possible_release_names(declared);
        names.into_iter().map(|release_name| HelmBuild { release_name, ..helm.clone() }).collect()
    }

    /// Only Helm itself records the name. Argo CD uses that of the Application, unless `releaseName` is set.
    fn possible_release_names(&self, declared: &DeclaredRelease) -> Vec<String> {
        let recorded = self.subject.live.release_name().filter(|_| self.subject.live.is_installed_by_helm());
        let known = self.subject.live.release_key();
        if let Some(name) = recorded.or(declared.name.as_deref().filter(|_| known.is_none())) {
            return vec![name.to_owned()];
        }

        let workload = self.subject.workload.name.as_str();
        let chart = declared.chart.as_deref().map(base_name).filter(|name| *name != ".");
        let prefixes = workload.match_indices('-').map(|(end, _)| &workload[..end]).chain([workload]);
        let guessed = self.subject.live.release_label().into_iter().chain(chart).chain(prefixes);
        known.into_iter().chain(guessed.map(str::to_owned)).collect()
    }
}
