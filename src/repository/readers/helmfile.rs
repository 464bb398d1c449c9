//! The releases of a helmfile that read a file, and what an edit does to them.

use super::{Reader, ReaderKind, Relation};
use crate::manifest::gotmpl::PLACEHOLDER;
use crate::repository::discovery::catalog::Catalog;
use crate::repository::discovery::helmfile::{Layer, Release};
use crate::repository::files::{Snapshot, base_name, child};
use crate::repository::identify::Scope;
use crate::repository::json::string;
use crate::repository::render::build::{Build, ChartSource};

pub(super) fn releases<'a>(Scope { subject, snapshot, source }: Scope<'a>, file: &str) -> Vec<Reader<'a>> {
    let catalog = subject.catalog;
    let mut releases = catalog.helmfiles.releases.iter().collect::<Vec<_>>();
    releases.retain(|release| {
        release.reads(file)
            || reads_in_chart(catalog, release, file)
            || reads_in_manifests(catalog, release, file)
            || may_use_chart(snapshot, release, file)
    });

    if let Some(id) = source.resolved.leaf.helmfile() {
        releases.retain(|release| !release.is(id));
    } else if let Some(own) =
        releases.iter().position(|one| one.name() == subject.release_name() && subject.is_in_own_namespace(one))
    {
        // The source was found without the helmfile. If that has the release, one of its environments is this one.
        releases.remove(own);
    }

    let readers = releases.into_iter().map(|release| {
        let relation = if release.may_be_unused { Relation::Unused } else { Relation::Other };
        Reader { name: release.label(), relation, kind: ReaderKind::Helmfile(release) }
    });
    readers.collect()
}

pub(super) fn reads_in_chart(catalog: &Catalog, release: &Release, file: &str) -> bool {
    let is_chart_file = !catalog.helmfiles.inputs.contains(file) || catalog.files.is_default_values(file);
    let chart = Build::of_chart(release.chart.clone());
    is_chart_file && matches!(release.chart, ChartSource::Local(_)) && catalog.inputs(&chart).files.contains(file)
}

pub(super) fn reads_in_manifests(catalog: &Catalog, release: &Release, file: &str) -> bool {
    release.manifests.as_ref().is_some_and(|directory| match catalog.files.kustomization(directory) {
        Some(kustomization) => catalog.inputs(&Build::of_file(&kustomization)).files.contains(file),
        None => file.starts_with(&child(directory, "")),
    })
}

/// Whether `file` belongs to a chart with the name of the release's, whose directory is unknown.
pub(super) fn may_use_chart(Snapshot { files, .. }: Snapshot<'_>, release: &Release, file: &str) -> bool {
    let path = string(&release.identity["Chart"]);
    path.contains(PLACEHOLDER)
        && (files.is_default_values(file) || files.is_chart_template(file))
        && files.chart_of(file).is_some_and(|chart| base_name(chart) == base_name(path))
}

/// The lines of templates that are behind a condition which is unknown in this environment.
pub(super) fn omitted(layers: &[Layer]) -> Vec<impl PartialEq + use<'_>> {
    layers.iter().filter_map(|layer| Some(&layer.resolved.as_ref()?.omitted)).collect()
}
