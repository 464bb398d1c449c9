//! What the runs have said about values that were committed for review before any run.
//!
//! `commit -f` puts values into git without a canary. Later, `adopt` must know whether those values may be deployed,
//! and another `commit -f` must know whether to take them out again. Both ask for a verdict on the proposal as a whole,
//! because a run that has failed with several values does not show which of them was at fault.
//!
//! For example, a commit proposes a request of 50m and a limit of 96Mi:
//!
//! | the runs have | verdict |
//! |---|---|
//! | validated both | `Accepted` |
//! | validated only 50m | `Open`, with 96Mi unproven |
//! | rolled back 50m, alone or with 96Mi | `Failed` |
//! | rolled back 50m together with 64Mi | `Open`: 50m may pass without 64Mi |

use super::timeline::RejectionKind;
use super::{Standing, lowered};
use crate::core::model::resources::{ContainerResources, Setting};
use crate::core::record::journal::{Record, RunSummary};
use crate::core::record::run::cause::Cause;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ProposalVerdict {
    /// They stand, or the template has them anyway.
    Accepted,
    /// No run has validated all of them.
    Open,
    /// With the reason.
    Failed(String),
}

impl Standing {
    /// The values that no deploy should bring: all of an unfinished run, and the cuts of each run that has ended without
    /// a pass, unless a later one has validated them. A raise that fails in place may well suit new pods.
    pub(crate) fn unpassed(&self, record: &Record, template: &ContainerResources) -> Vec<Setting> {
        self.unpassed_among(record.all_runs(), record, template)
    }

    /// Like [`Self::unpassed`], without the values that `allow` has lifted.
    pub(crate) fn barred(&self, record: &Record, template: &ContainerResources) -> Vec<Setting> {
        let mut runs = record.all_runs();
        runs.retain(|run| run.is_validated() || !is_allowed(run, record));
        self.unpassed_among(runs, record, template)
    }

    fn unpassed_among(&self, runs: Vec<RunSummary>, record: &Record, template: &ContainerResources) -> Vec<Setting> {
        let mut values = Vec::new();
        for run in runs {
            let target = &run.started.target;
            if run.is_validated() {
                values.retain(|value| !target.has(value));
            } else {
                let cuts = lowered(target, run.values_before().chain([&run.started.template]));
                values.extend(lowered(&cuts, [template]).settings());
            }
        }

        match record.active() {
            Some(run) if run.is_validated() => values.retain(|value| !run.started.target.has(value)),
            Some(run) => values.extend(run.started.target.settings()),
            None => {}
        }

        let standing = self.values();
        values.retain(|value| !standing.has(value) && !template.gives(value));
        values
    }

    /// The verdict on `values` as a whole: a value that has failed together with others may pass without them.
    pub(crate) fn verdict(&self, template: &ContainerResources, values: &ContainerResources) -> ProposalVerdict {
        if self.unproven(template, values).is_empty() {
            return ProposalVerdict::Accepted;
        }
        let mut repeated = self.timelines.rejections().iter().filter(|one| one.is_repeated_by(values, template));
        let failure = repeated.find_map(|rejection| {
            let run = rejection.run.number;
            match &rejection.kind {
                RejectionKind::Denied(cause) => Some(format!("run {run} denied the values: {cause}")),
                RejectionKind::RolledBack { .. } | RejectionKind::Inconclusive => {
                    Some(format!("run {run} was rolled back"))
                }
                // A file may propose them again. The review of its branch then asks for `allow`.
                RejectionKind::Reverted => None,
            }
        });
        failure.map_or(ProposalVerdict::Open, ProposalVerdict::Failed)
    }

    /// Those of `values` that do not stand. A value that the template has needs no proof, unless it was rolled back.
    pub(crate) fn unproven(&self, template: &ContainerResources, values: &ContainerResources) -> ContainerResources {
        let standing = self.values();
        let is_proven = |setting: &Setting| {
            let is_rolled_back =
                self.restored.as_ref().is_some_and(|restored| restored.values.amount(&setting.slot).is_some());
            standing.has(setting) || (template.gives(setting) && !is_rolled_back)
        };
        values.settings().filter(|setting| !is_proven(setting)).collect()
    }
}

fn is_allowed(run: &RunSummary, record: &Record) -> bool {
    if run.outcome.cause().is_some_and(Cause::denies_revision) {
        return !record.compacted.denied.contains_key(run.started.revision.full());
    }
    record.compacted.allowed_runs.contains(&run.started.run)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::super::timeline::story::Story;

    #[rstest]
    #[case::rolled_back("run 300, rollback", 1)]
    #[case::allowed("run 300, rollback, allow 1", 0)]
    fn allow_lifts_the_bar_on_a_value(#[case] events: &str, #[case] want: usize) {
        let story = Story::of(events);
        assert_eq!(story.standing().barred(&story.record, &story.workload.template).len(), want);
    }

    /// The request starts at 1000m.
    #[rstest]
    #[case::two_aborted_cuts("abort 300, abort 400", &[300, 400])]
    #[case::before_a_hotfix("run 300, rollback, run 2000", &[300])]
    #[case::validated_later("abort 300, run 300, run 500", &[])]
    #[case::a_raise_that_a_release_has_overtaken("abort 1200, release 1500", &[])]
    fn only_the_cuts_of_ended_runs_are_unpassed(#[case] events: &str, #[case] want: &[u64]) {
        let story = Story::of(events);
        let unpassed = story.standing().unpassed(&story.record, &story.workload.template);
        assert_eq!(unpassed.iter().map(|value| value.amount).collect::<Vec<_>>(), want);
    }
}
