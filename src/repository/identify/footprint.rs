//! Which files the source of a workload may read, before it is identified.

use std::collections::BTreeSet;

use serde_json::Value;

use super::unowned::{has_own_chart, unowned_pipelines};
use super::values_files::{helm_build, possible_files};
use super::{Sought, unrelated_repository};
use crate::repository::Naming;
use crate::repository::discovery::declaration::possible_builds;
use crate::repository::discovery::owner::refers_to;
use crate::repository::discovery::pipeline::{Pipeline, narrow};
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Snapshot, default_values};
use crate::repository::json::{items, string};
use crate::repository::render::build::Build;

/// What the candidate sources of a workload depend on. Finding it renders no workload.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Footprint {
    /// The last build of each candidate.
    builds: Vec<Build>,
    /// The spec of each candidate's owner, which may have values of its own.
    owners: Vec<Value>,
    pub files: BTreeSet<String>,
    /// The files from which the owners are rendered. Most of them are about other workloads.
    pub owner_files: BTreeSet<String>,
}

impl Footprint {
    pub(crate) fn is_empty(&self) -> bool {
        self.builds.is_empty() && self.files.is_empty()
    }

    /// Whether the workload may render differently at another commit, from which the files `changed` differ.
    pub(crate) fn differs_from(&self, other: &Self, changed: &BTreeSet<String>) -> bool {
        self.builds != other.builds
            || self.owners != other.owners
            || self.files != other.files
            || !self.files.is_disjoint(changed)
    }
}

/// The owners that the repository declares for the workload, innermost only.
pub(crate) fn declared_owners(subject: Subject<'_>, snapshot: Snapshot<'_>) -> Vec<Value> {
    let resolve = |pipeline: Pipeline| pipeline.resolve(subject.catalog, snapshot).ok();
    subject
        .chain()
        .pipelines(snapshot)
        .into_iter()
        .filter_map(resolve)
        .filter_map(|mut one| Some(one.parents.pop()?.owner))
        .collect()
}

/// The manifests and kustomizations among which a workload is sought if no owner points to its source. The builds of
/// a chart are left out: they depend on the installed values, which a branch changes.
pub(crate) fn ownerless_candidates(sought: Sought<'_>, snapshot: Snapshot<'_>, naming: &Naming) -> Vec<Pipeline> {
    if sought.subject.live.release_name().is_some() && naming.named_file().is_none() {
        return Vec::new();
    }
    let mut pipelines = if sought.subject.chain().pipelines(snapshot).is_empty() {
        unowned_pipelines(sought.subject, snapshot, naming)
    } else {
        Vec::new()
    };
    pipelines.retain(|pipeline| matches!(pipeline.root, Build::Manifests(_)));
    pipelines
}

pub(crate) fn footprint(sought: Sought<'_>, snapshot: Snapshot<'_>, naming: &Naming) -> Footprint {
    let subject = sought.subject;
    let mut footprint = Footprint::default();
    if unrelated_repository(subject, naming).is_some() {
        return footprint;
    }

    let mut pipelines = subject.chain().pipelines(snapshot);
    let is_owner_known = subject.live.owner().is_some_and(|owner| subject.live.object(&owner).is_some());
    if let Some(assumed) = &naming.assumed {
        pipelines = vec![assumed.clone()];
    } else if pipelines.is_empty() && (!is_owner_known || naming.names_source()) {
        pipelines = unowned_pipelines(sought.subject, snapshot, naming);
        pipelines.extend(pipelines_without_entry(sought, snapshot, naming, &pipelines));
        footprint.files.extend(subject.catalog.helmfiles.inputs.iter().cloned());
        if has_own_chart(subject) && !has_values_file(snapshot, naming) {
            footprint.files.extend(possible_files(subject, snapshot, naming).into_iter().map(str::to_owned));
            let charts = subject.local_charts().into_iter().map(|chart| helm_build(subject, &default_values(chart)));
            pipelines.extend(charts.map(Build::Helm).map(Pipeline::of));
        }
    }
    let declared = naming.declared_release().map(|declared| possible_builds(subject, declared).swap_remove(0));
    pipelines.extend(declared.map(|helm| Pipeline::of(Build::Helm(helm))));
    footprint.files.extend(files_with_owner_inputs(subject, snapshot));
    let definitions = subject.definitions();
    for pipeline in pipelines {
        let leaf = match pipeline.resolve(subject.catalog, snapshot) {
            Ok(resolved) => {
                footprint.files.extend(subject.override_files(&resolved));
                footprint.owners.extend(resolved.parents.last().map(|stage| stage.owner["spec"].clone()));
                for stage in &resolved.parents {
                    footprint.owner_files.extend(subject.catalog.inputs(&stage.build).files.iter().cloned());
                }
                narrow(subject.catalog, &resolved.leaf, &definitions)
            }
            // A parent cannot be rendered, so any of its files may matter.
            Err(Some(_)) => pipeline.root,
            // This commit does not have the pipeline's owner.
            Err(None) => continue,
        };
        if matches!(leaf, Build::Unsupported(_)) {
            footprint.files.extend(files_in_owner_paths(subject));
        }
        let inputs = subject.catalog.inputs(&leaf);
        let targets = inputs.files.iter().filter_map(|file| snapshot.files.link_target(file));
        footprint.files.append(&mut inputs.files.clone());
        footprint.files.extend(targets.map(str::to_owned));
        footprint.builds.push(leaf);
    }
    footprint
}

/// Whether a declaration says which values the release has, and is not out of date.
fn has_values_file(snapshot: Snapshot<'_>, naming: &Naming) -> bool {
    match (naming.declared_release(), &naming.values_file) {
        (Some(declared), _) => declared.chart.is_some() || declared.values_files.iter().any(|file| snapshot.has(file)),
        (None, Some(file)) => snapshot.has(file),
        (None, None) => naming.declared_environment().is_some(),
    }
}

/// The further candidates, in case the file that `.kapr.yaml` names for the workload is no longer its source.
fn pipelines_without_entry(
    sought: Sought<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
    known: &[Pipeline],
) -> Vec<Pipeline> {
    if !naming.has_saved_file() {
        return Vec::new();
    }

    let mut pipelines = unowned_pipelines(sought.subject, snapshot, &naming.without_source());
    pipelines.retain(|pipeline| !known.contains(pipeline));
    pipelines
}

/// The files in the directories that the live owners sync.
fn files_in_owner_paths(subject: Subject<'_>) -> Vec<String> {
    let paths = subject.live.owner_paths();
    paths.iter().flat_map(|path| subject.catalog.files.under(path)).map(str::to_owned).collect()
}

/// The files that may define a ConfigMap or Secret from which a live owner of Flux takes variables or values.
fn files_with_owner_inputs(subject: Subject<'_>, snapshot: Snapshot<'_>) -> Vec<String> {
    let references = subject.live.owners.iter().flat_map(|owner| {
        items(&owner["spec"]["postBuild"]["substituteFrom"]).iter().chain(items(&owner["spec"]["valuesFrom"]))
    });
    let mut files = Vec::new();
    for reference in references {
        let generator = if reference["kind"] == "Secret" { "secretGenerator" } else { "configMapGenerator" };
        let is_definition = |object: &Value| {
            refers_to(reference, object) || items(&object[generator]).iter().any(|one| one["name"] == reference["name"])
        };
        let mentions = snapshot.files.texts().filter(|(_, text)| text.contains(string(&reference["name"])));
        let defining = mentions.filter(|(file, _)| snapshot.cached_documents(file).iter().any(is_definition));
        files.extend(defining.map(|(file, _)| file.to_owned()));
    }
    files
}
