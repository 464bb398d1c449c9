//! One measurement: the query, its samples and the verdict. Self-contained, so that it can be displayed and recorded.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::compare::{Comparison, Evidence, Fails};
use super::decimal::Decimal;
use super::evaluator::{Evaluator, Question, Rules, read};
use super::expected::{Expected, Group};
use super::gate::Server;
use super::policy::AnalysisPolicy;
use super::sample::{PodSample, State};
use super::series::Answer;
use super::verdict::{Rule, Verdict, judge};
use super::window::{Indexed, Window};
use crate::core::policy::duration_text;

/// Maximum pod samples stored per measurement, so that a measurement of 5,000 pods fits the record.
const KEPT_PODS: usize = 40;

/// The result of running one evaluator once.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Look {
    pub evaluator: String,
    /// Evaluation time, which is the end of the window.
    pub at: Timestamp,
    #[serde(with = "duration_text")]
    pub lookback: Duration,
    pub outcome: Outcome,
    /// Empty if no query was needed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub query: String,
    pub threshold: Decimal,
    pub canary: Tally,
    /// Empty without a control group.
    #[serde(default, skip_serializing_if = "Tally::is_empty")]
    pub control: Tally,
    /// Canary pods, worst first. May be truncated; `canary.pods` has the full count.
    pub pods: Vec<PodLook>,
    /// Server warnings and evaluator notes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all_fields = "camelCase")]
pub enum Outcome {
    Judged(Verdict),
    /// The query failed, or its response was unreadable.
    Error {
        message: String,
        /// A retry will not help, as with an invalid query or a missing permission.
        lasting: bool,
    },
}

/// Summary statistics of the canary or control group.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Tally {
    pub pods: usize,
    /// Pod counts by state name.
    pub states: BTreeMap<String, usize>,
    /// Mean of the measured pods.
    pub mean: Option<Decimal>,
    /// Baseline mean of the group's pods that have one.
    pub past: Option<Decimal>,
    /// Canary pods above their cutoff.
    #[serde(default)]
    pub failing: usize,
}

/// One canary pod's result in a measurement.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PodLook {
    #[serde(flatten)]
    pub sample: PodSample,
    pub past: Option<Decimal>,
    /// The pod's cutoff: the highest of threshold, control group and baseline.
    pub line: Option<Decimal>,
    pub fails: Fails,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub capped: bool,
}

/// One evaluator's query results: current, and baseline if requested.
#[derive(Clone, Copy, Debug)]
pub struct Answers<'a> {
    pub now: &'a Answer,
    pub past: Option<(Timestamp, &'a Answer)>,
}

impl Tally {
    pub fn is_empty(&self) -> bool {
        self.pods == 0
    }

    fn of<'a>(samples: impl Iterator<Item = &'a PodSample> + Clone, past: &[PodSample]) -> Self {
        let mut states = BTreeMap::<String, usize>::new();
        let mut pods = 0;
        for sample in samples.clone() {
            *states.entry(sample.state.name().to_owned()).or_default() += 1;
            pods += 1;
        }
        let value = |sample: &PodSample| Some(sample.state.measured()?.value);
        let measured = samples.clone().filter_map(value);
        let uids = samples.map(|sample| &sample.uid).collect::<std::collections::BTreeSet<_>>();
        let past = past.iter().filter(|sample| uids.contains(&sample.uid)).filter_map(value);
        Self { pods, states, mean: Decimal::mean(measured), past: Decimal::mean(past), failing: 0 }
    }

    /// Counts of pods that lack an expected value, by state.
    pub fn unknown(&self) -> impl Iterator<Item = (&str, usize)> {
        const KNOWN: [&str; 4] = ["Measured", "Idle", "NotApplicable", "Gone"];
        self.states.iter().map(|(name, n)| (name.as_str(), *n)).filter(|(name, _)| !KNOWN.contains(name))
    }
}

