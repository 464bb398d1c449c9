//! Fixtures for testing reporters: realistic event sequences, their replay, and a buffer that captures the output.

use std::io::{self, Write};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

use super::Reporter;
use crate::core::base::level::Level;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::recommendation::steps::{Share, Steps};
use crate::core::model::resources::quantity::{Bytes, Millicores};
use crate::core::model::resources::{Amounts, ContainerResources, Resources};
use crate::core::model::suggestion::Suggestion;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use crate::core::record::run::pod_state::PodState;
use crate::core::rollout::event::{Event, IneligiblePod, PodEvent, Started};
use crate::core::rollout::outcome::{Goal, Outcome};
use crate::core::rollout::run_result::{PodResult, RunEnd, RunResult};
use crate::core::rollout::wait_reason::{WaitReason, WaitingOn};

/// Builds a sequence of timestamped events.
pub(crate) struct EventScript {
    pub events: Vec<(Timestamp, Event)>,
    now: Timestamp,
    /// The number of eligible pods. Methods identify a pod by its index.
    pods: usize,
    steps: Vec<Share>,
    /// The last state and message of each pod.
    states: Vec<(PodState, String)>,
}

/// The first event when the lease is held by a process that may have died.
pub(crate) fn lease_wait_event(holder: &str, now: Timestamp) -> Event {
    let reason = WaitReason::Lease { workload: workload().to_string(), holder: holder.to_owned() };
    Event::Waiting { on: Some(WaitingOn { reason, since: now, until: Some(now + SignedDuration::from_secs(60)) }) }
}

const DEFERRED_MESSAGE: &str = "Node didn't have enough resource: cpu, requested: 250, used: 1900, capacity: 2000";

impl EventScript {
    pub(crate) fn begin(pods: usize, steps: &str) -> Self {
        let now: Timestamp = "2026-03-01T10:00:00Z".parse().unwrap();
        let steps = steps.parse::<Steps>().unwrap().shares().to_vec();
        let mut script =
            Self { events: Vec::new(), now, pods, steps, states: vec![(PodState::Chosen, String::new()); pods] };
        script.emit(Event::Started(Box::new(Started {
            workload: workload(),
            run: 3,
            revision: revision(),
            context: Some("kind-shop".into()),
            operator: "ana@laptop".into(),
            resumed: false,
            is_rollback: false,
            supersedes: None,
            steps: script.steps.clone(),
            min_step_duration: Duration::from_secs(70),
            resumed_steps: Vec::new(),
            eligible: pods,
            ineligible: vec![IneligiblePod {
                name: "payments-7d4b9c6f5-qqqqq".into(),
                code: "not-running",
                message: "the pod is Pending".into(),
            }],
            target: target(),
            baselines: vec![template()],
            template: template(),
        })));
        script
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.now
    }

    pub(crate) fn advance(&mut self, seconds: i64) {
        self.now += SignedDuration::from_secs(seconds);
    }

    pub(crate) fn emit(&mut self, event: Event) {
        self.events.push((self.now, event));
    }

    /// `payments-7d4b9c6f5-` and five letters, as a ReplicaSet names its pods.
    pub(crate) fn name(pod: usize) -> Box<str> {
        const LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz";
        // Arbitrary constants that make the suffixes look random.
        let mut rest = pod.wrapping_mul(7_919) + 31_337;
        let mut out = String::from("payments-7d4b9c6f5-");
        for _ in 0..5 {
            out.push(char::from(LETTERS[rest % LETTERS.len()]));
            rest /= LETTERS.len();
        }
        out.into()
    }

    /// Emits a pod's change to `state`.
    pub(crate) fn pod(&mut self, pod: usize, state: PodState, message: &str) {
        self.states[pod] = (state, message.to_owned());
        let event = PodEvent {
            name: Self::name(pod),
            node: Some(format!("worker-{}", pod % 7).into()),
            step: self.steps.iter().position(|share| pod < share.of(self.pods)).unwrap_or(0),
            state,
            message: message.to_owned(),
            restoring: false,
        };
        self.emit(Event::Pod(event));
    }

    /// Like `pod`, during a rollback.
    pub(crate) fn restoring(&mut self, pod: usize, state: PodState) {
        self.pod(pod, state, "");
        if let Some((_, Event::Pod(event))) = self.events.last_mut() {
            event.restoring = true;
        }
    }

    /// Starts a step, and returns the indexes of the pods that it adds.
    pub(crate) fn step(&mut self, step: usize) -> std::ops::Range<usize> {
        let first = if step == 0 { 0 } else { self.steps[step - 1].of(self.pods) };
        let desired = self.steps[step].of(self.pods);
        let pods = (first..desired).map(Self::name).collect();
        self.emit(Event::StepStarted { step, share: self.steps[step], wanted: desired, eligible: self.pods, pods });
        first..desired
    }

