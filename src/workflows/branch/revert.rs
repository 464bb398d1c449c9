//! The commands that undo a merged branch: `commit --revert` on a new branch, and then the ordinary loop.

use std::collections::BTreeSet;

use super::BranchReader;
use super::deployed::Deployed;
use super::merged_work::start_of_merged;
use super::reader::reverted::{MergedChange, MergedChanges};
use super::steps::{BranchCommands, Scope, StepPrinter, WorkTree};
use crate::cli::args::selection::SelectionArgs;
use crate::cli::session::Session;
use crate::core::model::suggestion::Suggestion;
use crate::core::model::workload::WorkloadRef;
use crate::core::review::revert::Health;
use crate::core::review::steps::{BranchStage, LoopFacts, Route};
use crate::error::CommandResult;
use crate::render::term::text::shell_quote;
use crate::repository::committed::Delivery;
use crate::repository::git_revert::CommitRange;

const SHORT_ID: usize = 12;

pub(super) struct MergeRevert<'a> {
    pub session: &'a Session,
    pub reader: &'a BranchReader,
    pub deployed: &'a Deployed,
    pub all_namespaces: bool,
}

impl MergeRevert<'_> {
    pub(super) async fn print(&self) -> CommandResult<()> {
        let branch = self.deployed.branch.name();
        let Some(range) = self.merged_range().await? else {
            let heading =
                format!("nothing was undone: this branch changes no values of {branch}. To undo an earlier merge:");
            let note = "COMMIT is the merge commit or the squashed commit, or FIRST^..LAST after a rebase.";
            return self.print_commands(&heading, "COMMIT", Vec::new(), Some(note)).await;
        };

        let selection = SelectionArgs { all_namespaces: self.all_namespaces, ..SelectionArgs::default() };
        let tip = &self.deployed.branch.commit;
        let mut changes = Box::pin(self.reader.merged_changes(self.session, &selection, &range, tip)).await?;
        let has_changed_values = !changes.workloads.is_empty();
        let is_in_git = changes.workloads.values().any(is_left_to_restore);
        let mut only_in_cluster = BTreeSet::new();
        for (workload, change) in changes.workloads.iter().filter(|(_, change)| !is_left_to_restore(change)) {
            if self.is_in_template(workload, change).await? {
                only_in_cluster.insert(workload.clone());
            }
        }
        changes.workloads.retain(|workload, change| is_left_to_restore(change) || only_in_cluster.contains(workload));
        let MergedChanges { workloads, unreadable, other_files, .. } = changes;

        if has_changed_values && workloads.is_empty() && unreadable.is_empty() && other_files.is_empty() {
            return self
                .session
                .print_notice(&format!("nothing to undo: {branch} no longer has any value of this branch"));
        }
        let heading = if is_in_git || only_in_cluster.is_empty() {
            format!("nothing was undone: the values are merged into {branch}. To undo the merge:")
        } else {
            format!(
                "nothing was undone: the values are deployed, but not in {branch} as last fetched. To undo a merge:"
            )
        };
        let deliveries = workloads.into_iter().map(|(workload, change)| (workload, change.delivery)).collect();
        self.print_commands(&heading, &range.to_string(), deliveries, None).await
    }

    /// A clone that has not fetched the merge looks like one that has its revert. Only the cluster tells them apart.
    async fn is_in_template(&self, workload: &WorkloadRef, change: &MergedChange) -> CommandResult<bool> {
        let Some(live) = self.session.find_workload(workload).await? else { return Ok(false) };
        let mut added = change.values.merged.settings().filter(|one| !change.values.before.has(one));
        Ok(added.any(|one| live.template.gives_all(&std::iter::once(one).collect())))
    }

    /// `None` if nothing says which merge is meant, as on the deployed branch, or on one that was just made from it.
    async fn merged_range(&self) -> CommandResult<Option<CommitRange>> {
        let BranchReader { git, head, .. } = self.reader;
        let branch = &self.deployed.branch;
        let is_on_deployed =
            self.deployed.checkout.is_deployed_branch() && git.branch().await.is_none_or(|name| name == branch.branch);
        if is_on_deployed {
            return Ok(None);
        }

        let Some(before) = start_of_merged(git, head, branch).await? else { return Ok(None) };
        let with_resources = git.changed_resource_files(&before, head).await?;
        Ok((!with_resources.is_empty()).then(|| CommitRange { before, after: head.clone() }))
    }

    async fn print_commands(
        &self,
        heading: &str,
        commits: &str,
        deliveries: Vec<(WorkloadRef, Delivery)>,
        note: Option<&str>,
    ) -> CommandResult<()> {
        let deployed = &self.deployed.branch;
        let flags = &self.session.connection_flags;
        let tree =
            WorkTree { remote: deployed.remote.clone(), ..WorkTree::read(&self.reader.git, flags.clone()).await };
        let name = format!("revert-{:.SHORT_ID$}", self.reader.head);
        let namespace = (!self.all_namespaces).then_some(self.session.connection.namespace.as_str());

        let commit = Suggestion::kapr("commit").with_flags(&format!(" --revert {commits}{}", flags.checkout()));
        let commit =
            if let Some(namespace) = namespace { commit.in_namespace(namespace) } else { commit.in_all_namespaces() };
        let start = [
            format!("{} fetch {}", tree.git(), shell_quote(&deployed.remote)),
            format!("{} switch --no-track -c {name} {}", tree.git(), shell_quote(&deployed.name())),
            flags.show(commit),
        ];
        let printer = StepPrinter {
            tree: &tree,
            facts: LoopFacts {
                stage: BranchStage::NeedsCanary,
                route: Route::Push,
                is_misplaced: false,
                to_roll_back: Vec::new(),
            },
            commands: BranchCommands::from_git(Scope::of(namespace)),
            branch: name,
            is_detached: false,
            base: Some(deployed.branch.clone()),
            deliveries,
            start_over: Vec::new(),
        };

        self.session.print_notice(heading)?;
        for line in start.into_iter().chain(printer.lines()) {
            self.session.print_notice(&format!("  {line}"))?;
        }
        note.iter().try_for_each(|note| self.session.print_notice(note))
    }
}

fn is_left_to_restore(change: &MergedChange) -> bool {
    !change.values.revert(&Health::default()).is_empty()
}
