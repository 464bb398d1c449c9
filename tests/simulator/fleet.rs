//! Scenarios with several workloads: waves, a concurrency limit, a failure budget, and a killed process.
//!
//! The scheduler and the runs are production code. The checks use only the stored records and pods.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use kapr::core::exit::Exit;
use kapr::core::fleet::{FleetScheduler, MaxFailed, ScheduleSlot, Waves};
use kapr::core::model::workload::{WorkloadKind, WorkloadRef};
use kapr::core::run::policy::Policy;
use kapr::sandbox::{Sandbox, SeededRng};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::actor::{Actor, Invocation, WallClock};
use crate::environment::{NAMESPACE, initial_resources, start_cluster};
use crate::record::unread_appends;
use crate::scenario::{AMPLE_NODE_CPU, Scenario};

const DEFAULT_SEEDS: u64 = 40;
const CHANGE: &str = "app=requests.cpu=250m";

#[derive(Debug)]
struct FleetScenario {
    base: Scenario,
    /// In start order.
    members: Vec<Member>,
    parallel: usize,
    max_failed: usize,
    /// The process is killed after this time, and the command is run again.
    kill_after: Option<Duration>,
}

#[derive(Debug)]
struct Member {
    name: String,
    replicas: usize,
    wave: usize,
    /// Its pods crash with the new values.
    is_harmed: bool,
}

impl FleetScenario {
    fn of(seed: u64) -> Self {
        let rng = &mut SeededRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x000f_1ee7);
        let size = rng.pick(&[2, 3, 5, 8]);
        let contexts = vec![None; size];
        let waves = rng.pick(&["100%", "1,100%", "25%,50%,100%"]).parse::<Waves>().unwrap().assign(&contexts);
        let harmed_percent = rng.pick(&[0, 20, 50]);
        let member = |(index, wave)| Member {
            name: format!("app{index}"),
            replicas: rng.pick(&[1, 2, 4]),
            wave,
            is_harmed: rng.below(100) < harmed_percent,
        };
        let members = waves.into_iter().enumerate().map(member).collect();
        let policy = Policy {
            steps: rng.pick(&["100%", "1,100%"]).parse().unwrap(),
            pause: Duration::from_secs(rng.pick(&[0, 5])).into(),
            min_ready: Duration::from_secs(3),
            ..Policy::default()
        };
        Self {
            base: Scenario {
                node_cpu: AMPLE_NODE_CPU,
                policy,
                enforces_preflight: true,
                actions: Vec::new(),
                ..Scenario::of(seed)
            },
            members,
            parallel: rng.pick(&[1, 2, 4]),
            max_failed: rng.pick(&["0", "1", "50%"]).parse::<MaxFailed>().unwrap().resolve(size),
            kill_after: (rng.below(2) == 0).then(|| Duration::from_millis(rng.below(30_000))),
        }
    }
}

impl Member {
    fn reference(&self) -> WorkloadRef {
        WorkloadRef { kind: WorkloadKind::Deployment, namespace: NAMESPACE.into(), name: self.name.as_str().into() }
    }

    fn manifest(&self) -> Value {
        let labels = json!({"app": self.name});
        let containers = json!([{"name": "app", "image": "x", "resources": initial_resources()}]);
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": containers}});
        let spec = json!({"replicas": self.replicas, "selector": {"matchLabels": labels}, "template": template});
        let metadata = json!({"name": self.name, "namespace": NAMESPACE});
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec})
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RunState {
    Active,
    Validated,
    Failed,
}

/// The state of each workload's run, according to its record.
#[derive(Default, Debug)]
struct RecordedRuns {
    by_workload: BTreeMap<String, RunState>,
    /// The workloads whose pods were resized without an active run.
    resized_without_run: BTreeSet<String>,
    /// The record keys that have been processed, by workload.
    processed: BTreeMap<String, BTreeSet<String>>,
}

