//! The event loop of one scenario: starts kapr processes and injects events until the run has ended.

mod events;

use std::collections::BTreeSet;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;
use std::time::Duration;

use kapr::sandbox::Sandbox;
use serde_json::Value;
use tokio::time::Instant;

use crate::checker::Checker;
use crate::command_line::{Invocation, Reported};
use crate::environment;
use crate::faults::FaultInjector;
use crate::invariants::{Invariant, Violation, check_end, wait_tolerance};
use crate::probe::Probe;
use crate::record::Run;
use crate::scenario::{Action, AdoptFlags, Scenario, TimedAction};
use crate::world::process::{self, Launch, WallClock};

/// A run that has not ended this long after the last event is stuck. The slowest valid run, which skips every pod in
/// turn, takes 25 minutes.
const MAX_DURATION: Duration = Duration::from_mins(40);

/// Delay before an abandoned run is resumed.
const RESUME_DELAY: Duration = Duration::from_secs(5);

/// The event loop checks the waits at least this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The exit code of a command line that kapr does not accept.
const USAGE: u8 = 2;

/// Limit on the kapr processes started in one scenario.
const MAX_PROCESSES: usize = 40;

#[derive(Clone, PartialEq, Debug)]
pub struct Outcome {
    pub violations: Vec<Violation>,
    pub trace: Vec<(Duration, String)>,
    pub coverage: BTreeSet<String>,
    pub final_state: FinalState,
}

#[derive(Clone, PartialEq, Debug)]
pub struct FinalState {
    pub ending: String,
    /// The resources in the pod template, as JSON.
    pub template: String,
    /// The resources in each pod's spec and status, as JSON, sorted.
    pub pods: Vec<(String, String)>,
}

impl fmt::Display for FinalState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, template {}, with {:?}", self.ending, self.template, self.pods)
    }
}

/// A runtime whose clock advances only while every task waits.
pub fn paused_runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap()
}

/// Runs a scenario on its own paused clock.
pub fn simulate(scenario: &Scenario) -> Outcome {
    paused_runtime().block_on(async {
        let mut simulation = Simulation::new(scenario).await;
        simulation.run().await;
        let final_state = simulation.final_state();
        if scenario.has_persistence() {
            let Simulation { sandbox, checker, exit_code, .. } = &simulation;
            Probe { sandbox, scenario, checker, exit_code: *exit_code }.run().await;
        }
        let checker = simulation.checker();
        Outcome {
            violations: checker.violations.clone(),
            trace: checker.trace.clone(),
            coverage: checker.coverage.clone(),
            final_state,
        }
    })
}

