//! The analysis state machine: from measurements to a decision.
//!
//! A failure must repeat in non-overlapping windows, because overlapping ones share their noise. In experiments, a
//! false failure repeated in 80 to 93 % of cases after 2 s, but in only 5 % after a full window. Errors and
//! inconclusive results never count as a pass and never deny a revision.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::evaluator::{Evaluator, QuerySet};
use super::gate::{ServerTiming, SettleGate, settle_time};
use super::measurement::{Measurement, MeasurementOutcome};
use super::policy::{AnalysisPolicy, OnInconclusive};
use super::selector::SeriesSelector;
use super::verdict::{InconclusiveReason, Verdict};
use crate::core::backoff::Backoff;
use crate::core::time::{after, elapsed};

/// Consecutive errors before the analysis is inconclusive.
pub(crate) const MAX_ERRORS: u32 = 4;

/// Needs no maximum, because `MAX_ERRORS` limits the retries.
const QUERY_BACKOFF: Backoff = Backoff { initial: Duration::from_secs(5), max: Duration::MAX };

/// Minimum interval before remeasuring after an inconclusive result or an error.
const MIN_REMEASURE_INTERVAL: Duration = Duration::from_secs(10);

/// The analysis state of one step. Rebuilt by replaying the recorded measurements and resumes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AnalysisState {
    /// When the step's pause ended, or the run was last resumed.
    pub began: Timestamp,
    /// Measurements that changed the state, oldest first.
    #[serde(rename = "looks")]
    pub measurements: Vec<Measurement>,
    /// The state of each evaluator, by name.
    #[serde(rename = "progress")]
    pub evaluators: BTreeMap<String, EvaluatorState>,
    /// Time of the first measurement since the start or the last resume. The timeout counts from it.
    #[serde(rename = "openSince")]
    pub first_measured_at: Option<Timestamp>,
    /// Consecutive rounds with a query error.
    pub errors: u32,
    /// Time of the last measurement, whatever its result.
    pub last_at: Option<Timestamp>,
}

/// The state of one evaluator.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EvaluatorState {
    /// End times of the non-overlapping failed windows since the last pass.
    pub failed: Vec<Timestamp>,
    /// The final result; `None` while the evaluator is pending.
    #[serde(rename = "settled")]
    pub result: Option<EvaluatorResult>,
    /// Set if the last measurement was inconclusive or an error.
    #[serde(rename = "doubt")]
    pub undecided: Option<UndecidedReason>,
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

/// The next action of the analysis.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AnalysisAction {
    /// Wait until `until`, or until the pods change if it is `None`.
    Wait {
        until: Option<Timestamp>,
        why: AnalysisWait,
    },
    /// Query these evaluators, by index in the policy's list.
    Query(Vec<usize>),
    Conclude(AnalysisDecision),
}

/// What the analysis is waiting for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "for", rename_all_fields = "camelCase")]
pub enum AnalysisWait {
    /// The settle gate, and the pod it waits for longest.
    Gate { pod: Option<Box<str>> },
    /// A second window that does not overlap the failed one.
    #[serde(rename = "SecondLook")]
    Confirmation { evaluator: String },
    /// The interval before measuring again after an inconclusive result or an error.
    #[serde(rename = "AnotherLook")]
    Remeasure { evaluator: String, why: String },
    /// The backoff after an error.
    Retry { errors: u32, message: String },
}

/// The result of the analysis.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "decision", rename_all_fields = "camelCase")]
pub enum AnalysisDecision {
    /// Every evaluator passed or did not apply; `skipped` names the latter.
    Pass { skipped: Vec<String> },
    /// Enough windows failed: roll back and deny the revision.
    Fail { evaluator: String },
    /// No verdict; `action` comes from `--on-inconclusive`. The revision is not denied.
    Inconclusive { evaluator: String, why: String, action: OnInconclusive },
}

impl AnalysisState {
    pub const fn new(began: Timestamp) -> Self {
        Self {
            began,
            measurements: Vec::new(),
            evaluators: BTreeMap::new(),
            first_measured_at: None,
            errors: 0,
            last_at: None,
        }
    }

