//! Where a recorded run stands, for somebody who only reads: one look at the pods, and no change of phase.
//!
//! It is the machine's own look, so that a reader and the operator call the same thing by the same name. Nothing that it
//! would write or send leaves this file.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use super::event::{PodEvent, PodState};
use super::look::{Scene, look as look_at};
use super::observation::Observation;
use super::outcome::{Conclusion, Ending, PodResult, RunResult};
use super::pod::{Aim, Asks, Pod, Stand};
use super::result::{pod_result, result};
use super::send;
use super::step::Rollout;
use super::sum::Sum;
use super::wait::waiting;
use super::waiting::WaitingOn;
use crate::core::journal::{Fate, Intent, Record, Run, Stage, StepRecord};
use crate::core::pod::PodUid;
use crate::core::time::{Steady, elapsed};
use crate::core::workload::WorkloadRef;

/// A run and its pods at one moment.
#[derive(Clone, PartialEq, Debug)]
pub struct Survey {
    /// Every pod that the run has or had an intent for.
    pub pods: BTreeMap<PodUid, PodEvent>,
    /// Since when each of them is in its state, as far as the record tells.
    pub since: BTreeMap<PodUid, Timestamp>,
    /// Since when pods have been seen at target and ready: what the next look has to know, because the record does not.
    pub ready_since: BTreeMap<PodUid, Timestamp>,
    /// What a process that works on it waits for; `None` when it waits for nothing, or the run has ended.
    pub waiting: Option<WaitingOn>,
    /// The result, once the run has ended.
    pub result: Option<RunResult>,
}

/// Looks at the pods of a run of this record. `ready_since` is that of the last look at the same run.
pub fn survey(
    workload: WorkloadRef,
    run: &Run,
    record: &Record,
    server_minor: u32,
    observation: &Observation<'_>,
    ready_since: &BTreeMap<PodUid, Timestamp>,
) -> Survey {
    let (ending, stuck) = if let Stage::Ended { ending, at, not_restored } = &run.stage {
        (Some((ending.clone(), *at)), not_restored.clone())
    } else {
        (None, Vec::new())
    };
    let mut run = run.clone();
    if let Some((ending, _)) = &ending {
        run.stage = stage_before(ending, &run);
    }
    let mut rollout = Rollout::new(workload, run, server_minor).after_runs_of(record);
    let scene = Scene { run: &rollout.run, workload: observation.workload, now: observation.steady, server_minor };
    let uids = rollout.run.intents.keys().chain(observation.pods.keys()).collect::<BTreeSet<_>>();
    let is_aborted = matches!(ending, Some((Ending::Aborted { .. }, _)));
    let look = |uid: &PodUid| {
        let known = known(&rollout.run, uid, ready_since.get(uid), observation);
        let mut pod = look_at(scene, uid, observation.pods.get(uid), known.as_ref())?;
        let intent = rollout.run.intents.get(uid);
        if matches!(pod.stand, Stand::Due { .. }) && intent.is_some_and(|intent| stuck.contains(&intent.name)) {
            pod.stand = Stand::Kept("it could not be put back".into());
        }
        if is_aborted && intent.is_some_and(|intent| intent.fate != Fate::Foreign) {
            if pod.seen.asks == Asks::Baseline && matches!(pod.stand, Stand::Foreign(_)) {
                // The abort has set it back, and nobody else.
                pod.stand = Stand::Due { tries: 0, again: None };
            }
            pod.stay();
        }
        Some((uid.clone(), as_recorded(&rollout.run, uid, pod, observation)))
    };
    rollout.pods = uids.into_iter().filter_map(look).collect();
    rollout.sum = Sum::of(&rollout.pods, &rollout.run);
    let held = send::next(&rollout.run, &rollout.pods, &rollout.sum, usize::MAX, observation).held;
    let waiting = if ending.is_none() { waiting(&rollout, observation, &held) } else { None };
    let touched = || rollout.run.intents.iter().filter_map(|(uid, intent)| Some((uid, intent, rollout.pods.get(uid)?)));
    let wall = |mark: Steady| observation.wall(mark);
    let since = |intent: &Intent, pod: &Pod| {
        let is_ready = pod.state() == Some(PodState::Ready);
        // A pod that was ready when its step was at target has been since then.
        intent.settled.filter(|_| is_ready).map_or(wall(pod.since), |(at, _)| at)
    };
    let ready = |pod: &Pod| if let Stand::There { ready, .. } = pod.stand { ready.map(wall) } else { None };
    let result = ending
        .map(|(ending, at)| as_it_ended(result(&rollout, &Conclusion::Ended(ending), observation), at, observation));
    Survey {
        pods: rollout.run.intents.iter().map(|(uid, i)| (uid.clone(), event(&rollout, uid, i, observation))).collect(),
        since: touched().map(|(uid, intent, pod)| (uid.clone(), since(intent, pod))).collect(),
        ready_since: touched().filter_map(|(uid, _, pod)| Some((uid.clone(), ready(pod)?))).collect(),
        waiting,
        result,
    }
}