impl RecordedRuns {
    fn on_change(&mut self, plural: &str, before: Option<&Value>, after: &Value) {
        let resources = |pod: &Value| pod["spec"]["containers"][0]["resources"].clone();
        if plural == "pods" && before.is_some_and(|before| resources(before) != resources(after)) {
            let workload = after["metadata"]["labels"]["app"].as_str().unwrap();
            if self.by_workload.get(workload) != Some(&RunState::Active) {
                self.resized_without_run.insert(workload.to_owned());
            }
        }
        if plural == "configmaps"
            && let Some(workload) = after["metadata"]["ownerReferences"][0]["name"].as_str()
        {
            self.read_record(workload, after);
        }
    }

    fn read_record(&mut self, workload: &str, record: &Value) {
        for append in unread_appends(record, self.processed.entry(workload.to_owned()).or_default()) {
            for entry in append["entries"].as_array().into_iter().flatten() {
                let state = match (entry["entry"].as_str(), entry["ending"]["outcome"].as_str()) {
                    (Some("runStarted"), _) => RunState::Active,
                    (Some("ended"), Some("ValidatedWithoutPersistence")) => RunState::Validated,
                    (Some("ended"), _) => RunState::Failed,
                    _ => continue,
                };
                self.by_workload.insert(workload.to_owned(), state);
            }
        }
    }

    /// Checks that `member` may start now. `finished` are the workloads whose runs this command has finished.
    fn check_start(&self, member: &Member, finished: &[&Member], scenario: &FleetScenario) {
        let state = |member: &Member| self.by_workload.get(&member.name).copied();
        let mut earlier_waves = scenario.members.iter().filter(|other| other.wave < member.wave);
        let has_ended = |other: &Member| state(other).is_some_and(|state| state != RunState::Active);
        assert!(earlier_waves.all(has_ended), "{} starts before its wave\n{self:?}\n{scenario:?}", member.name);
        let others = scenario.members.iter().filter(|other| other.name != member.name).filter_map(state);
        let active = others.filter(|state| *state == RunState::Active).count();
        assert!(active < scenario.parallel, "{} exceeds --parallel\n{self:?}\n{scenario:?}", member.name);
        let failed = finished.iter().filter(|other| state(other) == Some(RunState::Failed));
        assert!(failed.count() <= scenario.max_failed, "{} exceeds --max-failed\n{self:?}\n{scenario:?}", member.name);
    }
}

/// One `rollout` command for the whole fleet.
async fn roll_out(actor: Actor, scenario: &FleetScenario, runs: &Mutex<RecordedRuns>) -> Exit {
    let (actor, mut finished) = (&actor, Vec::new());
    let slots = scenario.members.iter().map(|member| ScheduleSlot { wave: member.wave, cluster: 0 });
    let mut scheduler = FleetScheduler::new(slots, scenario.parallel, scenario.max_failed);
    for (index, member) in scenario.members.iter().enumerate() {
        if let Some(exit) = Box::pin(actor.survey(&member.reference(), CHANGE)).await {
            scheduler.ended(index, exit);
        }
    }
    let mut running = FuturesUnordered::new();
    loop {
        while let Some(index) = scheduler.start_next() {
            let member = &scenario.members[index];
            runs.lock().unwrap().check_start(member, &finished, scenario);
            running.push(Box::pin(async move {
                let (_signals, commands) = mpsc::unbounded_channel();
                let result =
                    actor.act_on(&member.reference(), Invocation::Rollout(CHANGE), commands, Arc::new(|_| {})).await;
                (index, result.unwrap_or_else(|error| panic!("{}: {error:?}\n{scenario:?}", member.name)).exit_code)
            }));
        }
        let Some((index, exit_code)) = running.next().await else { return scheduler.exit() };
        finished.push(&scenario.members[index]);
        scheduler.ended(index, Exit::from_code(exit_code));
    }
}

