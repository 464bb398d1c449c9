//! The event loop of one scenario: starts kapr processes and injects events until the run has ended.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;
use std::time::Duration;

use kapr::core::control::ControlAction;
use kapr::core::rollout::event::Event;
use kapr::core::rollout::observation::Command;
use kapr::core::rollout::outcome::RunResult;
use kapr::core::workload::WorkloadKind;
use kapr::engine::Failed;
use kapr::sandbox::Sandbox;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::actor::{Actor, Invocation, WallClock};
use crate::checker::Checker;
use crate::environment::{self, NAMESPACE, reference};
use crate::faults::FaultInjector;
use crate::invariants::{Invariant, Violation, check_end, wait_tolerance};
use crate::scenario::{self, Action, PodSelector, SUPERSEDING_CHANGE, Scenario};

/// A run that has not ended this long after the last event is stuck.
const MAX_DURATION: Duration = Duration::from_mins(20);

/// Delay before an abandoned run is resumed.
const RESUME_DELAY: Duration = Duration::from_secs(5);

/// Limit on the kapr processes started in one scenario.
const MAX_PROCESSES: usize = 40;

#[derive(Clone, PartialEq, Debug)]
pub struct Outcome {
    pub violations: Vec<Violation>,
    pub trace: Vec<(Duration, String)>,
    /// The run's ending, and the sorted spec and status resources of its pods.
    pub end: (String, Vec<(String, String)>),
}

/// Runs a scenario on its own paused clock.
pub fn simulate(scenario: &Scenario) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let mut simulation = Simulation::new(scenario).await;
        simulation.run().await;
        simulation.outcome()
    })
}

type Work = Pin<Box<dyn Future<Output = Result<RunResult, Failed<String>>>>>;

struct Process {
    actor: Arc<Actor>,
    work: Work,
    /// The process is not polled until then, as after SIGSTOP.
    suspended_until: Option<Instant>,
}

struct Simulation {
    scenario: Scenario,
    sandbox: Sandbox,
    checker: Arc<Mutex<Checker>>,
    faults: Arc<FaultInjector>,
    clock: WallClock,
    started: Instant,
    processes: Vec<Process>,
    actors: usize,
    /// Preflight refused the run.
    refused: bool,
    /// Future actions, in reverse order.
    scheduled: Vec<scenario::TimedAction>,
    kubelet_restarts: Vec<(Instant, String)>,
    resume_at: Instant,
    last: Instant,
}

impl Simulation {
    async fn new(scenario: &Scenario) -> Self {
        let clock = WallClock::new();
        let sandbox = environment::start_cluster(scenario).await;
        let checker = Arc::new(Mutex::new(Checker::new(scenario)));
        let observer = checker.clone();
        sandbox.observe(Some(Arc::new(move |plural: &str, before: Option<&Value>, after: Option<&Value>| {
            observer.lock().unwrap().on_change(plural, before, after);
        })));
        environment::deploy(&sandbox, scenario).await;
        let faults = Arc::new(FaultInjector::new(scenario.seed, checker.clone()));
        let injector = faults.clone();
        sandbox.intercept(Some(Arc::new(move |phase, seen| injector.intercept(phase, seen))));
        checker.lock().unwrap().start();
        let now = Instant::now();
        let mut scheduled = scenario.actions.iter().filter(|timed| timed.at.is_some()).cloned().collect::<Vec<_>>();
        scheduled.reverse();
        Self {
            scenario: scenario.clone(),
            sandbox,
            checker,
            faults,
            clock,
            started: now,
            processes: Vec::new(),
            actors: 0,
            refused: false,
            scheduled,
            kubelet_restarts: Vec::new(),
            resume_at: now,
            last: now,
        }
    }

