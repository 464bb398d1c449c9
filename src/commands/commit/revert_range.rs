//! Which commits `commit --revert` takes back. A merge has two sides, and only one of them is the pull request.

use super::CommitArgs;
use super::selection::workload_label;
use crate::cli::session::Session;
use crate::cli::ui::streams::note;
use crate::core::base::name_list::name_list;
use crate::core::model::suggestion::{Hint, Suggestion, hint};
use crate::core::review::merge_side::WorkSide;
use crate::error::{CommandError, CommandResult};
use crate::repository::git::Git;
use crate::repository::git_revert::{CommitRange, Merge};
use crate::workflows::branch::BranchReader;
use crate::workflows::branch::merged_work::{start_of_proposal, work_side};
use crate::workflows::branch::reader::reverted::MergedChanges;

/// The most workloads in a message.
const MAX_NAMES: usize = 6;

/// What `--revert` names.
pub(super) struct NamedCommits {
    /// For one commit, it starts at the first parent.
    range: CommitRange,
    form: Form,
}

enum Form {
    Commit,
    Merge(Merge),
    /// `FIRST^..LAST`, with the merges between the two that have brought newer commits, newest first.
    Commits(Vec<Merge>),
    /// `BEFORE..AFTER` is taken as it is.
    Endpoints,
}

/// A range, and what it has done to the selected workloads.
pub(super) struct Side {
    pub range: CommitRange,
    pub changes: MergedChanges,
}

pub(super) struct RangeChooser<'a> {
    pub args: &'a CommitArgs,
    pub session: &'a Session,
    pub git: &'a Git,
    pub reader: &'a BranchReader,
}

impl NamedCommits {
    pub(super) async fn read(git: &Git, commits: &str) -> CommandResult<Self> {
        let range = git.commit_range(commits).await?.ok_or_else(|| {
            CommandError::usage(format!("--revert {commits} names no commit with a parent in this clone")).hint(
                "pass a merge commit, a squashed commit, or FIRST^..LAST; a shallow clone may need `git fetch --unshallow`",
            )
        })?;

        let form = match commits.split_once("..") {
            None => git.mainline_merges(&range).await?.pop().map_or(Form::Commit, Form::Merge),
            Some((before, _)) if before.ends_with('^') => {
                let mut merges = Vec::new();
                for merge in git.mainline_merges(&range).await? {
                    if git.is_ancestor(&range.before, &merge.second).await? {
                        merges.push(merge);
                    }
                }
                Form::Commits(merges)
            }
            Some(_) => Form::Endpoints,
        };
        Ok(Self { range, form })
    }

    /// Makes `git` read the manifests of either side, whatever their extension.
    pub(super) async fn with_manifests(&self, git: Git) -> Git {
        let git = git.with_manifests_changed_in(&self.range.before, &self.range.after).await;
        let Form::Merge(merge) = &self.form else { return git };
        git.with_manifests_changed_in(&merge.second, &merge.id).await
    }
}

