//! Runs one command line of a sequence with its disturbances, and collects what can be seen from outside.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use kapr::sandbox::{Fault, LoggedRequest, Phase};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::cluster::{Cluster, Snapshot};
use super::steps::{Deploy, Disturbance, NAMES, Trouble, When};
use crate::command_line::text;
use crate::world::process::{CONTEXTS, Launch, Output, Program, SIGTERM};

/// A command that takes longer is stuck. The longest outage and the lease of a killed process take less than half.
const MAX_DURATION: Duration = Duration::from_mins(10);
/// A request that triggers a disturbance waits this long, so that the disturbance comes first.
const TRIGGER_DELAY: Duration = Duration::from_millis(20);
const DEPLOY_DURATION: Duration = Duration::from_secs(1);

/// The index of a context in [`CONTEXTS`], and that of a workload.
pub type Target = (usize, usize);

/// A line of `-o json`.
#[derive(Clone)]
pub struct Event {
    pub at: Instant,
    pub json: Value,
    pub target: Option<Target>,
    /// For the result of a run, its workload at that moment.
    pub snapshot: Option<Snapshot>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    Exit(u8),
    Killed,
    Stuck,
}

/// One command, as seen from outside.
pub struct Observed {
    pub began: Instant,
    pub ended: Instant,
    pub end: End,
    pub output: Output,
    pub events: Vec<Event>,
    /// The disturbances that happened.
    pub troubles: Vec<(Instant, Trouble)>,
    /// By context and workload.
    pub before: Vec<Vec<Option<Snapshot>>>,
    pub after: Vec<Vec<Option<Snapshot>>>,
}

impl Observed {
    pub fn before(&self, (context, workload): Target) -> Option<&Snapshot> {
        self.before.get(context)?[workload].as_ref()
    }

    pub fn after(&self, (context, workload): Target) -> Option<&Snapshot> {
        self.after.get(context)?[workload].as_ref()
    }

    /// The last event of this kind about the target.
    pub fn event(&self, target: Target, kind: &str) -> Option<&Event> {
        self.events.iter().rfind(|event| event.target == Some(target) && event.json["kind"] == kind)
    }

    /// The outcome of the target's run, or an empty string.
    pub fn outcome(&self, target: Target) -> &str {
        self.event(target, "Result").map_or("", |event| text(&event.json["outcome"]))
    }

    pub fn first_trouble(&self, predicate: impl Fn(&Trouble) -> bool) -> Option<Instant> {
        self.troubles.iter().find(|(_, trouble)| predicate(trouble)).map(|(at, _)| *at)
    }

    /// When something other than kapr changed the target.
    pub fn disturbed_at(&self, target: Target) -> Option<Instant> {
        self.first_trouble(|trouble| matches!(trouble, Trouble::Life(workload, _) if (0, *workload) == target))
    }

    /// Whether stdout or stderr has one of the words, in any case.
    pub fn says(&self, words: &[&str]) -> bool {
        let texts = [&self.output.stdout, &self.output.stderr].map(|text| text.to_lowercase());
        words.iter().any(|word| texts.iter().any(|text| text.contains(word)))
    }
}

/// The interceptor's state for one command.
struct Triggers {
    process: String,
    waiting: Vec<Disturbance>,
    requests: usize,
    writes: usize,
    /// By context: whether requests hang, and until when.
    outages: [Option<(bool, Instant)>; CONTEXTS.len()],
    triggered: mpsc::UnboundedSender<Trouble>,
}

impl Triggers {
    fn intercept(&mut self, context: usize, phase: Phase, request: &LoggedRequest) -> Fault {
        if phase != Phase::Before || request.user_agent != self.process {
            return Fault::None;
        }
        self.requests += 1;
        self.writes += usize::from(request.is_write());
        let reached = [When::Request(self.requests), When::Write(self.writes)];
        let due = self.waiting.extract_if(.., |Disturbance(when, _)| reached.contains(when)).collect::<Vec<_>>();
        for Disturbance(_, trouble) in &due {
            self.trigger(*trouble);
        }
        match self.outages[context].filter(|(_, until)| Instant::now() < *until) {
            Some((true, _)) => Fault::Hang,
            Some((false, _)) => Fault::Drop,
            None if due.is_empty() => Fault::None,
            None => Fault::Delay(TRIGGER_DELAY),
        }
    }

    fn trigger(&mut self, trouble: Trouble) {
        if let Trouble::Outage { in_staging, hangs, seconds } = trouble {
            self.outages[usize::from(in_staging)] = Some((hangs, Instant::now() + Duration::from_secs(seconds)));
        }
        // Fails after the command has ended.
        let _ = self.triggered.send(trouble);
    }
}

