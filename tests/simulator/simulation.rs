//! Plays a world: the processes of the product, what happens to them and around them, until the run has ended.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;
use std::time::Duration;

use kapr::core::rollout::event::Event;
use kapr::core::rollout::observation::Command;
use kapr::core::rollout::outcome::RunResult;
use kapr::core::workload::WorkloadKind;
use kapr::engine::Failed;
use kapr::sandbox::Sandbox;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::invariants::{Broken, Law, judge_end, patience};
use crate::faults::Sky;
use crate::environment::{self, Actor, Errand, NAMESPACE, WallClock, reference};
use crate::checker::Witness;
use crate::scenario::{self, OTHER, What, Which, World};

/// A run that is still not over so long after the last thing happened never ends.
const LONGEST: Duration = Duration::from_mins(20);

/// Until somebody looks after a run that nobody works on.
const COMES_AFTER: Duration = Duration::from_secs(5);

/// How often somebody comes in vain.
const MOST_TRIES: usize = 40;

/// How a world ended.
#[derive(Clone, PartialEq, Debug)]
pub struct Outcome {
    pub broken: Vec<Broken>,
    pub story: Vec<(Duration, String)>,
    /// How the run ended and what the pods ask for and have, sorted.
    pub end: (String, Vec<(String, String)>),
}

/// Plays a world in a time of its own.
pub fn play(world: &World) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let mut play = Play::begin(world).await;
        play.go_on().await;
        play.outcome()
    })
}

type Work = Pin<Box<dyn Future<Output = Result<RunResult, Failed<String>>>>>;

struct Process {
    actor: Arc<Actor>,
    work: Work,
    /// It is not given any time before that.
    still_until: Option<Instant>,
}

struct Play {
    world: World,
    sandbox: Sandbox,
    witness: Arc<Mutex<Witness>>,
    sky: Arc<Sky>,
    clock: WallClock,
    begun: Instant,
    processes: Vec<Process>,
    actors: usize,
    /// The command did not begin a run, and said why.
    refused: bool,
    /// Parts that have not happened yet, the next one last.
    ahead: Vec<scenario::Part>,
    wakes: Vec<(Instant, String)>,
    comes_at: Instant,
    last: Instant,
}

impl Play {
    async fn begin(world: &World) -> Self {
        let clock = WallClock::new();
        let sandbox = environment::build_empty(world).await;
        let witness = Arc::new(Mutex::new(Witness::new(world)));
        let sees = witness.clone();
        sandbox.observe(Some(Arc::new(move |plural: &str, before: Option<&Value>, after: Option<&Value>| {
            sees.lock().unwrap().see(plural, before, after);
        })));
        environment::fill(&sandbox, world).await;
        let sky = Arc::new(Sky::new(world.seed, witness.clone()));
        let above = sky.clone();
        sandbox.intercept(Some(Arc::new(move |phase, seen| above.meets(phase, seen))));
        witness.lock().unwrap().begin();
        let now = Instant::now();
        let mut ahead = world.parts.iter().filter(|part| part.at.is_some()).cloned().collect::<Vec<_>>();
        ahead.reverse();
        Self {
            world: world.clone(),
            sandbox,
            witness,
            sky,
            clock,
            begun: now,
            processes: Vec::new(),
            actors: 0,
            refused: false,
            ahead,
            wakes: Vec::new(),
            comes_at: now,
            last: now,
        }
    }

