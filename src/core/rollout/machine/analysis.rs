//! The analysis phase of a step: applies the rules of `core/analysis` to the run's pods and record.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use super::pods::desired::expected_restarts;
use super::pods::state::{PodProgress, TrackedRunPod};
use super::reconciler::{PendingOutput, Rollout};
use crate::core::analysis::evaluator::{BaselineAt, Evaluator, QuerySet, WindowKind, evaluators};
use crate::core::analysis::evaluators::promql;
use crate::core::analysis::measurement::expected::{CanaryPod, ExpectedPods};
use crate::core::analysis::measurement::gate::{self, ServerTiming, SettleGate};
use crate::core::analysis::measurement::{EvaluatorResults, Measurement};
use crate::core::analysis::policy::{AnalysisPolicy, ControlMode, OnInconclusive};
use crate::core::analysis::series::selector::{SelectorScope, SeriesSelector};
use crate::core::analysis::state::evaluator_state::EvaluatorState;
use crate::core::analysis::state::{self, AnalysisDecision, AnalysisState, AnalysisWait, build_queries};
use crate::core::analysis::verdict::Verdict;
use crate::core::analysis::verdict::blame::UNKNOWN_CAUSE;
use crate::core::analysis::verdict::message::{evidence, failure_message};
use crate::core::base::time::after;
use crate::core::model::pod::{PodUid, PodView};
use crate::core::record::journal::{Entry, Run};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::StopReason;
use crate::core::rollout::event::Event;
use crate::core::rollout::observation::{CompletedQuery, Observation};
use crate::core::rollout::wait_reason::{WaitReason, WaitingOn};

/// In-memory analysis state.
#[derive(Clone, Debug)]
pub(super) struct AnalysisProgress {
    /// The recorded state, plus the repeated measurements that were not recorded.
    state: AnalysisState,
    /// Evaluation time of the queries in flight.
    in_flight: Option<Timestamp>,
}

/// What the step does next, according to its analysis.
pub(super) enum AnalysisStep {
    Wait,
    Pass,
    Fail(Cause),
    /// Stop and let the user decide.
    Stop(StopReason),
}

/// The event that announces the analysis of `step`.
pub(super) fn started_event(run: &Run, step: usize) -> Event {
    let evaluators = evaluators(&run.started.policy.analysis);
    Event::AnalysisStarted { step, evaluators: evaluators.iter().map(|evaluator| evaluator.name()).collect() }
}

/// Applies query results, starts the next round when it is due, and concludes when there is a decision.
pub(super) fn advance(
    rollout: &mut Rollout,
    step: usize,
    observation: &Observation<'_>,
    out: &mut PendingOutput,
) -> AnalysisStep {
    let policy = rollout.run.started.policy.analysis.clone();
    let evaluators = evaluators(&policy);
    apply_results(rollout, step, &evaluators, observation, out);
    let mut progress = current_progress(rollout, observation.now);
    if progress.in_flight.is_some() {
        return AnalysisStep::Wait;
    }
    match next_action(rollout, &progress.state, &policy, &evaluators, observation) {
        state::AnalysisAction::Wait { .. } => AnalysisStep::Wait,
        state::AnalysisAction::Query(due) => {
            let end = server_timing(&rollout.run).data_time(observation.now);
            let scope = SelectorScope::Workload(&rollout.workload);
            let selector = SeriesSelector { scope, source: &policy.prometheus, lookback: policy.lookback };
            out.queries = Some(build_queries(&evaluators, &due, &selector, end, baseline_at(&rollout.run)));
            progress.in_flight = Some(end);
            rollout.analysis = Some(progress);
            AnalysisStep::Wait
        }
        state::AnalysisAction::Conclude(decision) => {
            let result = conclude(&progress, decision, out);
            rollout.analysis = None;
            result
        }
    }
}

pub(super) fn baseline_at(run: &Run) -> BaselineAt {
    match &run.started.reference {
        Some(reference) => {
            BaselineAt { rates: Some(reference.at), totals: (!reference.set_memory_limit).then_some(run.at) }
        }
        None if run.superseded_targets.is_empty() => BaselineAt { rates: Some(run.at), totals: Some(run.at) },
        // An older version started the run, or its preflight did not see the superseded run.
        None => BaselineAt::default(),
    }
}

