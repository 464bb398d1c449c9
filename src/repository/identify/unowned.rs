//! The candidate sources of a workload that no Argo CD or Flux owner points to.

use std::collections::BTreeSet;

use super::bases::{Bases, withdraw_overridden};
use super::candidates::{Found, find, select_among, why_no_candidate};
use super::facts::Mismatch;
use super::unknown::{Role, SourceQuestion};
use super::values_files::{self, helm_build, possible_files};
use super::{Sought, Source};
use crate::repository::Naming;
use crate::repository::discovery::chain::HELM_RELEASE_SOURCE;
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::discovery::subject::Subject;
use crate::repository::error::{Absence, PlacementError};
use crate::repository::files::{Snapshot, child, default_values, is_kustomization};
use crate::repository::live::{GitOpsOwner, OwnerKind};
use crate::repository::prefer::prefer;
use crate::repository::render::build::Build;
use crate::repository::render::objects;

/// The source that flags name, or else the only candidate.
pub(super) fn select_unowned(
    sought: Sought<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
) -> Result<Source, PlacementError> {
    let subject = sought.subject;
    let mut pipelines = unowned_pipelines(subject, snapshot, naming);
    if naming.named_file().is_some() {
        return select_among(sought, snapshot, naming, pipelines);
    }

    let bases = Bases::of(subject, &defining_files(subject, naming));
    pipelines.extend(bases.distinct.iter().cloned());
    let found =
        find(sought, snapshot, naming, pipelines).and_then(|found| with_live_selector(subject, found, &bases.distinct));

    let mut candidates = found.as_ref().map_or_default(|found| found.candidates(subject, snapshot));
    for candidate in candidates.iter_mut().filter(|candidate| bases.distinct.contains(&candidate.pipeline)) {
        candidate.role = Role::Base;
    }
    withdraw_overridden(subject, &mut candidates);
    candidates.extend(bases.closer_than(subject, snapshot, &candidates));
    if has_own_chart(subject) {
        candidates.extend(values_files::candidates(subject, snapshot, naming));
    }
    if candidates.is_empty() {
        let cause = why_no_candidate(subject, snapshot);
        return Err(found.err().unwrap_or(PlacementError::Absent { workload: subject.workload.clone(), cause }));
    }

    let only = SourceQuestion::new(subject, candidates).into_only()?;
    let known = found.ok().and_then(|found| found.sources.into_iter().find(|source| source.pipeline == only));
    known.map_or_else(|| select_among(sought, snapshot, naming, vec![only]), Ok)
}

/// The pipelines that read the named file. Without one, the outermost kustomizations and manifests with the workload.
pub(super) fn unowned_pipelines(subject: Subject<'_>, snapshot: Snapshot<'_>, naming: &Naming) -> Vec<Pipeline> {
    if let Some(file) = &naming.values_file {
        return pipelines_reading_values(subject, snapshot, file);
    }
    let mut pipelines = subject.catalog.pipelines_deploying(&defining_files(subject, naming));
    let Some(path) = &naming.file else { return pipelines };

    // If --file names a kustomization that no candidate starts from, it becomes the only candidate, provided that
    // another kustomization includes it or nothing else was found.
    let is_root = pipelines.iter().any(|pipeline| pipeline.root.label() == *path);
    let named = snapshot.files.kustomization(path).or_else(|| is_kustomization(path).then(|| path.clone()));
    let named = named.filter(|file| subject.catalog.readers(file).next().is_some() || pipelines.is_empty());
    if let Some(file) = named.filter(|_| !is_root) {
        return vec![Pipeline::of(Build::of_file(&file))];
    }

    if has_own_chart(subject) {
        let defaults = subject.local_charts().into_iter().map(default_values);
        let mut files = possible_files(subject, snapshot, naming).into_iter().map(str::to_owned).collect::<Vec<_>>();
        if files.is_empty() || subject.live.release.is_none() {
            files.extend(defaults);
        }
        prefer(&mut files, |file| std::path::Path::new(file).starts_with(path));
        pipelines.extend(files.iter().map(|file| Pipeline::of(Build::Helm(helm_build(subject, file)))));
    }
    pipelines
}

/// The manifests of the workload, and its chart if a kustomization inflates that.
fn defining_files<'a>(subject: Subject<'a>, naming: &Naming) -> BTreeSet<&'a str> {
    // A manifest with the name of a workload that Helm installed is a sample or a leftover.
    if subject.live.release_name().is_some() && naming.file.is_none() {
        return BTreeSet::new();
    }

    let charts = subject.local_charts().into_iter().filter(|chart| is_inflated(subject, chart));
    let chart_files =
        charts.filter_map(|chart| subject.catalog.files.under(chart).find(|file| *file == child(chart, "Chart.yaml")));
    subject.definitions().into_iter().chain(chart_files).collect()
}

/// Whether Helm may have rendered the workload without a kustomization.
pub(super) fn has_own_chart(subject: Subject<'_>) -> bool {
    let is_installed = subject.live.release_name().is_some() || subject.live.release.is_some();
    is_installed || subject.local_charts().iter().any(|chart| !is_inflated(subject, chart))
}

fn is_inflated(subject: Subject<'_>, chart: &str) -> bool {
    subject.catalog.readers(&child(chart, "Chart.yaml")).next().is_some()
}

/// A selector cannot change, but a pipeline may add labels to it. A base that does not render cannot have been applied.
fn with_live_selector(subject: Subject<'_>, mut found: Found, bases: &[Pipeline]) -> Result<Found, PlacementError> {
    found.unrendered.retain(|pipeline| !bases.contains(pipeline));
    let live = &subject.live.workload["spec"]["selector"]["matchLabels"];
    let mismatch = |source: &Source| {
        let rendered = source.rendered.as_ref().filter(|_| live.is_object());
        rendered.map_or_default(|rendered| Mismatch::between(&rendered["spec"]["selector"]["matchLabels"], live))
    };

    let origin = found.sources[0].pipeline.label();
    found.sources.retain(|source| mismatch(source).source.is_empty());
    prefer(&mut found.sources, |source| mismatch(source).live.is_empty());
    if found.sources.is_empty() {
        return Err(PlacementError::Absent {
            workload: subject.workload.clone(),
            cause: Absence::OtherSelector { origin },
        });
    }
    Ok(found)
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
        pipelines.push(Pipeline::of(Build::Helm(helm_build(subject, file))));
    }
    pipelines
}