struct Process {
    running: process::Process,
    invocation: Invocation,
    reported: Arc<Mutex<Reported>>,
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
    started_processes: usize,
    /// Preflight refused the run.
    rollout_refused: bool,
    /// `adopt` was refused.
    adopt_refused: bool,
    /// How often a command stopped midway with a refusal. With persistence, the user rolls back after the second time.
    refusal_stops: usize,
    /// The exit code of the command that ended the run.
    exit_code: Option<u8>,
    /// Future actions, in order of time.
    scheduled: Vec<(Instant, Action)>,
    /// Actions whose trigger has not been reached.
    untriggered: Vec<TimedAction>,
    kubelet_restarts: Vec<(Instant, String)>,
    /// The earliest time at which `start_or_resume` starts the next process.
    resume_at: Instant,
    last_event_at: Instant,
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
        sandbox.intercept(Some(Arc::new(move |phase, request| injector.intercept(phase, request))));
        checker.lock().unwrap().start();
        let now = Instant::now();
        let (untriggered, timed) =
            scenario.actions.iter().cloned().partition::<Vec<_>, _>(|timed| timed.after.is_some());
        let scheduled = timed.iter().filter_map(|timed| Some((now + timed.at?, timed.action))).collect();
        Self {
            scenario: scenario.clone(),
            sandbox,
            checker,
            faults,
            clock,
            started: now,
            processes: Vec::new(),
            started_processes: 0,
            rollout_refused: false,
            adopt_refused: false,
            refusal_stops: 0,
            exit_code: None,
            untriggered,
            scheduled,
            kubelet_restarts: Vec::new(),
            resume_at: now,
            last_event_at: now,
        }
    }

    fn checker(&self) -> MutexGuard<'_, Checker> {
        self.checker.lock().unwrap()
    }

    async fn run(&mut self) {
        loop {
            let now = Instant::now();
            self.schedule_triggered(now);
            while self.scheduled.first().is_some_and(|(at, _)| *at <= now) {
                let (_, action) = self.scheduled.remove(0);
                self.last_event_at = now;
                self.apply(action).await;
            }
            let (due, pending) =
                std::mem::take(&mut self.kubelet_restarts).into_iter().partition::<Vec<_>, _>(|(at, _)| *at <= now);
            self.kubelet_restarts = pending;
            for (_, node) in due {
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
            if now.duration_since(self.last_event_at) > MAX_DURATION {
                return self.report_stuck();
            }
            let until = self.next_wakeup(now);
            tokio::select! {
                biased;
                () = self.faults.killed() => self.on_kill(),
                () = self.faults.written(), if !self.untriggered.is_empty() => {}
                (index, code) = next_exit(&mut self.processes) => self.on_exit(index, code),
                () = tokio::time::sleep_until(until) => {}
            }
        }
    }

    fn schedule_triggered(&mut self, now: Instant) {
        let checker = self.checker.lock().unwrap();
        let is_reached = |timed: &mut TimedAction| {
            timed.after.is_some_and(|trigger| {
                let writes_before_entry = checker.first_entries.get(trigger.entry);
                writes_before_entry.is_some_and(|writes| checker.writes > writes + trigger.writes)
            })
        };
        let reached = self.untriggered.extract_if(.., is_reached);
        self.scheduled.extend(reached.map(|timed| (now + timed.at.unwrap_or_default(), timed.action)));
        self.scheduled.sort_by_key(|(at, _)| *at);
    }

    /// The `adopt` command that is still to be run.
    fn pending_adopt(&self) -> Option<AdoptFlags> {
        let is_due = |run: &Run| run.is_validated() && !run.has_adopt_command && !self.adopt_refused;
        self.scenario.adopt_flags().filter(|_| self.checker().run.as_ref().is_some_and(is_due))
    }

    fn next_wakeup(&self, now: Instant) -> Instant {
        let action = self.scheduled.first().map(|(at, _)| *at);
        let suspensions = self.processes.iter().filter_map(|process| process.suspended_until);
        let resumption = (self.resume_at > now).then_some(self.resume_at);
        let kubelet_restarts = self.kubelet_restarts.iter().map(|(at, _)| *at);
        action
            .into_iter()
            .chain(suspensions)
            .chain(resumption)
            .chain(kubelet_restarts)
            .fold(now + CHECK_INTERVAL, Instant::min)
    }

    /// No process is running, and either nothing is left to do or the process limit is exceeded.
    fn is_over(&self) -> bool {
        let has_more_commands = self.scheduled.iter().any(|(_, action)| matches!(action, Action::RunCommand(_)))
            || self.pending_adopt().is_some();
        let is_ended_or_refused = self.checker().run.as_ref().map_or(self.rollout_refused, |run| run.ended);
        let is_done = is_ended_or_refused && !has_more_commands;
        self.processes.is_empty() && (is_done || self.started_processes > MAX_PROCESSES)
    }

    /// Starts the user's next command: the rollout, `resume` or `rollback` for an abandoned run, or `adopt`.
    fn start_or_resume(&mut self) {
        let has_ended = self.checker().run.as_ref().map(|run| run.ended);
        match has_ended {
            None => self.start(Invocation::Rollout(self.scenario.change)),
            Some(false) if self.refusal_stops >= 2 && self.scenario.has_persistence() => {
                self.start(Invocation::Control("rollback"));
            }
            Some(false) => self.start(Invocation::Control("resume")),
            Some(true) => match self.pending_adopt() {
                Some(flags) => self.start(Invocation::Adopt(flags)),
                None => self.resume_at = Instant::now() + RESUME_DELAY,
            },
        }
    }

    fn start(&mut self, invocation: Invocation) {
        self.started_processes += 1;
        let (line, stdin) = invocation.command_line(&self.scenario);
        let (checker, reported) = (self.checker.clone(), Arc::new(Mutex::new(Reported::default())));
        let (number, reader) = (self.started_processes, reported.clone());
        let on_event = Arc::new(move |event: &Value| {
            if let Some(message) = reader.lock().unwrap().read(event) {
                checker.lock().unwrap().log(format!("{}{number} reports: {message}", process::ACTOR_PREFIX));
            }
        });
        let launch = Launch::new(number, &self.clock, std::slice::from_ref(&self.sandbox));
        let running = Launch { stdin, on_event: Some(on_event), ..launch }.start(&line);
        self.checker().log(format!("{} starts: {invocation:?}", running.name));
        self.processes.push(Process { running, invocation, reported, suspended_until: None });
    }

    fn on_kill(&mut self) {
        let Some(name) = self.faults.take_killed() else { return };
        let Some(index) = self.processes.iter().position(|process| process.running.name == name) else { return };
        self.processes.remove(index);
        self.checker().log(format!("{name} is killed"));
        self.checker().cover_phase("kill");
        self.exit_code = None;
        self.resume_at = Instant::now() + RESUME_DELAY;
    }

    fn on_exit(&mut self, index: usize, code: u8) {
        let Process { running, invocation, reported, .. } = self.processes.remove(index);
        let (name, mut reported) = (&running.name, reported.lock().unwrap());
        assert_ne!(code, USAGE, "{}", running.handle.output().stderr);
        let code = reported.member_exit_code.unwrap_or(code);
        self.resume_at = Instant::now() + RESUME_DELAY;
        let mut checker = self.checker.lock().unwrap();
        let Some(mut result) = reported.result.take() else {
            // There was nothing to do, or the command was refused.
            let is_declined = matches!(code, 0 | 7);
            self.rollout_refused |=
                is_declined && checker.run.is_none() && matches!(invocation, Invocation::Rollout(_));
            self.adopt_refused |= is_declined && matches!(invocation, Invocation::Adopt(_));
            return checker.log(format!("{name} ends with exit code {code} and no result"));
        };
        // `adopt` exits with the code of a signal, whatever became of the run.
        if code < 128 {
            result.exit_code = code;
        }
        let cause = result.cause.as_ref().map_or_default(|cause| format!(" ({cause})"));
        checker.log(format!("{name} ends with exit code {code}: {}{cause}", result.outcome));
        self.refusal_stops += usize::from(result.outcome == "Refused");
        if result.has_ended() {
            // The process was suspended after its last write and another has written since: its result is stale.
            if checker.last_writer != format!("{name}@test") {
                return;
            }
            self.exit_code = Some(result.exit_code);
            checker.cover_ending(&format!("{}{cause}", result.outcome));
        }
        check_end(&mut checker, &self.scenario, &result);
        checker.check_return(&result, self.faults.is_api_faulty());
    }

    fn check_waits(&self) {
        let wait_tolerance = wait_tolerance(&self.scenario);
        for process in self.processes.iter().filter(|process| process.suspended_until.is_none()) {
            self.checker().check_hold_duration();
            let wait = process.reported.lock().unwrap().wait.clone();
            let Some((reason, Some(until))) = wait else { continue };
            if Instant::now() > until + wait_tolerance && !self.checker().is_violated(Invariant::WaitDeadline) {
                self.checker()
                    .violate(Invariant::WaitDeadline, format!("{} still waits for {reason}", process.running.name));
            }
        }
    }

    /// A run that does not end is a violation, unless it waits for a PDB that really allows no disruption.
    fn report_stuck(&self) {
        let waits = self.processes.iter().filter_map(|process| process.reported.lock().unwrap().wait.clone());
        let reasons = waits.map(|(reason, _)| reason).collect::<Vec<_>>();
        let waits_for_pdb = reasons.iter().any(|reason| reason == "Budget");
        if !(waits_for_pdb && self.checker().pdb_is_exhausted()) {
            self.checker().violate(Invariant::Terminates, format!("waits for {}", reasons.join(", and for ")));
        }
    }

    fn final_state(&self) -> FinalState {
        let checker = self.checker();
        let mut pods =
            checker.owned().iter().map(|(_, pod)| (pod.spec.to_string(), pod.status.to_string())).collect::<Vec<_>>();
        pods.sort();
        let ending = checker.run.as_ref().map_or_default(|run| run.ending.clone());
        FinalState { ending, template: checker.workload.template.to_string(), pods }
    }
}

/// The next process to exit. Suspended processes are not polled.
async fn next_exit(processes: &mut [Process]) -> (usize, u8) {
    std::future::poll_fn(|context| {
        for (index, process) in processes.iter_mut().enumerate() {
            if process.suspended_until.is_some_and(|until| Instant::now() < until) {
                continue;
            }
            process.suspended_until = None;
            if let Poll::Ready(result) = Pin::new(&mut process.running).poll(context) {
                return Poll::Ready((index, result));
            }
        }
        Poll::Pending
    })
    .await
}