/// The wait to display for an analysis that started at `began`.
pub(super) fn waiting(rollout: &Rollout, began: Timestamp, observation: &Observation<'_>) -> Option<WaitingOn> {
    let policy = &rollout.run.started.policy.analysis;
    let progress = current_progress(rollout, observation.now);
    let wall_time = |data_time| after(data_time, server_timing(&rollout.run).delay);
    let since = progress.state.last_at.map_or(began, wall_time);
    if let Some(end) = progress.in_flight {
        return Some(WaitingOn { reason: WaitReason::Metrics, since: wall_time(end), until: None });
    }
    match next_action(rollout, &progress.state, policy, &evaluators(policy), observation) {
        state::AnalysisAction::Wait { until, why } => {
            Some(WaitingOn { reason: wait_reason(why), since, until: until.map(wall_time) })
        }
        // The record omits repeated measurements, so for another process the next one is always due.
        state::AnalysisAction::Query(_) => Some(match progress.state.inconclusive() {
            Some(why) => WaitingOn { reason: wait_reason(why), since, until: None },
            None => WaitingOn { reason: WaitReason::Metrics, since: observation.now, until: None },
        }),
        state::AnalysisAction::Conclude(_) => None,
    }
}

fn current_progress(rollout: &Rollout, now: Timestamp) -> AnalysisProgress {
    let recorded = || rollout.run.analysis.clone().unwrap_or_else(|| AnalysisState::new(now));
    rollout.analysis.clone().unwrap_or_else(|| AnalysisProgress { state: recorded(), in_flight: None })
}

/// Judges the results of the round in flight. Results of any other round are stale and ignored.
fn apply_results(
    rollout: &mut Rollout,
    step: usize,
    evaluators: &[Box<dyn Evaluator>],
    observation: &Observation<'_>,
    out: &mut PendingOutput,
) {
    let Some(measured) = &observation.measured else { return };
    let mut progress = current_progress(rollout, observation.now);
    let Some(queried_at) = progress.in_flight else { return };
    let is_of_round = |query_set: &QuerySet| {
        query_set.window == WindowKind::Full && (query_set.is_baseline || query_set.at == queried_at)
    };
    let measured = measured.iter().filter(|completed| is_of_round(&completed.query_set)).collect::<Vec<_>>();
    if measured.iter().all(|completed| completed.query_set.is_baseline) {
        return;
    }
    progress.in_flight = None;
    let measurements = measurements_from(&rollout.run, &measured, evaluators, &expected_pods(rollout, observation));
    let to_record = measurements
        .iter()
        .filter(|measurement| progress.state.should_record(measurement))
        .map(Measurement::for_record)
        .collect::<Vec<_>>();
    progress.state.apply_round(&rollout.run.started.policy.analysis, evaluators, measurements.clone());
    if !to_record.is_empty() {
        rollout.record(out, Entry::Measured { step, measurements: to_record });
    }
    out.events.extend(
        measurements.into_iter().map(|measurement| Event::Measured { step, measurement: Box::new(measurement) }),
    );
    rollout.analysis = Some(progress);
}

/// One measurement for each evaluator that has results among those of one round.
pub(super) fn measurements_from(
    run: &Run,
    measured: &[&CompletedQuery],
    evaluators: &[Box<dyn Evaluator>],
    expected: &ExpectedPods,
) -> Vec<Measurement> {
    let (policy, server) = (&run.started.policy.analysis, server_timing(run));
    let measure = |evaluator: &dyn Evaluator| {
        let name = evaluator.name();
        let find_query = |is_baseline: bool| {
            measured.iter().find(|completed| {
                completed.query_set.evaluator == name && completed.query_set.is_baseline == is_baseline
            })
        };
        let current = find_query(false)?;
        let baseline =
            find_query(true).map(|baseline| baseline.response.as_ref().map(|result| (baseline.query_set.at, result)));
        Some(match (&current.response, baseline.transpose()) {
            (Ok(result), Ok(baseline)) => {
                let results = EvaluatorResults { current: result, baseline };
                Measurement::new(policy, evaluator, &current.query_set, expected, results, &server)
            }
            // A failed baseline query is an error, because judging without the baseline would change the comparison.
            (Err(failed), _) | (Ok(_), Err(failed)) => {
                Measurement::error(policy, evaluator, &current.query_set, failed.message.clone(), failed.is_permanent)
            }
        })
    };
    evaluators.iter().filter_map(|evaluator| measure(&**evaluator)).collect()
}