/// Every workload is either validated or back at its old values, and exit code 0 means that all are validated.
fn check_end(sandbox: &Sandbox, scenario: &FleetScenario, runs: &RecordedRuns, exit: Exit) {
    let context = format!("exit {exit:?}\n{runs:?}\n{scenario:?}");
    assert!(runs.resized_without_run.is_empty(), "{context}");
    let cluster = sandbox.view();
    for member in &scenario.members {
        let expected_cpu = match (runs.by_workload.get(&member.name), member.is_harmed) {
            (Some(RunState::Validated), false) => "250m",
            (Some(RunState::Failed), true) => "100m",
            // Only an exceeded failure budget leaves a workload without a run.
            (None, _) if exit == Exit::RolledBack => "100m",
            _ => panic!("wrong result for {}: {context}", member.name),
        };
        let pods = cluster.list("pods", NAMESPACE).into_iter();
        let pods = pods.filter(|pod| pod["metadata"]["labels"]["app"] == member.name.as_str());
        let cpu = pods.map(|pod| pod["spec"]["containers"][0]["resources"]["requests"]["cpu"].as_str().unwrap());
        assert_eq!(cpu.collect::<Vec<_>>(), vec![expected_cpu; member.replicas], "{}: {context}", member.name);
    }
    assert_eq!(exit == Exit::Done, scenario.members.iter().all(|member| !member.is_harmed), "{context}");
}

/// Runs a scenario to its end, and returns the situation that it reached.
async fn simulate(scenario: &FleetScenario) -> String {
    let clock = WallClock::new();
    let sandbox = start_cluster(&scenario.base).await;
    sandbox.apply(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})).await.unwrap();
    for member in &scenario.members {
        sandbox.apply(member.manifest()).await.unwrap();
        let crash_delay = member.is_harmed.then_some(Duration::from_secs(1));
        sandbox.behave(NAMESPACE, &format!("{}-", member.name), move |pod| pod.crash_after_resize = crash_delay);
    }
    // Every pod name starts with "app".
    let pods = scenario.members.iter().map(|member| member.replicas).sum::<usize>();
    sandbox.wait_until(Duration::from_mins(1), |cluster| cluster.ready_pods(NAMESPACE, "app") == pods).await.unwrap();
    let runs = Arc::new(Mutex::new(RecordedRuns::default()));
    let observer = runs.clone();
    sandbox.observe(Some(Arc::new(move |plural: &str, before: Option<&Value>, after: Option<&Value>| {
        if let Some(after) = after {
            observer.lock().unwrap().on_change(plural, before, after);
        }
    })));
    let command = |number| Box::pin(roll_out(Actor::new(&sandbox, &scenario.base, &clock, number), scenario, &runs));
    let limit = Duration::from_hours(1);
    let (exit, attempt) = match timeout(scenario.kill_after.unwrap_or(limit), command(1)).await {
        Ok(exit) => (exit, "uninterrupted"),
        Err(_) => (timeout(limit, command(2)).await.expect("the fleet ends"), "rerun"),
    };
    check_end(&sandbox, scenario, &runs.lock().unwrap(), exit);
    format!("{attempt}: {exit:?}")
}

#[test]
fn fleets_respect_waves_and_the_failure_budget() {
    let seeds = crate::seeds("FLEET_SEEDS", DEFAULT_SEEDS);
    let is_default = seeds == (1..1 + DEFAULT_SEEDS);
    let situations =
        seeds.map(|seed| crate::simulation::paused_runtime().block_on(Box::pin(simulate(&FleetScenario::of(seed)))));
    let situations = situations.collect::<BTreeSet<_>>();
    let required = [
        "uninterrupted: Done",
        "uninterrupted: RolledBack",
        "uninterrupted: PartiallyDone",
        "rerun: Done",
        "rerun: PartiallyDone",
    ];
    let missing = required.into_iter().filter(|situation| !situations.contains(*situation)).collect::<Vec<_>>();
    assert!(!is_default || missing.is_empty(), "no scenario reached {missing:?}");
}
