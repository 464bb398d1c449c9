//! The analysis state machine: from measurements to a decision.
//!
//! A failure must repeat in non-overlapping windows, because overlapping ones share their noise: a measurement 2 s
//! after a false failure confirmed it in 80 to 93 of 100 cases, one a full window later in 5. Errors and inconclusive
//! results never count as a pass and never deny a revision.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::evaluator::{Evaluator, Question};
use super::gate::{Gate, Server, length};
use super::look::{Look, Outcome};
use super::policy::{AnalysisPolicy, OnInconclusive};
use super::selector::Selector;
use super::verdict::{Verdict, Why};
use crate::core::backoff::Backoff;
use crate::core::time::{after, elapsed};

/// Consecutive errors before the analysis is inconclusive.
pub const MAX_ERRORS: u32 = 4;

/// The limit on consecutive errors bounds the delay.
const QUERY_BACKOFF: Backoff = Backoff { initial: Duration::from_secs(5), max: Duration::MAX };

/// Minimum interval after an inconclusive measurement.
const LEAST_REPEAT: Duration = Duration::from_secs(10);

/// The analysis state of one step. Rebuilt by replaying the recorded measurements and resumes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AnalysisState {
    /// When the step's pause ended.
    pub began: Timestamp,
    /// Measurements that changed the state, oldest first.
    pub looks: Vec<Look>,
    /// By evaluator.
    pub progress: BTreeMap<String, Progress>,
    /// Time of the first measurement, where the timeout starts.
    pub open_since: Option<Timestamp>,
    /// Consecutive errors.
    pub errors: u32,
    /// Time of the last measurement, whatever its result.
    pub last_at: Option<Timestamp>,
}

/// The state of one evaluator.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// End times of the non-overlapping failed windows since the last pass.
    pub failed: Vec<Timestamp>,
    pub settled: Option<Settled>,
    /// Set if the last measurement was inconclusive or an error.
    pub doubt: Option<Doubt>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Settled {
    Passed,
    Skipped,
    Failed,
}

/// Why the last measurement gave no pass or fail.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Doubt {
    Inconclusive(Why),
    Error(String),
    /// A permanent error, such as an invalid query or a missing permission.
    Lasting(String),
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Inconclusive(why) => why.fmt(f),
            Self::Error(message) | Self::Lasting(message) => write!(f, "query failed: {message}"),
        }
    }
}

/// The next action of the analysis.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Next {
    /// Wait until `until`, or until the pods change if it is `None`.
    Wait {
        until: Option<Timestamp>,
        why: Waiting,
    },
    /// Query these evaluators, by index in the policy's list.
    Ask(Vec<usize>),
    Conclude(Decision),
}

/// What the analysis is waiting for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "for", rename_all_fields = "camelCase")]
pub enum Waiting {
    /// The settle gate, and the pod it waits for longest.
    Gate { pod: Option<Box<str>> },
    /// A second window that does not overlap the failed one.
    SecondLook { evaluator: String },
    /// The interval after an inconclusive measurement.
    AnotherLook { evaluator: String, why: String },
    /// The backoff after an error.
    Retry { errors: u32, message: String },
}

/// The result of the analysis.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "decision", rename_all_fields = "camelCase")]
pub enum Decision {
    /// Every evaluator passed or did not apply; `skipped` names the latter.
    Pass { skipped: Vec<String> },
    /// Enough windows failed: roll back and deny the revision.
    Fail { evaluator: String },
    /// No verdict; `action` comes from `--on-inconclusive`. The revision is not denied.
    Inconclusive { evaluator: String, why: String, action: OnInconclusive },
}

impl AnalysisState {
    pub const fn new(began: Timestamp) -> Self {
        Self { began, looks: Vec::new(), progress: BTreeMap::new(), open_since: None, errors: 0, last_at: None }
    }

    /// Handles a resume or takeover: keeps the measurements, and resets the timeout and the error count.
    pub fn resumed(&mut self, at: Timestamp) {
        self.began = self.began.max(at);
        self.open_since = None;
        self.errors = 0;
        self.last_at = None;
        for progress in self.progress.values_mut() {
            progress.doubt = None;
        }
    }

    /// Whether the measurement should be recorded. Repeats of the same error or inconclusive reason are not.
    pub fn is_news(&self, look: &Look) -> bool {
        let last = self.progress.get(&look.evaluator).and_then(|progress| progress.doubt.as_ref());
        match &look.outcome {
            Outcome::Judged(Verdict::Pass | Verdict::Fail | Verdict::Skipped) => true,
            Outcome::Judged(Verdict::Inconclusive { why }) => {
                !matches!(last, Some(Doubt::Inconclusive(said)) if std::mem::discriminant(said) == std::mem::discriminant(why))
            }
            Outcome::Error { .. } => !matches!(last, Some(Doubt::Error(_) | Doubt::Lasting(_))),
        }
    }

