//! What a run's checks covered: the evaluators that judged its pods, and what could not be checked.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::core::analysis::measurement::MeasurementOutcome;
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
            remarks: last_passes.values().filter_map(|measurement| measurement.remarks.first().cloned()).collect(),
            evaluators: last_passes.into_keys().cloned().collect(),
        }
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether it says why there was no startup check.
    pub(crate) fn explains_startup(&self) -> bool {
        self.not_checked.iter().any(|gap| gap.check == OptionalCheck::Startup && gap.subject.is_empty())
    }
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
