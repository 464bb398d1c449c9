//! The facts of a review branch, from which `core::review::steps` plans. They come from this command's commits, or from
//! the whole branch if it has others.

use super::{CommitBranch, CommittedWorkload, branch_name};
use crate::cli::args::git::GitArgs;
use crate::cli::ui::progress::during;
use crate::commands::commit::CommitArgs;
use crate::commands::commit::choice::Chooser;
use crate::commands::commit::output::CommitItem;
use crate::core::model::workload::spans_namespaces;
use crate::core::review::steps::{BranchStage, LoopFacts, Route};
use crate::error::CommandResult;
use crate::repository::committed::Delivery;
use crate::repository::deploy::HEAD;
use crate::workflows::branch::forecast::unless_stopped;
use crate::workflows::branch::state::BranchState;
use crate::workflows::branch::steps::{BranchCommands, Scope, StepPrinter};

impl CommitArgs {
    pub(crate) fn git_args(&self) -> GitArgs {
        GitArgs { repo: Some(self.repo.clone()), offline: self.offline, require_canary: self.require_canary }
    }
}

impl Chooser<'_> {
    /// The branch after the commits. `None` if it has no others.
    pub(crate) async fn whole_branch(
        &self,
        checkout: &CommitBranch,
        items: &[CommitItem],
    ) -> CommandResult<Option<BranchState>> {
        let Self { args, session, .. } = *self;
        let takes_out = args.selection.is_git();
        if !takes_out && !checkout.is_readable {
            return Ok(None);
        }

        let workloads = items.iter().map(|item| &item.recommendation.workload).collect::<Vec<_>>();
        let namespace = workloads.first().map_or(&session.connection.namespace, |first| &first.namespace);
        let is_wide = args.selection.all_namespaces || spans_namespaces(workloads.iter().copied());
        let known = if takes_out { 0 } else { items.iter().filter(|item| item.commit.is_some()).count() };
        let synced =
            checkout.synced(items.iter().map(|item| &item.placement.deploy)).into_iter().map(str::to_owned).collect();
        let reading = async {
            let (git, reader) = args.git_args().open(session).await?;
            Box::pin(BranchState::read(session, &git, &reader, (!is_wide).then_some(namespace), known, synced)).await
        };

        let state = during(session.mode(), "reading the branch", None, reading).await;
        // The rollback of the dropped workloads depends on it.
        if args.drop_blocked { state } else { Ok(unless_stopped(session, "the rest of the branch", state)?.flatten()) }
    }
}

impl CommitBranch {
    /// Those of the whole branch if it is known, and otherwise those of the `items`.
    pub(crate) fn steps_for(
        &self,
        state: Option<&BranchState>,
        items: &[CommittedWorkload<'_>],
        args: &CommitArgs,
    ) -> String {
        match state {
            Some(state) => self.with_evictions(self.steps_of_branch(state, items, args), items),
            None if items.is_empty() => String::new(),
            // The rest of the branch is unknown, so no merge is suggested.
            None if args.selection.is_git() && args.no_commit => {
                "then run this command again for the next steps\n".to_owned()
            }
            None if args.selection.is_git() => String::new(),
            None => self.next_steps(items),
        }
    }

    fn steps_of_branch(&self, state: &BranchState, items: &[CommittedWorkload<'_>], args: &CommitArgs) -> Vec<String> {
        let has_tried_to_drop = args.drop_blocked && args.selection.workload.is_empty();
        let stage = if state.stage == BranchStage::Blocked && has_tried_to_drop {
            BranchStage::StillBlocked
        } else {
            state.stage
        };
        let route = if args.revert.is_some() && self.has_only_reverts {
            Route::Push
        } else if !state.has_upstream && (self.branch.is_some() || !args.selection.is_git()) {
            Route::NewPullRequest
        } else if args.selection.is_git() {
            Route::ApprovedPullRequest
        } else {
            Route::ChangedPullRequest
        };

        let start_over =
            state.start_over.iter().flat_map(|one| [vec![format!("{};", one.reason)], one.lines.clone()].concat());
        let printer = StepPrinter {
            tree: &self.tree,
            facts: LoopFacts {
                stage,
                route,
                is_misplaced: state.start_over.is_some(),
                to_roll_back: state.to_roll_back.clone(),
            },
            commands: BranchCommands::from_git(Scope::of(state.namespace.as_deref())),
            branch: self.branch.clone().unwrap_or_else(|| branch_name(items)),
            is_detached: self.branch.is_none(),
            base: Some(state.base.clone()),
            deliveries: state.deliveries.clone(),
            start_over: start_over.collect(),
        };
        printer.lines()
    }

    /// For a branch that has only these commits, or that cannot be read.
    pub(super) fn steps_of_commits(&self, items: &[CommittedWorkload<'_>]) -> Vec<String> {
        let needs_canary = items.iter().any(|item| item.proposed.is_some());
        let stage = if needs_canary { BranchStage::NeedsCanary } else { BranchStage::Ready };
        let synced = self.synced(items.iter().map(|item| item.deploy)).into_iter().find(|revision| *revision != HEAD);
        let deliveries = items.iter().filter(|item| item.awaits_deploy() || item.is_revert).map(|item| {
            (
                item.workload.clone(),
                Delivery { method: item.deploy.clone(), other_image: None, health_check: item.health_check },
            )
        });

        let base = synced.or(self.default_branch.as_deref());
        let is_undo = self.has_only_reverts && items.iter().all(|item| item.is_revert);
        let route = if is_undo { Route::Push } else { Route::NewPullRequest };

        let printer = StepPrinter {
            tree: &self.tree,
            facts: LoopFacts { stage, route, is_misplaced: false, to_roll_back: Vec::new() },
            commands: self.commands_for(items),
            branch: self.branch.clone().unwrap_or_else(|| branch_name(items)),
            is_detached: self.branch.is_none(),
            base: base.map(str::to_owned),
            deliveries: deliveries.collect(),
            start_over: Vec::new(),
        };

        let mut lines = printer.lines();
        let tree = &self.tree;
        if !self.is_readable && self.files.is_some() && !tree.current_dir.starts_with(&tree.root) {
            lines.push(format!("Run adopt in {}, so that it can check these commits.", tree.shell_path("")));
        }
        if !is_undo && items.iter().any(|item| item.needs_adopt) {
            lines.push("Without adopt, the merge is deployed as an ordinary rolling update.".to_owned());
        }
        lines
    }

    fn commands_for(&self, items: &[CommittedWorkload<'_>]) -> BranchCommands {
        if let Some(first) = items.first().filter(|_| self.is_readable) {
            let is_wide = spans_namespaces(items.iter().map(|item| item.workload));
            return BranchCommands::from_git(Scope::of((!is_wide).then_some(&first.workload.namespace)));
        }

        let held = items.iter().filter(|item| item.needs_adopt).map(|item| item.workload).collect::<Vec<_>>();
        BranchCommands { scope: None, canary: self.canary(items), adopt: self.adopt(&held, true) }
    }
}
