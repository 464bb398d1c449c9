//! Read-only inspection of a recorded run, for `status`: one pod reconcile without stage transitions.
//!
//! It reuses the state machine, so `status` and the running process report the same states. All effects are discarded.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use super::current_wait::current_wait;
use super::pods::counts::PodCounts;
use super::pods::patches::{self, PatchLimits};
use super::pods::pod_reconciler::{PodReconciler, reconcile_pod};
use super::pods::state::{PodGoal, PodProgress, SpecMatches, TrackedRunPod};
use super::reconciler::Rollout;
use super::result::{pod_result, result};
use crate::core::base::time::{ConnectedInstant, elapsed};
use crate::core::model::pod::PodUid;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::{PodDisposition, Record, RecordedPod, Run, Stage, StepRecord};
use crate::core::record::run::outcome::{Conclusion, RunOutcome};
use crate::core::record::run::pod_state::PodState;
use crate::core::rollout::event::PodEvent;
use crate::core::rollout::observation::Observation;
use crate::core::rollout::run_result::{PodResult, RunEnd};
use crate::core::rollout::wait_reason::WaitingOn;

/// An inspection uses only the blockers of the next patches.
const NO_LIMITS: PatchLimits = PatchLimits { concurrency: usize::MAX, holds_decreases: false };

/// A snapshot of a run and its pods.
#[derive(Clone, PartialEq, Debug)]
pub struct RunInspection {
    /// Every pod that the run has selected.
    pub pods: BTreeMap<PodUid, PodEvent>,
    /// When each pod entered its state, as far as the record shows.
    pub since: BTreeMap<PodUid, Timestamp>,
    /// Since when each pod has been observed at target and ready. Not recorded, so pass it to the next call.
    pub ready_since: BTreeMap<PodUid, Timestamp>,
    /// The run's current wait; `None` if there is none or the run has ended.
    pub waiting: Option<WaitingOn>,
    /// Set once the run has ended.
    pub end: Option<RunEnd>,
}

/// Inspects a run of this record. `ready_since` comes from the previous call for the same run.
pub(crate) fn inspect_run(
    workload: WorkloadRef,
    run: &Run,
    record: &Record,
    server_minor: u32,
    observation: &Observation<'_>,
    ready_since: &BTreeMap<PodUid, Timestamp>,
) -> RunInspection {
    let (outcome, unrestored) = if let Stage::Ended { outcome, at, not_restored } = &run.stage {
        (Some((outcome.clone(), *at)), not_restored.clone())
    } else {
        (None, Vec::new())
    };
    let mut run = run.clone();
    if let Some((outcome, _)) = &outcome {
        run.stage = stage_before_end(outcome, &run);
    }
    let mut rollout = Rollout::new(workload, run, server_minor).with_history(record);
    let reconciler = PodReconciler {
        run: &rollout.run,
        earlier_runs: &rollout.history.runs,
        spares_healthy_pods: false,
        workload: observation.workload,
        now: observation.connected_now,
        wall_now: observation.now,
        server_minor,
    };
    let uids = rollout.run.pods.keys().chain(observation.pods.keys()).collect::<BTreeSet<_>>();
    let is_aborted = matches!(outcome, Some((RunOutcome::Aborted { .. }, _)));
    let inspect_pod = |uid: &PodUid| {
        let known = known_readiness(&rollout.run, uid, ready_since.get(uid), observation);
        let mut pod = reconcile_pod(reconciler, uid, observation.pods.get(uid), known.as_ref())?;
        let recorded = rollout.run.pods.get(uid);
        if matches!(pod.progress, PodProgress::NeedsPatch { .. })
            && recorded.is_some_and(|recorded| unrestored.contains(&recorded.name))
        {
            pod.progress = PodProgress::NotRestored("it could not be restored".into());
        }
        if is_aborted && recorded.is_some_and(|recorded| recorded.disposition != PodDisposition::Foreign) {
            if pod.observed.spec == SpecMatches::Baseline && matches!(pod.progress, PodProgress::Foreign(_)) {
                // The abort reverted the resize; no other client did.
                pod.progress = PodProgress::NEEDS_FIRST_PATCH;
            }
            pod.freeze();
        }
        Some((uid.clone(), with_estimated_times(&rollout.run, uid, pod, observation)))
    };
    rollout.pods = uids.into_iter().filter_map(inspect_pod).collect();
    rollout.counts = PodCounts::of(&rollout.pods, &rollout.run);
    let batch =
        patches::next_patches(&rollout.run, &rollout.pods, &rollout.counts, NO_LIMITS, server_minor, observation);
    let waiting = if outcome.is_none() { current_wait(&rollout, observation, &batch.blockers) } else { None };
    let waiting = waiting.map(|waiting| with_fallback_start(waiting, &rollout.run, observation.now));
    let touched =
        || rollout.run.pods.iter().filter_map(|(uid, recorded)| Some((uid, recorded, rollout.pods.get(uid)?)));
    let wall = |instant: ConnectedInstant| observation.wall_time(instant);
    let since = |recorded: &RecordedPod, pod: &TrackedRunPod| {
        let is_ready = pod.state() == Some(PodState::Ready);
        // For a ready pod, use the time at which its step was recorded as at target.
        recorded.ready_at_target.filter(|_| is_ready).map_or(wall(pod.since), |(at, _)| at)
    };
    let end = outcome
        .map(|(outcome, at)| as_of_end(result(&rollout, &Conclusion::Ended(outcome), observation), at, observation));
    RunInspection {
        pods: rollout.run.pods.iter().map(|(uid, pod)| (uid.clone(), event(&rollout, uid, pod, observation))).collect(),
        since: touched().map(|(uid, recorded, pod)| (uid.clone(), since(recorded, pod))).collect(),
        ready_since: touched().filter_map(|(uid, _, pod)| Some((uid.clone(), wall(ready_time(pod)?)))).collect(),
        waiting,
        end,
    }
}