    fn checker(&self) -> MutexGuard<'_, Checker> {
        self.checker.lock().unwrap()
    }

    async fn run(&mut self) {
        loop {
            let now = Instant::now();
            while self.scheduled.last().is_some_and(|timed| self.started + timed.at.unwrap() <= now) {
                let timed = self.scheduled.pop().unwrap();
                self.last = now;
                self.apply(timed.action).await;
            }
            let (woken, asleep) =
                std::mem::take(&mut self.kubelet_restarts).into_iter().partition::<Vec<_>, _>(|(at, _)| *at <= now);
            self.kubelet_restarts = asleep;
            for (_, node) in woken {
                self.checker().log(format!("the kubelet of {node} is back"));
                self.sandbox.set_node_ready(&node, true);
            }
            if self.processes.iter().all(|process| process.suspended_until.is_some()) && self.resume_at <= now {
                if self.is_over() {
                    return;
                }
                self.start_or_resume();
            }
            self.check_waits();
            if now.duration_since(self.last) > MAX_DURATION {
                return self.report_stuck();
            }
            let until = self.next_wakeup(now);
            tokio::select! {
                biased;
                () = self.faults.killed() => self.killed(),
                (index, result) = next_exit(&mut self.processes) => self.ended(index, &result),
                () = tokio::time::sleep_until(until) => {}
            }
        }
    }

    fn next_wakeup(&self, now: Instant) -> Instant {
        let steps = self.scheduled.last().map(|timed| self.started + timed.at.unwrap());
        let suspensions = self.processes.iter().filter_map(|process| process.suspended_until);
        let resumption = (self.resume_at > now).then_some(self.resume_at);
        let kubelet_restarts = self.kubelet_restarts.iter().map(|(at, _)| *at);
        steps
            .into_iter()
            .chain(suspensions)
            .chain(resumption)
            .chain(kubelet_restarts)
            .fold(now + Duration::from_secs(10), Instant::min)
    }

    /// The run has ended, no process is running, and no command is scheduled.
    fn is_over(&self) -> bool {
        let more = self.scheduled.iter().any(|timed| matches!(timed.action, Action::RunCommand(_)));
        let ended = self.checker().run.as_ref().is_some_and(|run| run.ended);
        self.processes.is_empty() && ((ended || self.refused) && !more || self.actors > MAX_PROCESSES)
    }

    /// Starts the run, or resumes an abandoned one.
    fn start_or_resume(&mut self) {
        let run = self.checker().run.as_ref().map(|run| run.ended);
        match run {
            None => self.start(Invocation::Rollout(self.scenario.change)),
            Some(false) => self.start(Invocation::Control(ControlAction::Resume)),
            Some(true) => self.resume_at = Instant::now() + RESUME_DELAY,
        }
    }

    fn start(&mut self, invocation: Invocation) {
        self.actors += 1;
        let actor = Arc::new(Actor::new(&self.sandbox, &self.scenario, &self.clock, self.actors));
        self.checker().log(format!("{} starts: {invocation:?}", actor.name));
        let (checker, name) = (self.checker.clone(), actor.name.clone());
        let report = Arc::new(move |event: &Event| {
            let message = match event {
                Event::Waiting { on } => {
                    format!("waits for {}", on.as_ref().map_or("nothing".to_owned(), |on| on.reason.to_string()))
                }
                Event::Pod(pod) => format!("{} is {:?} {}", pod.name, pod.state, pod.message),
                Event::Notice { message, .. } => message.clone(),
                _ => return,
            };
            checker.lock().unwrap().log(format!("{name} reports: {message}"));
        });
        let task_actor = actor.clone();
        let work = Box::pin(async move { task_actor.act(invocation, report).await });
        self.processes.push(Process { actor, work, suspended_until: None });
    }

    fn killed(&mut self) {
        let Some(name) = self.faults.take_killed() else { return };
        let Some(index) = self.processes.iter().position(|process| process.actor.name == name) else { return };
        let process = self.processes.remove(index);
        process.actor.kill();
        self.checker().log(format!("{name} is killed"));
        self.resume_at = Instant::now() + RESUME_DELAY;
    }

    fn ended(&mut self, index: usize, result: &Result<RunResult, Failed<String>>) {
        let process = self.processes.remove(index);
        let name = &process.actor.name;
        self.resume_at = Instant::now() + RESUME_DELAY;
        let mut checker = self.checker.lock().unwrap();
        match result {
            Ok(result) => {
                let conclusion = serde_json::to_value(&result.conclusion).unwrap();
                let cause =
                    conclusion["cause"]["reason"].as_str().map(|cause| format!(" ({cause})")).unwrap_or_default();
                let outcome = conclusion["outcome"].as_str().unwrap_or_default();
                checker.log(format!("{name} ends with exit code {}: {outcome}{cause}", result.exit_code));
                check_end(&mut checker, &self.scenario, result);
            }
            Err(failed) => {
                self.refused |= matches!(failed, Failed::Declined(_)) && checker.run.is_none();
                checker.log(format!("{name} has no result: {failed:?}"));
            }
        }
    }

    fn check_waits(&self) {
        let wait_tolerance = wait_tolerance(&self.scenario);
        for process in self.processes.iter().filter(|process| process.suspended_until.is_none()) {
            let wait = process.actor.waits.lock().unwrap().clone();
            let Some((reason, Some(until))) = wait else { continue };
            if Instant::now() > until + wait_tolerance && !self.is_violated(Invariant::WaitDeadline) {
                self.checker()
                    .violate(Invariant::WaitDeadline, format!("{} still waits for {reason}", process.actor.name));
            }
        }
    }

    fn is_violated(&self, invariant: Invariant) -> bool {
        self.checker().violations.iter().any(|violation| violation.invariant == invariant)
    }

    fn report_stuck(&self) {
        let waits = self.processes.iter().filter_map(|process| process.actor.waits.lock().unwrap().clone());
        let reasons = waits.map(|(reason, _)| reason).collect::<Vec<_>>();
        let budget = reasons.iter().any(|reason| reason.contains("PodDisruptionBudget"));
        if !(budget && self.checker().pdb_is_exhausted()) {
            self.checker().violate(Invariant::Terminates, format!("waits for {}", reasons.join(", and for ")));
        }
    }

    fn outcome(&self) -> Outcome {
        let checker = self.checker();
        let mut values =
            checker.owned().iter().map(|(_, pod)| (pod.spec.to_string(), pod.status.to_string())).collect::<Vec<_>>();
        values.sort();
        let ending = checker.run.as_ref().map(|run| run.ending.clone()).unwrap_or_default();
        Outcome { violations: checker.violations.clone(), trace: checker.trace.clone(), end: (ending, values) }
    }

    async fn apply(&mut self, action: Action) {
        self.checker().has_cluster_events |= !action.is_interruption();
        match action {
            Action::DeletePod(selector) => self.send_to_pod(selector, "is deleted", "DELETE", "", Value::Null).await,
            Action::EvictPod(selector) => {
                let name = self.find(selector).unwrap_or_default();
                let body = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
                self.send_to_pod(selector, "is evicted externally", "POST", "/eviction", body).await;
            }
            Action::OomKill(selector) => {
                if let Some(name) = self.find(selector) {
                    self.checker().on_oom_kill(&name);
                    self.sandbox.kill_for_memory(NAMESPACE, &name);
                }
            }
            Action::ResizePod(selector, cpu) => {
                let resources = json!({"requests": {"cpu": cpu}});
                let body = json!({"spec": {"containers": [{"name": "app", "resources": resources}]}});
                self.send_to_pod(selector, &format!("is resized to {cpu} externally"), "PATCH", "/resize", body).await;
            }
            Action::DebugPod(selector) => {
                let body = json!({"spec": {"activeDeadlineSeconds": 86_400}});
                self.send_to_pod(selector, "gets an unrelated spec change", "PATCH", "", body).await;
            }
            Action::Scale(replicas) if self.scenario.kind != WorkloadKind::DaemonSet => {
                self.send_to_workload(&format!("is scaled to {replicas}"), &json!({"spec": {"replicas": replicas}}))
                    .await;
            }
            Action::ChangeTemplate => {
                let metadata = json!({"annotations": {"at": format!("{:?}", self.started.elapsed())}});
                self.send_to_workload("gets a new template", &json!({"spec": {"template": {"metadata": metadata}}}))
                    .await;
            }
            Action::StopKubelet { node, seconds } if node <= self.scenario.nodes => {
                let node = format!("node-{node}");
                self.checker().log(format!("the kubelet of {node} stops for {seconds} s"));
                self.sandbox.stop_kubelet(&node);
                self.kubelet_restarts.push((Instant::now() + Duration::from_secs(seconds), node));
            }
            Action::ApiFault(api_fault, seconds) => {
                self.checker().log(format!("API fault: {api_fault:?} for {seconds} s"));
                self.faults.inject(api_fault, Duration::from_secs(seconds));
            }
            Action::ClockJump(seconds) => {
                self.checker().log(format!("the wall clock jumps by {seconds} s"));
                self.clock.jump(seconds);
            }
            Action::RunCommand(invocation) => self.start(match invocation {
                scenario::UserCommand::Resume => Invocation::Control(ControlAction::Resume),
                scenario::UserCommand::Supersede => Invocation::Rollout(SUPERSEDING_CHANGE),
                scenario::UserCommand::RollBack => Invocation::Control(ControlAction::RollBack),
                scenario::UserCommand::Abort => Invocation::Control(ControlAction::Abort),
            }),
            action => self.apply_to_process(action),
        }
    }

    /// Applies an event to the newest running process.
    fn apply_to_process(&mut self, action: Action) {
        let Some(process) = self.processes.iter_mut().rfind(|process| process.suspended_until.is_none()) else {
            return;
        };
        let name = process.actor.name.clone();
        match action {
            Action::KillAtWrite { write, after } => self.faults.kill_at(&name, write, after),
            Action::Signal => {
                let _ = process.actor.commands.send(Command::Interrupt { signal: 15 });
                self.checker().log(format!("{name} gets a signal"));
            }
            Action::Suspend(seconds) => {
                process.suspended_until = Some(Instant::now() + Duration::from_secs(seconds));
                self.resume_at = Instant::now() + RESUME_DELAY;
                self.checker().log(format!("{name} is suspended for {seconds} s"));
            }
            _ => {}
        }
    }

    fn find(&self, selector: PodSelector) -> Option<String> {
        let checker = self.checker();
        let resized = |uid: &String| checker.run.as_ref().is_some_and(|run| run.resized.contains(uid));
        let owned = checker.owned();
        let chosen = owned.iter().filter(|(uid, _)| !selector.resized || resized(uid)).collect::<Vec<_>>();
        let all = if chosen.is_empty() { owned.iter().collect() } else { chosen };
        (!all.is_empty()).then(|| all[selector.index % all.len()].1.name.clone())
    }

    async fn send_to_pod(&self, selector: PodSelector, message: &str, method: &str, sub: &str, body: Value) {
        let Some(name) = self.find(selector) else { return };
        self.checker().log(format!("{name} {message}"));
        self.send(method, &format!("/api/v1/namespaces/{NAMESPACE}/pods/{name}{sub}"), &body).await;
    }

    async fn send_to_workload(&self, message: &str, body: &Value) {
        self.checker().log(format!("the workload {message}"));
        let kind = reference(&self.scenario).kind.singular();
        self.send("PATCH", &format!("/apis/apps/v1/namespaces/{NAMESPACE}/{kind}s/web"), body).await;
    }

    async fn send(&self, method: &str, path: &str, body: &Value) {
        let kind = if method == "PATCH" { "application/strategic-merge-patch+json" } else { "application/json" };
        let body = if body.is_null() { String::new() } else { body.to_string() };
        if let Err(failure) = self.sandbox.request(method, path, kind, body.into()).await {
            self.checker().log(format!("refused: {}", failure.message));
        }
    }
}

/// The next process to exit. Suspended processes are not polled.
async fn next_exit(processes: &mut [Process]) -> (usize, Result<RunResult, Failed<String>>) {
    std::future::poll_fn(|context| {
        for (index, process) in processes.iter_mut().enumerate() {
            if process.suspended_until.is_some_and(|until| Instant::now() < until) {
                continue;
            }
            process.suspended_until = None;
            if let Poll::Ready(result) = process.work.as_mut().poll(context) {
                return Poll::Ready((index, result));
            }
        }
        Poll::Pending
    })
    .await
}
