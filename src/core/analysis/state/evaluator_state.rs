//! One evaluator's measurements in a step: which windows failed, its result, and when it is measured again.
//!
//! A failure must repeat in non-overlapping windows, because overlapping ones share their noise. In experiments, a
//! false failure repeated in 80 to 93 % of cases after 2 s, but in only 5 % after a full window. Load also comes in
//! bursts, so it takes two passes in a row to outweigh a failure.

use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::core::analysis::measurement::gate::ServerTiming;
use crate::core::analysis::measurement::{Measurement, MeasurementOutcome};
use crate::core::analysis::policy::AnalysisPolicy;
use crate::core::analysis::verdict::blame;
use crate::core::analysis::verdict::{InconclusiveReason, Verdict};
use crate::core::base::time::{after, elapsed};

/// Minimum interval before remeasuring after an inconclusive result or an error.
const MIN_REMEASURE_INTERVAL: Duration = Duration::from_secs(10);

/// The state of one evaluator.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EvaluatorState {
    /// End times of the non-overlapping failed windows.
    pub failed: Vec<Timestamp>,
    /// Like `failed`, for the windows that lacked only a control group to fail.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unattributed: Vec<Timestamp>,
    /// The end of the one window that has passed since the last of either.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub passed: Option<Timestamp>,
    /// The end of the first window that cannot share a short outage with the last harmful one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after_outage: Option<Timestamp>,
    /// Time of the last measurement, whatever its result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub measured_at: Option<Timestamp>,
    /// The final result; `None` while the evaluator is pending.
    #[serde(rename = "settled")]
    pub result: Option<EvaluatorResult>,
    /// Set if the last measurement was inconclusive or an error.
    #[serde(rename = "doubt")]
    pub undecided: Option<UndecidedReason>,
    /// The last measurement was inconclusive only for idle pods or too little traffic.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_load: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum EvaluatorResult {
    Passed,
    Skipped,
    Failed,
}

/// Why the last measurement gave no pass or fail.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum UndecidedReason {
    Inconclusive(InconclusiveReason),
    Error(String),
    /// A permanent error, such as an invalid query or a missing permission.
    #[serde(rename = "lasting")]
    PermanentError(String),
}

impl fmt::Display for UndecidedReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Inconclusive(why) => why.fmt(f),
            Self::Error(message) | Self::PermanentError(message) => write!(f, "query failed: {message}"),
        }
    }
}

impl EvaluatorState {
    pub(crate) fn apply(&mut self, policy: &AnalysisPolicy, measurement: &Measurement, required_failures: u8) {
        if measurement.shows_harm() {
            let outage = blame::tolerated_outage(policy, &measurement.evaluator);
            self.after_outage = outage.map(|outage| after(measurement.at, outage.saturating_add(policy.lookback)));
        }
        let is_new_window = self.last_window().is_none_or(|last| elapsed(last, measurement.at) >= measurement.lookback);
        (self.undecided, self.measured_at, self.lacks_load) = (None, Some(measurement.at), measurement.lacks_load());
        match &measurement.outcome {
            MeasurementOutcome::Judged(Verdict::Pass | Verdict::Skipped)
                if self.has_harm() && self.passed.is_none() =>
            {
                self.passed = Some(measurement.at);
            }
            MeasurementOutcome::Judged(Verdict::Pass) => self.result = Some(EvaluatorResult::Passed),
            MeasurementOutcome::Judged(Verdict::Skipped) => self.result = Some(EvaluatorResult::Skipped),
            MeasurementOutcome::Judged(Verdict::Fail) => {
                self.passed = None;
                self.failed.extend(is_new_window.then_some(measurement.at));
                // Neither an OOM kill nor severe harm is noise, so they need no confirmation.
                let has_oom_kills = measurement.pods.iter().any(|pod| pod.oom_kills.is_some());
                if has_oom_kills || measurement.severe || self.failed.len() >= usize::from(required_failures) {
                    self.result = Some(EvaluatorResult::Failed);
                }
            }
            MeasurementOutcome::Judged(Verdict::Inconclusive { why }) => {
                if measurement.shows_harm() {
                    self.passed = None;
                    self.unattributed.extend(is_new_window.then_some(measurement.at));
                }
                self.undecided = Some(UndecidedReason::Inconclusive(why.clone()));
            }
            MeasurementOutcome::Error { message, permanent: false } => {
                self.undecided = Some(UndecidedReason::Error(message.clone()));
            }
            MeasurementOutcome::Error { message, permanent: true } => {
                self.undecided = Some(UndecidedReason::PermanentError(message.clone()));
            }
        }
    }

