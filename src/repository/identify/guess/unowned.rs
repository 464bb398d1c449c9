//! The candidate sources of a workload that no Argo CD or Flux owner points to.

use super::release::{
    InstalledValues, drop_files_of_other_releases, former_versions, installed_values, prefer_identical,
};
use crate::repository::Naming;
use crate::repository::discovery::chain::HELM_RELEASE_SOURCE;
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::discovery::subject::Subject;
use crate::repository::error::PlacementError;
use crate::repository::files::{Snapshot, child, default_values, is_kustomization};
use crate::repository::identify::{Sought, Source};

use crate::repository::live::{GitOpsOwner, OwnerKind};
use crate::repository::render::build::{Build, ChartSource, HelmBuild};
use crate::repository::render::objects;

/// The candidates for a workload without a known Argo CD or Flux owner.
pub(crate) fn unowned_pipelines(sought: Sought<'_>, snapshot: Snapshot<'_>, naming: &Naming) -> Vec<Pipeline> {
    let subject = sought.subject;
    if let Some(file) = &naming.values_file {
        return pipelines_reading_values(subject, snapshot, file);
    }
    let mut pipelines = Vec::new();
    // A manifest with the name of a workload that Helm installed is a sample or a leftover.
    if subject.live.release_name().is_none() || naming.file.is_some() {
        let charts = subject.local_charts().into_iter().map(|chart| child(chart, "Chart.yaml")).collect::<Vec<_>>();
        let mut files = subject.definitions();
        files.extend(charts.iter().map(String::as_str).filter(|chart| subject.catalog.readers(chart).next().is_some()));
        pipelines = subject.catalog.pipelines_deploying(&files);
    }
    // If --file names a kustomization that no candidate starts from, it becomes the only candidate, provided that
    // another kustomization includes it or nothing else was found.
    let named = naming.file.as_ref().filter(|path| !pipelines.iter().any(|pipeline| pipeline.root.label() == **path));
    let named = named
        .and_then(|path| snapshot.files.kustomization(path).or_else(|| is_kustomization(path).then(|| path.clone())));
    if let Some(file) = named.filter(|file| subject.catalog.readers(file).next().is_some() || pipelines.is_empty()) {
        return vec![Pipeline::of(Build::of_file(&file))];
    }
    pipelines.extend(installed_chart_builds(sought, snapshot, naming).into_iter().map(Pipeline::of));
    pipelines
}

/// The kustomizations on which a source builds, and that have the workload too.
pub(super) fn bases_of<'a>(subject: Subject<'a>, source: &Source) -> Vec<&'a str> {
    let inputs = subject.catalog.inputs(&source.resolved.leaf);
    let label = source.resolved.leaf.label();

    let readers = subject.definitions().into_iter().flat_map(|file| subject.catalog.readers(file));
    readers.filter(|file| *file != label && inputs.kustomizations.contains(*file)).collect()
}

/// The pipelines that read a values file, or else a Helm build of it.
fn pipelines_reading_values(subject: Subject<'_>, snapshot: Snapshot<'_>, file: &str) -> Vec<Pipeline> {
    let releases = objects(snapshot.documents(file));
    let releases =
        releases.iter().filter_map(GitOpsOwner::from_object).filter(|owner| owner.kind == OwnerKind::HelmRelease);
    let parents = subject.catalog.pipelines_deploying(&[file].into());
    let mut pipelines = releases
        .flat_map(|release| parents.iter().map(move |parent| parent.then(release.clone(), HELM_RELEASE_SOURCE)))
        .collect::<Vec<_>>();
    let is_chart = |build: &Build| matches!(build, Build::Helm(_));
    let declared = subject.catalog.owners.iter().filter(|owner| owner.any_build_reads(file) && is_chart(&owner.leaf));
    pipelines.extend(declared.filter(|_| subject.live.release_name().is_none()).map(|owner| owner.pipeline.clone()));
    if pipelines.is_empty() {
        pipelines.push(Pipeline::of(helm_build(subject, file)));
    }
    pipelines
}

/// The build of the workload's release with one values file.
fn helm_build(subject: Subject<'_>, file: &str) -> Build {
    let chart = subject.chart_reading(file);
    let is_default = matches!(&chart, ChartSource::Local(directory) if default_values(directory) == file);
    Build::Helm(HelmBuild {
        chart,
        release_name: subject.release_name().to_owned(),
        namespace: subject.workload.namespace.clone(),
        uses_release_values: true,
        files: if is_default { Vec::new() } else { vec![file.to_owned()] },
        ..HelmBuild::default()
    })
}

/// The builds that may have installed the workload's chart.
fn installed_chart_builds(sought: Sought<'_>, snapshot: Snapshot<'_>, naming: &Naming) -> Vec<Build> {
    let subject = sought.subject;
    let mut charts = subject.local_charts();
    let Some(installed) = installed_values(subject, snapshot) else {
        // The kustomization that inflates a chart is the source of its workloads.
        let is_installed = subject.live.release_name().is_some();
        charts.retain(|chart| is_installed || subject.catalog.readers(&child(chart, "Chart.yaml")).next().is_none());
        let builds = charts
            .iter()
            .flat_map(|chart| subject.catalog.chart_builds(chart, subject.release_name(), &subject.workload.namespace));
        return builds.collect();
    };
    if installed.is_empty() && !charts.is_empty() {
        return charts.iter().map(|chart| helm_build(subject, &default_values(chart))).collect();
    }

    let mut files = possible_values_files(subject, naming, installed);
    if naming.file.is_none() {
        prefer_identical(
            sought,
            snapshot,
            &mut files,
            |file| vec![(*file).to_owned()],
            |file, snapshot| InstalledValues { snapshot, ..installed }.values_of(file),
        );
    }
    files.into_iter().map(|file| helm_build(subject, file)).collect()
}

/// The files that no stable value of a plain Helm release contradicts.
pub(crate) fn possible_values_files<'a>(
    subject: Subject<'a>,
    naming: &Naming,
    installed: InstalledValues<'a>,
) -> Vec<&'a str> {
    let former = if naming.file.is_none() { former_versions(subject, installed) } else { Vec::new() };
    let mut files = if installed.is_empty() {
        installed.empty_files(subject.release_name())
    } else {
        installed.agreeing_files(&former)
    };
    if naming.file.is_none() {
        drop_files_of_other_releases(&mut files, subject.release_name(), &subject.live.release_names);
    }
    files
}

/// The refusal for a release whose values are spread over several files.
pub(super) fn split_values_error(subject: Subject<'_>, snapshot: Snapshot<'_>) -> Option<PlacementError> {
    let installed = installed_values(subject, snapshot).filter(|installed| installed.agreeing_files(&[]).is_empty())?;
    let mut files = installed.suppliers(&installed.stable_paths());
    // These belong to other releases.
    files.retain(|file| !subject.catalog.helmfiles.inputs.contains(*file));
    let files = installed.without_redundant(files).into_iter().map(str::to_owned).collect::<Vec<_>>();
    let release = subject.release_name().to_owned();
    (!files.is_empty()).then_some(PlacementError::SplitValues { release, files })
}
