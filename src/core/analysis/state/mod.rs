//! The analysis state machine: from the measurements of all evaluators to the next query, a wait or a decision.
//! Errors and inconclusive results never count as a pass and never deny a revision.
//!
//! A window **shows harm** if it fails, or lacks only a control group to fail.
//!
//! - A denial needs two failures that both had a control group, or severe harm.
//! - Under `auto`, two windows with harm also deny without a control group, if the last measurement of a lowered
//!   resource shows harm. Starvation does not count, because it may be lower load.
//! - An error is retried after 5, 10 and 20 s; four in a row end the analysis like `--analysis-timeout`.
//! - Nothing watches the pods after kapr exits, so only missing data holds a run, and never a default one. An explicit `--on-inconclusive`
//!   applies after the timeout.

pub(crate) mod evaluator_state;

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use self::evaluator_state::{EvaluatorResult, EvaluatorState, UndecidedReason};
use super::evaluator::{BaselineAt, Evaluator, QuerySet};
use super::measurement::{Measurement, MeasurementOutcome};
use super::policy::{AnalysisPolicy, OnInconclusive};
use crate::core::analysis::evaluator::WindowKind;
use crate::core::analysis::measurement::gate::{ServerTiming, SettleGate, settle_time};
use crate::core::analysis::series::selector::SeriesSelector;
use crate::core::analysis::verdict::blame;
use crate::core::base::backoff::Backoff;
use crate::core::base::time::after;

/// Consecutive errors before the analysis is inconclusive.
pub(crate) const MAX_ERRORS: u32 = 4;

