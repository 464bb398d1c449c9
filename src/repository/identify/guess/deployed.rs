//! Compares the cluster with each revision of a source that may have been deployed.

use std::sync::Arc;

use serde_json::Value;

use super::facts::{Mismatch, is_volatile};
use crate::manifest::path::Segment;
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::pipeline::{Pipeline, ResolvedPipeline, narrow};
use crate::repository::discovery::subject::Subject;
use crate::repository::files::Snapshot;
use crate::repository::json;
use crate::repository::render::Output;

/// The fields that differ from the cluster in every such revision of the files. Any other may wait for a deploy.
pub(crate) fn lasting_mismatch(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    files: &[String],
    mismatch_in: impl Fn(Snapshot<'_>) -> Option<Mismatch>,
) -> Option<Mismatch> {
    let mut mismatch = mismatch_in(snapshot)?;
    if mismatch.fields().is_empty() {
        return Some(mismatch);
    }

    for edits in &DeployHistory::of(subject).since_deploy(files) {
        let revision = Snapshot { edits, ..snapshot };
        if differs_in(snapshot, revision, files, |path| !is_volatile(path))
            && let Some(other) = mismatch_in(revision)
        {
            mismatch.keep_fields_of(&other);
        }
    }
    Some(mismatch)
}

/// Whether the revision has changed a field that `matters`. Most commits only release an image, and need no render.
pub(super) fn differs_in(
    snapshot: Snapshot<'_>,
    revision: Snapshot<'_>,
    files: &[String],
    matters: impl Fn(&[Segment]) -> bool,
) -> bool {
    let mut edited = files.iter().filter(|file| [revision, snapshot].iter().any(|one| one.edits.contains_key(*file)));
    edited.any(|file| {
        let [one, other] = [revision, snapshot].map(|snapshot| Value::from(snapshot.documents(file)));
        json::differences(&one, &other).iter().any(|path| matters(path))
    })
}

pub(crate) fn files_of(subject: Subject<'_>, resolved: &ResolvedPipeline) -> Vec<String> {
    resolved.builds().flat_map(|build| subject.catalog.inputs(build).ordered.clone()).collect()
}

/// `None` if the pipeline does not render the workload.
pub(crate) fn workload_mismatch(subject: Subject<'_>, snapshot: Snapshot<'_>, pipeline: &Pipeline) -> Option<Mismatch> {
    Some(Mismatch::of_workload(&rendered_by(subject, snapshot, pipeline)?, &subject.live.workload))
}

pub(crate) fn rendered_by(subject: Subject<'_>, snapshot: Snapshot<'_>, pipeline: &Pipeline) -> Option<Value> {
    let output = output_of(subject, snapshot, pipeline)?;
    Some(output.objects[subject.workload_index(&output.objects)?].clone())
}

/// The render of the part of a pipeline that may have the workload.
pub(super) fn output_of(subject: Subject<'_>, snapshot: Snapshot<'_>, pipeline: &Pipeline) -> Option<Arc<Output>> {
    let resolved = pipeline.resolve(subject.catalog, snapshot).ok()?;
    let leaf = narrow(subject.catalog, &resolved.leaf, &subject.definitions());
    Some(subject.render(snapshot, &leaf))
}
