//! The proof that a branch removes a workload, and has neither broken its manifest nor handed it to another source.
//!
//! A workload counts as removed if its source still renders completely, and the branch adds or changes nothing that
//! could deploy it: no other owner, no chart that is not rendered, and no broken manifest.

use serde_json::Value;

use super::objects::Documents;
use super::{CommitFiles, Rendition, SourceQuery};
use crate::core::model::workload::WorkloadRef;
use crate::manifest::path::is_unambiguous;
use crate::repository::discovery::application_set::is_application_set;
use crate::repository::files::{is_documentation, is_kustomization};
use crate::repository::json;
use crate::repository::live::OwnerKind;
use crate::repository::render::build::Build;
use crate::repository::render::objects;

impl CommitFiles {
    /// For a workload that this commit does not render. `before` has the changed files as they were at `earlier`.
    pub(crate) fn proves_removal(&self, query: &SourceQuery, earlier: &Rendition, before: &Documents) -> bool {
        let snapshot = self.snapshot();
        // Without its owner, another one may deploy it.
        let Ok(resolved) = earlier.source.pipeline.resolve(&self.catalog, snapshot) else { return false };
        if earlier.is_approximate() || resolved.incomplete_reason().is_some() {
            return false;
        }
        let mut leaf = resolved.leaf;
        if let Build::Manifests(manifests) = &mut leaf {
            manifests.entries.retain(|entry| snapshot.has(entry));
        }
        let output = self.catalog.renderer.render(snapshot, &leaf, query.live.release.as_ref());
        let inputs = self.catalog.inputs(&leaf);
        let may_deploy = |(file, old): (&String, &Vec<Value>)| {
            let is_of_own_chart = matches!(leaf, Build::Helm(_)) && inputs.files.contains(file);
            if !snapshot.has(file) || is_documentation(file) {
                false
            } else if self.catalog.files.is_chart_template(file) {
                !is_of_own_chart
            } else if !self.catalog.files.is_manifest(file) {
                snapshot.masked_text(file).contains(&query.workload.name)
            } else if !is_unambiguous(&snapshot.masked_text(file)) {
                true
            } else if is_of_own_chart || is_kustomization(file) {
                false
            } else {
                let mut new = snapshot.documents(file);
                new.retain(|document| document.is_object() && !old.contains(document));
                new.into_iter().any(|document| self.may_deploy(file, document, &query.workload, earlier))
            }
        };
        output.incomplete_reason.is_none() && !before.iter().any(may_deploy)
    }

    /// Whether a new or changed document may bring the workload back.
    fn may_deploy(&self, file: &str, document: Value, workload: &WorkloadRef, earlier: &Rendition) -> bool {
        let objects = objects([document]);
        if objects.is_empty() {
            // It is a broken manifest, or has values. Only a local chart shows what those do.
            return self.local_charts_reading(file).is_empty() && !file.starts_with('.');
        }
        objects.iter().any(|object| {
            if OwnerKind::of(object).is_some() || is_application_set(object) {
                return !earlier.source.pipeline.hops.iter().any(|hop| hop.owner.is(object));
            }
            let may_be = |written: &str, live: &str| written.is_empty() || written == live || written.contains("${");
            let has_name = may_be(json::name(object), &workload.name);
            let has_namespace = may_be(json::namespace(object).unwrap_or_default(), &workload.namespace);
            has_name && has_namespace && json::containers(object).next().is_some()
        })
    }
}
