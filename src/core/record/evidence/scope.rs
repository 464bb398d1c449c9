//! What a run's checks covered: the evaluators that judged its pods, and what could not be checked.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::core::analysis::auto::finds_more_than_crashes;
use crate::core::analysis::caveat::{CPU_CONTENTION, Gap, GapReason, MEMORY_CONTENTION, OptionalCheck, Remark};
use crate::core::analysis::evaluators::{IDLE_PODS, cpu_pressure, cpu_starvation, memory_headroom};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::{Measurement, MeasurementOutcome};
use crate::core::analysis::verdict::Verdict;
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::record::journal::{Run, RunStarted, RunSummary, StepRecord};
use crate::core::record::run::policy::Policy;
use crate::core::record::standing::lowered;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CheckScope {
    /// The evaluators that passed at least one step.
    pub evaluators: Vec<String>,
    pub not_checked: Vec<Gap>,
    /// What qualifies the last pass of an evaluator, such as a quiet node.
    pub remarks: Vec<Remark>,
}

impl CheckScope {
    pub fn of_run(run: &Run) -> Self {
        Self::of(&run.started, &run.steps, &run.baselines())
    }

    pub(crate) fn of_summary(run: &RunSummary) -> Self {
        Self::of(&run.started, &run.steps, &run.baselines)
    }

    fn of(started: &RunStarted, steps: &[StepRecord], baselines: &[(ContainerResources, usize)]) -> Self {
        let (mut last_passes, mut skipped) = (BTreeMap::new(), BTreeMap::new());
        for measurement in steps.iter().flat_map(|step| &step.measurements) {
            match measurement.outcome {
                MeasurementOutcome::Judged(Verdict::Pass) => last_passes.insert(&measurement.evaluator, measurement),
                MeasurementOutcome::Judged(Verdict::Skipped) => skipped.insert(&measurement.evaluator, measurement),
                MeasurementOutcome::Judged(_) | MeasurementOutcome::Error { .. } => None,
            };
        }
        let never_applied = skipped.into_keys().filter(|name| !last_passes.contains_key(name));
        let mut not_checked = started.not_checked.clone();
        not_checked.extend(never_applied.map(|name| Gap::of_metrics(name, GapReason::AppliedToNoPod)));
        let of_passed_steps = steps.iter().filter(|step| step.passed.is_some()).flat_map(|step| &step.measurements);
        let idle = of_passed_steps.filter(|one| one.lacks_load() && !last_passes.contains_key(&one.evaluator));
        let idle = idle.filter(|_| started.policy.analysis.chosen.tolerates_idle_pods()).map(|one| &one.evaluator);
        let reason = GapReason::Other(IDLE_PODS.to_owned());
        not_checked.extend(idle.collect::<BTreeSet<_>>().into_iter().map(|name| Gap::of_metrics(name, reason.clone())));

        let lists_contention = not_checked.iter().any(|gap| gap.subject.parts().any(|part| part == CPU_CONTENTION));
        if !lists_contention && let Some(reason) = untested_cpu_contention(steps) {
            not_checked.push(Gap::of_metrics(CPU_CONTENTION, reason));
        }
        // The template counts too, because new pods have its values until the run's are deployed.
        let cuts = lowered(&started.target, baselines.iter().map(|(baseline, _)| baseline).chain([&started.template]));
        if !last_passes.is_empty() && cuts.settings().any(|cut| cut.slot.key == ResourceKey::RequestsMemory) {
            not_checked.push(Gap::of_metrics(MEMORY_CONTENTION, GapReason::NeedsMemoryShortage));
        }
        Self {
            not_checked,
            remarks: last_passes.values().copied().flat_map(remarks).collect(),
            evaluators: last_passes.into_keys().cloned().collect(),
        }
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The remarks that `not_checked` does not repeat or overrule.
    pub(crate) fn other_remarks(&self) -> impl Iterator<Item = &Remark> {
        self.remarks.iter().filter(|remark| remark.untested_contention().is_none())
    }

    /// Whether an evaluator has passed that can find more than restarts and OOM kills.
    pub(crate) fn has_judged_metrics(&self, is_single: bool) -> bool {
        let is_kills_only = self.remarks.contains(&Remark::KillsOnly);
        self.evaluators.iter().any(|name| finds_more_than_crashes(name, is_kills_only, is_single))
    }

    /// Whether it says why there was no startup check.
    pub(crate) fn explains_startup(&self) -> bool {
        self.not_checked.iter().any(|gap| gap.check == OptionalCheck::Startup && gap.subject.is_empty())
    }
}

/// Why no step has met contention for CPU. `None` if one has, or if no evaluator of the CPU request has passed.
fn untested_cpu_contention(steps: &[StepRecord]) -> Option<GapReason> {
    let reason_of = |measurement: &Measurement| measurement.remarks.iter().find_map(Remark::untested_contention);
    let passes_of = |evaluator: &'static str| {
        let measurements = steps.iter().flat_map(|step| &step.measurements);
        measurements.filter(move |one| one.evaluator == evaluator && one.verdict() == Some(&Verdict::Pass))
    };
    if passes_of(cpu_pressure::NAME).any(|pass| reason_of(pass).is_none()) {
        return None;
    }
    passes_of(cpu_pressure::NAME).chain(passes_of(cpu_starvation::NAME)).find_map(reason_of)
}