    /// Whether the measurement only repeats the last error or inconclusive reason.
    pub(crate) fn is_repeat(&self, measurement: &Measurement) -> bool {
        match &measurement.outcome {
            _ if measurement.shows_harm() => false,
            MeasurementOutcome::Judged(Verdict::Pass | Verdict::Fail | Verdict::Skipped) => false,
            MeasurementOutcome::Judged(Verdict::Inconclusive { why }) => {
                matches!(&self.undecided, Some(UndecidedReason::Inconclusive(previous))
                    if std::mem::discriminant(previous) == std::mem::discriminant(why))
            }
            MeasurementOutcome::Error { .. } => {
                matches!(self.undecided, Some(UndecidedReason::Error(_) | UndecidedReason::PermanentError(_)))
            }
        }
    }

    /// The ends of the windows that showed harm, in order.
    pub(crate) fn harmful_windows(&self) -> Vec<Timestamp> {
        let mut windows = [self.failed.as_slice(), &self.unattributed].concat();
        windows.sort_unstable();
        windows
    }

    /// Whether any window showed harm.
    pub(crate) fn has_harm(&self) -> bool {
        !self.failed.is_empty() || !self.unattributed.is_empty()
    }

    /// Whether enough windows showed harm to fail, had they all had a control group, and none has passed since.
    pub(crate) fn has_confirmed_harm(&self, policy: &AnalysisPolicy) -> bool {
        self.failed.len() + self.unattributed.len() >= usize::from(policy.looks) && self.passed.is_none()
    }

    /// The end of the last window that counted for or against the values.
    fn last_window(&self) -> Option<Timestamp> {
        self.failed.last().max(self.unattributed.last()).copied().max(self.passed)
    }

    /// The end of the next window that can confirm or outweigh the harm.
    pub(crate) fn deciding_window(&self, policy: &AnalysisPolicy) -> Option<Timestamp> {
        if self.has_confirmed_harm(policy) { None } else { self.next_window(policy) }
    }

    /// The earliest end of a window that is independent of the last one that counted.
    fn next_window(&self, policy: &AnalysisPolicy) -> Option<Timestamp> {
        self.last_window().map(|last| after(last, policy.lookback)).max(self.after_outage)
    }

    /// Whether the deciding window has not been queried yet. No timeout ends the analysis before that.
    pub(crate) fn awaits_deciding_window(&self, policy: &AnalysisPolicy) -> bool {
        self.deciding_window(policy) > self.measured_at
    }

    /// When the next measurement is due.
    pub(crate) fn next_due(&self, policy: &AnalysisPolicy, server: &ServerTiming) -> Timestamp {
        // Wait a full window after a value above the threshold that cannot be compared. Frequent retries would
        // eventually pass on noise.
        let interval = self.undecided.as_ref().map(|reason| match reason {
            UndecidedReason::Inconclusive(
                InconclusiveReason::ControlAlsoRose | InconclusiveReason::NotSignificant { .. },
            ) => policy.lookback,
            UndecidedReason::Inconclusive(_) | UndecidedReason::Error(_) | UndecidedReason::PermanentError(_) => {
                server.interval.max(MIN_REMEASURE_INTERVAL)
            }
        });
        let retry = self.measured_at.zip(interval).map(|(last, interval)| after(last, interval));
        retry.max(self.next_window(policy)).unwrap_or(Timestamp::MIN)
    }
}
