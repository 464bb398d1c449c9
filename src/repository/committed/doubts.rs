//! The doubts about the values that a branch gives a workload, whoever has written them.
//!
//! A doubt is something that kapr could not confirm (see `doubt.rs`). `commit` would call the same edit "not verified".

use std::collections::BTreeSet;

use super::{CommitFiles, Rendition, SourceQuery};
use crate::core::model::resources::ContainerResources;
use crate::repository::doubt::{Doubts, plugin_note};
use crate::repository::edit::doubts::{Change, about_change, about_rendering, without_neighbors};
use crate::repository::files::{Edits, Snapshot};
use crate::repository::identify::Scope;
use crate::repository::json;

/// A source at the merge base of a branch.
pub(crate) struct Before {
    /// The inputs that the branch changes. A new one is empty.
    pub files: Edits,
    /// Those in which it changes a line about CPU or memory.
    pub with_resources: BTreeSet<String>,
}

impl CommitFiles {
    pub(crate) fn texts(&self, files: &BTreeSet<String>) -> Edits {
        let text = |file: &String| self.snapshot().text(file).unwrap_or_default().into_owned();
        files
            .iter()
            .filter(|file| self.catalog.files.is_manifest(file))
            .map(|file| (file.clone(), text(file)))
            .collect()
    }

    /// `head` is what this commit gives the workload, and `base` what the merge base gives it.
    pub(crate) fn doubts(
        &self,
        query: &SourceQuery,
        head: &Rendition,
        base: &ContainerResources,
        before: &Before,
    ) -> Doubts {
        let mut replaced = base.clone();
        replaced.retain(|name, old| head.values.get(name).is_some_and(|new| new != old));
        if replaced.is_empty() {
            return about_rendering(&head.source, &head.output);
        }

        let snapshot = Snapshot { edits: &before.files, ..self.snapshot() };
        let scope = Scope { subject: self.subject(query), snapshot, source: &head.source };
        let files = without_neighbors(scope, &head.leaf, &before.with_resources);

        let change = Change { values: &head.values, output: &head.output, files: &files, replaced: &replaced };
        about_change(scope, &change)
    }

    /// The parts of a source that kapr has not read or run.
    pub(crate) fn unchecked_parts(&self, query: &SourceQuery, head: &Rendition) -> Vec<String> {
        let unread = head.leaf.unread_reason().map(|reason| format!("{reason}; it may override the values"));
        let plugin = self.subject(query).path_behind_plugin(&head.leaf).map(|path| plugin_note(&path));
        unread.into_iter().chain(plugin).map(|part| format!("not checked: {part}")).collect()
    }

    /// The files that hold the workload's resources or values: those of the build that renders it, and those that declare
    /// its Application, Kustomization or `HelmRelease`.
    pub(crate) fn value_files(&self, head: &Rendition) -> BTreeSet<String> {
        let mut files = self.catalog.inputs(&head.leaf).files.clone();
        if let Some(parent) = head.source.resolved.parents.last() {
            let owner = json::name(&parent.owner);
            let inputs = self.catalog.inputs(&parent.build);
            let naming = inputs.files.iter().filter(|file| self.snapshot().masked_text(file).contains(owner));
            files.extend(naming.cloned());
        }
        files.iter().map(|file| self.catalog.files.resolve(file).to_owned()).collect()
    }
}
