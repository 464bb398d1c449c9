//! The evidence for a run's values: which checks passed, and whether the pods are still healthy.

pub(crate) mod cuts;
pub(crate) mod last_kill;
pub(crate) mod oom;
pub(crate) mod problem;
pub(crate) mod recheck;
pub(crate) mod restarting;
pub(crate) mod scope;

use std::collections::BTreeMap;

use serde::Serialize;

use super::journal::{Run, RunSummary, StepRecord};
use super::run::cause::Cause;
use super::startup::StartupCheck;
use crate::core::analysis::measurement::Measurement;
use crate::core::analysis::verdict::Verdict;
use crate::core::record::journal::UnwellPods;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum CheckResult {
    Passed,
    Failed,
    /// It stopped the run without a verdict.
    #[serde(rename = "notChecked")]
    Inconclusive,
    /// Not requested, not finished or skipped.
    #[default]
    NotChecked,
}

/// The results of a run's checks, as shown in its result, `status`, the report and the commit message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Checks {
    pub resize_applied: CheckResult,
    pub readiness: CheckResult,
    pub metrics: CheckResult,
    pub startup: CheckResult,
}

impl Checks {
    pub fn of(run: &RunSummary) -> Self {
        Self::of_steps(run, run.validated_at().is_some())
    }

    /// Like [`Self::of`], for a run that may be unfinished. A run that awaits approval shows the results of its steps
    /// so far, because the approver decides on them.
    pub(crate) fn of_current(run: &Run) -> Self {
        // The summary calls an unfinished run superseded, which has no effect on the checks.
        let summary = run.summary(run.started.run, run.last_entry_at);
        let checks = Self::of_steps(&summary, summary.validated_at().is_some() || run.awaited_approval().is_some());
        if run.is_inconclusive() { Self { metrics: CheckResult::Inconclusive, ..checks } } else { checks }
    }

    fn of_steps(run: &RunSummary, steps_passed: bool) -> Self {
        let passed_if = |passed: bool| if passed { CheckResult::Passed } else { CheckResult::NotChecked };
        let mut checks = Self {
            resize_applied: passed_if(steps_passed),
            readiness: passed_if(steps_passed),
            metrics: passed_if(steps_passed && metrics_passed(&analyzed_steps(run))),
            startup: passed_if(run.startup == Some(StartupCheck::Passed)),
        };
        if run.started.is_outgrown() || run.started.unwell_pods == UnwellPods::NotCured {
            checks.readiness = CheckResult::Failed;
        }
        if run.started.is_outgrown() || run.started.is_urgent() {
            checks.metrics = CheckResult::NotChecked;
        }
        match run.outcome.cause() {
            Some(
                Cause::Infeasible { .. }
                | Cause::DeferredTooLong { .. }
                | Cause::NotReplaced { .. }
                | Cause::ResizeFailed { .. }
                | Cause::Refused { .. }
                | Cause::NamespaceLimit { .. }
                | Cause::ResizeTimeout { .. }
                | Cause::Diverged { .. },
            ) => checks.resize_applied = CheckResult::Failed,
            Some(Cause::NotReady { .. } | Cause::Unhealthy { .. }) => checks.readiness = CheckResult::Failed,
            Some(Cause::Analysis { .. }) => checks.metrics = CheckResult::Failed,
            Some(Cause::Inconclusive { evaluator, .. }) if run.has_measured(evaluator) => {
                checks.metrics = CheckResult::Inconclusive;
            }
            Some(Cause::StartupFailed(_)) => checks.startup = CheckResult::Failed,
            Some(
                Cause::NotSent { .. }
                | Cause::Inconclusive { .. }
                | Cause::StartupInconclusive { .. }
                | Cause::NoPodsLeft { .. }
                | Cause::UnsafeDecrease { .. }
                | Cause::Preempted { .. }
                | Cause::WorkloadGone { .. }
                | Cause::Requested { .. },
            )
            | None => {}
        }
        checks
    }

    /// Marks readiness as failed if any pod has since crashed at the values.
    pub(crate) fn rechecked(self, unhealthy: &[recheck::UnhealthyPod]) -> Self {
        if unhealthy.is_empty() { self } else { Self { readiness: CheckResult::Failed, ..self } }
    }
}

/// The steps without those that the run has planned to check only for readiness.
fn analyzed_steps(run: &RunSummary) -> Vec<StepRecord> {
    let mut steps = run.steps.clone();
    if run.started.policy.analysis.chosen.skips_middle_steps
        && let Some(last) = steps.iter().rfind(|step| !step.measurements.is_empty()).map(|step| step.step)
    {
        steps.retain(|step| step.step > last || !step.measurements.is_empty());
    }
    steps
}

/// Whether the analysis passed in every step. Steps that added no pods and have no measurements are ignored.
fn metrics_passed(steps: &[StepRecord]) -> bool {
    // A step passes if at least one evaluator passed, the others were skipped, and none had only one pass after harm.
    let has_passed = |step: &StepRecord| {
        let mut by_evaluator = BTreeMap::<_, Vec<_>>::new();
        for measurement in step.measurements.iter().rev() {
            by_evaluator.entry(&measurement.evaluator).or_default().push(measurement);
        }
        let is_clear =
            |measurement: &&Measurement| matches!(measurement.verdict(), Some(Verdict::Pass | Verdict::Skipped));
        by_evaluator.values().all(|newest_first| {
            let since_harm = newest_first.iter().position(|measurement| measurement.shows_harm());
            let passes = |count| newest_first.iter().take(count).filter(|measurement| is_clear(measurement)).count();
            passes(1) == 1 && since_harm.is_none_or(|count| passes(count) > 1)
        }) && by_evaluator.values().any(|newest_first| newest_first[0].verdict() == Some(&Verdict::Pass))
    };
    // `step.pods` is cumulative, so a step added pods if it has more than the previous step.
    let mut previous_pods = 0;
    let mut relevant = steps
        .iter()
        .filter(|step| std::mem::replace(&mut previous_pods, step.pods) < step.pods || !step.measurements.is_empty())
        .peekable();
    relevant.peek().is_some() && relevant.all(has_passed)
}