const fn ready_time(pod: &TrackedRunPod) -> Option<ConnectedInstant> {
    if let PodProgress::AtTarget { ready_since, .. } = pod.progress { ready_since } else { None }
}

/// If a wait has no recorded start, uses the time of the last entry and drops the deadline. Otherwise the wait would
/// restart at every inspection, and its countdown would never move.
fn with_fallback_start(waiting: WaitingOn, run: &Run, now: Timestamp) -> WaitingOn {
    if waiting.since == now && run.last_entry_at < now {
        WaitingOn { since: run.last_entry_at, until: None, ..waiting }
    } else {
        waiting
    }
}

/// The result as it was when the run ended at `at`: omits pods created later, and after a complete rollback reports
/// deleted pods as restored.
fn as_of_end(mut result: RunEnd, at: Timestamp, observation: &Observation<'_>) -> RunEnd {
    let created = |pod: &PodResult| observation.pods.get(&PodUid::new(&pod.uid)).and_then(|view| view.created_at);
    result.pods.retain(|pod| created(pod).is_none_or(|created| created <= at));
    // If all of them are gone, they may have been replaced before the rollback, by pods with any values.
    if let Conclusion::Ended(RunOutcome::RolledBack { .. }) = &result.conclusion
        && result.pods.iter().any(|pod| pod.state != PodState::Gone)
    {
        let gone = result.pods.iter_mut().filter(|pod| pod.state == PodState::Gone);
        gone.for_each(|pod| pod.state = PodState::Restored);
    }
    result
}

/// The stage that the run ended from. Its pod goals describe the values that the run left.
fn stage_before_end(outcome: &RunOutcome, run: &Run) -> Stage {
    if let Some(cause) = outcome.cause() {
        Stage::RollingBack { cause: cause.clone(), since: run.at, is_abort: false }
    } else {
        Stage::Persisting { since: run.at }
    }
}

