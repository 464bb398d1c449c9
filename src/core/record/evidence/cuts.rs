//! What speaks for a validated decrease: a measurement, or only the readiness of the pods.

use super::scope::CheckScope;
use super::{CheckResult, Checks};
use crate::core::analysis::caveat::{GapReason, OptionalCheck};
use crate::core::model::resources::{ContainerResources, Setting, format_values};
use crate::core::record::journal::RunSummary;
use crate::core::record::standing::lowered;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CutEvidence {
    /// An evaluator has passed that can find more than crashes.
    Measured,
    ReadinessOnly,
    /// Readiness only, because `--verify` reached a Prometheus that had no series for the pods.
    NoData,
}

/// The decreases of a workload that no metric has judged.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct UnmeasuredCuts {
    pub readiness_only: ContainerResources,
    pub without_data: ContainerResources,
}

impl CutEvidence {
    pub(crate) fn of(checks: Checks, scope: &CheckScope, is_single: bool) -> Self {
        // `--analyze` is refused without data, so only `--verify` records such a gap.
        let mut whole =
            scope.not_checked.iter().filter(|gap| gap.check == OptionalCheck::Metrics && gap.subject.is_empty());
        if checks.metrics == CheckResult::Passed && scope.has_judged_metrics(is_single) {
            Self::Measured
        } else if whole.any(|gap| matches!(gap.reason, GapReason::NoSeriesAtAll | GapReason::NoSeriesWithLabels)) {
            Self::NoData
        } else {
            Self::ReadinessOnly
        }
    }

    /// A later run that only repeats the amount, or checks less, does not change what the earlier ones have found.
    fn of_cut(cut: &Setting, runs: &[RunSummary]) -> Self {
        let validating =
            runs.iter().rev().filter(|run| run.is_validated() && run.started.target.amount(&cut.slot).is_some());
        let of_amount = validating.take_while(|run| run.started.target.has(cut));
        let found = of_amount.filter(|run| has_lowered(run, cut)).map(Self::of_run).collect::<Vec<_>>();
        [Self::Measured, Self::NoData]
            .into_iter()
            .find(|evidence| found.contains(evidence))
            .unwrap_or(Self::ReadinessOnly)
    }

    fn of_run(run: &RunSummary) -> Self {
        Self::of(Checks::of(run), &CheckScope::of_summary(run), run.started.eligible == 1)
    }
}

/// A run also tests what an aborted run or another client has left on the pods.
fn has_lowered(run: &RunSummary, cut: &Setting) -> bool {
    let left_by_others =
        run.started.reference.iter().flat_map(|reference| &reference.unvalidated).any(|values| values.has(cut));
    left_by_others || run.started.resized_by_hand.has(cut) || lowered(&run.started.target, run.values_before()).has(cut)
}

impl UnmeasuredCuts {
    /// Of the `validated` values, those that are below the template's.
    pub(crate) fn of(validated: &ContainerResources, template: &ContainerResources, runs: &[RunSummary]) -> Self {
        let mut unmeasured = Self::default();
        for cut in lowered(validated, [template]).settings() {
            match CutEvidence::of_cut(&cut, runs) {
                CutEvidence::Measured => {}
                CutEvidence::ReadinessOnly => unmeasured.readiness_only.set(cut),
                CutEvidence::NoData => unmeasured.without_data.set(cut),
            }
        }
        unmeasured
    }

    pub(crate) fn readiness_note(&self) -> Option<String> {
        let values = Some(&self.readiness_only).filter(|values| !values.is_empty())?;
        Some(format!("{} was checked for readiness only", format_values(values)))
    }

    pub(crate) fn no_data_note(&self) -> Option<String> {
        (!self.without_data.is_empty()).then(|| describe_without_data(&self.without_data))
    }

    pub(crate) fn notes(&self) -> impl Iterator<Item = String> + use<> {
        self.no_data_note().into_iter().chain(self.readiness_note())
    }
}

pub(crate) fn describe_without_data(values: &ContainerResources) -> String {
    format!("{} was checked for readiness only, because Prometheus had no data for its pods", format_values(values))
}
