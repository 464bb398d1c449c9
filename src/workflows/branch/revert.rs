//! The commands that undo a merged branch: `git revert` on a new branch, and then the ordinary loop.

use std::path::Path;

use super::deployed::Deployed;
use crate::cli::args::git::checkout_flags;
use crate::cli::session::Session;
use crate::core::model::resources::{ContainerResources, Setting, format_set_flags};
use crate::core::model::suggestion::{Program, Suggestion, command, from_git};
use crate::core::model::workload::WorkloadRef;
use crate::core::record::standing::lowered;
use crate::error::CommandResult;
use crate::render::term::text::shell_quote;
use crate::repository::git::Git;
use crate::repository::git_revert::MergedCommits;
use crate::workflows::branch::BranchReader;

const SHORT_ID: usize = 12;

pub(super) struct MergeRevert<'a> {
    pub session: &'a Session,
    pub git: &'a Git,
    /// As `--repo` has named it.
    pub directory: Option<&'a Path>,
    pub head: &'a str,
    pub reader: &'a BranchReader,
    /// Those that have had a run from git.
    pub workloads: Vec<&'a WorkloadRef>,
    pub deployed: &'a Deployed,
    pub all_namespaces: bool,
}

impl MergeRevert<'_> {
    pub(super) async fn print(&self) -> CommandResult<()> {
        let branch = self.deployed.branch.name();
        let merged = self.merged_commits().await?;
        let mut notes = vec![
            "If the branch is protected, open a pull request, and end adopt with the command that merges it."
                .to_owned(),
        ];
        let mut restorations = Vec::new();

        let heading = if let Some(merged) = &merged {
            restorations = self.restorations(&merged.base).await?;
            notes.push(
                "A later edit stays. git also leaves the lines next to it, so read the diff before you push."
                    .to_owned(),
            );
            format!("nothing was undone: the values are merged into {branch}. To undo the merge:")
        } else {
            notes.push(
                "COMMITS is the squashed commit, `-m 1 MERGE` for a merge commit, or FIRST^..LAST after a rebase."
                    .to_owned(),
            );
            format!("nothing was undone: this branch changes no values of {branch}. To undo an earlier merge:")
        };

        self.session.print_notice(&heading)?;
        for command in self.commands(merged.as_ref(), restorations) {
            self.session.print_notice(&format!("  {}", self.session.connection_flags.show(command)))?;
        }
        notes.iter().try_for_each(|note| self.session.print_notice(note))
    }

    /// `None` if nothing says which merge is meant, as on the deployed branch, or on one that was just made from it.
    async fn merged_commits(&self) -> CommandResult<Option<MergedCommits>> {
        let branch = &self.deployed.branch;
        let is_on_deployed = self.deployed.checkout.is_deployed_branch()
            && self.git.branch().await.is_none_or(|name| name == branch.branch);
        if is_on_deployed {
            return Ok(None);
        }

        let Some(merged) = self.git.merged_commits(self.head, branch).await? else { return Ok(None) };
        let with_resources = self.git.changed_resource_files(&merged.base, self.head).await?;
        Ok(Some(merged).filter(|_| !with_resources.is_empty()))
    }

    /// git reverts no line that is next to a later edit, so these commands restore the edited workloads.
    async fn restorations(&self, base: &str) -> CommandResult<Vec<Suggestion>> {
        let tip = &self.deployed.branch.commit;
        let of_merge = self.git.changed_files(base, self.head).await?;
        if tip == base || of_merge.is_disjoint(&self.git.changed_files(self.head, tip).await?) {
            return Ok(Vec::new());
        }

        let mut commands = Vec::new();
        for workload in &self.workloads {
            let mut renditions = Vec::new();
            for commit in [base, self.head, tip] {
                renditions.extend(Box::pin(self.reader.rendition_at(workload, commit)).await?);
            }
            let [before, merged, now] = &renditions[..] else { continue };

            let cuts = lowered(&merged.values, [&before.values]);
            let left = cuts.settings().filter(|cut| now.values.has(cut));
            let old: ContainerResources =
                left.filter_map(|cut| Some(Setting { amount: before.values.amount(&cut.slot)?, ..cut })).collect();
            if !old.is_empty() && now.differs_from(merged) {
                let repo = checkout_flags(self.directory, false);
                commands.push(
                    command("rollout", workload)
                        .with_flags(&format_set_flags(&old))
                        .with_flags(" --steps 100% --pause 0s"),
                );
                commands.push(command("commit", workload).with_flags(&repo));
            }
        }
        Ok(commands)
    }

    fn commands(&self, merged: Option<&MergedCommits>, restorations: Vec<Suggestion>) -> Vec<Suggestion> {
        let commits = match merged {
            Some(MergedCommits { merge_commit: Some(merge), .. }) => format!("-m 1 {merge:.SHORT_ID$}"),
            Some(MergedCommits { base, .. }) => format!("--no-merges {base:.SHORT_ID$}..{:.SHORT_ID$}", self.head),
            None => "COMMITS".to_owned(),
        };
        let name = format!("revert-{:.SHORT_ID$}", self.head);
        let deployed = &self.deployed.branch;
        let remote = shell_quote(&deployed.remote);

        let revert = [
            self.git_command(&format!("fetch {remote}")),
            self.git_command(&format!("switch --no-track -c {name} {}", shell_quote(&deployed.name()))),
            self.git_command(&format!("revert --no-commit -X ours {commits}")),
            self.git_command("commit --allow-empty -m 'Revert the merged requests and limits'"),
        ];
        let merge = [
            self.git_command(&format!("push -u {remote} {name}")),
            self.kapr_command("rollout").with_flags(" --verify --keep-going"),
            self.kapr_command("adopt")
                .running(self.git_command(&format!("push {remote} HEAD:{}", shell_quote(&deployed.branch)))),
        ];
        revert.into_iter().chain(restorations).chain(merge).collect()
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
