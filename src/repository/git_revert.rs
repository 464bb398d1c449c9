//! The commits whose revert takes a merged branch out of the deployed branch.

use super::git::{Git, GitError};
use super::git_commits::RemoteBranch;

/// How many earlier positions of the deployed branch are searched for the one before a fast-forward.
const MAX_REFLOG_ENTRIES: &str = "--max-count=200";

pub(crate) struct MergedCommits {
    /// Where the branch has begun.
    pub base: String,
    /// Set if it was merged with a merge commit. After a squash or a rebase, its own commits have the same changes.
    pub merge_commit: Option<String>,
}

impl Git {
    /// `None` after a fast-forward that this clone has not seen happen.
    pub(crate) async fn merged_commits(
        &self,
        head: &str,
        deployed: &RemoteBranch,
    ) -> Result<Option<MergedCommits>, GitError> {
        if let Some(base) = self.base_before(head, &deployed.commit).await? {
            return Ok(Some(MergedCommits { base, merge_commit: None }));
        }

        let range = format!("{head}..{}", deployed.commit);
        let merges = self.query("rev-list", &["--first-parent", "--merges", "--parents", &range, "--"]).await?;
        for line in merges.lines() {
            let [merge, mainline, merged] = line.split(' ').collect::<Vec<_>>()[..] else { continue };
            if merged == head
                && let Some(base) = self.base_before(head, mainline).await?
            {
                return Ok(Some(MergedCommits { base, merge_commit: Some(merge.to_owned()) }));
            }
        }

        let reference = format!("refs/remotes/{}", deployed.name());
        let positions = self.query("rev-list", &["--walk-reflogs", MAX_REFLOG_ENTRIES, &reference, "--"]).await?;
        // The position at which the branch was cloned has no entry of its own.
        let cloned = self.commit_of(&format!("{reference}@{{{}}}", positions.lines().count())).await.ok().flatten();
        for position in positions.lines().chain(cloned.as_deref()) {
            if let Some(base) = self.base_before(head, position).await? {
                return Ok(Some(MergedCommits { base, merge_commit: None }));
            }
        }
        Ok(None)
    }

    /// The merge base, unless `other` already has `head`.
    async fn base_before(&self, head: &str, other: &str) -> Result<Option<String>, GitError> {
        Ok(self.merge_base(head, other).await?.filter(|base| base != head))
    }
}