    fn witness(&self) -> MutexGuard<'_, Witness> {
        self.witness.lock().unwrap()
    }

    async fn go_on(&mut self) {
        loop {
            let now = Instant::now();
            while self.ahead.last().is_some_and(|part| self.begun + part.at.unwrap() <= now) {
                let part = self.ahead.pop().unwrap();
                self.last = now;
                self.happen(part.what).await;
            }
            let (woken, asleep) =
                std::mem::take(&mut self.wakes).into_iter().partition::<Vec<_>, _>(|(at, _)| *at <= now);
            self.wakes = asleep;
            for (_, node) in woken {
                self.witness().tell(format!("the kubelet of {node} is back"));
                self.sandbox.set_node_ready(&node, true);
            }
            if self.processes.iter().all(|process| process.still_until.is_some()) && self.comes_at <= now {
                if self.is_over() {
                    return;
                }
                self.somebody_comes();
            }
            self.look_at_waits();
            if now.duration_since(self.last) > LONGEST {
                return self.never_ends();
            }
            let until = self.next_moment(now);
            tokio::select! {
                biased;
                () = self.sky.dooms() => self.killed(),
                (index, result) = next_end(&mut self.processes) => self.ended(index, &result),
                () = tokio::time::sleep_until(until) => {}
            }
        }
    }

    fn next_moment(&self, now: Instant) -> Instant {
        let parts = self.ahead.last().map(|part| self.begun + part.at.unwrap());
        let stills = self.processes.iter().filter_map(|process| process.still_until);
        let comes = (self.comes_at > now).then_some(self.comes_at);
        let wakes = self.wakes.iter().map(|(at, _)| *at);
        parts.into_iter().chain(stills).chain(comes).chain(wakes).fold(now + Duration::from_secs(10), Instant::min)
    }

    /// The run has ended, nobody is at work, and nobody else will come.
    fn is_over(&self) -> bool {
        let more = self.ahead.iter().any(|part| matches!(part.what, What::Comes(_)));
        let ended = self.witness().run.as_ref().is_some_and(|run| run.ended);
        self.processes.is_empty() && ((ended || self.refused) && !more || self.actors > MOST_TRIES)
    }

    /// Somebody looks after the run when nobody works on it.
    fn somebody_comes(&mut self) {
        let run = self.witness().run.as_ref().map(|run| run.ended);
        match run {
            None => self.start(Errand::Rollout(self.world.change)),
            Some(false) => self.start(Errand::Resume),
            Some(true) => self.comes_at = Instant::now() + COMES_AFTER,
        }
    }

    fn start(&mut self, errand: Errand) {
        self.actors += 1;
        let actor = Arc::new(Actor::new(&self.sandbox, &self.world, &self.clock, self.actors));
        self.witness().tell(format!("{} comes: {errand:?}", actor.name));
        let (witness, name) = (self.witness.clone(), actor.name.clone());
        let report = Arc::new(move |event: &Event| {
            let words = match event {
                Event::Waiting { on } => {
                    format!("waits for {}", on.as_ref().map_or("nothing".to_owned(), |on| on.reason.to_string()))
                }
                Event::Pod(pod) => format!("{} is {:?} {}", pod.name, pod.state, pod.message),
                Event::Notice { message, .. } => message.clone(),
                _ => return,
            };
            witness.lock().unwrap().tell(format!("{name} says: {words}"));
        });
        let acting = actor.clone();
        let work = Box::pin(async move { acting.act(errand, report).await });
        self.processes.push(Process { actor, work, still_until: None });
    }

    fn killed(&mut self) {
        let Some(name) = self.sky.doomed() else { return };
        let Some(index) = self.processes.iter().position(|process| process.actor.name == name) else { return };
        let process = self.processes.remove(index);
        process.actor.die();
        self.witness().tell(format!("{name} is killed"));
        self.comes_at = Instant::now() + COMES_AFTER;
    }

    fn ended(&mut self, index: usize, result: &Result<RunResult, Failed<String>>) {
        let process = self.processes.remove(index);
        let name = &process.actor.name;
        self.comes_at = Instant::now() + COMES_AFTER;
        let mut witness = self.witness.lock().unwrap();
        match result {
            Ok(result) => {
                let said = serde_json::to_value(&result.conclusion).unwrap();
                let cause = said["cause"]["reason"].as_str().map(|cause| format!(" ({cause})")).unwrap_or_default();
                let outcome = said["outcome"].as_str().unwrap_or_default();
                witness.tell(format!("{name} ends with exit code {}: {outcome}{cause}", result.exit_code));
                judge_end(&mut witness, &self.world, result);
            }
            Err(failed) => {
                self.refused |= matches!(failed, Failed::Declined(_)) && witness.run.is_none();
                witness.tell(format!("{name} has no result: {failed:?}"));
            }
        }
    }

    fn look_at_waits(&self) {
        let patience = patience(&self.world);
        for process in self.processes.iter().filter(|process| process.still_until.is_none()) {
            let wait = process.actor.waits.lock().unwrap().clone();
            let Some((reason, Some(until))) = wait else { continue };
            if Instant::now() > until + patience && !self.is_broken(Law::WaitsEnd) {
                self.witness().breaks(Law::WaitsEnd, format!("{} still waits for {reason}", process.actor.name));
            }
        }
    }

    fn is_broken(&self, law: Law) -> bool {
        self.witness().broken.iter().any(|broken| broken.law == law)
    }

    fn never_ends(&self) {
        let waits = self.processes.iter().filter_map(|process| process.actor.waits.lock().unwrap().clone());
        let reasons = waits.map(|(reason, _)| reason).collect::<Vec<_>>();
        let budget = reasons.iter().any(|reason| reason.contains("PodDisruptionBudget"));
        if !(budget && self.witness().budget_is_spent()) {
            self.witness().breaks(Law::Ends, format!("waits for {}", reasons.join(", and for ")));
        }
    }

    fn outcome(&self) -> Outcome {
        let witness = self.witness();
        let mut values =
            witness.ours().iter().map(|(_, pod)| (pod.asks.to_string(), pod.has.to_string())).collect::<Vec<_>>();
        values.sort();
        let ending = witness.run.as_ref().map(|run| run.ending.clone()).unwrap_or_default();
        Outcome { broken: witness.broken.clone(), story: witness.story.clone(), end: (ending, values) }
    }

    async fn happen(&mut self, what: What) {
        self.witness().stirred |= !what.interrupts();
        match what {
            What::Dies(which) => self.to_pod(which, "is deleted", "DELETE", "", Value::Null).await,
            What::Evicted(which) => {
                let name = self.find(which).unwrap_or_default();
                let body = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
                self.to_pod(which, "is evicted by somebody", "POST", "/eviction", body).await;
            }
            What::KilledForMemory(which) => {
                if let Some(name) = self.find(which) {
                    self.witness().is_killed(&name);
                    self.sandbox.kill_for_memory(NAMESPACE, &name);
                }
            }
            What::Edited(which, cpu) => {
                let resources = json!({"requests": {"cpu": cpu}});
                let body = json!({"spec": {"containers": [{"name": "app", "resources": resources}]}});
                self.to_pod(which, &format!("is given {cpu} by somebody"), "PATCH", "/resize", body).await;
            }
            What::Debugged(which) => {
                let body = json!({"spec": {"activeDeadlineSeconds": 86_400}});
                self.to_pod(which, "gets another field of its spec changed", "PATCH", "", body).await;
            }
            What::Scales(replicas) if self.world.kind != WorkloadKind::DaemonSet => {
                self.to_workload(&format!("is scaled to {replicas}"), &json!({"spec": {"replicas": replicas}})).await;
            }
            What::TemplateChanges => {
                let metadata = json!({"annotations": {"at": format!("{:?}", self.begun.elapsed())}});
                self.to_workload("gets another template", &json!({"spec": {"template": {"metadata": metadata}}})).await;
            }
            What::NodeSilent { node, seconds } if node <= self.world.nodes => {
                let node = format!("node-{node}");
                self.witness().tell(format!("the kubelet of {node} stops for {seconds} s"));
                self.sandbox.stop_kubelet(&node);
                self.wakes.push((Instant::now() + Duration::from_secs(seconds), node));
            }
            What::Weather(weather, seconds) => {
                self.witness().tell(format!("the API server is {weather:?} for {seconds} s"));
                self.sky.turns(weather, Duration::from_secs(seconds));
            }
            What::ClockJumps(seconds) => {
                self.witness().tell(format!("the wall clock jumps by {seconds} s"));
                self.clock.jump(seconds);
            }
            What::Comes(errand) => self.start(match errand {
                scenario::Errand::Resume => Errand::Resume,
                scenario::Errand::Supersede => Errand::Rollout(OTHER),
                scenario::Errand::RollBack => Errand::RollBack,
                scenario::Errand::Abort => Errand::Abort,
            }),
            what => self.strike(what),
        }
    }

    /// What happens to the process that came last and is at work.
    fn strike(&mut self, what: What) {
        let Some(process) = self.processes.iter_mut().rfind(|process| process.still_until.is_none()) else { return };
        let name = process.actor.name.clone();
        match what {
            What::KilledAtWrite { write, after } => self.sky.dooms_at(&name, write, after),
            What::Signal => {
                let _ = process.actor.commands.send(Command::Interrupt { signal: 15 });
                self.witness().tell(format!("{name} gets a signal"));
            }
            What::StandsStill(seconds) => {
                process.still_until = Some(Instant::now() + Duration::from_secs(seconds));
                self.comes_at = Instant::now() + COMES_AFTER;
                self.witness().tell(format!("{name} stands still for {seconds} s"));
            }
            _ => {}
        }
    }

    fn find(&self, which: Which) -> Option<String> {
        let witness = self.witness();
        let touched = |uid: &String| witness.run.as_ref().is_some_and(|run| run.touched.contains(uid));
        let ours = witness.ours();
        let chosen = ours.iter().filter(|(uid, _)| !which.touched || touched(uid)).collect::<Vec<_>>();
        let all = if chosen.is_empty() { ours.iter().collect() } else { chosen };
        (!all.is_empty()).then(|| all[which.place % all.len()].1.name.clone())
    }

    async fn to_pod(&self, which: Which, words: &str, method: &str, sub: &str, body: Value) {
        let Some(name) = self.find(which) else { return };
        self.witness().tell(format!("{name} {words}"));
        self.send(method, &format!("/api/v1/namespaces/{NAMESPACE}/pods/{name}{sub}"), &body).await;
    }

    async fn to_workload(&self, words: &str, body: &Value) {
        self.witness().tell(format!("the workload {words}"));
        let kind = reference(&self.world).kind.singular();
        self.send("PATCH", &format!("/apis/apps/v1/namespaces/{NAMESPACE}/{kind}s/web"), body).await;
    }

    async fn send(&self, method: &str, path: &str, body: &Value) {
        let kind = if method == "PATCH" { "application/strategic-merge-patch+json" } else { "application/json" };
        let body = if body.is_null() { String::new() } else { body.to_string() };
        if let Err(failure) = self.sandbox.request(method, path, kind, body.into()).await {
            self.witness().tell(format!("which is refused: {}", failure.message));
        }
    }
}

/// The next process that ends; one that stands still gets no time.
async fn next_end(processes: &mut [Process]) -> (usize, Result<RunResult, Failed<String>>) {
    std::future::poll_fn(|context| {
        for (index, process) in processes.iter_mut().enumerate() {
            if process.still_until.is_some_and(|until| Instant::now() < until) {
                continue;
            }
            process.still_until = None;
            if let Poll::Ready(result) = process.work.as_mut().poll(context) {
                return Poll::Ready((index, result));
            }
        }
        Poll::Pending
    })
    .await
}
