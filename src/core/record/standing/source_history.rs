//! What the earlier contents of a workload's source say about its runs, whatever the commit messages say.
//!
//! The cluster may not show it yet, or any more: a revert may await its deploy, and a clone may lack what was deployed.
//!
//! If git lacks validated values or has rejected ones, `commit` renders the source before and after each commit since
//! the run started.
//!
//! | a commit has | without a workload name, `commit` |
//! |---|---|
//! | added or removed the validated values | leaves them out |
//! | set a value that no run has started from or tried | leaves the run's values out |
//! | restored the old values, and git has the rejected ones again | leaves the rejected values alone |
//! | first added the rejected values after their rollback | takes them for a release and leaves them alone, unless its message names their run |
//!
//! On the deployed branch, and in an undo, `commit` leaves out a cut that a run with `--from git` has validated and
//! that git lacks. A deploy through `adopt` leaves it out too.

use jiff::Timestamp;

use crate::core::model::resources::{ContainerResources, Setting};
use crate::core::record::journal::RunSummary;

/// What the source renders before and after one commit. A side that cannot be read is empty.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SourceChange {
    /// Git keeps whole seconds.
    pub committed_at: Timestamp,
    pub before: ContainerResources,
    pub after: ContainerResources,
}

impl SourceChange {
    fn adds(&self, setting: &Setting) -> bool {
        self.after.has(setting) && !self.before.has(setting)
    }

    fn removes(&self, setting: &Setting) -> bool {
        self.before.has(setting) && !self.after.has(setting)
    }
}

/// The commits of a source since some run started, in any order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct SourceHistory {
    pub changes: Vec<SourceChange>,
}

impl SourceHistory {
    /// Includes the second in which the run started.
    fn since_start_of(&self, run: &RunSummary) -> impl Iterator<Item = &SourceChange> {
        let start = run.at.as_second();
        self.changes.iter().filter(move |change| change.committed_at.as_second() >= start)
    }

    /// Whether a commit since the run's start has added or removed one of the values. If the source lacks them now, it has
    /// replaced them.
    pub(crate) fn has_had(&self, run: &RunSummary, values: &ContainerResources) -> bool {
        let touches = |change: &SourceChange| values.settings().any(|one| change.adds(&one) || change.removes(&one));
        self.since_start_of(run).any(touches)
    }

    /// Whether a commit in a later second than `time` has added one of the values. Moving or reformatting them does not.
    pub(crate) fn has_added_after(&self, time: Timestamp, values: &ContainerResources) -> bool {
        let mut later = self.changes.iter().filter(|change| change.committed_at.as_second() > time.as_second());
        later.any(|change| values.settings().any(|one| change.adds(&one)))
    }

    /// Whether a commit since the run's start has replaced one of its values with the `restored` one.
    pub(crate) fn has_undone(&self, run: &RunSummary, restored: &ContainerResources) -> bool {
        let undoes = |change: &SourceChange, tried: &Setting| {
            let old = restored.amount(&tried.slot);
            change.removes(tried) && old.is_some() && change.after.amount(&tried.slot) == old
        };
        self.since_start_of(run).any(|change| run.started.target.settings().any(|tried| undoes(change, &tried)))
    }

    /// Whether the values of a rolled-back run have reached the source only after the rollback, and so on purpose.
    pub(crate) fn has_arrived_after_rollback(&self, run: &RunSummary) -> bool {
        let target = &run.started.target;
        let mut earlier = self.since_start_of(run).filter(|change| change.committed_at <= run.ended);
        self.has_added_after(run.ended, target) && !earlier.any(|change| target.settings().any(|one| change.adds(&one)))
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::{containers, validated_run};

    /// The second of a commit, and the CPU request before and after it. An empty request could not be read.
    type Commits<'a> = &'a [(i64, &'a str, &'a str)];

    fn cpu(amount: &str) -> ContainerResources {
        if amount.is_empty() {
            return ContainerResources::new();
        }
        containers(&[("app", &format!("requests.cpu={amount}"))])
    }

    fn history(commits: Commits<'_>) -> SourceHistory {
        let changes = commits.iter().map(|(second, before, after)| SourceChange {
            committed_at: Timestamp::from_second(*second).unwrap(),
            before: cpu(before),
            after: cpu(after),
        });
        SourceHistory { changes: changes.collect() }
    }

    /// From 100m to 50m, between the seconds 100 and 200.
    fn run() -> RunSummary {
        validated_run(cpu("100m"), cpu("50m"))
    }

    #[rstest]
    #[case::never_committed(&[], false)]
    #[case::committed_and_reverted(&[(300, "100m", "50m"), (400, "50m", "100m")], true)]
    #[case::proposed_earlier_and_reverted(&[(400, "50m", "100m")], true)]
    #[case::edited_during_the_run(&[(100, "50m", "70m")], true)]
    #[case::lost_in_a_merge(&[(300, "100m", "50m")], true)]
    #[case::reverted_through_a_broken_commit(&[(300, "50m", ""), (400, "", "100m")], true)]
    #[case::validated_again_after_the_revert(&[(99, "50m", "100m")], false)]
    #[case::reformatted(&[(300, "100m", "100m")], false)]
    #[case::on_a_branch_from_before_an_old_revert(&[(300, "50m", "50m")], false)]
    fn a_source_has_had_values_that_a_commit_added_or_removed(#[case] commits: Commits<'_>, #[case] want: bool) {
        assert_eq!(history(commits).has_had(&run(), &cpu("50m")), want);
    }

    #[rstest]
    #[case::released(&[(101, "100m", "300m")], true)]
    #[case::in_a_new_file(&[(101, "", "300m")], true)]
    #[case::older(&[(100, "100m", "300m")], false)]
    #[case::moved(&[(101, "300m", "300m")], false)]
    fn only_a_later_change_of_the_value_adds_it(#[case] commits: Commits<'_>, #[case] want: bool) {
        assert_eq!(history(commits).has_added_after(run().at, &cpu("300m")), want);
    }

    /// The run was rolled back, and the source has its values now.
    #[rstest]
    #[case::proposed_earlier(&[], false, false)]
    #[case::committed_before_the_rollback(&[(150, "100m", "50m")], false, false)]
    #[case::squashed_after_the_rollback(&[(150, "100m", "50m"), (300, "100m", "50m")], false, false)]
    #[case::released_after_the_rollback(&[(300, "100m", "50m")], false, true)]
    #[case::undo_reverted(&[(150, "100m", "50m"), (300, "50m", "100m"), (400, "100m", "50m")], true, false)]
    #[case::edited_and_back(&[(150, "100m", "50m"), (300, "50m", "70m"), (400, "70m", "50m")], false, false)]
    fn rejected_values_may_be_there_on_purpose(
        #[case] commits: Commits<'_>,
        #[case] has_undone: bool,
        #[case] has_arrived_later: bool,
    ) {
        assert_eq!(history(commits).has_undone(&run(), &cpu("100m")), has_undone);
        assert_eq!(history(commits).has_arrived_after_rollback(&run()), has_arrived_later);
    }
}
