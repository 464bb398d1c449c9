//! What a source gives the workload, in any revision of its files.

use serde_json::Value;

use super::release::installed_values;
use crate::repository::discovery::helmfile;
use crate::repository::discovery::pipeline::{Pipeline, ResolvedPipeline, narrow};
use crate::repository::discovery::subject::Subject;
use crate::repository::files::Snapshot;
use crate::repository::render::build::Build;
use crate::repository::render::helm::user_values;

pub(super) fn files_of(subject: Subject<'_>, resolved: &ResolvedPipeline) -> Vec<String> {
    resolved.builds().flat_map(|build| subject.catalog.inputs(build).ordered.clone()).collect()
}

pub(super) fn rendered_by(subject: Subject<'_>, snapshot: Snapshot<'_>, pipeline: &Pipeline) -> Option<Value> {
    let resolved = pipeline.resolve(subject.catalog, snapshot).ok()?;
    let output = subject.render(snapshot, &narrow(subject.catalog, &resolved.leaf, &subject.definitions()));
    Some(output.objects[subject.workload_index(&output.objects)?].clone())
}

/// What can be compared with the cluster: the Helm values if the installed ones are known, and otherwise the workload.
pub(super) fn comparable(subject: Subject<'_>, snapshot: Snapshot<'_>, pipeline: &Pipeline) -> Option<Value> {
    let leaf = pipeline.resolve(subject.catalog, snapshot).ok()?.leaf;
    let (Some(installed), Build::Helm(helm)) = (installed_values(subject, snapshot), &leaf) else {
        return rendered_by(subject, snapshot, pipeline);
    };

    Some(match &helm.helmfile {
        Some(id) => helmfile::release(snapshot, id)?.values(snapshot).merged,
        None if helm.uses_release_values && pipeline.hops.is_empty() => installed.merged(&helm.files),
        None => user_values(snapshot, helm),
    })
}
