//! What speaks for a validated decrease: a measurement, or only the readiness of the pods.

use super::scope::CheckScope;
use super::{CheckResult, Checks};
use crate::core::analysis::caveat::{Gap, GapReason, OptionalCheck};
use crate::core::analysis::evaluators::{promql, restarts};
use crate::core::model::resources::{ContainerResources, Setting, format_values};
use crate::core::record::journal::RunSummary;
use crate::core::record::standing::lowered;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CutEvidence {
    /// An evaluator has passed that can find more than crashes.
    Measured,
    ReadinessOnly,
    /// `--verify` found no container metrics for the pods, but a custom query has passed.
    OnlyQueries,
    /// Readiness only, because `--verify` reached a Prometheus that had no series for the pods.
    NoData,
}

/// The decreases of a workload that no metric has judged.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct UnmeasuredCuts {
    pub readiness_only: ContainerResources,
    pub only_queries: ContainerResources,
    pub without_data: ContainerResources,
}

impl CutEvidence {
    pub(crate) fn of(checks: Checks, scope: &CheckScope, is_single: bool) -> Self {
        // `--analyze` is refused without data, so only `--verify` and the default record such a gap.
        let mut gaps = scope.not_checked.iter().filter(|gap| gap.check == OptionalCheck::Metrics);
        let is_without_series =
            |gap: &Gap| matches!(gap.reason, GapReason::NoSeriesAtAll | GapReason::NoSeriesWithLabels);

        if checks.metrics != CheckResult::Passed || !scope.has_judged_metrics(is_single) {
            let lacks_all = gaps.any(|gap| gap.subject.is_empty() && is_without_series(gap));
            return if lacks_all { Self::NoData } else { Self::ReadinessOnly };
        }
        let has_only_queries = scope.evaluators.iter().all(|name| promql::is_custom(name) || name == restarts::NAME);
        if has_only_queries && gaps.any(is_without_series) { Self::OnlyQueries } else { Self::Measured }
    }

    pub(crate) const fn has_metrics(self) -> bool {
        matches!(self, Self::Measured | Self::OnlyQueries)
    }

    /// What the runs have found that led from the template's amount to this one, or below it. A later run that repeats the
    /// amount, or takes back part of the cut, has measured nothing.
    fn of_cut(cut: &Setting, in_template: Option<u64>, runs: &[RunSummary]) -> Self {
        let mut found = Vec::new();
        for run in runs.iter().rev().filter(|run| run.is_validated()) {
            let Some(amount) = run.started.target.amount(&cut.slot) else { continue };
            if amount > cut.amount {
                break;
            }
            if has_lowered(run, &Setting { amount, ..cut.clone() }) {
                found.push(Self::of_run(run));
            }
            // Whatever an earlier run had lowered was gone by then.
            let is_uncut = |before: &ContainerResources| {
                before.amount(&cut.slot).is_none_or(|before| in_template.is_some_and(|template| before >= template))
            };
            if !run.baselines.is_empty() && run.baselines.iter().all(|(before, _)| is_uncut(before)) {
                break;
            }
        }

        let mut by_weight = [Self::Measured, Self::OnlyQueries, Self::NoData].into_iter();
        by_weight.find(|evidence| found.contains(evidence)).unwrap_or(Self::ReadinessOnly)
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
            match CutEvidence::of_cut(&cut, template.amount(&cut.slot), runs) {
                CutEvidence::Measured => {}
                CutEvidence::OnlyQueries => unmeasured.only_queries.set(cut),
                CutEvidence::ReadinessOnly => unmeasured.readiness_only.set(cut),
                CutEvidence::NoData => unmeasured.without_data.set(cut),
            }
        }
        unmeasured
    }

    /// Those that refuse nothing.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if !self.only_queries.is_empty() {
            let values = format_values(&self.only_queries);
            notes.push(format!(
                "{values} was checked only by a custom query, because Prometheus had no container metrics"
            ));
        }
        if !self.readiness_only.is_empty() {
            notes.push(format!("{} was not checked against metrics", format_values(&self.readiness_only)));
        }
        notes
    }

    pub(crate) fn no_data_note(&self) -> Option<String> {
        (!self.without_data.is_empty()).then(|| describe_without_data(&self.without_data))
    }

    pub(crate) fn notes(&self) -> impl Iterator<Item = String> + use<> {
        self.no_data_note().into_iter().chain(self.warnings())
    }
}

pub(crate) fn describe_without_data(values: &ContainerResources) -> String {
    format!("{} was not checked against metrics, because Prometheus had no data for its pods", format_values(values))
}