/// Everything that qualifies a pass.
fn remarks(measurement: &Measurement) -> Vec<Remark> {
    let is_kills_only = measurement.evaluator == memory_headroom::NAME && measurement.threshold >= Decimal::ONE;
    let scope = is_kills_only.then_some(Remark::KillsOnly);
    scope.into_iter().chain(measurement.remarks.iter().cloned()).collect()
}

/// The checks that a run will make.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PlannedChecks {
    pub evaluators: Vec<String>,
    pub startup: bool,
    pub not_checked: Vec<Gap>,
}

impl PlannedChecks {
    pub(crate) fn of(policy: &Policy, not_checked: &[Gap]) -> Self {
        Self {
            evaluators: policy.analysis.evaluators.iter().map(|spec| spec.name.clone()).collect(),
            startup: policy.verify_startup.is_some(),
            not_checked: not_checked.to_vec(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Why a run that would start with these settings lacks a whole check of this plan. The user agreed to the plan, so
    /// `--verify` may not drop the check.
    pub(crate) fn lost_by<'a>(&self, started: &'a RunStarted) -> Option<&'a Gap> {
        started.not_checked.iter().filter(|gap| gap.subject.is_empty()).find(|gap| match gap.check {
            OptionalCheck::Metrics => !self.evaluators.is_empty(),
            OptionalCheck::Startup => self.startup,
        })
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::core::analysis::measurement::GroupStats;
    use crate::core::analysis::measurement::figure::Basis;
    use crate::core::testing;

    fn step(evaluator: &str, remarks: Vec<Remark>) -> StepRecord {
        let measurement = Measurement {
            evaluator: evaluator.to_owned(),
            at: Timestamp::UNIX_EPOCH,
            lookback: std::time::Duration::ZERO,
            outcome: MeasurementOutcome::Judged(Verdict::Pass),
            query: String::new(),
            threshold: Decimal::ONE,
            canary: GroupStats::default(),
            control: GroupStats::default(),
            pods: Vec::new(),
            remarks,
            severe: false,
            basis: Basis::default(),
        };
        let started = measurement.at;
        let measurements = vec![measurement];
        StepRecord {
            step: 0,
            started,
            pods: 1,
            at_target: None,
            approval: None,
            passed: None,
            throttling: None,
            measurements,
        }
    }

    #[test]
    fn a_pass_keeps_everything_that_qualifies_it() {
        let step = step(memory_headroom::NAME, vec![Remark::Other("first".into()), Remark::Other("second".into())]);
        let scope = CheckScope::of(&testing::run_started(), &[step], &[]);
        assert_eq!(scope.remarks, [Remark::KillsOnly, Remark::Other("first".into()), Remark::Other("second".into())]);
    }

    #[test]
    fn a_cpu_request_is_not_checked_unless_a_step_has_met_contention() {
        let quiet = step(cpu_pressure::NAME, vec![Remark::QuietNodes]);
        let busy = step(cpu_pressure::NAME, Vec::new());
        let not_checked = |steps: &[StepRecord]| CheckScope::of(&testing::run_started(), steps, &[]).not_checked;
        assert_eq!(not_checked(std::slice::from_ref(&quiet)), [Gap::of_metrics(CPU_CONTENTION, GapReason::QuietNodes)]);
        assert_eq!(not_checked(&[busy, quiet]), []);
        let without_psi = step(cpu_starvation::NAME, vec![Remark::UnknownContention]);
        assert_eq!(not_checked(&[without_psi]), [Gap::of_metrics(CPU_CONTENTION, GapReason::UnknownContention)]);
    }

    #[rstest::rstest]
    #[case::below_the_template("1Gi", "128Mi")]
    #[case::below_the_pods("128Mi", "1Gi")]
    fn a_lower_memory_request_is_never_checked(#[case] in_template: &str, #[case] on_pods: &str) {
        let request = |amount| testing::containers(&[("app", &format!("requests.memory={amount}"))]);
        let template = request(in_template);
        let target = testing::containers(&[("app", "requests.memory=256Mi")]);
        let started = RunStarted { target, template, ..testing::run_started() };
        let scope = CheckScope::of(&started, &[step(memory_headroom::NAME, Vec::new())], &[(request(on_pods), 1)]);
        assert_eq!(scope.not_checked, [Gap::of_metrics(MEMORY_CONTENTION, GapReason::NeedsMemoryShortage)]);
    }
}
