//! Events derived from successive snapshots of a run that another process drives, so that `status --watch` can use the
//! same reporters as `rollout`.

use std::collections::BTreeMap;

use jiff::Timestamp;

use crate::core::base::level::Level;
use crate::core::model::pod::PodUid;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::{PodDisposition, Run, Stage, StepRecord};
use crate::core::record::run::outcome::StopReason;
use crate::core::record::run::pod_state::PodState;
use crate::core::rollout::event::{Event, PodEvent, Started};
use crate::core::rollout::machine::inspection::RunInspection;
use crate::core::rollout::machine::pods::selection::share;
use crate::core::rollout::run_result::RunResult;
use crate::core::rollout::wait_reason::{WaitReason, WaitingOn};

/// Turns snapshots of a run into events. Its fields hold what has been reported so far.
#[derive(Debug, Default)]
pub(crate) struct RunWatcher {
    run_number: Option<u32>,
    /// When the run was last resumed.
    resumed: Option<Timestamp>,
    steps: Vec<StepRecord>,
    pods: BTreeMap<PodUid, PodEvent>,
    waiting: Option<WaitingOn>,
    rolling_back: bool,
    stopped: Option<StopReason>,
    ended: bool,
}

/// What the `Started` event needs besides the run. `context` is the kubeconfig context.
#[derive(Clone, Debug)]
pub(crate) struct WatchedWorkload {
    pub workload: WorkloadRef,
    pub context: Option<String>,
    pub template: ContainerResources,
}

impl RunWatcher {
    /// Whether the result has been reported.
    pub(crate) const fn is_over(&self) -> bool {
        self.ended
    }

    /// The events since the last snapshot, each with its recorded time, or else `now`.
    pub(crate) fn events_since_last(
        &mut self,
        watched: &WatchedWorkload,
        run: &Run,
        inspection: &RunInspection,
        result: Option<&RunResult>,
        now: Timestamp,
    ) -> Vec<(Timestamp, Event)> {
        let mut events = Vec::new();
        let is_same_run = self.run_number == Some(run.started.run);
        if !is_same_run || run.resumed != self.resumed {
            // A resumed run is reported from the start, because the previous process's state no longer applies.
            *self = Self { run_number: Some(run.started.run), resumed: run.resumed, ..Self::default() };
            let at = run.resumed.filter(|_| is_same_run).unwrap_or(run.at);
            events.push((at, Event::Started(Box::new(started(watched, run)))));
        }
        // `Started` stays first.
        let first_to_sort = events.len();
        self.report_steps(run, now, &mut events);
        if let Stage::RollingBack { cause, since, .. } = &run.stage
            && !self.rolling_back
        {
            self.rolling_back = true;
            let pods = run.pods.values().filter(|recorded| recorded.disposition != PodDisposition::Foreign).count();
            events.push((*since, Event::RollbackStarted { cause: cause.clone(), pods }));
        }
        let rollback_unrecorded = self.report_pods(inspection, now, &mut events);
        if run.stopped != self.stopped {
            self.stopped.clone_from(&run.stopped);
            if let Some(stop) = run.stopped.as_ref().filter(|_| !run.is_ended()) {
                events.push((now, stop_notice(stop)));
            }
        }
        let waiting = waiting(run, inspection);
        if waiting != self.waiting && !rollback_unrecorded {
            self.waiting.clone_from(&waiting);
            events.push((now, Event::Waiting { on: waiting }));
        }
        if let Some(result) = result
            && !self.ended
        {
            self.ended = true;
            events.push((now, Event::Result(Box::new(result.clone()))));
        }
        // Recorded times may come from another machine's clock: cap them at `now`, and never let them decrease.
        events[first_to_sort..].sort_by_key(|(at, _)| (*at).min(now));
        let mut latest = Timestamp::MIN;
        for (at, _) in &mut events {
            latest = latest.max((*at).min(now));
            *at = latest;
        }
        events
    }

    /// Reports changed pods. A pod's first event has the time at which it entered its state. Returns `true` if pods are
    /// rolling back but the record, which is polled less often, does not show that yet.
    fn report_pods(
        &mut self,
        inspection: &RunInspection,
        now: Timestamp,
        events: &mut Vec<(Timestamp, Event)>,
    ) -> bool {
        let mut rollback_unrecorded = false;
        for (uid, pod) in &inspection.pods {
            let reported = self.pods.get(uid);
            if reported == Some(pod) {
                continue;
            }
            let is_unpatched = |pod: &PodEvent| pod.state == PodState::Chosen && !pod.restoring;
            // A patched pod looks unpatched again only if a rollback has restored its baseline.
            if is_unpatched(pod) && reported.is_some_and(|reported| !is_unpatched(reported)) {
                rollback_unrecorded = true;
                continue;
            }
            let since = inspection.since.get(uid).copied().filter(|_| reported.is_none());
            self.pods.insert(uid.clone(), pod.clone());
            events.push((since.unwrap_or(now), Event::Pod(pod.clone())));
        }
        rollback_unrecorded
    }