fn conclude(progress: &AnalysisProgress, decision: AnalysisDecision, out: &mut PendingOutput) -> AnalysisStep {
    match decision {
        AnalysisDecision::Pass { skipped } => {
            for evaluator in skipped {
                out.warn(format!("{evaluator} does not apply to any pod of this step and was skipped"));
            }
            AnalysisStep::Pass
        }
        AnalysisDecision::Fail { evaluator } => AnalysisStep::Fail(failure_cause(progress, evaluator)),
        AnalysisDecision::UnknownCause { evaluator } => {
            let why = UNKNOWN_CAUSE.to_owned();
            let message = std::iter::once(why).chain(evidence(&progress.state)).collect::<Vec<_>>().join("; ");
            AnalysisStep::Fail(Cause::Inconclusive { evaluator, message, cause_unknown: true })
        }
        AnalysisDecision::Inconclusive { evaluator, why, action } => {
            let message = std::iter::once(why).chain(evidence(&progress.state)).collect::<Vec<_>>().join("; ");
            match action {
                OnInconclusive::Continue => {
                    out.warn(format!("{evaluator} was inconclusive ({message}); --on-inconclusive=continue"));
                    AnalysisStep::Pass
                }
                OnInconclusive::Rollback => {
                    AnalysisStep::Fail(Cause::Inconclusive { evaluator, message, cause_unknown: false })
                }
                OnInconclusive::Hold => {
                    if promql::is_custom(&evaluator) {
                        out.warn("`resume` keeps the custom query; to correct it, repeat the `rollout` with a query of the same name");
                    }
                    let lacks_load = progress.state.lacks_only_load();
                    AnalysisStep::Stop(StopReason::Inconclusive { evaluator, message, lacks_load })
                }
            }
        }
    }
}

fn failure_cause(progress: &AnalysisProgress, evaluator: String) -> Cause {
    let measurement = progress.state.measurements.iter().rev().find(|measurement| measurement.evaluator == evaluator);
    let failed_at = progress.state.evaluators.get(&evaluator).map_or_default(EvaluatorState::harmful_windows);
    let message = match measurement {
        Some(failed) if failed.verdict() == Some(&Verdict::Fail) => failure_message(failed),
        // Without a control group, the shortage is the evidence.
        Some(_) | None => evidence(&progress.state).collect::<Vec<_>>().join("; "),
    };
    let query = measurement.map_or_default(|measurement| measurement.query.clone());
    let oom_containers = measurement.map_or_default(Measurement::oom_containers);
    Cause::Analysis { evaluator, message, query, seen: failed_at, oom_containers }
}

fn next_action(
    rollout: &Rollout,
    state: &AnalysisState,
    policy: &AnalysisPolicy,
    evaluators: &[Box<dyn Evaluator>],
    observation: &Observation<'_>,
) -> state::AnalysisAction {
    let server = server_timing(&rollout.run);
    let gate = settle_gate(rollout, observation);
    let now = server.data_time(observation.now);
    let action = state.next(policy, evaluators, &server, &gate, now);
    // Harm that has just begun is too short to fail the full window.
    if let state::AnalysisAction::Conclude(AnalysisDecision::Pass { .. }) = action
        && let Some(suspicion) = &rollout.suspicion
        && now < suspicion.expires
    {
        let why = AnalysisWait::Confirmation { evaluator: suspicion.evaluator.clone() };
        return state::AnalysisAction::Wait { until: Some(suspicion.expires), why };
    }
    action
}