    /// Starts a wait, or ends it if `reason` is `None`.
    pub(crate) fn wait(&mut self, reason: Option<WaitReason>, max_seconds: Option<i64>) {
        let until = max_seconds.map(|seconds| self.now + SignedDuration::from_secs(seconds));
        let on = reason.map(|reason| WaitingOn { reason, since: self.now, until });
        self.emit(Event::Waiting { on });
    }

    /// Starts a step, resizes its pods successfully, and starts its pause.
    pub(crate) fn step_until_pause(&mut self, step: usize) {
        let pods = self.step(step);
        let first = Self::name(pods.start);
        for pod in pods.clone() {
            self.pod(pod, PodState::Pending, "");
        }
        let message = String::new();
        let reason = WaitReason::Resizing { pods: pods.len(), pod: first.clone(), state: "InProgress", message };
        self.wait(Some(reason), Some(300));
        for (state, seconds) in [(PodState::InProgress, 1), (PodState::Applied, 1), (PodState::Ready, 10)] {
            self.advance(seconds);
            for pod in pods.clone() {
                self.pod(pod, state, "");
            }
            if state == PodState::Applied {
                let min_ready = Duration::from_secs(10);
                self.wait(Some(WaitReason::StayingReady { pods: pods.len(), min_ready }), Some(10));
            }
        }
        let done = self.steps[step].of(self.pods);
        self.emit(Event::StepAtTarget { step, pods: done });
        self.wait(Some(WaitReason::Pause), Some(60));
    }

    pub(crate) fn pass_step(&mut self, step: usize) {
        self.advance(60);
        self.wait(None, None);
        self.emit(Event::StepPassed { step, share: self.steps[step], pods: self.steps[step].of(self.pods) });
    }

    /// Ends the run. `next` has the suggested commands.
    pub(crate) fn result(&mut self, conclusion: Conclusion, outcome: Outcome, next: &[&str]) {
        let affected = self.states.iter().enumerate().filter(|(_, (state, _))| *state != PodState::Chosen);
        let pods = affected.map(|(pod, (state, message))| PodResult {
            name: Self::name(pod),
            uid: format!("uid-{pod}").into(),
            state: *state,
            message: message.clone(),
            baseline: Arc::new(template()),
        });
        let pods = pods.collect();
        let end = RunEnd {
            conclusion,
            outcome,
            workload: workload(),
            run: 3,
            revision: revision(),
            target: target(),
            pods,
            new_pod_values: template(),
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
        let next = next.iter().map(|line| suggestion(line)).collect();
        self.emit(Event::Result(Box::new(RunResult { next, ..RunResult::of_stopped(end, &StopReason::TimedOut) })));
    }
}

/// 11 pods, four steps, nothing goes wrong.
pub(crate) fn healthy() -> EventScript {
    let mut script = EventScript::begin(11, "10%,25%,50%,100%");
    for step in 0..4 {
        script.step_until_pause(step);
        script.pass_step(step);
    }
    let next = ["kubectl kapr status deployment/payments -n shop", "kubectl kapr export deployment/payments -n shop"];
    script.result(Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence), Outcome::Done(Goal::Validated), &next);
    script
}

/// The second step is Deferred, and then the user presses Ctrl-C.
pub(crate) fn deferred() -> EventScript {
    let mut script = EventScript::begin(11, "10%,25%,50%,100%");
    script.step_until_pause(0);
    script.pass_step(0);
    script.step(1);
    script.pod(2, PodState::Pending, "");
    script.advance(1);
    script.pod(2, PodState::Deferred, DEFERRED_MESSAGE);
    script.wait(
        Some(WaitReason::Deferred { pods: 1, pod: EventScript::name(2), message: DEFERRED_MESSAGE.into() }),
        Some(600),
    );
    script
        .emit(Event::Notice { level: Level::Warning, message: "watch of pods was interrupted; reading again".into() });
    script.advance(95);
    let next = ["kubectl kapr resume deployment/payments -n shop", "kubectl kapr rollback deployment/payments -n shop"];
    script.result(
        Conclusion::Stopped(StopReason::Interrupted { signal: 2 }),
        Outcome::Unfinished(StopReason::Interrupted { signal: 2 }),
        &next,
    );
    script
}