impl RangeChooser<'_> {
    pub(super) async fn choose(&self, named: NamedCommits) -> CommandResult<Side> {
        let usual = self.side(named.range).await?;
        match named.form {
            Form::Commit => self.warn_of_earlier_commits(&usual).await.map(|()| usual),
            Form::Merge(merge) => self.side_of_merge(usual, &merge).await,
            Form::Commits(merges) => self.without_updates(usual, &merges).await,
            Form::Endpoints => Ok(usual),
        }
    }

    async fn side(&self, range: CommitRange) -> CommandResult<Side> {
        let Self { args, session, reader, .. } = *self;
        let changes = Box::pin(reader.merged_changes(session, &args.selection, &range, &reader.head)).await?;
        Ok(Side { range, changes })
    }

    /// `usual` is what the second parent has brought.
    async fn side_of_merge(&self, usual: Side, merge: &Merge) -> CommandResult<Side> {
        // Only changed workloads tell which branch is deployed.
        let mut work = self.work_side(merge, &usual).await?;
        if work == WorkSide::Second && !usual.changes.is_empty() {
            return Ok(usual);
        }
        let other = self.side(CommitRange::new(&merge.second, &merge.id)).await?;
        if usual.changes.is_empty() {
            work = self.work_side(merge, &other).await?;
        }

        match work {
            WorkSide::First => {
                if other.changes.is_empty() && !usual.changes.is_empty() {
                    note(hint![
                        "this merge has only caught up with the deployed branch; if you want ",
                        self.offer(&usual)
                    ]);
                }
                Ok(other)
            }
            WorkSide::Second => Ok(usual),
            WorkSide::ProbablySecond | WorkSide::Unclear if other.changes.is_empty() => Ok(usual),
            WorkSide::ProbablySecond => {
                note(hint!["the other side of this merge has changed values too; if you want ", self.offer(&other)]);
                Ok(usual)
            }
            WorkSide::Unclear => {
                Err(CommandError::refused("kapr cannot tell which side of this merge to take back; choose one")
                    .hint(self.offer(&other))
                    .hint(self.offer(&usual)))
            }
        }
    }

    /// Leaves out what updates of the branch have brought from the deployed one.
    async fn without_updates(&self, whole: Side, merges: &[Merge]) -> CommandResult<Side> {
        for merge in merges {
            let work = self.work_side(merge, &whole).await?;
            if work == WorkSide::Second {
                continue;
            }
            let update = self.side(CommitRange::new(&whole.range.before, &merge.second)).await?;
            let own = self.side(CommitRange::new(&merge.second, &whole.range.after)).await?;

            if work == WorkSide::First {
                if !update.changes.is_empty() {
                    note(hint!["values that are not from these commits stay; only if you want ", self.offer(&update)]);
                }
                return Ok(own);
            }
            if !update.changes.is_empty() && !own.changes.is_empty() {
                let message =
                    format!("kapr cannot tell whether the merge {:.10} has brought other work; choose one", merge.id);
                return Err(CommandError::refused(message).hint(self.offer(&own)).hint(self.offer(&whole)));
            }
        }
        Ok(whole)
    }

    async fn work_side(&self, merge: &Merge, side: &Side) -> CommandResult<WorkSide> {
        Ok(work_side(self.git, merge, &self.reader.branches_of(&side.changes).await?).await?)
    }

    async fn warn_of_earlier_commits(&self, last: &Side) -> CommandResult<()> {
        if !self.args.selection.names().is_empty() {
            return Ok(());
        }
        let Some(first) = start_of_proposal(self.git, &last.range.after).await? else { return Ok(()) };
        let Some(before) = self.git.commit_of(&format!("{first}^1")).await? else { return Ok(()) };

        let whole = self.side(CommitRange::new(&before, &last.range.after)).await?;
        if whole.changes.workloads.len() > last.changes.workloads.len() {
            self.session
                .warn(&[hint!["the commits before this one belong to the same proposal; ", self.offer(&whole)]]);
        }
        Ok(())
    }

    /// The command that takes back this side, with its workloads.
    fn offer(&self, Side { range, changes }: &Side) -> Hint {
        let selection = &self.args.selection;
        let workloads = changes.workloads.keys().chain(changes.unreadable.keys()).collect::<Vec<_>>();

        let flags = format!(" --revert {range}{}", self.session.connection_flags.checkout());
        let commit = Suggestion::kapr("commit").with_flags(&flags);
        let is_narrowed = !selection.names().is_empty() || selection.selector.is_some();
        let command = match commit.clone().on_each(workloads.iter().copied()) {
            Some(by_name) if is_narrowed => by_name,
            _ if selection.all_namespaces => commit.in_all_namespaces(),
            _ => commit.in_namespace(&self.session.connection.namespace),
        };

        if workloads.is_empty() {
            return hint!["this side changes none of the selected workloads: ", command];
        }
        let names = name_list(workloads.into_iter().map(workload_label), MAX_NAMES);
        hint![format!("to take back the values of {names}: "), command]
    }
}