/// A command line that is ready to run.
pub struct Execution<'a> {
    pub clusters: &'a [Cluster],
    pub workloads: usize,
    pub launch: Launch,
    pub line: &'a str,
    pub deploy: Option<Deploy>,
    pub disturbances: &'a [Disturbance],
}

impl Execution<'_> {
    pub async fn run(self) -> Observed {
        let Self { clusters, workloads, launch, line, deploy, disturbances } = self;
        let of_cluster = |cluster: &Cluster| (0..workloads).map(|workload| cluster.snapshot(workload)).collect();
        let (began, before) = (Instant::now(), clusters.iter().map(of_cluster).collect());
        let events = Arc::new(Mutex::new(Vec::new()));
        let (collected, observed) = (events.clone(), clusters.to_vec());
        let on_event = Arc::new(move |json: &Value| collected.lock().unwrap().extend(read_event(json, &observed)));
        let program = deploy.map(|deploy| program(deploy, &clusters[0], &events));
        let mut process = Launch { on_event: Some(on_event), program, ..launch }.start(line);
        let (triggered, mut due) = mpsc::unbounded_channel();
        let (process_name, waiting) = (process.name.clone(), disturbances.to_vec());
        let triggers =
            Triggers { process: process_name, waiting, requests: 0, writes: 0, outages: [None; _], triggered };
        let triggers = Arc::new(Mutex::new(triggers));
        for (context, cluster) in clusters.iter().enumerate().filter(|_| !disturbances.is_empty()) {
            let shared = triggers.clone();
            cluster.sandbox.intercept(Some(Arc::new(move |phase, request| {
                shared.lock().unwrap().intercept(context, phase, request)
            })));
        }
        let (mut troubles, mut timer) = (Vec::new(), pin!(run_timers(disturbances, &triggers)));
        let end = loop {
            let trouble = tokio::select! {
                biased;
                Some(trouble) = due.recv() => trouble,
                code = &mut process => break End::Exit(code),
                () = &mut timer => break End::Stuck,
            };
            troubles.push((Instant::now(), trouble));
            match trouble {
                Trouble::Signal => process.handle.signal(SIGTERM),
                Trouble::Kill => break End::Killed,
                Trouble::Life(workload, event) => clusters[0].apply(workload, event).await,
                Trouble::Outage { .. } => {}
            }
        };
        let (events, after) = (events.lock().unwrap().clone(), clusters.iter().map(of_cluster).collect());
        Observed { began, ended: Instant::now(), end, output: process.handle.output(), events, troubles, before, after }
    }
}

/// Triggers the timed disturbances, and returns when the command is stuck.
async fn run_timers(disturbances: &[Disturbance], triggers: &Mutex<Triggers>) {
    let timed = |Disturbance(when, trouble): &Disturbance| match when {
        When::Millisecond(delay) => Some((Duration::from_millis(*delay), Some(*trouble))),
        When::Request(_) | When::Write(_) => None,
    };
    let mut timers = disturbances.iter().filter_map(timed).chain([(MAX_DURATION, None)]).collect::<Vec<_>>();
    timers.sort_by_key(|(delay, _)| *delay);
    let began = Instant::now();
    for (delay, trouble) in timers {
        sleep_until(began + delay).await;
        if let Some(trouble) = trouble {
            triggers.lock().unwrap().trigger(trouble);
        }
    }
}

/// Drops the progress of pods and steps.
fn read_event(json: &Value, clusters: &[Cluster]) -> Option<Event> {
    let kind = text(&json["kind"]);
    if kind.starts_with("Step") || matches!(kind, "Pod" | "Waiting") {
        return None;
    }
    let context = json["context"].as_str().map_or(Some(0), |name| CONTEXTS.iter().position(|other| *other == name));
    let target = context.zip(NAMES.iter().position(|name| json["workload"]["name"] == *name));
    let snapshot = target.filter(|_| kind == "Result").and_then(|(context, index)| clusters[context].snapshot(index));
    Some(Event { at: Instant::now(), json: json.clone(), target, snapshot })
}

/// The deploy command. It applies the manifests of the workloads that kapr has begun to adopt.
fn program(deploy: Deploy, cluster: &Cluster, events: &Arc<Mutex<Vec<Event>>>) -> Program {
    let (cluster, events) = (cluster.clone(), events.clone());
    Arc::new(move || {
        let events = events.lock().unwrap();
        let started = events.iter().filter(|event| event.json["kind"] == "Started" && deploy == Deploy::Applies);
        let (started, cluster) = (started.filter_map(|event| event.target).collect::<Vec<_>>(), cluster.clone());
        let delay = sleep_until(Instant::now() + DEPLOY_DURATION);
        Box::pin(delay.then(async move |()| {
            for (_, workload) in started {
                cluster.commit(workload);
                cluster.sync(workload).await;
            }
            deploy != Deploy::Fails
        }))
    })
}