/// A stand-in for the pod's previous state, so that it need not wait for `--min-ready` again. The pod is known to be
/// ready from the previous inspection, or from the record if its step reached its target.
fn known_readiness(
    run: &Run,
    uid: &PodUid,
    previous_ready_since: Option<&Timestamp>,
    observation: &Observation<'_>,
) -> Option<TrackedRunPod> {
    let recorded = run.pods.get(uid)?;
    let was_at_target = step_of(run, recorded).is_some_and(|step| step.at_target.is_some());
    let since = previous_ready_since.map(|since| observation.connected_now.before(elapsed(*since, observation.now)));
    let since = since.or(was_at_target.then_some(observation.connected_now))?;
    let progress =
        PodProgress::AtTarget { ready_since: Some(since), awaiting_ready_since: (!was_at_target).then_some(since) };
    Some(TrackedRunPod::new(Some(recorded.disposition), PodGoal::Target, progress, since))
}

/// Estimates when the pod entered its state, which is not recorded, from the kubelet's condition or the step's start.
/// For a resumed run, the time counts from the resume, as it does in the running process.
fn with_estimated_times(
    run: &Run,
    uid: &PodUid,
    mut pod: TrackedRunPod,
    observation: &Observation<'_>,
) -> TrackedRunPod {
    let Some(recorded) = run.pods.get(uid) else { return pod };
    let rollback_start = if let Stage::RollingBack { since, .. } = &run.stage { Some(*since) } else { None };
    let Some(start) = rollback_start.or_else(|| Some(step_of(run, recorded)?.started)) else { return pod };
    let start = run.resumed.map_or(start, |resumed| resumed.max(start)).min(observation.now);
    let deferred_since = observation.pods.get(uid).and_then(|view| view.resize_pending.as_ref()?.since);
    let is_deferred = pod.state() == Some(PodState::Deferred);
    let age = elapsed(deferred_since.filter(|_| is_deferred).unwrap_or(start), observation.now);
    pod.since = observation.connected_now.before(age);
    pod.deadline = if let PodProgress::AtTarget { ready_since, .. } = pod.progress {
        // The time at which the resize completed is not recorded, so use the earliest possible deadline. Once that has
        // passed, report no deadline.
        let policy = &run.started.policy;
        let became_ready = observation.pods.get(uid).and_then(|view| view.ready_since).unwrap_or(start).max(start);
        let timeout = if ready_since.is_some() { Duration::ZERO } else { policy.resize_timeout };
        let end = observation.connected_now.before(elapsed(became_ready, observation.now)) + policy.min_ready + timeout;
        pod.deadline.and(Some(end)).filter(|end| *end > observation.connected_now)
    } else {
        // The deadlines were computed from now, so shift them too.
        pod.deadline.map(|until| until.before(age))
    };
    pod
}

fn step_of<'a>(run: &'a Run, recorded: &RecordedPod) -> Option<&'a StepRecord> {
    let PodDisposition::Selected { step } = recorded.disposition else { return None };
    run.steps.iter().find(|record| record.step == step)
}

