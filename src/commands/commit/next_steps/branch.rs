//! The next steps for a review branch that has more than this command's commits. They follow from the whole branch.

use super::{Checkout, Committed, DeployStep};
use crate::cli::args::git::GitArgs;
use crate::cli::ui::progress::during;
use crate::commands::commit::CommitArgs;
use crate::commands::commit::choice::Chooser;
use crate::commands::commit::output::CommitItem;
use crate::core::model::suggestion::{Suggestion, from_git};
use crate::core::model::workload::spans_namespaces;
use crate::error::CommandResult;
use crate::render::term::text::shell_quote;
use crate::workflows::branch::forecast::unless_stopped;
use crate::workflows::branch::state::{BranchStage, BranchState};

impl CommitArgs {
    pub(crate) fn git_args(&self) -> GitArgs {
        GitArgs { repo: Some(self.repo.clone()), offline: self.offline, require_canary: self.require_canary }
    }
}

impl Chooser<'_> {
    /// The branch after the commits. `None` if the `items` are all that it changes.
    pub(crate) async fn whole_branch(
        &self,
        checkout: &Checkout,
        items: &[CommitItem],
    ) -> CommandResult<Option<BranchState>> {
        let Self { args, session, .. } = *self;
        let takes_out = args.selection.is_git();
        if !takes_out && checkout.git_flags.is_none() {
            return Ok(None);
        }

        let workloads = items.iter().map(|item| &item.recommendation.workload).collect::<Vec<_>>();
        let namespace = workloads.first().map_or(&session.connection.namespace, |first| &first.namespace);
        let is_wide = args.selection.all_namespaces || spans_namespaces(workloads.iter().copied());
        let known = if takes_out { 0 } else { items.iter().filter(|item| item.commit.is_some()).count() };
        let reading = async {
            let (git, reader) = args.git_args().open(session).await?;
            Box::pin(BranchState::read(session, &git, &reader, (!is_wide).then_some(namespace), known)).await
        };

        let state = during(session.mode(), "reading the branch", None, reading).await;
        // The rollback of the dropped workloads depends on it.
        let state = if args.drop_blocked {
            state?
        } else {
            unless_stopped(session, "the rest of the branch", state)?.flatten()
        };
        Ok(state.filter(|state| takes_out || state.changed.iter().any(|workload| !workloads.contains(&workload))))
    }
}

impl Checkout {
    /// Those of the whole branch if it is known, and otherwise those of the `items`.
    pub(crate) fn steps_for(&self, state: Option<&BranchState>, items: &[Committed<'_>], args: &CommitArgs) -> String {
        match state {
            Some(state) => self.with_evictions(self.branch_steps(state, args), items),
            None if items.is_empty() => String::new(),
            // The rest of the branch is unknown, so no merge is suggested.
            None if args.selection.is_git() && args.no_commit => {
                "then run this command again for the next steps\n".to_owned()
            }
            None if args.selection.is_git() => String::new(),
            None => self.next_steps(items),
        }
    }

    fn branch_steps(&self, state: &BranchState, args: &CommitArgs) -> Vec<String> {
        let rollback = Suggestion::kapr("rollback").on_each(&state.to_roll_back);
        let rollback = rollback.map(|rollback| rollback.reading_git().with_flags(&self.read_flags(args)));
        let mut steps = Vec::from_iter(rollback.map(|rollback| self.flags.show(rollback)));

        let branch = self.branch.as_deref().map(shell_quote);
        steps.push(match &branch {
            Some(branch) => format!("{} push -u {} {branch}", self.git(), shell_quote(&self.remote)),
            None => "push HEAD to the branch of the pull request".to_owned(),
        });
        if state.stage == BranchStage::Empty {
            steps.push("the branch has no changes left, so close its pull request".to_owned());
            return steps;
        }
        if !state.has_upstream && branch.is_some() {
            steps.push("open a pull request, with the text that this prints:".to_owned());
            steps.push(self.on_whole_branch("plan", state, args) + " --verify -o markdown");
        }
        if !args.selection.is_git() || (!state.has_upstream && branch.is_some()) {
            steps.push("once it is approved:".to_owned());
        }

        match state.stage {
            BranchStage::NeedsCanary => {
                steps.push(self.on_whole_branch("rollout", state, args) + " --verify --keep-going");
            }
            BranchStage::Blocked if args.drop_blocked && args.selection.workload.is_empty() => {
                steps.push("once no workload blocks the merge:".to_owned());
            }
            BranchStage::Blocked => {
                // It prints the remaining steps.
                steps.push(self.on_whole_branch("commit", state, args) + " --drop-blocked");
                return steps;
            }
            BranchStage::Empty | BranchStage::Ready => {}
        }

        let adopt = self.on_whole_branch("adopt", state, args);
        if let Some(DeployStep::Command(merge)) =
            branch.filter(|_| state.is_synced).map(|name| self.merge_step(&name, "--squash"))
        {
            steps.push(format!("{adopt} -- {merge}"));
        } else {
            let deploy = if state.is_synced { "" } else { ", and deploy it" };
            steps.extend([format!("{adopt} --hold"), format!("while that waits, merge the pull request{deploy}")]);
        }
        steps
    }

    fn on_whole_branch(&self, verb: &str, state: &BranchState, args: &CommitArgs) -> String {
        let command = from_git(verb, state.namespace.as_deref().unwrap_or_default());
        let command = if state.namespace.is_some() { command } else { command.in_all_namespaces() };
        let strictness = if args.require_canary { " --require-canary" } else { "" };
        self.flags.show(command.with_flags(&self.read_flags(args)).with_flags(strictness))
    }
}
