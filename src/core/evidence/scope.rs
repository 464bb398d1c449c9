//! What a run's checks covered: the evaluators that judged its pods, and what could not be checked.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::core::analysis::auto::finds_more_than_crashes;
use crate::core::analysis::decimal::Decimal;
use crate::core::analysis::evaluators::memory_headroom;
use crate::core::analysis::measurement::{Measurement, MeasurementOutcome};
use crate::core::analysis::verdict::Verdict;
use crate::core::journal::{RunStarted, StepRecord};
use crate::core::run::policy::Policy;

/// The checks that depend on the workload and the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum OptionalCheck {
    Metrics,
    Startup,
}

/// A check, or a part of one, that cannot run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Gap {
    pub check: OptionalCheck,
    /// The part, such as `latency or errors`. Empty for the whole check.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub subject: String,
    pub reason: String,
}

impl Gap {
    pub(crate) fn whole(check: OptionalCheck, reason: impl Into<String>) -> Self {
        Self { check, subject: String::new(), reason: reason.into() }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = match (self.subject.as_str(), self.check) {
            ("", OptionalCheck::Metrics) => "metrics",
            ("", OptionalCheck::Startup) => "startup",
            (subject, _) => subject,
        };
        write!(f, "cannot check {subject}: {}", self.reason)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CheckScope {
    /// The evaluators that passed at least one step.
    pub evaluators: Vec<String>,
    pub not_checked: Vec<Gap>,
    /// What qualifies the last pass of an evaluator, such as a quiet node.
    pub remarks: Vec<String>,
}

impl CheckScope {
    pub fn of(started: &RunStarted, steps: &[StepRecord]) -> Self {
        let (mut last_passes, mut skipped) = (BTreeMap::new(), BTreeMap::new());
        for measurement in steps.iter().flat_map(|step| &step.measurements) {
            match measurement.outcome {
                MeasurementOutcome::Judged(Verdict::Pass) => last_passes.insert(&measurement.evaluator, measurement),
                MeasurementOutcome::Judged(Verdict::Skipped) => skipped.insert(&measurement.evaluator, measurement),
                MeasurementOutcome::Judged(_) | MeasurementOutcome::Error { .. } => None,
            };
        }
        let never_applied = skipped.into_keys().filter(|name| !last_passes.contains_key(name)).map(|name| Gap {
            check: OptionalCheck::Metrics,
            subject: name.clone(),
            reason: "it applied to no pod".to_owned(),
        });
        Self {
            not_checked: started.not_checked.iter().cloned().chain(never_applied).collect(),
            remarks: last_passes.values().copied().flat_map(remarks).collect(),
            evaluators: last_passes.into_keys().cloned().collect(),
        }
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether an evaluator has passed that can find more than restarts and OOM kills.
    pub(crate) fn has_judged_metrics(&self, is_single: bool) -> bool {
        let is_kills_only = self.remarks.contains(&kills_only_remark());
        self.evaluators.iter().any(|name| finds_more_than_crashes(name, is_kills_only, is_single))
    }

    /// Whether it says why there was no startup check.
    pub(crate) fn explains_startup(&self) -> bool {
        self.not_checked.iter().any(|gap| gap.check == OptionalCheck::Startup && gap.subject.is_empty())
    }
}

fn kills_only_remark() -> String {
    format!("{} checked only for OOM kills", memory_headroom::NAME)
}

/// Everything that qualifies a pass.
fn remarks(measurement: &Measurement) -> Vec<String> {
    let is_kills_only = measurement.evaluator == memory_headroom::NAME && measurement.threshold >= Decimal::ONE;
    let scope = is_kills_only.then(kills_only_remark);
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
    use crate::core::testing;

    #[test]
    fn a_pass_keeps_everything_that_qualifies_it() {
        let measurement = Measurement {
            evaluator: memory_headroom::NAME.to_owned(),
            at: Timestamp::UNIX_EPOCH,
            lookback: std::time::Duration::ZERO,
            outcome: MeasurementOutcome::Judged(Verdict::Pass),
            query: String::new(),
            threshold: Decimal::ONE,
            canary: GroupStats::default(),
            control: GroupStats::default(),
            pods: Vec::new(),
            remarks: vec!["first".to_owned(), "second".to_owned()],
            severe: false,
        };
        let (started, measurements) = (measurement.at, vec![measurement]);
        let step =
            StepRecord { step: 0, started, pods: 1, at_target: None, approval: None, passed: None, measurements };
        let scope = CheckScope::of(&testing::run_started(), &[step]);
        assert_eq!(scope.remarks, ["memory-headroom checked only for OOM kills", "first", "second"]);
    }
}