impl Look {
    /// Judges the query results.
    pub fn new(
        policy: &AnalysisPolicy,
        evaluator: &dyn Evaluator,
        question: &Question,
        expected: &Expected,
        answers: Answers<'_>,
        server: &Server,
    ) -> Self {
        let rules = evaluator.rules();
        let window = Window {
            end: question.at,
            lookback: policy.lookback,
            interval: server.interval,
            lag: policy.collection_lag,
        };
        let now = turned(read(evaluator, expected, answers.now, &window), &rules);
        let past = answers.past.map_or_else(Vec::new, |(at, answer)| {
            turned(read(evaluator, expected, answer, &Window { end: at, ..window }), &rules)
        });
        let judging = if rules.below {
            Rules { threshold: Decimal::ZERO.minus(rules.threshold), ..rules.clone() }
        } else {
            rules.clone()
        };
        let evidence = Evidence { now: &now, past: &past };
        let comparison = Comparison::new(&judging, evidence);
        let partial = !answers.now.warnings.is_empty();
        let rule = Rule { aggregation: policy.aggregation, percent: policy.percent };
        let verdict = judge(rule, &comparison, evidence, partial);
        let pods = pod_looks(&comparison, &now, &rules);
        let failing = pods.iter().filter(|pod| pod.fails == Fails::Yes).count();
        let (shown, shown_past) = (turned(now, &rules), turned(past, &rules));
        let tally = |group| Tally::of(shown.iter().filter(move |sample| sample.group == group), &shown_past);
        let mut remarks = answers.now.warnings.clone();
        remarks.extend(evaluator.remarks(expected, &Indexed::new(answers.now)));
        Self {
            evaluator: evaluator.name(),
            at: question.at,
            lookback: policy.lookback,
            outcome: Outcome::Judged(verdict),
            query: as_one(&question.queries),
            threshold: rules.threshold,
            canary: Tally { failing, ..tally(Group::Canary) },
            control: if rules.margin.is_some() { tally(Group::Control) } else { Tally::default() },
            pods,
            remarks,
        }
    }

    /// A measurement whose query failed.
    pub fn error(
        policy: &AnalysisPolicy,
        evaluator: &dyn Evaluator,
        question: &Question,
        message: String,
        lasting: bool,
    ) -> Self {
        Self {
            evaluator: evaluator.name(),
            at: question.at,
            lookback: policy.lookback,
            outcome: Outcome::Error { message, lasting },
            query: as_one(&question.queries),
            threshold: evaluator.rules().threshold,
            canary: Tally::default(),
            control: Tally::default(),
            pods: Vec::new(),
            remarks: Vec::new(),
        }
    }

    /// A copy for the record, truncated to the worst pods.
    pub fn for_record(&self) -> Self {
        let mut kept = self.clone();
        kept.pods.truncate(KEPT_PODS);
        kept
    }

    pub const fn verdict(&self) -> Option<&Verdict> {
        match &self.outcome {
            Outcome::Judged(verdict) => Some(verdict),
            Outcome::Error { .. } => None,
        }
    }
}

/// Negates the samples of a `below` rule so that it can be judged as an `above` rule. Applying it twice restores them.
fn turned(mut samples: Vec<PodSample>, rules: &Rules) -> Vec<PodSample> {
    if rules.below {
        for sample in &mut samples {
            turn(sample);
        }
    }
    samples
}

fn turn(sample: &mut PodSample) {
    if let State::Measured(measured) = &mut sample.state {
        measured.value = Decimal::ZERO.minus(measured.value);
    }
}

fn pod_looks(comparison: &Comparison<'_>, now: &[PodSample], rules: &Rules) -> Vec<PodLook> {
    let back = |value: Decimal| if rules.below { Decimal::ZERO.minus(value) } else { value };
    let judged = comparison.judged.iter().map(|pod| PodLook {
        sample: pod.sample.clone(),
        past: pod.past.map(|past| back(past.value)),
        line: Some(back(pod.line)),
        fails: pod.fails,
        capped: pod.capped,
    });
    let left = now
        .iter()
        .filter(|sample| sample.group == Group::Canary && sample.state.standing() == super::sample::Standing::Left)
        .map(|sample| PodLook { sample: sample.clone(), past: None, line: None, fails: Fails::No, capped: false });
    let mut pods = judged.chain(left).collect::<Vec<_>>();
    // Worst first: failing, then unknown, then by value and name.
    let value = |pod: &PodLook| pod.sample.state.measured().map(|measured| measured.value);
    pods.sort_by(|a, b| (b.fails, value(b)).cmp(&(a.fails, value(a))).then_with(|| a.sample.name.cmp(&b.sample.name)));
    if rules.below {
        for pod in &mut pods {
            turn(&mut pod.sample);
        }
    }
    pods
}

/// Merges per-metric queries into one equivalent query that users can run themselves.
fn as_one(queries: &[String]) -> String {
    let parts = queries.iter().filter_map(|query| query.split_once('{')).collect::<Vec<_>>();
    match parts.first() {
        Some((_, rest))
            if queries.len() > 1 && parts.len() == queries.len() && parts.iter().all(|(_, r)| r == rest) =>
        {
            let names = parts.iter().map(|(name, _)| *name).collect::<Vec<_>>().join("|");
            format!("{{__name__=~\"{names}\",{rest}")
        }
        _ => queries.join("; "),
    }
}