fn event(rollout: &Rollout, uid: &PodUid, recorded: &RecordedPod, observation: &Observation<'_>) -> PodEvent {
    let pod = rollout.pods.get(uid);
    let step = if let PodDisposition::Selected { step } = recorded.disposition { step } else { 0 };
    let PodResult { state, message, .. } = pod_result(rollout, uid, recorded);
    let node = observation.pods.get(uid).and_then(|view| view.node.clone());
    let restoring = pod.is_some_and(TrackedRunPod::is_restoring);
    PodEvent { name: recorded.name.clone(), node, step, state, message, restoring }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::core::base::time::after;
    use crate::core::model::pod::{PodView, ResizeCondition};
    use crate::core::model::resources::ContainerResources;
    use crate::core::model::workload::WorkloadKind;
    use crate::core::record::journal::RunStarted;
    use crate::core::record::run::cause::Cause;
    use crate::core::record::run::pause::ResizeEffect;
    use crate::core::record::run::policy::Policy;
    use crate::core::rollout::observation::ObservedWorkload;
    use crate::core::rollout::wait_reason::WaitReason;
    use crate::core::testing;

    const START: Timestamp = Timestamp::UNIX_EPOCH;
    const SERVER_MINOR: u32 = 37;

    /// A run that raises one pod's CPU request from 20m to 25m. `at_target` is whether its step reached its target.
    fn run(stage: Stage, at_target: bool) -> Run {
        let target = testing::containers(&[("app", "requests.cpu=25m")]);
        let baseline = Arc::new(testing::containers(&[("app", "requests.cpu=20m")]));
        let started = RunStarted { target, ..testing::run_started() };
        let recorded = RecordedPod {
            is_from_adoption: false,
            is_late: false,
            was_unwell: false,
            crash_looping: [].into(),
            effect: ResizeEffect::MayHarm,
            name: "web-0".into(),
            baseline,
            restarts: BTreeMap::new(),
            disposition: PodDisposition::Selected { step: 0 },
            ready_at_target: None,
        };
        Run {
            keeps_validation: false,
            undone_edits: ContainerResources::new(),
            started,
            at: START,
            by: "ana@laptop".into(),
            takeovers: Vec::new(),
            pods: BTreeMap::from([(PodUid::new("pod-uid-0"), recorded)]),
            superseded_targets: Vec::new(),
            stage,
            steps: vec![StepRecord {
                throttling: None,
                step: 0,
                started: START,
                pods: 1,
                at_target: at_target.then_some(START),
                approval: None,
                passed: None,
                measurements: Vec::new(),
            }],
            stopped: None,
            last_entry_at: START,
            first_ended: None,
            analysis: None,
            adoption: None,
            startup: None,
            has_trial_pod: false,
            was_adopted: false,
            unrestored_template: ContainerResources::new(),
            preempted: Vec::new(),
            resumed: None,
        }
    }

    fn inspect_once(run: &Run, pod: PodView) -> (PodState, Option<WaitingOn>, Option<RunEnd>) {
        let inspection = inspect_at(run, pod, 100, &BTreeMap::new());
        (inspection.pods[&PodUid::new("pod-uid-0")].state, inspection.waiting, inspection.end)
    }

    fn inspect_at(run: &Run, pod: PodView, second: u64, ready_since: &BTreeMap<PodUid, Timestamp>) -> RunInspection {
        let workload = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() };
        let pods = BTreeMap::from([(pod.uid.clone(), pod)]);
        let observed = ObservedWorkload::Gone("not read".into());
        let observation = Observation::new(after(START, Duration::from_secs(second)), &pods, &observed);
        inspect_run(workload, run, &Record::default(), SERVER_MINOR, &observation, ready_since)
    }

    fn pod(cpu: &str) -> PodView {
        testing::pod(&[("app", &format!("requests.cpu={cpu}"))])
    }

    fn ended(outcome: RunOutcome) -> Stage {
        Stage::Ended { outcome, at: START, not_restored: Vec::new() }
    }

    #[test]
    fn a_pod_of_a_completed_step_is_ready_and_the_pause_keeps_its_start() {
        let (state, waiting, result) = inspect_once(&run(Stage::Pausing { step: 0, since: START }, true), pod("25m"));
        assert_eq!(state, PodState::Ready);
        // The pause has expired, but inspection makes no transition.
        let until = Some(after(START, Policy::default().pause.duration()));
        assert_eq!(waiting, Some(WaitingOn { reason: WaitReason::Pause, since: START, until }));
        assert_eq!(result, None);
    }

    #[test]
    fn a_pod_whose_resize_an_abort_cancelled_is_skipped() {
        let by = "ana@laptop".to_owned();
        let state_at = |cpu| inspect_once(&run(ended(RunOutcome::Aborted { by: by.clone() }), false), pod(cpu)).0;
        assert_eq!((state_at("25m"), state_at("20m")), (PodState::Applied, PodState::Skipped));
    }

    #[test]
    fn a_pod_that_was_not_restored_is_still_reported() {
        let outcome = RunOutcome::RollbackIncomplete { cause: Cause::Requested { by: "ana@laptop".into() } };
        let stage = Stage::Ended { outcome, at: START, not_restored: vec!["web-0".into()] };
        assert_eq!(inspect_once(&run(stage, true), pod("25m")).0, PodState::NotRestored);
    }

    #[test]
    fn a_pod_of_the_current_step_is_ready_after_min_ready() {
        let (run, uid) = (run(Stage::Stepping { step: 0 }, false), PodUid::new("pod-uid-0"));
        let first = inspect_at(&run, pod("25m"), 100, &BTreeMap::new());
        assert_eq!((first.pods[&uid].state, first.since[&uid]), (PodState::Applied, START));
        let min_ready = Policy::default().min_ready.as_secs();
        let second = inspect_at(&run, pod("25m"), 100 + min_ready, &first.ready_since);
        assert_eq!(second.pods[&uid].state, PodState::Ready);
        let changed = inspect_at(&run, pod("20m"), 101 + min_ready, &second.ready_since);
        assert_eq!(changed.ready_since, BTreeMap::new());
    }

    #[test]
    fn the_min_ready_countdown_moves_between_inspections() {
        let run = run(Stage::Stepping { step: 0 }, false);
        let until = |second| inspect_at(&run, pod("25m"), second, &BTreeMap::new()).waiting.unwrap().until;
        let end = Some(after(START, Policy::default().min_ready));
        assert_eq!([until(2), until(7), until(60)], [end, end, None]);
    }

    #[test]
    fn a_deferred_wait_starts_at_the_kubelet_condition() {
        let mut pod = pod("25m");
        let deferred_at = after(START, Duration::from_secs(40));
        pod.resize_pending = Some(ResizeCondition {
            reason: "Deferred".into(),
            message: "insufficient cpu".into(),
            observed_generation: Some(1),
            since: Some(deferred_at),
        });
        let (state, waiting, _) = inspect_once(&run(Stage::Stepping { step: 0 }, false), pod);
        assert_eq!(state, PodState::Deferred);
        let waiting = waiting.unwrap();
        assert_eq!(
            (waiting.since, waiting.until),
            (deferred_at, Some(after(deferred_at, Policy::default().deferred_timeout)))
        );
    }

    #[test]
    fn an_ended_run_is_compared_with_the_values_it_left() {
        let rolled_back = ended(RunOutcome::RolledBack { cause: Cause::Requested { by: "ana@laptop".into() } });
        let (state, waiting, result) = inspect_once(&run(rolled_back, true), pod("20m"));
        assert_eq!((state, waiting), (PodState::Restored, None));
        assert_eq!(result.unwrap().pods[0].state, PodState::Restored);
        let (state, ..) = inspect_once(&run(ended(RunOutcome::ValidatedWithoutPersistence), true), pod("25m"));
        assert_eq!(state, PodState::Ready);
        let (state, ..) = inspect_once(&run(ended(RunOutcome::ValidatedWithoutPersistence), true), pod("99m"));
        assert_eq!(state, PodState::Foreign);
    }

    #[test]
    fn the_export_suggested_for_an_argo_rollout_is_a_json_patch() {
        let cause = Cause::Infeasible { pod: "web-0".into(), message: "CPU Manager policy \"static\"".into() };
        let run = run(ended(RunOutcome::RolledBack { cause }), false);
        let workload = WorkloadRef { kind: WorkloadKind::Rollout, namespace: "shop".into(), name: "web".into() };
        let mut view = crate::core::testing::workload("requests.cpu=20m");
        view.reference.clone_from(&workload);
        let live =
            crate::core::status::report::LiveWorkload::Present { workload: Box::new(view), pods: BTreeMap::new() };
        let record = Record { run: Some(run), ..Record::default() };
        let next = crate::core::testing::next_step(&record, &live, START).commands();
        assert!(next[1].to_data().ends_with(" -n shop --format json6902 --set app=requests.cpu=25m"), "{next:?}");
    }
}