/// Pods that have come or gone since are no part of how the run ended.
fn as_it_ended(mut result: RunResult, at: Timestamp, observation: &Observation<'_>) -> RunResult {
    let born = |pod: &PodResult| observation.pods.get(&PodUid::new(&pod.uid)).and_then(|view| view.created_at);
    result.pods.retain(|pod| born(pod).is_none_or(|born| born <= at));
    if let Conclusion::Ended(Ending::RolledBack { .. }) = &result.conclusion {
        let gone = result.pods.iter_mut().filter(|pod| pod.state == PodState::Gone);
        gone.for_each(|pod| pod.state = PodState::Restored);
    }
    result
}

/// The stage in which the machine wants of the pods what the ended run left them with.
fn stage_before(ending: &Ending, run: &Run) -> Stage {
    if let Some(cause) = ending.cause() {
        Stage::RollingBack { cause: cause.clone(), since: run.at, keeps: false }
    } else {
        Stage::Persisting { since: run.at }
    }
}

/// What is known of the pod's readiness: pods of steps that were at target have been ready for long enough, and the last look
/// has seen others.
fn known(run: &Run, uid: &PodUid, ready: Option<&Timestamp>, observation: &Observation<'_>) -> Option<Pod> {
    let intent = run.intents.get(uid)?;
    let proven = step_of(run, intent).is_some_and(|step| step.at_target.is_some());
    let since = ready.map(|since| observation.steady.before(elapsed(*since, observation.now)));
    let since = since.or(proven.then_some(observation.steady))?;
    let there = Stand::There { ready: Some(since), unproven: (!proven).then_some(since) };
    Some(Pod::new(Some(intent.fate), Aim::Target, there, since))
}

/// Since when a pod is in its state is not recorded; the kubelet's condition and the step's beginning are. A process
/// that takes the run up from another one has another clock: it counts from when it came.
fn as_recorded(run: &Run, uid: &PodUid, mut pod: Pod, observation: &Observation<'_>) -> Pod {
    let Some(intent) = run.intents.get(uid) else { return pod };
    let undoing = if let Stage::RollingBack { since, .. } = &run.stage { Some(*since) } else { None };
    let Some(start) = undoing.or_else(|| Some(step_of(run, intent)?.started)) else { return pod };
    let start = run.resumed.map_or(start, |resumed| resumed.max(start)).min(observation.now);
    let condition = observation.pods.get(uid).and_then(|view| view.resize_pending.as_ref()?.since);
    let is_deferred = pod.state() == Some(PodState::Deferred);
    let passed = elapsed(condition.filter(|_| is_deferred).unwrap_or(start), observation.now);
    pod.since = observation.steady.before(passed);
    if !matches!(pod.stand, Stand::There { .. }) {
        // Every limit was counted from this look.
        pod.until = pod.until.map(|until| until.before(passed));
    }
    pod
}

fn step_of<'a>(run: &'a Run, intent: &Intent) -> Option<&'a StepRecord> {
    let Fate::Taken { step } = intent.fate else { return None };
    run.steps.iter().find(|record| record.step == step)
}

