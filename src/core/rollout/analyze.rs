//! The analysis phase of a step: applies the rules of `core/analysis` to the run's pods and record.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use jiff::Timestamp;

use super::cause::Cause;
use super::event::Event;
use super::observation::{Measured, Observation};
use super::outcome::Stop;
use super::pod::{Pod, Stand};
use super::step::{Out, Rollout, warning};
use super::values::expected_restarts;
use super::waiting::{WaitReason, WaitingOn};
use crate::core::analysis::compare::Fails;
use crate::core::analysis::evaluator::{Evaluator, evaluators};
use crate::core::analysis::expected::{Canary, Expected};
use crate::core::analysis::gate::{self, Gate, Server};
use crate::core::analysis::look::{Answers, Look};
use crate::core::analysis::looks::{self, AnalysisState, Decision, Waiting, questions};
use crate::core::analysis::policy::{AnalysisPolicy, ControlChoice, OnInconclusive};
use crate::core::analysis::selector::{Selector, Whose};
use crate::core::journal::{Entry, Fate, Run};
use crate::core::pod::PodUid;

/// Maximum pods listed in a failure message.
const NAMED: usize = 3;

/// In-memory analysis state.
#[derive(Clone, Debug)]
pub(super) struct Progress {
    /// The recorded state, plus the repeated measurements that were not recorded.
    state: AnalysisState,
    /// Evaluation time of the queries in flight.
    asked: Option<Timestamp>,
}

/// The effect of the analysis on the step.
pub(super) enum Next {
    Wait,
    Pass,
    Fail(Cause),
    /// Stop and let the user decide.
    Hold(Stop),
}

pub(super) fn started(run: &Run, step: usize) -> Event {
    let evaluators = evaluators(&run.started.policy.analysis);
    Event::AnalysisStarted { step, evaluators: evaluators.iter().map(|evaluator| evaluator.name()).collect() }
}

/// Applies query results, starts the next round when it is due, and concludes when there is a decision.
pub(super) fn advance(rollout: &mut Rollout, step: usize, observation: &Observation<'_>, out: &mut Out) -> Next {
    let policy = rollout.run.started.policy.analysis.clone();
    let evaluators = evaluators(&policy);
    take_in(rollout, step, &evaluators, observation, out);
    let mut progress = progress(rollout, observation.now);
    if progress.asked.is_some() {
        return Next::Wait;
    }
    match next(rollout, &progress.state, &policy, &evaluators, observation) {
        looks::Next::Wait { .. } => Next::Wait,
        looks::Next::Ask(asked) => {
            let before = rollout.run.former.is_empty().then_some(rollout.run.at);
            let selector = selector(&rollout.workload, &policy);
            out.questions = Some(questions(&evaluators, &asked, &selector, observation.now, before));
            progress.asked = Some(observation.now);
            rollout.analysis = Some(progress);
            Next::Wait
        }
        looks::Next::Conclude(decision) => {
            let next = conclude(&progress, decision, out);
            rollout.analysis = None;
            next
        }
    }
}

/// The wait reason to display.
pub(super) fn waiting(rollout: &Rollout, began: Timestamp, observation: &Observation<'_>) -> Option<WaitingOn> {
    let policy = &rollout.run.started.policy.analysis;
    let progress = progress(rollout, observation.now);
    let since = progress.state.last_at.unwrap_or(began);
    if let Some(since) = progress.asked {
        return Some(WaitingOn { reason: WaitReason::Metrics, since, until: None });
    }
    match next(rollout, &progress.state, policy, &evaluators(policy), observation) {
        looks::Next::Wait { until, why } => Some(WaitingOn { reason: reason(why), since, until }),
        looks::Next::Ask(_) => Some(WaitingOn { reason: WaitReason::Metrics, since: observation.now, until: None }),
        looks::Next::Conclude(_) => None,
    }
}

fn progress(rollout: &Rollout, now: Timestamp) -> Progress {
    let recorded = || rollout.run.analysis.clone().unwrap_or_else(|| AnalysisState::new(now));
    rollout.analysis.clone().unwrap_or_else(|| Progress { state: recorded(), asked: None })
}

