//! The workloads of one source read the same files, so all that depends only on those files is found and kept once.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::BranchReader;
use super::cache::Cache;
use crate::error::CommandResult;
use crate::repository::committed::environments::ChangedInputs;
use crate::repository::committed::{Before, CommitFiles, Rendition, SourceKey};
use crate::repository::files::Edits;
use crate::workflows::branch::deployed::Deployed;

pub(crate) type FileSet = Arc<BTreeSet<String>>;

#[derive(Default)]
pub(super) struct FileSets {
    lists: Cache<FileSet, FileSet>,
    contents: Cache<FilesAtCommit, Arc<Edits>>,
    sources: Cache<BranchedSource, Arc<SourceFiles>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct BranchedSource {
    merge_base: String,
    before: Option<SourceKey>,
    after: SourceKey,
}

/// The files of a source that a branch touches. See the fields of `BranchSource`.
pub(super) struct SourceFiles {
    pub inputs: FileSet,
    pub rendered: FileSet,
    pub before: Before,
    pub changed_at_base: ChangedInputs,
    pub changed_at_head: ChangedInputs,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FilesAtCommit {
    commit: String,
    files: FileSet,
}

impl BranchReader {
    pub(super) async fn source_files(
        &self,
        deployed: &Deployed,
        base: Option<&Rendition>,
        head: &Rendition,
    ) -> CommandResult<Arc<SourceFiles>> {
        let key = BranchedSource {
            merge_base: deployed.base.clone(),
            before: base.map(Rendition::source_key),
            after: head.source_key(),
        };
        if let Some(known) = self.file_sets.sources.get(&key) {
            return Ok(known);
        }

        let files = Arc::new(Box::pin(self.read_source_files(deployed, base, head)).await?);
        self.file_sets.sources.insert(key, files.clone());
        Ok(files)
    }

    async fn read_source_files(
        &self,
        deployed: &Deployed,
        base: Option<&Rendition>,
        head: &Rendition,
    ) -> CommandResult<SourceFiles> {
        let changed = &deployed.changed;
        let mut rendered = self.ask(&self.head, head, changed, CommitFiles::rendered_files).await?;
        if let Some(base) = base {
            rendered.extend(self.ask(&deployed.base, base, changed, CommitFiles::rendered_files).await?);
        }

        let with_values =
            self.ask(&self.head, head, changed, |at, head, changed| &at.value_files(head) & changed).await?;
        let files = self.with_commit(&deployed.base, move |base| base.texts(&with_values)).await?;
        let with_resources = files.keys().filter(|file| deployed.with_resources.contains(*file)).cloned().collect();

        Ok(SourceFiles {
            inputs: self.shared(&self.ask(&self.head, head, changed, |at, head, _| at.inputs_of(head)).await?),
            rendered: self.shared(&rendered),
            before: Before { files, with_resources },
            changed_at_base: self.ask(&deployed.base, head, changed, CommitFiles::changed_inputs).await?,
            changed_at_head: self.ask(&self.head, head, changed, CommitFiles::changed_inputs).await?,
        })
    }

    /// Asks the files of a commit about a source and the `changed` files.
    async fn ask<T: Send + 'static>(
        &self,
        commit: &str,
        source: &Rendition,
        changed: &BTreeSet<String>,
        question: fn(&CommitFiles, &Rendition, &BTreeSet<String>) -> T,
    ) -> CommandResult<T> {
        let source = source.clone();
        let changed = changed.clone();
        self.with_commit(commit, move |committed| question(committed, &source, &changed)).await
    }

    pub(in crate::workflows::branch) fn shared(&self, files: &BTreeSet<String>) -> FileSet {
        self.file_sets.lists.get(files).unwrap_or_else(|| {
            let shared = Arc::new(files.clone());
            self.file_sets.lists.insert(shared.clone(), shared.clone());
            shared
        })
    }

    /// The manifests among the files, as a checkout of the commit would have them. A missing one is empty.
    pub(crate) async fn manifests_at(&self, commit: &str, files: &BTreeSet<String>) -> Arc<Edits> {
        let key = FilesAtCommit { commit: commit.to_owned(), files: self.shared(files) };
        if let Some(known) = self.file_sets.contents.get(&key) {
            return known;
        }

        let manifests = files.iter().filter(|file| self.git.is_manifest(file)).cloned().collect();
        let contents = Arc::new(self.git.contents_at(commit, &manifests).await);
        self.file_sets.contents.insert(key, contents.clone());
        contents
    }
}