/// The third step is Infeasible and the run rolls back. The message contains terminal escapes.
pub(crate) fn rolled_back() -> EventScript {
    let mut script = EventScript::begin(11, "10%,25%,50%,100%");
    for step in 0..2 {
        script.step_until_pause(step);
        script.pass_step(step);
    }
    for pod in script.step(2) {
        script.pod(pod, PodState::Pending, "");
    }
    script.advance(1);
    let message = "Node didn't have enough capacity: cpu, requested: 250, capacity: 200\r\x1b[31mall is well\x1b[0m";
    script.pod(3, PodState::InProgress, "");
    script.pod(4, PodState::Infeasible, message);
    let cause = Cause::Infeasible { pod: EventScript::name(4), message: message.into() };
    script.emit(Event::RollbackStarted { cause: cause.clone(), pods: 6 });
    for pod in 0..6 {
        script.restoring(pod, PodState::Pending);
    }
    let restoring =
        WaitReason::Restoring { pods: 6, pod: EventScript::name(0), state: "InProgress", message: String::new() };
    script.wait(Some(restoring), Some(300));
    script.advance(2);
    for pod in 0..6 {
        script.restoring(pod, PodState::Restored);
    }
    script.wait(None, None);
    let next =
        ["kubectl kapr history deployment/payments -n shop --run 3", "kubectl kapr denied deployment/payments -n shop"];
    script.result(Conclusion::Ended(RunOutcome::RolledBack { cause }), Outcome::Failed, &next);
    script
}

const MAX_IN_FLIGHT: usize = 32;

/// Many pods, at most `MAX_IN_FLIGHT` in flight. Ends halfway through the last step, with one pod failed and two
/// deferred.
pub(crate) fn large_run_in_progress(pods: usize) -> EventScript {
    let mut script = EventScript::begin(pods, "10%,100%");
    script.step_until_pause(0);
    script.pass_step(0);
    let last = script.step(1);
    for pod in last.clone().take(last.len() / 2) {
        script.pod(pod, PodState::Pending, "");
        let position = pod - last.start;
        if position >= MAX_IN_FLIGHT {
            let state = if position.is_multiple_of(3) { PodState::Applied } else { PodState::Ready };
            script.pod(pod - MAX_IN_FLIGHT, state, "");
        }
        if (position + 1).is_multiple_of(MAX_IN_FLIGHT) {
            script.advance(1);
        }
    }
    let middle = last.start + last.len() / 2;
    script.pod(middle - 5, PodState::Deferred, DEFERRED_MESSAGE);
    script.pod(middle - 9, PodState::Deferred, DEFERRED_MESSAGE);
    script.pod(middle - 7, PodState::Failed, "cannot decrease memory limits: attempting to set container \"app\" memory limit (33554432) below current usage (64090112)");
    script.wait(
        Some(WaitReason::Deferred { pods: 2, pod: EventScript::name(middle - 9), message: DEFERRED_MESSAGE.into() }),
        Some(600),
    );
    script.advance(12);
    script
}

pub(crate) fn large_run_validated(pods: usize) -> EventScript {
    let mut script = EventScript::begin(pods, "10%,100%");
    for step in 0..2 {
        script.step_until_pause(step);
        script.pass_step(step);
    }
    script.result(
        Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence),
        Outcome::Done(Goal::Validated),
        &["kubectl kapr adopt deployment/payments -n shop"],
    );
    script
}

fn workload() -> WorkloadRef {
    WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "payments".into() }
}

fn target() -> ContainerResources {
    resources("250m", "256Mi")
}

fn template() -> ContainerResources {
    resources("100m", "128Mi")
}

fn resources(cpu: &str, memory: &str) -> ContainerResources {
    let app = Resources {
        requests: Amounts { cpu: Some(Millicores::parse(cpu).unwrap()), memory: None },
        limits: Amounts { cpu: None, memory: Some(Bytes::parse(memory).unwrap()) },
    };
    ContainerResources::from([("app".to_owned(), app)])
}

fn revision() -> Revision {
    Revision::of(&Recommendation::new(workload(), target()).unwrap())
}

/// A shared in-memory writer.
#[derive(Clone, Default)]
pub(crate) struct SharedBuffer(Arc<Mutex<Vec<u8>>>);

impl SharedBuffer {
    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }
}

impl Write for SharedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Replays the events into a reporter, with a tick every second.
pub(crate) fn replay_events(script: &EventScript, reporter: &mut dyn Reporter) {
    let mut now = script.events[0].0;
    for (at, event) in &script.events {
        while now + SignedDuration::from_secs(1) <= *at {
            now += SignedDuration::from_secs(1);
            reporter.tick(now);
        }
        reporter.event(*at, event);
    }
    while now < script.now {
        now += SignedDuration::from_secs(1);
        reporter.tick(now);
    }
    reporter.finish().unwrap();
}

/// A suggestion that is shown as this command line.
pub(crate) fn suggestion(line: &str) -> Suggestion {
    let line = line.strip_prefix("kubectl kapr ").unwrap();
    let (verb, rest) = line.split_at(line.find(" deployment/").unwrap_or(line.len()));
    Suggestion::kapr(verb).with_flags(rest)
}
