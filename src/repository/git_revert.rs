//! The commits of a merge that is to be undone.

use std::collections::BTreeSet;
use std::fmt;

use super::git::{Git, GitError, split_nul};
use super::git_commits::{RESOURCE_LINE, RemoteBranch};

const SHORT_ID: usize = 12;

/// How many earlier positions of the deployed branch are searched for the one before a fast-forward.
const MAX_REFLOG_ENTRIES: &str = "--max-count=200";

/// The IDs of the commits before and after a change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct CommitRange {
    pub before: String,
    pub after: String,
}

/// A commit with two parents.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Merge {
    pub id: String,
    pub first: String,
    pub second: String,
    pub subject: String,
}

pub(crate) struct AuthoredCommit {
    pub id: String,
    pub is_merge: bool,
    pub author: String,
    /// In seconds. A rebase keeps it.
    pub authored_at: i64,
    pub message: String,
}

impl CommitRange {
    pub(crate) fn new(before: &str, after: &str) -> Self {
        Self { before: before.to_owned(), after: after.to_owned() }
    }

    /// With the whole IDs.
    pub(crate) fn exact(&self) -> String {
        format!("{}..{}", self.before, self.after)
    }
}

impl Merge {
    fn parse(line: &str) -> Option<Self> {
        let (ids, subject) = line.split_once('\t')?;
        let [id, first, second] = ids.split(' ').map(str::to_owned).collect::<Vec<_>>().try_into().ok()?;
        Some(Self { id, first, second, subject: subject.to_owned() })
    }
}

impl AuthoredCommit {
    fn parse(entry: &str) -> Option<Self> {
        let [id, parents, author, time, message] = entry.splitn(5, '\n').collect::<Vec<_>>().try_into().ok()?;
        Some(Self {
            id: id.to_owned(),
            is_merge: parents.contains(' '),
            author: author.to_owned(),
            authored_at: time.parse().ok()?,
            message: message.to_owned(),
        })
    }
}

impl fmt::Display for CommitRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.SHORT_ID$}..{:.SHORT_ID$}", self.before, self.after)
    }
}

impl Git {
    /// Resolves `BEFORE..AFTER`, or one commit against its first parent. `None` if the clone lacks one of the two.
    pub(crate) async fn commit_range(&self, text: &str) -> Result<Option<CommitRange>, GitError> {
        let parent = format!("{text}^1");
        let (before, after) = text.split_once("..").unwrap_or((&parent, text));
        if [before, after].iter().any(|name| name.is_empty() || name.starts_with(['-', '.'])) {
            return Ok(None);
        }

        let Some((before, after)) = self.commit_of(before).await?.zip(self.commit_of(after).await?) else {
            return Ok(None);
        };
        Ok(self.merge_base(&before, &after).await?.map(|before| CommitRange { before, after }))
    }

    /// The merges on the line of first parents that leads to the end of the range, newest first.
    pub(crate) async fn mainline_merges(&self, range: &CommitRange) -> Result<Vec<Merge>, GitError> {
        self.merges("--first-parent", range).await
    }

    /// The merges that build on the start of the range, newest first.
    pub(crate) async fn later_merges(&self, range: &CommitRange) -> Result<Vec<Merge>, GitError> {
        self.merges("--ancestry-path", range).await
    }

    async fn merges(&self, filter: &str, range: &CommitRange) -> Result<Vec<Merge>, GitError> {
        let options = ["--format=%H %P%x09%s", "--no-show-signature", "--merges", filter, &range.exact(), "--"];
        Ok(self.query("log", &options).await?.lines().filter_map(Merge::parse).collect())
    }

    /// The commit and its first parents, newest first.
    pub(crate) async fn ancestors(&self, commit: &str, limit: usize) -> Result<Vec<AuthoredCommit>, GitError> {
        let limit = format!("--max-count={limit}");
        let format = "--format=%H%n%P%n%ae%n%at%n%B";
        let log =
            self.query("log", &["-z", format, "--no-show-signature", "--first-parent", &limit, commit, "--"]).await?;
        Ok(split_nul(&log).filter_map(AuthoredCommit::parse).collect())
    }

    /// The short ID and the subject of each commit that has changed values in these files, oldest first.
    pub(crate) async fn commits_with_values(
        &self,
        range: &CommitRange,
        files: &BTreeSet<&str>,
    ) -> Result<Vec<String>, GitError> {
        let range = range.exact();
        let options = ["--format=%h %s", "--no-show-signature", "--no-patch", "--full-history", "--reverse", &range];

        // In a JSON patch, the line of an amount does not name its resource. A merge may also have edited a value.
        for filter in [&["--no-merges", RESOURCE_LINE][..], &["--no-merges"], &[]] {
            let log = self.run("log", &[filter, &options].concat(), files.iter().copied(), "").await?;
            if !log.is_empty() {
                return Ok(log.lines().map(str::to_owned).collect());
            }
        }
        Ok(Vec::new())
    }

    /// The commits at which this clone has seen the branch, newest first.
    pub(crate) async fn earlier_positions(&self, branch: &RemoteBranch) -> Result<Vec<String>, GitError> {
        let reference = format!("refs/remotes/{}", branch.name());
        let positions = self.query("rev-list", &["--walk-reflogs", MAX_REFLOG_ENTRIES, &reference, "--"]).await?;
        // The position at which the branch was cloned has no entry of its own.
        let cloned = self.commit_of(&format!("{reference}@{{{}}}", positions.lines().count())).await.ok().flatten();
        Ok(positions.lines().map(str::to_owned).chain(cloned).collect())
    }

    /// The merge base, unless `other` already has `head`.
    pub(crate) async fn base_before(&self, head: &str, other: &str) -> Result<Option<String>, GitError> {
        Ok(self.merge_base(head, other).await?.filter(|base| base != head))
    }

    pub(crate) async fn is_ancestor(&self, commit: &str, of: &str) -> Result<bool, GitError> {
        Ok(self.merge_base(commit, of).await?.is_some_and(|base| base == commit))
    }
}