    fn report_steps(&mut self, run: &Run, now: Timestamp, events: &mut Vec<(Timestamp, Event)>) {
        for record in &run.steps {
            let reported = self.steps.iter().find(|reported| reported.step == record.step);
            let share = share(run, record.step);
            let unreported = run.pods.iter().filter(|(uid, recorded)| {
                recorded.disposition == PodDisposition::Selected { step: record.step } && !self.pods.contains_key(*uid)
            });
            let pods = unreported.map(|(_, recorded)| recorded.name.clone()).collect::<Vec<_>>();
            if reported.is_none() || !pods.is_empty() {
                let eligible = run.started.eligible;
                let wanted = share.of(eligible);
                let at = if reported.is_some() { now } else { record.started };
                events.push((at, Event::StepStarted { step: record.step, share, wanted, eligible, pods }));
            }
            if let Some(at) = record.at_target
                && reported.is_none_or(|reported| reported.at_target.is_none())
            {
                events.push((at, Event::StepAtTarget { step: record.step, pods: record.pods }));
            }
            let already_reported = reported.map_or(0, |reported| reported.measurements.len());
            for measurement in record.measurements.iter().skip(already_reported) {
                let event = Event::Measured { step: record.step, measurement: Box::new(measurement.clone()) };
                events.push((measurement.at, event));
            }
            if let Some(at) = record.passed
                && reported.is_none_or(|reported| reported.passed.is_none())
            {
                events.push((at, Event::StepPassed { step: record.step, share, pods: record.pods }));
            }
        }
        self.steps.clone_from(&run.steps);
    }
}

/// The run's current wait. A stopped run waits to be resumed.
fn waiting(run: &Run, inspection: &RunInspection) -> Option<WaitingOn> {
    if run.stopped.is_some() && !run.is_ended() {
        return Some(WaitingOn { reason: WaitReason::Resume, since: run.last_entry_at, until: None });
    }
    inspection.waiting.clone()
}

fn started(watched: &WatchedWorkload, run: &Run) -> Started {
    Started {
        workload: watched.workload.clone(),
        run: run.started.run,
        revision: run.started.revision.clone(),
        context: watched.context.clone(),
        operator: run.operator().to_owned(),
        resumed: run.resumed.is_some(),
        is_rollback: matches!(run.stage, Stage::RollingBack { is_abort: false, .. }),
        supersedes: run.started.supersedes,
        steps: run.started.policy.steps.shares().to_vec(),
        min_step_duration: run.started.policy.min_step_duration(run.effect()),
        // Replayed as step events instead.
        resumed_steps: Vec::new(),
        eligible: run.started.eligible,
        ineligible: Vec::new(),
        target: run.started.target.clone(),
        baselines: run.distinct_baselines(),
        template: watched.template.clone(),
    }
}

