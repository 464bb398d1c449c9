//! Compares the cluster with each revision of a source that may have been deployed.

use serde_json::Value;

use super::facts::{Mismatch, is_volatile};
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::lookup::Lookup;
use crate::repository::discovery::pipeline::{Pipeline, ResolvedPipeline, narrow};
use crate::repository::files::Snapshot;
use crate::repository::json;

impl Lookup<'_> {
    /// The fields that differ from the cluster in every such revision of the files. Any other may wait for a deploy.
    pub(in crate::repository::identify) fn lasting_mismatch(
        &self,
        files: &[String],
        mismatch_in: impl Fn(&Lookup<'_>) -> Option<Mismatch>,
    ) -> Option<Mismatch> {
        let mut mismatch = mismatch_in(self)?;
        if mismatch.fields().is_empty() {
            return Some(mismatch);
        }

        for edits in &DeployHistory::of(self.subject).since_deploy(files) {
            let snapshot = Snapshot { edits, ..self.snapshot };
            if self.has_other_facts(snapshot, files)
                && let Some(other) = mismatch_in(&Lookup { snapshot, forecast: None, ..*self })
            {
                mismatch.keep_fields_of(&other);
            }
        }
        Some(mismatch)
    }

    /// Most commits only release an image, and need no render.
    fn has_other_facts(&self, revision: Snapshot<'_>, files: &[String]) -> bool {
        let mut edited =
            files.iter().filter(|file| [revision, self.snapshot].iter().any(|one| one.edits.contains_key(*file)));
        edited.any(|file| {
            let [one, other] = [revision, self.snapshot].map(|snapshot| Value::from(snapshot.documents(file)));
            json::differences(&one, &other).iter().any(|path| !is_volatile(path))
        })
    }

    pub(in crate::repository::identify) fn files_of(&self, resolved: &ResolvedPipeline) -> Vec<String> {
        resolved.builds().flat_map(|build| self.subject.catalog.inputs(build).ordered.clone()).collect()
    }

    /// `None` if the pipeline does not render the workload.
    pub(in crate::repository::identify) fn workload_mismatch(&self, pipeline: &Pipeline) -> Option<Mismatch> {
        Some(Mismatch::of_workload(&self.rendered_by(pipeline)?, &self.subject.live.workload))
    }

    pub(in crate::repository::identify) fn rendered_by(&self, pipeline: &Pipeline) -> Option<Value> {
        let resolved = pipeline.resolve(self.subject.catalog, self.snapshot).ok()?;
        let leaf = narrow(self.subject.catalog, &resolved.leaf, &self.subject.definitions());
        let output = self.subject.catalog.renderer.render(self.snapshot, &leaf, self.subject.live.release.as_ref());
        Some(output.objects[self.subject.workload_index(&output.objects)?].clone())
    }
}
