//! The commands that undo a merged branch: `git revert` on a new branch, and then the ordinary loop.

use std::collections::BTreeSet;
use std::path::Path;

use super::deployed::Deployed;
use crate::cli::session::Session;
use crate::core::base::name_list::name_list;
use crate::core::model::suggestion::{Program, Suggestion, from_git};
use crate::error::CommandResult;
use crate::render::term::text::shell_quote;
use crate::repository::git::Git;
use crate::repository::git_revert::MergedCommits;

const SHORT_ID: usize = 12;
const MAX_FILES: usize = 5;

pub(super) struct MergeRevert<'a> {
    pub session: &'a Session,
    pub git: &'a Git,
    /// As `--repo` has named it.
    pub directory: Option<&'a Path>,
    pub head: &'a str,
    pub deployed: &'a Deployed,
    pub all_namespaces: bool,
}

impl MergeRevert<'_> {
    pub(super) async fn print(&self) -> CommandResult<()> {
        let branch = &self.deployed.branch;
        // There, nothing says which merge is meant.
        let is_on_deployed = self.deployed.checkout.is_deployed_branch()
            && self.git.branch().await.is_none_or(|name| name == branch.branch);
        let merged = if is_on_deployed { None } else { self.git.merged_commits(self.head, branch).await? };

        self.session.print_notice(&format!(
            "nothing was undone: the values are merged into {}. To undo the merge:",
            branch.name()
        ))?;
        for command in self.commands(merged.as_ref()) {
            self.session.print_notice(&format!("  {}", self.session.connection_flags.show(command)))?;
        }
        self.session.print_notice(
            "If the branch is protected, open a pull request, and end adopt with the command that merges it.",
        )?;

        let Some(merged) = merged else {
            return self.session.print_notice(
                "COMMITS is the squashed commit, `-m 1 MERGE` for a merge commit, or FIRST^..LAST after a rebase.",
            );
        };
        let changed = self.git.changed_files(&merged.base, self.head).await?;
        let since = if branch.commit == merged.base {
            BTreeSet::new()
        } else {
            self.git.changed_files(self.head, &branch.commit).await?
        };
        let both = name_list(changed.intersection(&since), MAX_FILES);
        let files = if both.is_empty() { both } else { format!(" These files have changed since: {both}.") };
        self.session.print_notice(&format!(
            "A later edit stays, with the lines next to it; `rollback WORKLOAD` undoes those.{files}"
        ))
    }

    fn commands(&self, merged: Option<&MergedCommits>) -> Vec<Suggestion> {
        let commits = match merged {
            Some(MergedCommits { merge_commit: Some(merge), .. }) => format!("-m 1 {merge:.SHORT_ID$}"),
            Some(MergedCommits { base, .. }) => format!("--no-merges {base:.SHORT_ID$}..{:.SHORT_ID$}", self.head),
            None => "COMMITS".to_owned(),
        };
        let name = format!("revert-{:.SHORT_ID$}", self.head);
        let deployed = &self.deployed.branch;
        let remote = shell_quote(&deployed.remote);

        vec![
            self.git_command(&format!("fetch {remote}")),
            self.git_command(&format!("switch --no-track -c {name} {}", shell_quote(&deployed.name()))),
            self.git_command(&format!("revert --no-commit -X ours {commits}")),
            self.git_command("commit -m 'Revert the merged requests and limits'"),
            self.git_command(&format!("push -u {remote} {name}")),
            self.kapr_command("rollout").with_flags(" --verify --keep-going"),
            self.kapr_command("adopt")
                .running(self.git_command(&format!("push {remote} HEAD:{}", shell_quote(&deployed.branch)))),
        ]
    }

    fn git_command(&self, arguments: &str) -> Suggestion {
        let directory = self.directory.map(|path| format!("-C {} ", shell_quote(&path.to_string_lossy())));
        Suggestion::of(Program::Git, &(directory.unwrap_or_default() + arguments))
    }

    fn kapr_command(&self, verb: &str) -> Suggestion {
        let command = from_git(verb, &self.session.connection.namespace);
        if self.all_namespaces { command.in_all_namespaces() } else { command }
    }
}