/// Judges the results of the round in flight. Results of any other round are stale and ignored.
fn take_in(
    rollout: &mut Rollout,
    step: usize,
    evaluators: &[Box<dyn Evaluator>],
    observation: &Observation<'_>,
    out: &mut Out,
) {
    let Some(measured) = &observation.measured else { return };
    let mut progress = progress(rollout, observation.now);
    let Some(asked) = progress.asked else { return };
    if !measured.iter().any(|one| !one.question.past && one.question.at == asked) {
        return;
    }
    progress.asked = None;
    let looks = looks(rollout, measured, evaluators, observation);
    let news = looks.iter().filter(|look| progress.state.is_news(look)).map(Look::for_record).collect::<Vec<_>>();
    progress.state.looked(&rollout.run.started.policy.analysis, evaluators, looks.clone());
    if !news.is_empty() {
        rollout.record(out, Entry::Looked { step, looks: news }, observation.now);
    }
    out.events.extend(looks.into_iter().map(|look| Event::Looked { step, look: Box::new(look) }));
    rollout.analysis = Some(progress);
}

fn looks(
    rollout: &Rollout,
    measured: &[Measured],
    evaluators: &[Box<dyn Evaluator>],
    observation: &Observation<'_>,
) -> Vec<Look> {
    let policy = &rollout.run.started.policy.analysis;
    let expected = expected(rollout, observation);
    let server = server(&rollout.run);
    let look = |evaluator: &dyn Evaluator| {
        let name = evaluator.name();
        let of = |past: bool| measured.iter().find(|one| one.question.evaluator == name && one.question.past == past);
        let now = of(false)?;
        // A failed baseline query is an error, because judging without the baseline would change the comparison.
        let failed = [Some(now), of(true)].into_iter().flatten().find_map(|one| one.answer.as_ref().err());
        let look = match (&now.answer, failed) {
            (Ok(answer), None) => {
                let past = of(true).and_then(|one| Some((one.question.at, one.answer.as_ref().ok()?)));
                let answers = Answers { now: answer, past };
                Look::new(policy, evaluator, &now.question, &expected, answers, &server)
            }
            (Err(failed), _) | (Ok(_), Some(failed)) => {
                Look::error(policy, evaluator, &now.question, failed.message.clone(), failed.lasting)
            }
        };
        Some(look)
    };
    evaluators.iter().filter_map(|evaluator| look(&**evaluator)).collect()
}

fn conclude(progress: &Progress, decision: Decision, out: &mut Out) -> Next {
    match decision {
        Decision::Pass { skipped } => {
            let unused =
                |evaluator| warning(format!("{evaluator} does not apply to any pod of this step and was skipped"));
            out.events.extend(skipped.into_iter().map(unused));
            Next::Pass
        }
        Decision::Fail { evaluator } => Next::Fail(failure(progress, evaluator)),
        Decision::Inconclusive { evaluator, why, action } => match action {
            OnInconclusive::Continue => {
                out.events.push(warning(format!("{evaluator} was inconclusive ({why}); --on-inconclusive=continue")));
                Next::Pass
            }
            OnInconclusive::Rollback => Next::Fail(Cause::Inconclusive { evaluator, message: why }),
            OnInconclusive::Hold => Next::Hold(Stop::Inconclusive { evaluator, message: why }),
        },
    }
}

fn failure(progress: &Progress, evaluator: String) -> Cause {
    let look = progress.state.looks.iter().rev().find(|look| look.evaluator == evaluator);
    let seen = progress.state.progress.get(&evaluator).map(|progress| progress.failed.clone()).unwrap_or_default();
    let message = look.map(sentence).unwrap_or_default();
    let query = look.map(|look| look.query.clone()).unwrap_or_default();
    Cause::Analysis { evaluator, message, query, seen }
}

fn next(
    rollout: &Rollout,
    state: &AnalysisState,
    policy: &AnalysisPolicy,
    evaluators: &[Box<dyn Evaluator>],
    observation: &Observation<'_>,
) -> looks::Next {
    let server = server(&rollout.run);
    let targeted = targeted(&rollout.run);
    let pods = taken(rollout).filter_map(|(uid, pod)| {
        let view = observation.pods.get(uid)?;
        let at_target = at_target_since(rollout, uid, pod, observation);
        Some((view.name.clone(), gate::settled(view, &targeted, at_target)))
    });
    let gate = Gate::new(pods, gate::length(policy, &server));
    state.next(policy, evaluators, &server, &gate, observation.now)
}