fn stop_notice(stop: &StopReason) -> Event {
    let why = match stop {
        StopReason::Interrupted { signal } => format!("on signal {signal}"),
        StopReason::TimedOut => "because --timeout expired".to_owned(),
        StopReason::AwaitingApproval { .. } => "for approval of the next step".to_owned(),
        StopReason::Inconclusive { evaluator, message, .. } => {
            format!("because {evaluator} was inconclusive: {message}")
        }
        StopReason::SupersedeRequested { by } => format!("because {by} is taking over"),
        StopReason::LostLease { holder, .. } => format!("because it lost the lease to {holder}"),
        StopReason::Refused { message } => format!("on an error: {message}"),
    };
    Event::Notice {
        level: Level::Warning,
        message: format!("the process stopped {why}; the run can be resumed").into(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::core::model::recommendation::revision::Revision;
    use crate::core::model::workload::WorkloadKind;
    use crate::core::record::journal::RunTask;
    use crate::core::record::journal::UnwellPods;
    use crate::core::record::journal::{
        Append, CompactedHistory, Entry, Generations, Record, RunStarted, SCHEMA, SelectedPod,
    };
    use crate::core::record::run::outcome::{Conclusion, RunOutcome};
    use crate::core::record::run::pause::ResizeEffect;
    use crate::core::record::run::policy::Policy;
    use crate::core::rollout::outcome::{Goal, Outcome};
    use crate::core::rollout::run_result::RunEnd;
    use crate::core::testing;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn watched() -> WatchedWorkload {
        let workload = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() };
        WatchedWorkload { workload, context: None, template: ContainerResources::new() }
    }

    fn write(record: Record, second: i64, entries: Vec<Entry>) -> Record {
        write_as("ana@laptop", record, second, entries)
    }

    fn write_as(by: &str, record: Record, second: i64, entries: Vec<Entry>) -> Record {
        record.append(Append { schema: SCHEMA, at: at(second), by: by.into(), entries }).unwrap()
    }

    fn started_record() -> Record {
        let started = RunStarted {
            run: 1,
            revision: Revision::try_from("a".repeat(64)).unwrap(),
            workload_uid: "w".into(),
            target: testing::containers(&[("app", "requests.cpu=25m")]),
            policy: Policy { steps: "1,100%".parse().unwrap(), ..Policy::default() },
            eligible: 2,
            reason: None,
            origin: "--set".into(),
            supersedes: None,
            metrics: None,
            history: Vec::new(),
            reference: None,
            has_pod_level_resources: false,
            restarting: [].into(),
            crash_looping: [].into(),
            rescue: None,
            overruled: [].into(),
            not_admitted: None,
            task: RunTask::Rollout,
            limits_fit_usage: false,
            confirmed: None,
            judgement: crate::core::record::journal::Judgement::default(),
            keeps_superseded: false,
            kept: Vec::new(),
            replaced_queries: Vec::new(),
            contested_nodes: [].into(),
            resized_by_hand: ContainerResources::new(),
            unwell_pods: UnwellPods::Skipped,
            job: None,
            known_rollback: None,
            template_revisions: Vec::new(),
            not_checked: Vec::new(),
            template: ContainerResources::new(),
            version: "0".into(),
        };
        let record = Record::replay(CompactedHistory::default(), []).unwrap();
        let record = write(record, 0, vec![Entry::RunStarted(Box::new(started))]);
        write(record, 1, vec![pods_selected(0)])
    }

    fn pods_selected(step: usize) -> Entry {
        let uid = PodUid::new(&format!("uid-{step}"));
        let pod = SelectedPod {
            uid,
            name: format!("web-{step}").into(),
            baseline: 0,
            restarts: BTreeMap::new(),
            is_late: false,
            was_unwell: false,
            crash_looping: [].into(),
            effect: ResizeEffect::MayHarm,
        };
        let baselines = vec![testing::containers(&[("app", "requests.cpu=20m")])];
        Entry::PodsSelected { step, wanted: 1, baselines, pods: vec![pod] }
    }

    fn inspection_of(states: &[PodState]) -> RunInspection {
        let pod_event = |(step, state): (usize, &PodState)| {
            let (name, message) = (format!("web-{step}").into(), String::new());
            let event = PodEvent { name, node: None, step, state: *state, message, restoring: false };
            (PodUid::new(&format!("uid-{step}")), event)
        };
        RunInspection {
            pods: states.iter().enumerate().map(pod_event).collect(),
            since: BTreeMap::new(),
            ready_since: BTreeMap::new(),
            waiting: None,
            end: None,
        }
    }

    /// The events as text, each with its second and its step or pod.
    fn reported(watcher: &mut RunWatcher, record: &Record, inspection: &RunInspection, now: i64) -> Vec<String> {
        let result = inspection.end.clone().map(|end| RunResult::of_stopped(end, &StopReason::TimedOut));
        let events =
            watcher.events_since_last(&watched(), record.run.as_ref().unwrap(), inspection, result.as_ref(), at(now));
        let describe = |(at, event): (Timestamp, Event)| {
            let what = match event {
                Event::Started(started) => format!("run {} by {}", started.run, started.operator),
                Event::StepStarted { step, wanted, pods, .. } => format!("step {step} {wanted} {}", pods.join(",")),
                Event::Pod(pod) => format!("{} {:?}", pod.name, pod.state),
                Event::StepAtTarget { step, .. } => format!("target {step}"),
                Event::AnalysisStarted { .. } | Event::Measured { .. } | Event::Figures { .. } => "analysis".to_owned(),
                Event::StepPassed { step, .. } => format!("passed {step}"),
                Event::Result(_) => "result".to_owned(),
                Event::Waiting { on } => on.map_or("no wait".to_owned(), |on| format!("waits for {}", on.reason)),
                Event::RollbackStarted { .. } => "rollback".to_owned(),
                Event::Notice { message, .. } => message.to_data(),
            };
            format!("{}: {what}", at.as_second())
        };
        events.into_iter().map(describe).collect()
    }

    #[test]
    fn replays_the_run_and_then_reports_only_changes() {
        let mut watcher = RunWatcher::default();
        let record = started_record();
        let first = reported(&mut watcher, &record, &inspection_of(&[PodState::InProgress]), 5);
        assert_eq!(first, ["0: run 1 by ana@laptop", "1: step 0 1 web-0", "5: web-0 InProgress"]);
        assert_eq!(reported(&mut watcher, &record, &inspection_of(&[PodState::InProgress]), 6), [""; 0]);

        let record = write(
            record,
            7,
            vec![Entry::AtTarget { has_unwell_pods: false, step: 0, pods: 1, generations: Generations::default() }],
        );
        let record = write(record, 8, vec![Entry::Passed { step: 0, throttling: None }]);
        let record = write(record, 8, vec![pods_selected(1)]);
        let more = reported(&mut watcher, &record, &inspection_of(&[PodState::Ready, PodState::Chosen]), 9);
        let want = ["7: target 0", "8: passed 0", "8: step 1 2 web-1", "9: web-0 Ready", "9: web-1 Chosen"];
        assert_eq!(more, want);
        assert!(!watcher.is_over());

        let ending = RunOutcome::ValidatedWithoutPersistence;
        let ended = Entry::Ended { ending: ending.clone(), not_restored: Vec::new(), preempted: Vec::new() };
        let record = write(record, 10, vec![ended]);
        let end = RunEnd {
            conclusion: Conclusion::Ended(ending),
            outcome: Outcome::Done(Goal::Validated),
            workload: watched().workload,
            run: 1,
            revision: Revision::try_from("a".repeat(64)).unwrap(),
            target: ContainerResources::new(),
            pods: Vec::new(),
            new_pod_values: ContainerResources::new(),
            old_values: Vec::new(),
            checks: crate::core::record::evidence::Checks::default(),
            check_scope: crate::core::record::evidence::scope::CheckScope::default(),
            startup_untested: false,
            revert_manifest_to: ContainerResources::new(),
            still_unwell: Vec::new(),
            unready_before_rollback: Vec::new(),
            is_overtaken: false,
            template_restored: false,
            restored_persistence: ContainerResources::new(),
            contradiction: None,
            is_in_template: false,
            has_several_containers: false,
            has_kept_pods: false,
            oom_kills: Vec::new(),
            holds_workload: false,
            is_rolling_back: false,
            preempted: Vec::new(),
            owner: None,
        };
        let inspection = RunInspection { end: Some(end), ..inspection_of(&[PodState::Ready, PodState::Ready]) };
        assert_eq!(reported(&mut watcher, &record, &inspection, 11), ["11: web-1 Ready", "11: result"]);
        assert!(watcher.is_over());
    }

    #[test]
    fn a_resumed_run_is_replayed_without_the_earlier_stop() {
        let (mut watcher, in_progress) = (RunWatcher::default(), inspection_of(&[PodState::InProgress]));
        let record = write(started_record(), 3, vec![Entry::Stopped(StopReason::Interrupted { signal: 2 })]);
        // The watcher first sees the run before it stops.
        let _ = reported(&mut watcher, &started_record(), &in_progress, 2);
        let stopped = [
            "4: the process stopped on signal 2; the run can be resumed",
            "4: waits for the run to be resumed: no process is running it",
        ];
        assert_eq!(reported(&mut watcher, &record, &in_progress, 4), stopped);
        let record = write_as("mail@vm", record, 9, vec![Entry::Resumed]);
        let replayed = ["9: run 1 by mail@vm", "9: step 0 1 web-0", "10: web-0 InProgress"];
        assert_eq!(reported(&mut watcher, &record, &in_progress, 10), replayed);
    }

    #[test]
    fn a_rollback_ahead_of_the_record_is_not_reported_as_unpatched() {
        let mut watcher = RunWatcher::default();
        let first = RunInspection {
            since: BTreeMap::from([(PodUid::new("uid-0"), at(2))]),
            ..inspection_of(&[PodState::Ready])
        };
        assert_eq!(
            reported(&mut watcher, &started_record(), &first, 5)[2],
            "2: web-0 Ready",
            "the event has the time of the state change"
        );
        assert_eq!(reported(&mut watcher, &started_record(), &inspection_of(&[PodState::Chosen]), 6), [""; 0]);
        let cause = crate::core::record::run::cause::Cause::Requested { by: "ana@laptop".into() };
        let record = write(started_record(), 6, vec![Entry::RollbackStarted { cause, is_abort: false }]);
        let mut restored = inspection_of(&[PodState::Restored]);
        restored.pods.values_mut().for_each(|pod| pod.restoring = true);
        assert_eq!(reported(&mut watcher, &record, &restored, 7), ["6: rollback", "7: web-0 Restored"]);
    }

    #[test]
    fn timestamps_are_clamped_when_the_record_clock_is_ahead() {
        let first = reported(&mut RunWatcher::default(), &started_record(), &inspection_of(&[PodState::Ready]), 0);
        assert_eq!(first, ["0: run 1 by ana@laptop", "0: step 0 1 web-0", "0: web-0 Ready"]);
    }
}
