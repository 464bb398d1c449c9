//! The branch that a cluster deploys, as far as the clone knows it, and its merge base with the commit under review.
//!
//! - The remote is the one whose URL the Application names. Otherwise it is `origin`, the only one, or the first with a
//!   default branch, starting with the current branch's.
//! - If the clone does not know the remote's `HEAD`, the default branch is `main`, `master` or `trunk`.

use std::collections::{BTreeMap, BTreeSet};

use super::MAX_NAMES;
use crate::core::base::name_list::name_list;
use crate::core::model::suggestion::{Hint, Suggestion, hint, shell};
use crate::core::preflight::branch::checkout::{Checkout, Upstream};
use crate::core::review::proposal::Proposal;
use crate::error::CommandResult;
use crate::render::term::text::{full_if_ambiguous, shell_quote};
use crate::repository::SourceQuestion;
use crate::repository::committed::Synced;
use crate::repository::deploy::HEAD;
use crate::repository::error::PlacementError;
use crate::repository::git::Git;
use crate::repository::git_commits::{Detour, RemoteBranch};
use crate::repository::git_history::LogEntry;
use crate::workflows::source_answers::AnswerCommands;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Deployed {
    pub branch: RemoteBranch,
    /// The merge base.
    pub base: String,
    /// See [`Git::commits_after`].
    pub own_commits: Vec<String>,
    /// The commits after the merge base, newest first.
    pub log: Vec<BranchCommit>,
    /// The files that differ between the merge base and the commit under review.
    pub changed: BTreeSet<String>,
    /// Those in which a line about CPU or memory differs.
    pub with_resources: BTreeSet<String>,
    /// The submodules among them, whose contents kapr does not read.
    pub submodules: Vec<String>,
    /// Set if the deployed branch is ahead of the merge base, and the two merge without a conflict.
    pub merge: Option<MergeResult>,
    /// The two do not merge.
    pub has_conflict: bool,
    /// Set if the work has started from another branch, whose commits a merge would bring too.
    pub detour: Option<Detour>,
    /// The tag or commit that the owner syncs. `branch` is then the default branch, whose merges deploy nothing.
    pub pinned: Option<String>,
    /// Where the checked-out branch is pushed.
    pub upstream: Option<RemoteBranch>,
    pub checkout: Checkout,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct MergeResult {
    pub tree: String,
    /// The files in which it differs from the deployed branch.
    pub changed: BTreeSet<String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct BranchCommit {
    pub entry: LogEntry,
    pub proposals: Vec<Proposal>,
}

impl BranchCommit {
    fn of(entry: LogEntry) -> Self {
        Self { proposals: Proposal::in_message(&entry.id, &entry.message), entry }
    }
}

/// Why a workload's values cannot be read from git.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Problem {
    pub message: String,
    pub hint: Hint,
    /// Set if the source is not known.
    pub question: Option<(Box<SourceQuestion>, AnswerCommands)>,
}

const USE_FILE: &str = "pass the values with -f FILE instead of --from git";

impl Problem {
    const fn new(message: String, hint: Hint) -> Self {
        Self { message, hint, question: None }
    }

    pub(super) fn of_source(error: &PlacementError) -> Self {
        let hint = match error {
            PlacementError::Uneditable(_) => format!("correct that file and commit it, or {USE_FILE}"),
            _ => USE_FILE.to_owned(),
        };
        Self::new(error.to_string(), hint.into())
    }

    pub(super) fn of_question(question: Box<SourceQuestion>, commands: AnswerCommands) -> Self {
        let problem = Self::new(question.to_string(), "declare its source in .kapr.yaml".into());
        Self { question: Some((question, commands)), ..problem }
    }

    pub(super) fn at(commit: &str, error: &PlacementError) -> Self {
        if matches!(error, PlacementError::Absent { .. }) {
            let message = format!("at {commit}, its source is moved, not valid YAML, or removed with its owner");
            return Self::new(message, "correct the source, or make that change in a pull request of its own".into());
        }
        Self::new(format!("at {commit}, {error}"), format!("make the source render, or {USE_FILE}").into())
    }

    pub(super) fn of_owner(message: String) -> Self {
        let hint = hint![
            format!("{USE_FILE}, or declare its source in .kapr.yaml; `"),
            Suggestion::kapr("check"),
            "` shows whether you may read its owner"
        ];
        Self::new(message, hint)
    }

    pub(super) fn of_namesakes(namespaces: &BTreeSet<&str>) -> Self {
        let names = name_list(namespaces, MAX_NAMES);
        let message = format!("the manifest names no namespace, and several have a workload of that name ({names})");
        Self::new(
            message,
            "to choose one, pass -n NAMESPACE in place of -A, or set the namespace in the manifest".into(),
        )
    }

    pub(super) fn behind_upstream() -> Self {
        let message = "the pushed branch has newer commits, which may change its owner again".to_owned();
        Self::new(message, shell("git pull --rebase"))
    }

    pub(super) fn in_submodule(path: &str) -> Self {
        let message = format!("the branch changes submodule {path}, which kapr does not read");
        Self::new(message, USE_FILE.into())
    }

    pub(super) fn moved(branch: &RemoteBranch) -> Self {
        let message = format!("its source is only on {}, and a merge would change it", branch.name());
        Self::new(message, shell(format!("git merge {}", shell_quote(&branch.name()))))
    }

    fn not_fetched(remote: &str, branch: Option<&str>) -> Self {
        let name = branch.unwrap_or("BRANCH");
        let refspec = format!("{}:refs/remotes/{remote}/{name}", full_if_ambiguous(name));
        let fetch = format!("git fetch {} {}", shell_quote(remote), shell_quote(&refspec));
        match branch {
            Some(branch) => Self::new(format!("the clone lacks the deployed branch {remote}/{branch}"), shell(fetch)),
            None => Self::new(
                format!("the clone lacks remote {remote}, or does not know its default branch"),
                format!("run `{fetch}` and `git remote set-head {remote} --auto`, or {USE_FILE}").into(),
            ),
        }
    }
}

impl Deployed {
    pub(super) async fn find(
        git: &Git,
        head: &str,
        synced: &Synced,
        remote_tips: &BTreeMap<String, String>,
    ) -> CommandResult<Result<Self, Problem>> {
        let Synced { revisions, urls } = synced;
        let remote = git.main_remote(urls).await?;
        let mut branches = Vec::new();
        let mut pinned = None;
        for revision in revisions.iter().filter(|revision| *revision != HEAD) {
            match git.remote_branch(&remote, revision).await? {
                Some(branch) => branches.push(branch),
                None if is_pin(git, revision).await? => pinned = Some(revision.clone()),
                None => return Ok(Err(Problem::not_fetched(&remote, Some(revision)))),
            }
        }
        // An Application may take its chart from a tag, and its values from a branch.
        if !branches.is_empty() || revisions.contains(HEAD) {
            pinned = None;
        }
        if branches.is_empty() || revisions.contains(HEAD) {
            let Some(default) = git.remote_default(&remote).await? else {
                return Ok(Err(Problem::not_fetched(&remote, None)));
            };
            branches.push(default);
        }
        branches.sort_by_key(RemoteBranch::name);
        branches.dedup();
        if let [first, second, ..] = &branches[..] {
            let message = format!("its owner syncs both {} and {}", first.name(), second.name());
            return Ok(Err(Problem::new(message, USE_FILE.into())));
        }
        let mut branch = branches.swap_remove(0);
        if let Some(tip) = remote_tips.get(&branch.name()) {
            branch.commit.clone_from(tip);
        }
        Box::pin(Self::compare(git, head, branch, pinned)).await
    }

    async fn compare(
        git: &Git,
        head: &str,
        branch: RemoteBranch,
        pinned: Option<String>,
    ) -> CommandResult<Result<Self, Problem>> {
        let Some(base) = git.merge_base(&branch.commit, head).await? else {
            let hint = if git.is_shallow().await { shell("git fetch --unshallow") } else { USE_FILE.into() };
            let message = format!("HEAD has no merge base with {}", branch.name());
            return Ok(Err(Problem::new(message, hint)));
        };
        let changed = git.changed_files(&base, head).await?;
        let tree = if branch.commit == base { None } else { git.merged_tree(&branch.commit, head).await };
        let merge = match tree {
            Some(tree) => Some(MergeResult { changed: git.changed_files(&branch.commit, &tree).await?, tree }),
            None => None,
        };
        // An old git cannot try any merge.
        let has_conflict = branch.commit != base && merge.is_none() && git.merged_tree(head, head).await.is_some();
        let detour = git.detour(&branch, head).await?;
        let upstream = git.pushed_branch().await?;
        let merges_nothing = merge.as_ref().map_or(&changed, |merge| &merge.changed).is_empty();
        let checkout = checkout(git, head, &branch, upstream.as_ref(), merges_nothing).await?;
        let with_resources = git.changed_resource_files(&base, head).await?;
        let own_commits = git.commits_after(&base, head).await?;
        let log = git.log(&format!("{base}..{head}")).await?.into_iter().map(BranchCommit::of).collect();
        Ok(Ok(Self {
            submodules: git.changed_submodules(&base, head).await?,
            branch,
            base,
            own_commits,
            log,
            changed,
            with_resources,
            merge,
            has_conflict,
            detour,
            pinned,
            upstream,
            checkout,
        }))
    }

    /// Whether it has commits that are not in the commit under review.
    pub(super) fn has_advanced(&self) -> bool {
        self.branch.commit != self.base
    }
}

/// How the checkout relates to its upstream and to the deployed `branch`.
async fn checkout(
    git: &Git,
    head: &str,
    branch: &RemoteBranch,
    upstream: Option<&RemoteBranch>,
    merges_nothing: bool,
) -> CommandResult<Checkout> {
    let mut compared = git.compare_upstream(upstream, head).await?;
    // A new branch may track the deployed one, whose commits are no edits of it.
    if upstream == Some(branch) && compared != Upstream::Same {
        compared = Upstream::Outdated;
    }
    let is_at_tip = head == branch.commit;
    let is_checked_out = match git.branch().await {
        Some(local) => local == branch.branch || (is_at_tip && upstream == Some(branch)),
        None => is_at_tip,
    };
    Ok(Checkout::of(compared, is_checked_out, merges_nothing))
}

/// Whether a revision that is no known branch names a tag, a commit or a range of versions. Otherwise it is a branch
/// that was not fetched.
async fn is_pin(git: &Git, revision: &str) -> CommandResult<bool> {
    let is_commit = revision.len() >= 7 && revision.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_range = revision.contains(['*', '^', '~', '<', '>', '=', ' ']);
    let numbers = revision.trim_start_matches('v').split('-').next().unwrap_or_default();
    let is_version = numbers.split('.').all(|number| number.parse::<u32>().is_ok());
    if is_commit || is_range || is_version || revision.starts_with("refs/tags/") {
        return Ok(true);
    }
    Ok(git.commit_of(&format!("refs/tags/{revision}")).await?.is_some())
}