/// The run's selected pods that still exist.
fn taken(rollout: &Rollout) -> impl Iterator<Item = (&PodUid, &Pod)> {
    rollout.pods.iter().filter(|(_, pod)| matches!(pod.fate, Some(Fate::Taken { .. })) && !pod.is_gone())
}

/// Since when the pod has been at target. An earlier recorded time counts if the pod's generation has not changed.
fn at_target_since(rollout: &Rollout, uid: &PodUid, pod: &Pod, observation: &Observation<'_>) -> Option<Timestamp> {
    let Stand::There { .. } = pod.stand else { return None };
    let (seen, generation) = (observation.wall(pod.since), observation.pods.get(uid)?.generation);
    let recorded = rollout.run.intents.get(uid)?.settled.filter(|(_, known)| *known == generation);
    Some(recorded.map_or(seen, |(at, _)| at.min(seen)))
}

fn targeted(run: &Run) -> BTreeSet<Box<str>> {
    run.started.target.keys().map(|name| name.as_str().into()).collect()
}

fn server(run: &Run) -> Server {
    run.started.metrics.unwrap_or(Server { interval: Duration::ZERO, skew: Duration::ZERO })
}

fn expected(rollout: &Rollout, observation: &Observation<'_>) -> Expected {
    let explained = taken(rollout).filter_map(|(uid, _)| {
        let (intent, view) = (rollout.run.intents.get(uid)?, observation.pods.get(uid)?);
        Some((uid, intent, expected_restarts(&rollout.run, intent, view)))
    });
    let explained = explained.collect::<Vec<_>>();
    let canary = explained
        .iter()
        .map(|(uid, intent, explained)| (*uid, Canary { name: &intent.name, before: &intent.restarts, explained }));
    let canary = canary.collect::<BTreeMap<_, _>>();
    let control = match rollout.run.started.policy.analysis.control {
        // Pods resized by a superseded run are not in the control group.
        ControlChoice::Auto => {
            let free = rollout.pods.iter().filter(|(_, pod)| pod.stand == Stand::Free && pod.fate.is_none());
            free.map(|(uid, _)| uid).collect::<BTreeSet<_>>()
        }
        ControlChoice::None => BTreeSet::new(),
    };
    Expected::new(&rollout.workload, &targeted(&rollout.run), &canary, &control, observation.pods)
}

fn selector<'a>(workload: &'a crate::core::workload::WorkloadRef, policy: &'a AnalysisPolicy) -> Selector<'a> {
    Selector { whose: Whose::Workload(workload), source: &policy.prometheus, lookback: policy.lookback }
}

/// The failure message: the failing pods with their values and cutoffs.
fn sentence(look: &Look) -> String {
    let failing = look.pods.iter().filter(|pod| pod.fails == Fails::Yes).collect::<Vec<_>>();
    let mut out = format!("{} of {} pods failed", look.canary.failing, look.canary.pods);
    for (i, pod) in failing.iter().take(NAMED).enumerate() {
        let _ = write!(out, "{} {} {}", if i == 0 { ":" } else { "," }, pod.sample.name, pod.sample.state);
        if let Some(line) = pod.line {
            let _ = write!(out, " (cutoff {line:.2})");
        }
    }
    if failing.len() > NAMED {
        out.push_str(", …");
    }
    if let Some(mean) = look.control.mean {
        let _ = write!(out, "; control group {mean:.2}");
    }
    out
}

fn reason(why: Waiting) -> WaitReason {
    match why {
        Waiting::Gate { pod } => WaitReason::Settling { pod: pod.unwrap_or_default() },
        Waiting::SecondLook { evaluator } => WaitReason::SecondLook { evaluator },
        Waiting::AnotherLook { evaluator, why } => WaitReason::AnotherLook { evaluator, message: why },
        Waiting::Retry { errors, message } => WaitReason::MetricsAgain { errors, message },
    }
}
