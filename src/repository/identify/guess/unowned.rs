//! The candidate sources of a workload that no Argo CD or Flux owner points to.

use super::release::{InstalledValues, drop_files_of_other_releases};
use crate::repository::discovery::chain::HELM_RELEASE_SOURCE;
use crate::repository::discovery::lookup::Lookup;
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::error::PlacementError;
use crate::repository::files::{default_values, is_kustomization};

use crate::repository::live::{GitOpsOwner, OwnerKind};
use crate::repository::render::build::{Build, ChartSource, HelmBuild};
use crate::repository::render::objects;

impl<'a> Lookup<'a> {
    /// The candidates for a workload without a known Argo CD or Flux owner.
    pub(in crate::repository::identify) fn unowned_pipelines(&self) -> Vec<Pipeline> {
        if let Some(file) = &self.options.values_file {
            return self.pipelines_reading_values(file);
        }
        let mut pipelines = Vec::new();
        // A manifest with the name of a workload that Helm installed is a sample or a leftover.
        if self.subject.live.release_name().is_none() || self.options.file.is_some() {
            pipelines = self.subject.catalog.pipelines_deploying(&self.subject.definitions());
        }
        // If --file names a kustomization that no candidate starts from, it becomes the only candidate, provided that
        // another kustomization includes it or nothing else was found.
        let named =
            self.options.file.as_ref().filter(|path| !pipelines.iter().any(|pipeline| pipeline.root.label() == **path));
        let named = named.and_then(|path| {
            self.snapshot.files.kustomization(path).or_else(|| is_kustomization(path).then(|| path.clone()))
        });
        if let Some(file) =
            named.filter(|file| self.subject.catalog.readers(file).next().is_some() || pipelines.is_empty())
        {
            return vec![Pipeline::of(Build::of_file(&file))];
        }
        pipelines.extend(self.installed_chart_builds().into_iter().map(Pipeline::of));
        pipelines
    }

    /// The pipelines that read a values file, or else a Helm build of it.
    fn pipelines_reading_values(&self, file: &str) -> Vec<Pipeline> {
        let releases = objects(self.snapshot.documents(file));
        let releases =
            releases.iter().filter_map(GitOpsOwner::from_object).filter(|owner| owner.kind == OwnerKind::HelmRelease);
        let parents = self.subject.catalog.pipelines_deploying(&[file].into());
        let mut pipelines = releases
            .flat_map(|release| parents.iter().map(move |parent| parent.then(release.clone(), HELM_RELEASE_SOURCE)))
            .collect::<Vec<_>>();
        let is_chart = |build: &Build| matches!(build, Build::Helm(_));
        let declared =
            self.subject.catalog.owners.iter().filter(|owner| owner.any_build_reads(file) && is_chart(&owner.leaf));
        pipelines.extend(
            declared.filter(|_| self.subject.live.release_name().is_none()).map(|owner| owner.pipeline.clone()),
        );
        if pipelines.is_empty() {
            pipelines.push(Pipeline::of(self.helm_build(file)));
        }
        pipelines
    }

    /// The build of the workload's release with one values file.
    fn helm_build(&self, file: &str) -> Build {
        let chart = self.subject.chart_reading(file);
        let is_default = matches!(&chart, ChartSource::Local(directory) if default_values(directory) == file);
        Build::Helm(HelmBuild {
            chart,
            release_name: self.subject.release_name().to_owned(),
            namespace: self.subject.workload.namespace.clone(),
            uses_release_values: true,
            files: if is_default { Vec::new() } else { vec![file.to_owned()] },
            ..HelmBuild::default()
        })
    }

    /// The builds that may have installed the workload's chart.
    fn installed_chart_builds(&self) -> Vec<Build> {
        let charts = self.subject.local_charts();
        let Some(installed) = self.installed_values() else {
            let builds = charts.iter().flat_map(|chart| {
                self.subject.catalog.chart_builds(chart, self.subject.release_name(), &self.subject.workload.namespace)
            });
            return builds.collect();
        };
        if installed.is_empty() && !charts.is_empty() {
            return charts.iter().map(|chart| self.helm_build(&default_values(chart))).collect();
        }

        let mut files = self.possible_values_files(installed);
        if self.options.file.is_none() {
            let former = self.formerly_equal_files().into_iter().filter(|file| !files.contains(file));
            files.extend(former.collect::<Vec<_>>());
            drop_files_of_other_releases(&mut files, self.subject.release_name(), &self.subject.live.release_names);
            self.prefer_equal(
                &mut files,
                |file| vec![(*file).to_owned()],
                |file, snapshot| InstalledValues { snapshot, ..installed }.values_of(file),
            );
        }
        files.into_iter().map(|file| self.helm_build(file)).collect()
    }

    /// The files that no stable value of a plain Helm release contradicts.
    pub(in crate::repository::identify) fn possible_values_files(
        &self,
        installed: InstalledValues<'a>,
    ) -> Vec<&'a str> {
        let mut files = if installed.is_empty() {
            installed.empty_files(self.subject.release_name())
        } else {
            installed.matching_files()
        };
        if self.options.file.is_none() {
            drop_files_of_other_releases(&mut files, self.subject.release_name(), &self.subject.live.release_names);
        }
        files
    }

    /// The refusal for a release whose values are spread over several files.
    pub(super) fn split_values_error(&self) -> Option<PlacementError> {
        let installed = self.installed_values().filter(|installed| installed.matching_files().is_empty())?;
        let mut files = installed.suppliers(&installed.stable_paths());
        // These belong to other releases.
        files.retain(|file| !self.subject.catalog.helmfiles.inputs.contains(*file));
        let files = installed.without_redundant(files).into_iter().map(str::to_owned).collect::<Vec<_>>();
        let release = self.subject.release_name().to_owned();
        (!files.is_empty()).then_some(PlacementError::SplitValues { release, files })
    }
}