pub(super) fn settle_gate(rollout: &Rollout, observation: &Observation<'_>) -> SettleGate {
    let targeted = target_containers(&rollout.run);
    let pods = selected_pods(rollout).filter_map(|(uid, pod)| {
        let view = observation.pods.get(uid)?;
        let at_target = at_target_since(rollout, uid, pod, observation);
        Some((view.name.clone(), gate::settled_since(view, &targeted, at_target)))
    });
    SettleGate::new(pods, gate::settle_time(&rollout.run.started.policy.analysis, &server_timing(&rollout.run)))
}

/// The run's selected pods that still exist, and whose nodes are ready.
pub(super) fn selected_pods(rollout: &Rollout) -> impl Iterator<Item = (&PodUid, &TrackedRunPod)> {
    rollout.pods.iter().filter(|(_, pod)| {
        pod.is_selected_and_present() && !pod.observed.is_node_unready && !pod.observed.is_recovering
    })
}

/// Since when the pod has been at target. An earlier recorded time counts if the pod's generation has not changed.
pub(super) fn at_target_since(
    rollout: &Rollout,
    uid: &PodUid,
    pod: &TrackedRunPod,
    observation: &Observation<'_>,
) -> Option<Timestamp> {
    let PodProgress::AtTarget { .. } = pod.progress else { return None };
    let (observed, generation) = (observation.wall_time(pod.since), observation.pods.get(uid)?.generation);
    let recorded = rollout
        .run
        .pods
        .get(uid)?
        .ready_at_target
        .filter(|(_, recorded_generation)| *recorded_generation == generation);
    Some(recorded.map_or(observed, |(at, _)| at.min(observed)))
}

pub(super) fn target_containers(run: &Run) -> BTreeSet<Box<str>> {
    run.started.target.keys().map(|name| name.as_str().into()).collect()
}

pub(super) fn server_timing(run: &Run) -> ServerTiming {
    run.started.metrics.unwrap_or_default()
}

pub(super) fn expected_pods(rollout: &Rollout, observation: &Observation<'_>) -> ExpectedPods {
    let selected = selected_pods(rollout).filter_map(|(uid, _)| {
        let (recorded, view) = (rollout.run.pods.get(uid)?, observation.pods.get(uid)?);
        Some((uid, recorded, expected_restarts(&rollout.run, recorded, view)))
    });
    let selected = selected.collect::<Vec<_>>();
    let canary = selected.iter().map(|(uid, recorded, resize_restarts)| {
        (
            *uid,
            CanaryPod {
                name: &recorded.name,
                baseline: &recorded.baseline,
                restarts_before: &recorded.restarts,
                resize_restarts,
            },
        )
    });
    let canary = canary.collect::<BTreeMap<_, _>>();
    // Pods that a superseded or aborted run resized are not in the control group.
    let unvalidated = rollout.run.started.reference.iter().flat_map(|reference| reference.unvalidated.iter().flatten());
    let has_unvalidated_value = |view: &PodView| {
        unvalidated.clone().any(|(name, values)| {
            let desired = view.containers.get(name.as_str()).map_or_default(|container| container.desired);
            values.present().any(|(key, value)| desired.get(key) == Some(value))
        })
    };
    let unselected = rollout.pods.iter().filter(|(uid, pod)| {
        pod.progress == PodProgress::Eligible
            && pod.disposition.is_none()
            && !observation.pods.get(*uid).is_some_and(has_unvalidated_value)
    });
    let control = match rollout.run.started.policy.analysis.control {
        ControlMode::Auto => unselected.map(|(uid, _)| uid).collect(),
        ControlMode::None => BTreeSet::new(),
    };
    ExpectedPods::new(&rollout.workload, &target_containers(&rollout.run), &canary, &control, observation.pods)
        .with_target(&rollout.run.started.target)
}

fn wait_reason(why: AnalysisWait) -> WaitReason {
    match why {
        AnalysisWait::Gate { pod } => WaitReason::Settling { pod: pod.unwrap_or_default() },
        AnalysisWait::Confirmation { evaluator } => WaitReason::SecondMeasurement { evaluator },
        AnalysisWait::Remeasure { evaluator, why } => WaitReason::RepeatMeasurement { evaluator, message: why },
        AnalysisWait::Retry { errors, message } => WaitReason::MetricsRetry { errors, message },
    }
}
