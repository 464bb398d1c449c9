//! What `commit` writes for one workload: the validated values that stand, and the restored ones where git has rejected
//! values.
//!
//! # Rejected values on a review branch
//!
//! Without `-f`, `commit` takes the rejected values out of the branch.
//!
//! - It does not matter who wrote them, or whether that was before or after the run.
//! - Each goes back to the validated value that stands, or else to that of the merge base with the deployed branch.
//! - Allowed values stay on the branch, unless the template has them.
//! - What the branch has added is removed as with `--from git`. If a key that the merge base lacks cannot be removed,
//!   the workload is refused: remove that key by hand.
//! - Without a merge base, the branch is treated like the deployed one, and gets the values that the rollback has
//!   restored.

use super::history::History;
use crate::core::model::resources::{ContainerResources, format_values, restrict_to_keys};
use crate::core::model::workload::WorkloadView;
use crate::core::record::standing::{Restored, Standing, lowered};
use crate::core::rollout::undo::Undo;

const ANYWAY: &str = "to commit them anyway, name the workload";

pub(crate) struct CommitFacts<'a> {
    pub workload: Option<&'a WorkloadView>,
    pub undo: Option<&'a Undo>,
    /// Those of the first edit: all that git would need if it had every rejected value.
    pub values: &'a ContainerResources,
    pub is_named: bool,
    /// The first edit was planned as an undo.
    pub may_be_undo: bool,
}

/// The record does not see git, so an edit is planned once to learn what git has.
pub(crate) enum FirstEdit<'a> {
    Found(InGit<'a>),
    Refused { is_about_the_edit: bool },
}

pub(crate) struct InGit<'a> {
    pub history: History<'a>,
    /// The values of the edit, with the requests that it must state beside them.
    pub placed: &'a ContainerResources,
    /// The edit changes nothing.
    pub has_all: bool,
    /// The branch is the deployed one.
    pub is_deployed: bool,
}

/// What git lacks, and so what `commit` does.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Situation {
    /// There is nothing to write. With the reason why the last values are left out.
    NothingNeeded(Option<String>),
    /// The first edit was refused, and git may need it.
    Refused,
    /// Git has the restored values, and the template does not yet.
    UndoAwaitsDeploy,
    /// Git has none of the rolled-back values, but the undo may have further steps.
    AlreadyUndone,
    /// The first edit is right, for the runs of [`Chosen`].
    LacksAll,
    /// These values need another edit.
    LacksOthers(ContainerResources),
}

/// How much of the first edit git needs.
enum Need {
    Nothing,
    All,
    Part,
}

/// The values that git is to get, given what it has.
pub(crate) struct Chosen {
    pub standing: Standing,
    pub restored: Option<Restored>,
    /// Why other values are left out.
    pub left_out: Vec<String>,
    /// Git lacks nothing but what a rollback has restored.
    pub is_undo: bool,
}

