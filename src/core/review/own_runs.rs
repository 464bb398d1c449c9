//! Which runs belong to a branch, and what `rollback --from git` does with them.
//!
//! If a pull request is closed after its canary, the pods keep values that git will never have. Undoing that must spare
//! the runs of other branches. A run belongs to the branch if it has read one of the branch's commits, or has tested
//! the change that HEAD makes. Such a run is undone only if it has a decrease that is not merged.
//!
//! For example, a run of the branch that lowered a request from 100m to 50m is rolled back. A run that raised the
//! request to 200m stays, because the workload may need that amount.

use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, Setting};
use crate::core::preflight::branch::checkout::Checkout;
use crate::core::preflight::branch::values::{BranchValues, defaulted};
use crate::core::record::journal::{GIT_ORIGIN, Record, RunStarted};
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::{Standing, is_on_pod, lowered};
use crate::core::rollout::control::{lowered_by_run, with_edits_undone};

/// A branch, as far as it concerns one workload.
pub(crate) struct OwnRuns<'a> {
    /// The IDs of the commits that the deployed branch lacks.
    pub commits: &'a [String],
    /// `None` if the source cannot be read.
    pub values: Option<&'a BranchValues>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Undo {
    RollBack,
    /// The workload may need the values.
    OnlyRaised {
        run: u32,
    },
    Merged {
        run: u32,
    },
    /// Pods keep this cut: only the last run can be rolled back, and only if it is certainly the branch's.
    Stays {
        run: u32,
        cut: ContainerResources,
    },
    /// Pods keep this cut of another branch.
    Foreign {
        run: u32,
        cut: ContainerResources,
    },
}

/// Whether the last run is of some branch, and has been neither undone nor adopted.
pub(crate) fn may_await_merge(record: &Record) -> bool {
    let Some(last) = &record.run else { return false };
    last.started.is_from_git() && !matches!(last.outcome(), Some(RunOutcome::RolledBack { .. } | RunOutcome::Persisted))
}

impl OwnRuns<'_> {
    /// A rebase changes the commits, so a run also counts if it has tested the change that the branch makes.
    pub(crate) fn contains(&self, run: &RunStarted) -> bool {
        let Some(commit) = run.origin.strip_prefix(GIT_ORIGIN) else { return false };
        let has_its_values = |branch: &BranchValues| {
            run.target.settings().all(|one| branch.head.gives(&one))
                && run.target.settings().any(|one| {
                    !branch.base.gives(&one) && branch.base.given(&one.slot) == run.template.given(&one.slot)
                })
        };
        self.commits.iter().any(|id| id.starts_with(commit)) || self.values.is_some_and(has_its_values)
    }

    pub(crate) fn undo(
        &self,
        checkout: Checkout,
        record: &Record,
        standing: &Standing,
        template: &ContainerResources,
        pods: &[PodView],
    ) -> Vec<Undo> {
        let Some(last) = &record.run else { return Vec::new() };
        let is_merged =
            |one: &Setting| template.gives(one) || self.values.is_some_and(|branch| branch.deployed.gives(one));
        let template = &defaulted(template);
        let mut steps = Vec::new();
        if self.contains(&last.started) && !matches!(last.outcome(), Some(RunOutcome::RolledBack { .. })) {
            let run = last.started.run;
            let cuts = lowered_by_run(&with_edits_undone(last, &standing.timelines));
            let cuts = cuts.settings().chain(lowered(&last.started.target, [template]).settings()).collect::<Vec<_>>();
            steps.push(if last.started.target.settings().all(|one| is_merged(&one)) {
                Undo::Merged { run }
            } else if cuts.iter().all(is_merged) {
                Undo::OnlyRaised { run }
            } else {
                Undo::RollBack
            });
        }
        let is_rolled_back = steps == [Undo::RollBack];
        let is_undone = |one: &Setting| is_rolled_back && last.started.target.amount(&one.slot).is_some();
        let stays = |one: &Setting| !is_merged(one) && !is_undone(one) && pods.iter().any(|pod| is_on_pod(pod, one));
        // On the deployed branch, nothing says which pull request the user means.
        let may_mean_any_run = checkout.is_deployed_branch() || self.values.is_some_and(BranchValues::has_changes);
        for run in record.all_runs() {
            let may_be_own = self.contains(&run.started) || (run.started.is_from_git() && may_mean_any_run);
            let cut: ContainerResources = lowered(&run.started.target, [template]).settings().filter(stays).collect();
            if cut.is_empty() || matches!(run.outcome, RunOutcome::RolledBack { .. }) {
                continue;
            }
            if may_be_own {
                steps.push(Undo::Stays { run: run.started.run, cut });
            } else if run.started.is_from_git() {
                steps.push(Undo::Foreign { run: run.started.run, cut });
            }
        }
        steps
    }
}