    /// Handles a resume or takeover: keeps the measurements, and resets the timeout and the error count.
    pub fn resumed(&mut self, at: Timestamp) {
        self.began = self.began.max(at);
        self.first_measured_at = None;
        self.errors = 0;
        self.last_at = None;
        for progress in self.evaluators.values_mut() {
            progress.undecided = None;
        }
    }

    /// Whether the measurement should be recorded. Repeats of the same error or inconclusive reason are not.
    pub(crate) fn should_record(&self, measurement: &Measurement) -> bool {
        let last = self.evaluators.get(&measurement.evaluator).and_then(|progress| progress.undecided.as_ref());
        match &measurement.outcome {
            MeasurementOutcome::Judged(Verdict::Pass | Verdict::Fail | Verdict::Skipped) => true,
            MeasurementOutcome::Judged(Verdict::Inconclusive { why }) => {
                !matches!(last, Some(UndecidedReason::Inconclusive(previous))
                    if std::mem::discriminant(previous) == std::mem::discriminant(why))
            }
            MeasurementOutcome::Error { .. } => {
                !matches!(last, Some(UndecidedReason::Error(_) | UndecidedReason::PermanentError(_)))
            }
        }
    }

    /// The wait of an evaluator whose last measurement was inconclusive, if there is one.
    pub(crate) fn inconclusive(&self) -> Option<AnalysisWait> {
        self.evaluators.iter().find_map(|(name, progress)| match &progress.undecided {
            Some(UndecidedReason::Inconclusive(why)) => {
                Some(AnalysisWait::Remeasure { evaluator: name.clone(), why: why.to_string() })
            }
            Some(UndecidedReason::Error(_) | UndecidedReason::PermanentError(_)) | None => None,
        })
    }

    /// Applies one round of measurements, one per queried evaluator.
    pub(crate) fn apply_round(
        &mut self,
        policy: &AnalysisPolicy,
        evaluators: &[Box<dyn Evaluator>],
        round: Vec<Measurement>,
    ) {
        let mut has_errors = false;
        for measurement in round {
            let evaluator = evaluators.iter().find(|evaluator| evaluator.name() == measurement.evaluator);
            let required_failures = evaluator.map_or(policy.looks, |evaluator| evaluator.rules().required_failures);
            has_errors |= matches!(measurement.outcome, MeasurementOutcome::Error { .. });
            self.first_measured_at = self.first_measured_at.or(Some(measurement.at));
            self.last_at = self.last_at.max(Some(measurement.at));
            let should_record = self.should_record(&measurement);
            self.evaluators.entry(measurement.evaluator.clone()).or_default().apply(&measurement, required_failures);
            if should_record {
                self.measurements.push(measurement);
            }
        }
        self.errors = if has_errors { self.errors + 1 } else { 0 };
    }

    /// The next action. `evaluators` are the policy's, in order.
    pub fn next(
        &self,
        policy: &AnalysisPolicy,
        evaluators: &[Box<dyn Evaluator>],
        server: &ServerTiming,
        gate: &SettleGate,
        now: Timestamp,
    ) -> AnalysisAction {
        let names = evaluators.iter().map(|evaluator| evaluator.name()).collect::<Vec<_>>();
        let result = |name: &String| self.evaluators.get(name).and_then(|progress| progress.result);
        if let Some(evaluator) = names.iter().find(|name| result(name) == Some(EvaluatorResult::Failed)) {
            return AnalysisAction::Conclude(AnalysisDecision::Fail { evaluator: evaluator.clone() });
        }
        let pending = names.iter().enumerate().filter(|(_, name)| result(name).is_none()).collect::<Vec<_>>();
        if pending.is_empty() {
            let skipped = names.iter().filter(|name| result(name) == Some(EvaluatorResult::Skipped)).cloned().collect();
            return AnalysisAction::Conclude(AnalysisDecision::Pass { skipped });
        }
        let worst = self.worst_undecided(&pending);
        if let Some((name, reason @ UndecidedReason::PermanentError(_))) = worst {
            return inconclusive(policy, name, reason.to_string());
        }
        if let Some((name, UndecidedReason::Error(message))) = worst
            && self.errors >= MAX_ERRORS
        {
            let why = format!("query failed {MAX_ERRORS} times in a row: {message}");
            return inconclusive(policy, name, why);
        }
        if let Some(last) = self.last_at
            && self.errors > 0
        {
            let retry = after(last, QUERY_BACKOFF.delay(self.errors - 1));
            if now < retry {
                let message = worst.map(|(_, reason)| reason.to_string()).unwrap_or_default();
                let why = AnalysisWait::Retry { errors: self.errors, message };
                return AnalysisAction::Wait { until: Some(retry), why };
            }
        }
        if !gate.is_open(now) {
            return self.next_while_closed(policy, server, gate, &pending, now);
        }
        self.next_while_open(policy, server, &pending, now)
    }