impl CommitFacts<'_> {
    /// `standing` has only the values that a template can get.
    pub(crate) fn decide(&self, standing: Standing, first: &FirstEdit<'_>) -> (Situation, Chosen) {
        match first {
            FirstEdit::Found(git) => {
                let mut chosen = self.compare_with_git(standing, git);
                (self.classify_found(git, &mut chosen), chosen)
            }
            FirstEdit::Refused { is_about_the_edit } => {
                let restored = standing.restored.clone();
                let chosen = Chosen { restored, is_undo: standing.is_undoing, standing, left_out: Vec::new() };
                (self.classify_refused(*is_about_the_edit, &chosen), chosen)
            }
        }
    }

    fn classify_found(&self, git: &InGit<'_>, chosen: &mut Chosen) -> Situation {
        if git.has_all && chosen.standing.restored.is_some() {
            return Situation::UndoAwaitsDeploy;
        }

        let values = self.needed_values(chosen);
        match self.need(&values) {
            Need::Nothing if chosen.is_undo && self.expects_answer(chosen) => Situation::AlreadyUndone,
            Need::Nothing => Situation::NothingNeeded(chosen.left_out.pop()),
            // An undo is planned with other permissions.
            Need::All if chosen.is_undo == self.may_be_undo => Situation::LacksAll,
            Need::All | Need::Part => Situation::LacksOthers(values),
        }
    }

    fn classify_refused(&self, is_about_the_edit: bool, chosen: &Chosen) -> Situation {
        let values = self.needed_values(chosen);
        match self.need(&values) {
            // Only the source could show that git is free of the rolled-back values.
            Need::Nothing if self.may_be_undo && self.expects_answer(chosen) => Situation::Refused,
            Need::Nothing if !is_about_the_edit => Situation::NothingNeeded(None),
            Need::Nothing | Need::All => Situation::Refused,
            Need::Part => Situation::LacksOthers(values),
        }
    }

    fn needed_values(&self, chosen: &Chosen) -> ContainerResources {
        restrict_to_keys(&chosen.standing.values_with(chosen.restored.as_ref()), self.values)
    }

    fn need(&self, values: &ContainerResources) -> Need {
        if values.is_empty() {
            Need::Nothing
        } else if values == self.values {
            Need::All
        } else {
            Need::Part
        }
    }

    /// Whether the user waits for the undo of this workload, and has not only selected its namespace.
    const fn expects_answer(&self, chosen: &Chosen) -> bool {
        self.is_named || chosen.standing.restored.is_some()
    }

    fn compare_with_git(&self, mut standing: Standing, git: &InGit<'_>) -> Chosen {
        let history = &git.history;
        let mut left_out = Vec::new();

        // Values that `allow` has lifted may stay in git for another canary, unless they are deployed.
        let allowed_runs = &history.record.compacted.allowed_runs;
        let mut restored =
            history.restored().filter(|restored| standing.restored.is_some() || !allowed_runs.contains(&restored.run));
        if !self.is_named
            && let Some(how) = restored.as_ref().and_then(|restored| history.undo_replaced(restored))
        {
            restored = None;
            left_out.push(format!("{how}; {ANYWAY}"));
        }

        let rejected = restored.as_ref().map_or_default(|restored| restored.values.clone());
        for run in history.standing.validated.keys().filter(|_| !self.is_named) {
            if let Some(how) = history.replaced(*run, &rejected) {
                standing.validated.remove(run);
                left_out.push(format!("{how}; {ANYWAY}"));
            }
        }

        let validated = standing.values_with(None);
        let unmerged = standing.unmerged.settings().filter(|value| validated.has(value) && !rejected.has(value));
        let cuts = lowered(&unmerged.collect(), [&history.in_git]);
        if !cuts.is_empty() && (restored.is_some() || git.is_deployed) {
            standing = standing.without(&cuts);
            left_out.push(format!(
                "{} is the decrease of a pull request that this branch lacks; merge it and pull",
                format_values(&cuts)
            ));
        }

        let hotfix = self.undeployed_hotfix(history);
        if !hotfix.is_empty() {
            left_out.push(format!(
                "git has {}, which replaces the rolled-back value and stays; deploy it as any other change",
                format_values(&hotfix)
            ));
        }

        let old = self.undo.map_or_default(Undo::restored_values);
        let kept = restrict_to_keys(&standing.values_with(None), git.placed);
        let has_others =
            kept.settings().any(|value| !history.in_git.gives(&value) && !old.has(&value) && !rejected.has(&value));
        let is_undo = self.may_be_undo
            && !has_others
            && restored == history.restored()
            && (hotfix.is_empty() || restored.is_some());
        Chosen { standing, restored, left_out, is_undo }
    }

    /// What git has in place of both a rolled-back value and the restored one.
    fn undeployed_hotfix(&self, History { standing, in_git, .. }: &History<'_>) -> ContainerResources {
        let (Some(restored), Some(live)) = (&standing.restored, self.workload) else {
            return ContainerResources::new();
        };
        let known = standing.values();
        restrict_to_keys(in_git, &restored.values)
            .settings()
            .filter(|value| !restored.values.has(value) && !known.has(value) && !live.template.gives(value))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::record::standing::source_history::SourceHistory;
    use crate::core::record::standing::timeline::story::Story;
    use crate::core::review::history::{run_marker, undo_marker};
    use crate::core::testing::containers;

    fn cpu(millicores: u64) -> ContainerResources {
        containers(&[("app", &format!("requests.cpu={millicores}m"))])
    }

    /// The CPU request starts at 1000m. Without an amount in git, no source is found.
    #[rstest]
    #[case::validated("run 400", Some(1000), "", "LacksAll", "")]
    #[case::no_source("run 400", None, "", "Refused", "")]
    #[case::reverted_in_git("run 400", Some(1000), "committed", "NothingNeeded", "git has replaced them")]
    #[case::reverted_but_named("run 400", Some(1000), "committed, named", "LacksAll", "")]
    #[case::one_of_two_reverted("run 400, memory 500", Some(1000), "committed", "LacksOthers", "git has replaced them")]
    #[case::unmerged_cut("branch 400", Some(1000), "deployed", "NothingNeeded", "the decrease of a pull request")]
    #[case::cut_on_another_branch("branch 400", Some(1000), "", "LacksAll", "")]
    #[case::failed_and_never_committed("fail 400", Some(1000), "", "NothingNeeded", "")]
    #[case::failed_without_a_source("fail 400", None, "", "NothingNeeded", "")]
    #[case::undo("run 400, merge, rollback", Some(400), "", "LacksAll", "")]
    #[case::undo_is_committed("run 400, merge, rollback", Some(1000), "", "UndoAwaitsDeploy", "")]
    #[case::undo_was_reverted("run 400, merge, rollback", Some(400), "undone", "NothingNeeded", "from before run 1")]
    #[case::hotfix("run 400, merge, rollback", Some(700), "", "NothingNeeded", "deploy it as any other change")]
    fn the_record_and_git_decide_what_is_written(
        #[case] events: &str,
        #[case] in_git: Option<u64>,
        #[case] settings: &str,
        #[case] want: &str,
        #[case] reason: &str,
    ) {
        let story = Story::of(events);
        let standing = story.standing();
        let values = standing.values_with_all_restored();
        let run = story.record.summary_of(1).unwrap().started;
        let mut messages = Vec::from_iter(settings.contains("committed").then(|| run_marker(&run)));
        messages.extend(settings.contains("undone").then(|| undo_marker(&run)));

        let first = in_git.map_or(FirstEdit::Refused { is_about_the_edit: false }, |amount| {
            let history = History {
                record: &story.record,
                standing: &standing,
                in_git: cpu(amount),
                contents: SourceHistory::default(),
                is_complete: true,
                messages,
                proposed: ContainerResources::new(),
            };
            let is_deployed = settings.contains("deployed");
            FirstEdit::Found(InGit { history, placed: &values, has_all: values == cpu(amount), is_deployed })
        });
        let facts = CommitFacts {
            workload: Some(&story.workload),
            undo: Some(&story.undo()),
            values: &values,
            is_named: settings.contains("named"),
            may_be_undo: standing.is_undoing,
        };

        let (situation, chosen) = facts.decide(standing.clone(), &first);
        let decision = format!("{situation:?} {:?}", chosen.left_out);
        assert!(decision.starts_with(want) && decision.contains(reason), "{decision}");
    }
}