/// Needs no maximum, because `MAX_ERRORS` limits the retries.
const QUERY_BACKOFF: Backoff = Backoff { initial: Duration::from_secs(5), max: Duration::MAX };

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
    /// Another window after one that failed.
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
    /// Harm has persisted, but nothing ties it to the values: roll back, and deny nothing.
    UnknownCause { evaluator: String },
    /// No verdict. The revision is not denied.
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
        self.evaluators.get(&measurement.evaluator).is_none_or(|progress| !progress.is_repeat(measurement))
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

    /// Whether every evaluator without a result lacks only load, and none has seen harm.
    pub(crate) fn lacks_only_load(&self) -> bool {
        let mut pending = self.evaluators.values().filter(|progress| progress.result.is_none()).peekable();
        pending.peek().is_some()
            && pending.all(|progress| progress.undecided.is_some() && progress.lacks_load && !progress.has_harm())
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
            self.evaluators.entry(measurement.evaluator.clone()).or_default().apply(
                policy,
                &measurement,
                required_failures,
            );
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
        if policy.chosen.tolerates_idle_pods() && policy.explicit_on_inconclusive().is_none() && self.lacks_only_load()
        {
            return AnalysisAction::Conclude(AnalysisDecision::Pass { skipped: Vec::new() });
        }
        // An explicit action applies only after the timeout.
        if policy.explicit_on_inconclusive().is_none()
            && let Some(name) = self.pending_with(&pending, |progress| progress.has_confirmed_harm(policy))
        {
            return self.conclude_from_harm(policy, name);
        }
        let worst = self.worst_undecided(&pending);
        if let Some((name, reason @ UndecidedReason::PermanentError(_))) = worst {
            return self.give_up(policy, &pending, name, reason.to_string());
        }
        if let Some((name, UndecidedReason::Error(message))) = worst
            && self.errors >= MAX_ERRORS
        {
            let why = format!("query failed {MAX_ERRORS} times in a row: {message}");
            return self.give_up(policy, &pending, name, why);
        }
        if let Some(last) = self.last_at
            && self.errors > 0
        {
            let retry = after(last, QUERY_BACKOFF.delay(self.errors - 1));
            if now < retry {
                let message = worst.map_or_default(|(_, reason)| reason.to_string());
                let why = AnalysisWait::Retry { errors: self.errors, message };
                return AnalysisAction::Wait { until: Some(retry), why };
            }
        }
        if !gate.is_open(now) {
            return self.next_while_closed(policy, server, gate, &pending, now);
        }
        self.next_while_open(policy, server, &pending, now)
    }

    /// Ends the analysis for harm that has persisted without a control group.
    fn conclude_from_harm(&self, policy: &AnalysisPolicy, evaluator: &str) -> AnalysisAction {
        let evaluator = evaluator.to_owned();
        let mut latest = BTreeMap::new();
        latest.extend(self.measurements.iter().map(|measurement| (&measurement.evaluator, measurement)));
        let is_tied = latest.values().any(|measurement| blame::shows_shortage(policy, measurement));
        AnalysisAction::Conclude(if is_tied {
            AnalysisDecision::Fail { evaluator }
        } else {
            AnalysisDecision::UnknownCause { evaluator }
        })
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
        if now >= deadline || gate.opens > Some(deadline) {
            let name = pending.first().map_or("", |(_, name)| name);
            let pod = pod.unwrap_or_default();
            let why = format!("timed out waiting for pod {pod} to settle: it must stay at target, running and ready");
            return self.give_up(policy, pending, name, why);
        }
        let until = Some(gate.opens.unwrap_or(deadline));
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
        let unmeasured = EvaluatorState::default();
        let state = |name: &String| self.evaluators.get(name).unwrap_or(&unmeasured);
        let schedule = pending.iter().map(|(index, name)| (*index, *name, state(name).next_due(policy, server)));
        let schedule = schedule.collect::<Vec<_>>();
        let Some(&(_, first_name, first_due)) = schedule.iter().min_by_key(|(_, _, due)| *due) else {
            return AnalysisAction::Query(Vec::new());
        };
        // Not `now`: a measurement that fell due in time is made, however long the last one waited for its turn.
        let is_too_late = first_due >= self.deadline(policy, server, pending);
        if is_too_late
            && !pending.iter().any(|(_, name)| state(name).awaits_deciding_window(policy))
            && let Some((name, reason)) = self.worst_undecided(pending)
        {
            return self.give_up(policy, pending, name, reason.to_string());
        }
        if first_due <= now {
            let due = schedule.iter().filter(|(_, _, due)| *due <= now);
            return AnalysisAction::Query(due.map(|(index, _, _)| *index).collect());
        }
        let evaluator = first_name.clone();
        let why = match &state(first_name).undecided {
            Some(reason) if !state(first_name).awaits_deciding_window(policy) => {
                AnalysisWait::Remeasure { evaluator, why: reason.to_string() }
            }
            Some(_) | None => AnalysisWait::Confirmation { evaluator },
        };
        AnalysisAction::Wait { until: Some(first_due), why }
    }

    /// The deadline: the timeout counts from when the first measurement, or a deciding one, became possible.
    fn deadline(&self, policy: &AnalysisPolicy, server: &ServerTiming, pending: &[(usize, &String)]) -> Timestamp {
        let start = self.first_measured_at.unwrap_or_else(|| after(self.began, settle_time(policy, server)));
        let deciding = pending.iter().filter_map(|(_, name)| self.evaluators.get(*name)?.deciding_window(policy));
        after(deciding.fold(start, Timestamp::max), policy.analysis_timeout)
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

    /// The first pending evaluator whose state passes the test.
    fn pending_with<'a>(
        &self,
        pending: &[(usize, &'a String)],
        test: impl Fn(&EvaluatorState) -> bool,
    ) -> Option<&'a String> {
        pending.iter().map(|(_, name)| *name).find(|name| self.evaluators.get(*name).is_some_and(&test))
    }

    /// Ends without a verdict. Nothing watches the pods afterwards, so measured harm is rolled back. Missing data
    /// holds only a run whose analysis the user has asked for.
    fn give_up(
        &self,
        policy: &AnalysisPolicy,
        pending: &[(usize, &String)],
        evaluator: &str,
        why: String,
    ) -> AnalysisAction {
        let harmed = self.pending_with(pending, EvaluatorState::has_harm);
        let default = if harmed.is_some() || policy.chosen.is_by_default {
            OnInconclusive::Rollback
        } else {
            OnInconclusive::Hold
        };
        let action = policy.explicit_on_inconclusive().unwrap_or(default);
        AnalysisAction::Conclude(AnalysisDecision::Inconclusive { evaluator: evaluator.to_owned(), why, action })
    }
}

/// The queries of one round: for each evaluator in `indices`, a set at `now`, and one at `baseline_at` if it needs one.
/// Evaluators that read only pod status get an empty set.
pub fn build_queries(
    evaluators: &[Box<dyn Evaluator>],
    indices: &[usize],
    selector: &SeriesSelector<'_>,
    now: Timestamp,
    baseline_at: BaselineAt,
) -> Vec<QuerySet> {
    let mut out = Vec::new();
    for evaluator in indices.iter().filter_map(|index| evaluators.get(*index)) {
        let queries = evaluator.queries(selector);
        let query_set =
            QuerySet { evaluator: evaluator.name(), at: now, queries, is_baseline: false, window: WindowKind::Full };
        if let Some(baseline_at) = baseline_at.of(&**evaluator).filter(|_| !query_set.queries.is_empty()) {
            out.push(QuerySet { at: baseline_at, is_baseline: true, ..query_set.clone() });
        }
        out.push(query_set);
    }
    out
}