    /// The next action while the gate is closed: wait, or time out if the pods never settle. `pending` has the index
    /// and name of each evaluator without a final result.
    fn next_while_closed(
        &self,
        policy: &AnalysisPolicy,
        server: &ServerTiming,
        gate: &SettleGate,
        pending: &[(usize, &String)],
        now: Timestamp,
    ) -> AnalysisAction {
        let deadline = self.deadline(policy, server, pending);
        let pod = gate.slowest_pod.as_ref().map(|(pod, _)| pod.clone());
        if now >= deadline {
            let name = pending.first().map_or("", |(_, name)| name);
            let pod = pod.unwrap_or_default();
            let why = format!("timed out waiting for pod {pod} to settle: it must stay at target, running and ready");
            return inconclusive(policy, name, why);
        }
        let until = Some(gate.opens.map_or(deadline, |opens| opens.min(deadline)));
        AnalysisAction::Wait { until, why: AnalysisWait::Gate { pod } }
    }

    /// The next action while the gate is open: time out, query the evaluators that are due, or wait for the first.
    fn next_while_open(
        &self,
        policy: &AnalysisPolicy,
        server: &ServerTiming,
        pending: &[(usize, &String)],
        now: Timestamp,
    ) -> AnalysisAction {
        let mut due = Vec::new();
        let mut earliest: Option<(Timestamp, AnalysisWait)> = None;
        for (index, name) in pending {
            let (at, why) = self.next_due(policy, server, name);
            if now >= at {
                due.push(*index);
            } else if earliest.as_ref().is_none_or(|(first, _)| at < *first) {
                earliest = Some((at, why));
            }
        }
        let deadline = self.deadline(policy, server, pending);
        let has_measured = self.last_at.is_some() && self.first_measured_at.is_some();
        if has_measured
            && now >= deadline
            && let Some((name, reason)) = self.worst_undecided(pending)
        {
            return inconclusive(policy, name, reason.to_string());
        }
        match earliest {
            Some((until, why)) if due.is_empty() => AnalysisAction::Wait { until: Some(until), why },
            Some(_) | None => AnalysisAction::Query(due),
        }
    }

    /// When this evaluator's next measurement is due, and the wait reason until then.
    fn next_due(&self, policy: &AnalysisPolicy, server: &ServerTiming, name: &str) -> (Timestamp, AnalysisWait) {
        let progress = self.evaluators.get(name);
        let confirmation =
            progress.and_then(|progress| progress.failed.last()).map(|failed| after(*failed, policy.lookback));
        let reason = progress.and_then(|progress| progress.undecided.as_ref());
        // Wait a full window after a value above the threshold that cannot be compared. Frequent retries would
        // eventually pass on noise.
        let remeasure_interval = match reason {
            Some(UndecidedReason::Inconclusive(
                InconclusiveReason::NoControl { .. }
                | InconclusiveReason::ControlAlsoRose
                | InconclusiveReason::NotSignificant { .. },
            )) => policy.lookback,
            Some(_) | None => server.interval.max(MIN_REMEASURE_INTERVAL),
        };
        let remeasure = self.last_at.map(|last| after(last, remeasure_interval));
        match (confirmation, remeasure.filter(|_| reason.is_some())) {
            (Some(confirmation), remeasure) if remeasure.is_none_or(|remeasure| remeasure <= confirmation) => {
                (confirmation, AnalysisWait::Confirmation { evaluator: name.to_owned() })
            }
            (_, Some(remeasure)) => {
                let why = reason.map(UndecidedReason::to_string).unwrap_or_default();
                (remeasure, AnalysisWait::Remeasure { evaluator: name.to_owned(), why })
            }
            // Due at once, so the wait reason is never shown.
            (_, None) => (Timestamp::MIN, AnalysisWait::Gate { pod: None }),
        }
    }