fn event(rollout: &Rollout, uid: &PodUid, intent: &Intent, observation: &Observation<'_>) -> PodEvent {
    let pod = rollout.pods.get(uid);
    let step = if let Fate::Taken { step } = intent.fate { step } else { 0 };
    let PodResult { state, message, .. } = pod_result(rollout, uid, intent);
    let node = observation.pods.get(uid).and_then(|view| view.node.clone());
    let restoring = pod.is_some_and(Pod::is_restoring);
    PodEvent { name: intent.name.clone(), node, step, state, message, restoring }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;
    use crate::core::journal::RunStarted;
    use crate::core::pod::{PodView, ResizeCondition};
    use crate::core::policy::Policy;
    use crate::core::rollout::cause::Cause;
    use crate::core::rollout::observation::WorkloadSighting;
    use crate::core::rollout::waiting::WaitReason;
    use crate::core::testing;
    use crate::core::time::after;
    use crate::core::workload::WorkloadKind;

    const START: Timestamp = Timestamp::UNIX_EPOCH;

    fn run(stage: Stage, at_target: bool) -> Run {
        let target = testing::containers(&[("app", "requests.cpu=25m")]);
        let baseline = Arc::new(testing::containers(&[("app", "requests.cpu=20m")]));
        let started = RunStarted { target, ..testing::run_started() };
        let intent = Intent {
            name: "web-0".into(),
            baseline,
            restarts: BTreeMap::new(),
            fate: Fate::Taken { step: 0 },
            settled: None,
        };
        Run {
            started,
            at: START,
            by: "ana@laptop".into(),
            takeovers: Vec::new(),
            intents: BTreeMap::from([(PodUid::new("pod-uid-0"), intent)]),
            former: Vec::new(),
            stage,
            steps: vec![StepRecord {
                step: 0,
                started: START,
                pods: 1,
                at_target: at_target.then_some(START),
                passed: None,
                looks: Vec::new(),
            }],
            stopped: None,
            last_entry_at: START,
            analysis: None,
            adoption: None,
            startup: None,
            has_trial_pod: false,
            preempted: Vec::new(),
            resumed: None,
        }
    }

    fn look(run: &Run, pod: PodView) -> (PodState, Option<WaitingOn>, Option<RunResult>) {
        let seen = look_again(run, pod, 100, &BTreeMap::new());
        (seen.pods[&PodUid::new("pod-uid-0")].state, seen.waiting, seen.result)
    }

    fn look_again(run: &Run, pod: PodView, second: u64, ready_since: &BTreeMap<PodUid, Timestamp>) -> Survey {
        let workload = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() };
        let pods = BTreeMap::from([(pod.uid.clone(), pod)]);
        let seen = WorkloadSighting::Gone("not looked at".into());
        let observation = Observation::new(after(START, Duration::from_secs(second)), &pods, &seen);
        survey(workload, run, &Record::default(), 37, &observation, ready_since)
    }

    fn pod(cpu: &str) -> PodView {
        testing::pod(&[("app", &format!("requests.cpu={cpu}"))])
    }

    fn ended(ending: Ending) -> Stage {
        Stage::Ended { ending, at: START, not_restored: Vec::new() }
    }

    #[test]
    fn a_pod_of_a_step_that_is_done_is_ready_and_the_pause_keeps_its_beginning() {
        let (state, waiting, result) = look(&run(Stage::Pausing { step: 0, since: START }, true), pod("25m"));
        assert_eq!(state, PodState::Ready);
        // Long over: the reader changes nothing, so it is still what the record says.
        let until = Some(after(START, Policy::default().pause));
        assert_eq!(waiting, Some(WaitingOn { reason: WaitReason::Pause, since: START, until }));
        assert_eq!(result, None);
    }

    #[test]
    fn a_pod_that_an_abort_found_waiting_is_left_out() {
        let by = "ana@laptop".to_owned();
        let seen = |cpu| look(&run(ended(Ending::Aborted { by: by.clone() }), false), pod(cpu)).0;
        assert_eq!((seen("25m"), seen("20m")), (PodState::Applied, PodState::Skipped));
    }

    #[test]
    fn a_pod_that_did_not_come_back_is_still_told_of() {
        let ending = Ending::RollbackIncomplete { cause: Cause::Asked { by: "ana@laptop".into() } };
        let stage = Stage::Ended { ending, at: START, not_restored: vec!["web-0".into()] };
        assert_eq!(look(&run(stage, true), pod("25m")).0, PodState::NotRestored);
    }

    #[test]
    fn a_pod_of_the_present_step_is_ready_once_it_was_seen_so_for_long_enough() {
        let (run, uid) = (run(Stage::Stepping { step: 0 }, false), PodUid::new("pod-uid-0"));
        let first = look_again(&run, pod("25m"), 100, &BTreeMap::new());
        assert_eq!((first.pods[&uid].state, first.since[&uid]), (PodState::Applied, START));
        let min_ready = Policy::default().min_ready.as_secs();
        let second = look_again(&run, pod("25m"), 100 + min_ready, &first.ready_since);
        assert_eq!(second.pods[&uid].state, PodState::Ready);
        let changed = look_again(&run, pod("20m"), 101 + min_ready, &second.ready_since);
        assert_eq!(changed.ready_since, BTreeMap::new());
    }

    #[test]
    fn a_deferred_pod_waits_since_the_kubelet_said_so() {
        let mut pod = pod("25m");
        let said = after(START, Duration::from_secs(40));
        pod.resize_pending = Some(ResizeCondition {
            reason: "Deferred".into(),
            message: "no room".into(),
            observed_generation: Some(1),
            since: Some(said),
        });
        let (state, waiting, _) = look(&run(Stage::Stepping { step: 0 }, false), pod);
        assert_eq!(state, PodState::Deferred);
        let waiting = waiting.unwrap();
        assert_eq!((waiting.since, waiting.until), (said, Some(after(said, Policy::default().deferred_timeout))));
    }

    #[test]
    fn an_ended_run_is_looked_at_for_what_it_left() {
        let undone = ended(Ending::RolledBack { cause: Cause::Asked { by: "ana@laptop".into() } });
        let (state, waiting, result) = look(&run(undone, true), pod("20m"));
        assert_eq!((state, waiting), (PodState::Restored, None));
        assert_eq!(result.unwrap().pods[0].state, PodState::Restored);
        let (state, ..) = look(&run(ended(Ending::ValidatedWithoutPersistence), true), pod("25m"));
        assert_eq!(state, PodState::Ready);
        let (state, ..) = look(&run(ended(Ending::ValidatedWithoutPersistence), true), pod("99m"));
        assert_eq!(state, PodState::Foreign);
    }
}
