//! Reads the history of a workload's source.
//!
//! To find reverts, kapr reads the commits that change a line about resources in the source's files. Renames are
//! followed.
//!
//! A message with `run N (REVISION)`, `Undoes run N (REVISION)` or the trailers also counts as a commit of those
//! values, however old it is.

use jiff::Timestamp;

use super::choice::Chooser;
use super::output::CommitItem;
use crate::core::record::standing::source_history::{SourceChange, SourceHistory};
use crate::core::review::history::History;
use crate::core::review::proposal::Proposal;
use crate::error::CommandResult;
use crate::workflows::validated_values::WorkloadState;

/// The most commits that are read for a workload. Each takes two renders.
const MAX_COMMITS: usize = 25;

impl Chooser<'_> {
    pub(super) async fn history<'a>(
        &self,
        present: &'a WorkloadState,
        item: &CommitItem,
    ) -> CommandResult<History<'a>> {
        let placement = &item.placement;
        let mut in_git = item.recommendation.containers().clone();
        in_git.extend(placement.changes.iter().map(|change| (change.container.clone(), change.before)));
        let files = placement.files.keys().map(String::as_str).collect::<Vec<_>>();
        let commits = if files.is_empty() { Vec::new() } else { self.git.messages("HEAD", "", &files).await? };
        let is_own = |proposal: &Proposal| present.workload.as_ref().is_some_and(|live| live.uid == proposal.uid);
        let proposal = commits.iter().flat_map(|(id, message)| Proposal::in_message(id, message)).find(is_own);
        let mut history = History {
            record: &present.record,
            standing: &present.standing,
            in_git,
            contents: SourceHistory::default(),
            is_complete: false,
            messages: commits.into_iter().map(|(_, message)| message).collect(),
            proposed: proposal.map_or_default(|proposal| proposal.values),
        };
        if let Some(since) = history.oldest_disagreement() {
            history.contents = self.source_history(present, item, since).await?;
            history.is_complete = history.contents.changes.len() < MAX_COMMITS && !self.git.is_shallow().await;
        }
        Ok(history)
    }

    /// What the commits since a time have done to the source of a placed item.
    pub(super) async fn source_history(
        &self,
        present: &WorkloadState,
        item: &CommitItem,
        since: Timestamp,
    ) -> CommandResult<SourceHistory> {
        let placement = &item.placement;
        let files = placement.inputs.iter().chain(placement.original_files.keys()).cloned().collect();
        let mut commits = self.git.resource_commits("HEAD", &files, since, MAX_COMMITS + 1).await?;
        if commits.len() > MAX_COMMITS {
            commits.truncate(MAX_COMMITS);
            present.warn([format!("only the last {MAX_COMMITS} changes of its source were checked for a revert")]);
        }
        let mut changes = Vec::new();
        for commit in commits {
            let before = self.reader.values_at(&present.reference, &commit.parent).await?.unwrap_or_default();
            let after = self.reader.values_at(&present.reference, &commit.id).await?.unwrap_or_default();
            changes.push(SourceChange { committed_at: commit.committed_at, before, after });
        }
        Ok(SourceHistory { changes })
    }
}