    /// The deadline: the timeout counts from when the first measurement, or a confirming one, became possible.
    fn deadline(&self, policy: &AnalysisPolicy, server: &ServerTiming, pending: &[(usize, &String)]) -> Timestamp {
        let start = self.first_measured_at.unwrap_or_else(|| after(self.began, settle_time(policy, server)));
        let confirmation = pending
            .iter()
            .filter_map(|(_, name)| self.evaluators.get(*name)?.failed.last())
            .map(|failed| after(*failed, policy.lookback));
        after(confirmation.fold(start, Timestamp::max), policy.analysis_timeout)
    }

    /// The worst problem among undecided evaluators: permanent error, then transient error, then inconclusive.
    fn worst_undecided<'a>(&'a self, pending: &[(usize, &'a String)]) -> Option<(&'a String, &'a UndecidedReason)> {
        let reasons =
            pending.iter().filter_map(|(_, name)| Some((*name, self.evaluators.get(*name)?.undecided.as_ref()?)));
        reasons.min_by_key(|(_, reason)| match reason {
            UndecidedReason::PermanentError(_) => 0,
            UndecidedReason::Error(_) => 1,
            UndecidedReason::Inconclusive(_) => 2,
        })
    }
}

fn inconclusive(policy: &AnalysisPolicy, evaluator: &str, why: String) -> AnalysisAction {
    let (evaluator, action) = (evaluator.to_owned(), policy.on_inconclusive);
    AnalysisAction::Conclude(AnalysisDecision::Inconclusive { evaluator, why, action })
}

impl EvaluatorState {
    fn apply(&mut self, measurement: &Measurement, required_failures: u8) {
        self.undecided = None;
        match &measurement.outcome {
            // Earlier failures did not repeat, so they were noise.
            MeasurementOutcome::Judged(Verdict::Pass) => {
                self.failed.clear();
                self.result = Some(EvaluatorResult::Passed);
            }
            MeasurementOutcome::Judged(Verdict::Skipped) => self.result = Some(EvaluatorResult::Skipped),
            MeasurementOutcome::Judged(Verdict::Fail) => {
                let disjoint =
                    self.failed.last().is_none_or(|last| elapsed(*last, measurement.at) >= measurement.lookback);
                if disjoint {
                    self.failed.push(measurement.at);
                }
                // Neither an OOM kill nor severe harm is noise, so they need no confirmation.
                let has_oom_kills = measurement.pods.iter().any(|pod| pod.oom_kills.is_some());
                if has_oom_kills || measurement.severe || self.failed.len() >= usize::from(required_failures) {
                    self.result = Some(EvaluatorResult::Failed);
                }
            }
            MeasurementOutcome::Judged(Verdict::Inconclusive { why }) => {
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
}

/// The queries of one round: for each evaluator in `indices`, a set at `now`, and one at `baseline_at` if it needs one.
/// Evaluators that read only pod status get an empty set.
pub fn build_queries(
    evaluators: &[Box<dyn Evaluator>],
    indices: &[usize],
    selector: &SeriesSelector<'_>,
    now: Timestamp,
    baseline_at: Option<Timestamp>,
) -> Vec<QuerySet> {
    let mut out = Vec::new();
    for evaluator in indices.iter().filter_map(|index| evaluators.get(*index)) {
        let queries = evaluator.queries(selector);
        let query_set = QuerySet { evaluator: evaluator.name(), at: now, queries, is_baseline: false, is_early: false };
        if let Some(baseline_at) = baseline_at.filter(|_| evaluator.needs_baseline() && !query_set.queries.is_empty()) {
            out.push(QuerySet { at: baseline_at, is_baseline: true, ..query_set.clone() });
        }
        out.push(query_set);
    }
    out
}
