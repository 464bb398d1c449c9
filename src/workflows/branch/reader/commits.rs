//! Reads and renders the files of a commit or tree. Each is indexed once.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use serde_json::Value;

use super::BranchReader;
use super::cache::Cache;
use crate::error::{CommandError, CommandResult};
use crate::repository::Renderer;
use crate::repository::committed::{CommitFiles, Footprint, Rendition, SourceQuery};
use crate::repository::error::PlacementError;
use crate::repository::files::Files;
use crate::workflows::renderers::blocking;

/// The index of each commit that has been read.
pub(super) type Indexes = Cache<String, Arc<Mutex<CommitFiles>>>;

impl BranchReader {
    pub(super) async fn footprint(&self, commit: &str, query: &Arc<SourceQuery>) -> CommandResult<Footprint> {
        let query = query.clone();
        self.with_commit(commit, move |committed| committed.footprint(&query)).await
    }

    pub(super) async fn render(
        &self,
        commit: &str,
        query: &Arc<SourceQuery>,
        earlier: Option<&Rendition>,
    ) -> CommandResult<Result<Rendition, PlacementError>> {
        let query = query.clone();
        let earlier = earlier.cloned();
        self.with_commit(commit, move |committed| committed.read(&query, earlier.as_ref())).await
    }

    /// The documents of each file at two commits.
    pub(super) async fn documents(
        &self,
        [from, to]: [&str; 2],
        files: &BTreeSet<String>,
    ) -> CommandResult<Vec<[Value; 2]>> {
        let at = async |commit: &str| {
            let files = files.clone();
            self.with_commit(commit, move |committed| committed.documents(&files).into_values()).await
        };
        Ok(at(from).await?.zip(at(to).await?).map(|(before, after)| [before.into(), after.into()]).collect())
    }

    /// Runs blocking work on the files of a commit or tree.
    pub(super) async fn with_commit<T: Send + 'static>(
        &self,
        commit: &str,
        work: impl FnOnce(&mut CommitFiles) -> T + Send + 'static,
    ) -> CommandResult<T> {
        let committed = self.index(commit).await?;
        let work = move || work(&mut committed.lock().unwrap_or_else(PoisonError::into_inner));
        blocking(&self.tools, &self.signals, work).await
    }

    pub(super) async fn index(&self, commit: &str) -> CommandResult<Arc<Mutex<CommitFiles>>> {
        if let Some(known) = self.commits.get(commit) {
            return Ok(known);
        }
        let tree = self.git.tree(commit).await?;
        let root = self.git.root.clone();
        let remotes = self.clone.remotes.clone();
        let renderer = Renderer::new(self.tools.clone())?;
        let build = move || Files::of_tree(&root, tree).map(|files| CommitFiles::new(files, renderer, &remotes));
        let built = blocking(&self.tools, &self.signals, build).await?;
        let committed = Arc::new(Mutex::new(built.map_err(|error| CommandError::refused(error.to_string()))?));
        self.commits.insert(commit.to_owned(), committed.clone());
        Ok(committed)
    }
}