    /// Applies one round of measurements, one per queried evaluator.
    pub fn looked(&mut self, policy: &AnalysisPolicy, evaluators: &[Box<dyn Evaluator>], round: Vec<Look>) {
        let mut errors = false;
        for look in round {
            let needed = evaluators.iter().find(|evaluator| evaluator.name() == look.evaluator);
            let needed = needed.map_or(policy.looks, |evaluator| evaluator.rules().looks);
            errors |= matches!(look.outcome, Outcome::Error { .. });
            self.open_since = self.open_since.or(Some(look.at));
            self.last_at = self.last_at.max(Some(look.at));
            let news = self.is_news(&look);
            self.progress.entry(look.evaluator.clone()).or_default().take(&look, needed);
            if news {
                self.looks.push(look);
            }
        }
        self.errors = if errors { self.errors + 1 } else { 0 };
    }

    /// The next action. `evaluators` are the policy's, in order.
    pub fn next(
        &self,
        policy: &AnalysisPolicy,
        evaluators: &[Box<dyn Evaluator>],
        server: &Server,
        gate: &Gate,
        now: Timestamp,
    ) -> Next {
        let names = evaluators.iter().map(|evaluator| evaluator.name()).collect::<Vec<_>>();
        let settled = |name: &String| self.progress.get(name).and_then(|progress| progress.settled);
        if let Some(evaluator) = names.iter().find(|name| settled(name) == Some(Settled::Failed)) {
            return Next::Conclude(Decision::Fail { evaluator: evaluator.clone() });
        }
        let open = names.iter().enumerate().filter(|(_, name)| settled(name).is_none()).collect::<Vec<_>>();
        if open.is_empty() {
            let skipped = names.iter().filter(|name| settled(name) == Some(Settled::Skipped)).cloned().collect();
            return Next::Conclude(Decision::Pass { skipped });
        }
        if let Some((name, doubt @ Doubt::Lasting(_))) = self.doubt(&open) {
            return Next::Conclude(self.inconclusive(policy, name, doubt.to_string()));
        }
        if let Some((name, Doubt::Error(message))) = self.doubt(&open)
            && self.errors >= MAX_ERRORS
        {
            let why = format!("query failed {MAX_ERRORS} times in a row: {message}");
            return Next::Conclude(self.inconclusive(policy, name, why));
        }
        if let Some(last) = self.last_at
            && self.errors > 0
        {
            let retry = after(last, QUERY_BACKOFF.delay(self.errors - 1));
            if now < retry {
                let message = self.doubt(&open).map(|(_, doubt)| doubt.to_string()).unwrap_or_default();
                return Next::Wait { until: Some(retry), why: Waiting::Retry { errors: self.errors, message } };
            }
        }
        if !gate.is_open(now) {
            return self.shut(policy, server, gate, &open, now);
        }
        self.open(policy, server, &open, now)
    }

    /// The next action while the gate is closed: wait, or time out if the pods never settle.
    fn shut(
        &self,
        policy: &AnalysisPolicy,
        server: &Server,
        gate: &Gate,
        open: &[(usize, &String)],
        now: Timestamp,
    ) -> Next {
        let deadline = self.deadline(policy, server, open);
        let pod = gate.last.as_ref().map(|(pod, _)| pod.clone());
        if now >= deadline {
            let name = open.first().map(|(_, name)| (*name).clone()).unwrap_or_default();
            let pod = pod.unwrap_or_default();
            let why = format!("timed out waiting for pod {pod} to settle: it must stay at target, running and ready");
            return Next::Conclude(self.inconclusive(policy, &name, why));
        }
        let until = Some(gate.opens.map_or(deadline, |opens| opens.min(deadline)));
        Next::Wait { until, why: Waiting::Gate { pod } }
    }

    fn open(&self, policy: &AnalysisPolicy, server: &Server, open: &[(usize, &String)], now: Timestamp) -> Next {
        let mut due = Vec::new();
        let mut earliest: Option<(Timestamp, Waiting)> = None;
        for (place, name) in open {
            let (at, why) = self.due(policy, server, name);
            if now >= at {
                due.push(*place);
            } else if earliest.as_ref().is_none_or(|(first, _)| at < *first) {
                earliest = Some((at, why));
            }
        }
        let deadline = self.deadline(policy, server, open);
        let asked = self.last_at.is_some() && self.open_since.is_some();
        if asked
            && now >= deadline
            && let Some((name, doubt)) = self.doubt(open)
        {
            return Next::Conclude(self.inconclusive(policy, name, doubt.to_string()));
        }
        match earliest {
            Some((until, why)) if due.is_empty() => Next::Wait { until: Some(until), why },
            Some(_) | None => Next::Ask(due),
        }
    }

    /// When this evaluator's next measurement is due.
    fn due(&self, policy: &AnalysisPolicy, server: &Server, name: &str) -> (Timestamp, Waiting) {
        let progress = self.progress.get(name);
        let second = progress.and_then(|progress| progress.failed.last()).map(|failed| after(*failed, policy.lookback));
        let doubt = progress.and_then(|progress| progress.doubt.as_ref());
        // Wait a full window after a value above the threshold that cannot be compared. Frequent retries would
        // eventually pass on noise.
        let pace = match doubt {
            Some(Doubt::Inconclusive(Why::NoControl { .. } | Why::EverybodyMoved)) => policy.lookback,
            Some(_) | None => server.interval.max(LEAST_REPEAT),
        };
        let repeat = self.last_at.map(|last| after(last, pace));
        match (second, repeat.filter(|_| doubt.is_some())) {
            (Some(second), repeat) if repeat.is_none_or(|repeat| repeat <= second) => {
                (second, Waiting::SecondLook { evaluator: name.to_owned() })
            }
            (_, Some(repeat)) => {
                let why = doubt.map(Doubt::to_string).unwrap_or_default();
                (repeat, Waiting::AnotherLook { evaluator: name.to_owned(), why })
            }
            (_, None) => (Timestamp::MIN, Waiting::Gate { pod: None }),
        }
    }

    /// The deadline: the timeout counts from when the first measurement, or a confirming one, became possible.
    fn deadline(&self, policy: &AnalysisPolicy, server: &Server, open: &[(usize, &String)]) -> Timestamp {
        let start = self.open_since.unwrap_or_else(|| after(self.began, length(policy, server)));
        let second = open
            .iter()
            .filter_map(|(_, name)| self.progress.get(*name)?.failed.last())
            .map(|failed| after(*failed, policy.lookback));
        after(second.fold(start, Timestamp::max), policy.analysis_timeout)
    }

    /// The worst problem among undecided evaluators: permanent error, then transient error, then inconclusive.
    fn doubt<'a>(&'a self, open: &[(usize, &'a String)]) -> Option<(&'a String, &'a Doubt)> {
        let doubts = open.iter().filter_map(|(_, name)| Some((*name, self.progress.get(*name)?.doubt.as_ref()?)));
        doubts.min_by_key(|(_, doubt)| match doubt {
            Doubt::Lasting(_) => 0,
            Doubt::Error(_) => 1,
            Doubt::Inconclusive(_) => 2,
        })
    }

    #[expect(clippy::unused_self, reason = "a method like the other decision steps")]
    fn inconclusive(&self, policy: &AnalysisPolicy, evaluator: &str, why: String) -> Decision {
        Decision::Inconclusive { evaluator: evaluator.to_owned(), why, action: policy.on_inconclusive }
    }

    /// How long the analysis has been running.
    pub fn age(&self, now: Timestamp) -> Duration {
        elapsed(self.began, now)
    }
}

impl Progress {
    fn take(&mut self, look: &Look, needed: u8) {
        self.doubt = None;
        match &look.outcome {
            // Earlier failures did not repeat, so they were noise.
            Outcome::Judged(Verdict::Pass) => {
                self.failed.clear();
                self.settled = Some(Settled::Passed);
            }
            Outcome::Judged(Verdict::Skipped) => self.settled = Some(Settled::Skipped),
            Outcome::Judged(Verdict::Fail) => {
                let disjoint = self.failed.last().is_none_or(|last| elapsed(*last, look.at) >= look.lookback);
                if disjoint {
                    self.failed.push(look.at);
                }
                if self.failed.len() >= usize::from(needed) {
                    self.settled = Some(Settled::Failed);
                }
            }
            Outcome::Judged(Verdict::Inconclusive { why }) => self.doubt = Some(Doubt::Inconclusive(why.clone())),
            Outcome::Error { message, lasting: false } => self.doubt = Some(Doubt::Error(message.clone())),
            Outcome::Error { message, lasting: true } => self.doubt = Some(Doubt::Lasting(message.clone())),
        }
    }
}

/// The queries of one round: a current set per selected evaluator, and a baseline set if its rules are relative.
/// Evaluators that read only pod status get an empty set.
pub fn questions(
    evaluators: &[Box<dyn Evaluator>],
    asked: &[usize],
    selector: &Selector<'_>,
    now: Timestamp,
    before: Option<Timestamp>,
) -> Vec<Question> {
    let mut out = Vec::new();
    for evaluator in asked.iter().filter_map(|place| evaluators.get(*place)) {
        let queries = evaluator.queries(selector);
        let question = Question { evaluator: evaluator.name(), at: now, queries, past: false };
        if let Some(before) = before.filter(|_| evaluator.rules().margin.is_some() && !question.queries.is_empty()) {
            out.push(Question { at: before, past: true, ..question.clone() });
        }
        out.push(question);
    }
    out
}
