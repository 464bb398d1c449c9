//! Scenarios with several workloads: waves, a concurrency limit, a failure budget, and a killed process.
//!
//! The checks use the order of the workloads that the command prints, and the stored records and pods.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kapr::sandbox::{Sandbox, SeededRng};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use crate::command_line::{items, recommendation, text};
use crate::environment::{NAMESPACE, initial_resources, start_cluster};
use crate::record::unread_appends;
use crate::scenario::{AMPLE_NODE_CPU, Scenario};
use crate::world::process::{Launch, WallClock};

const FULL_SEEDS: u64 = 40;
const CHANGE: &str = "app=requests.cpu=250m";

#[derive(Debug)]
struct FleetScenario {
    base: Scenario,
    members: Vec<Member>,
    /// The `--steps` and `--pause` flags.
    policy: String,
    waves: &'static str,
    parallel: usize,
    max_failed: &'static str,
    /// The process is killed after this time, and the command is run again.
    kill_after: Option<Duration>,
}

#[derive(Debug)]
struct Member {
    name: String,
    replicas: usize,
    /// Its pods crash with the new values.
    is_harmed: bool,
}

impl FleetScenario {
    fn of(seed: u64) -> Self {
        let rng = &mut SeededRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x000f_1ee7);
        let size = rng.pick(&[2, 3, 5, 8]);
        let waves = rng.pick(&["100%", "1,100%", "25%,50%,100%"]);
        let harmed_percent = rng.pick(&[0, 20, 50]);
        let member = |index| Member {
            name: format!("app{index}"),
            replicas: rng.pick(&[1, 2, 4]),
            is_harmed: rng.below(100) < harmed_percent,
        };
        let members = (0..size).map(member).collect();
        let policy = format!("--steps {} --pause {}s", rng.pick(&["100%", "1,100%"]), rng.pick(&[0, 5]));
        Self {
            base: Scenario { node_cpu: AMPLE_NODE_CPU, actions: Vec::new(), ..Scenario::of(seed) },
            policy,
            waves,
            members,
            parallel: rng.pick(&[1, 2, 4]),
            max_failed: rng.pick(&["0", "1", "50%"]),
            kill_after: (rng.below(2) == 0).then(|| Duration::from_millis(rng.below(30_000))),
        }
    }

    /// How many workloads are in earlier waves than the one at `position`.
    fn earlier_waves(&self, position: usize) -> usize {
        let size = |share: &str| match share.strip_suffix('%') {
            Some(percent) => (self.members.len() * percent.parse::<usize>().unwrap()).div_ceil(100),
            None => share.parse().unwrap(),
        };
        self.waves.split(',').map(size).filter(|end| *end <= position).max().unwrap_or(0)
    }

    fn failure_budget(&self) -> usize {
        if self.max_failed == "50%" { self.members.len() / 2 } else { self.max_failed.parse().unwrap() }
    }
}

impl Member {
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
    RollingBack,
    Validated,
    Failed(Instant),
}

impl RunState {
    const fn is_unfinished(self) -> bool {
        matches!(self, Self::Active | Self::RollingBack)
    }
}

/// The state of each workload's run, according to its record.
#[derive(Default, Debug)]
struct RecordedRuns {
    by_workload: BTreeMap<String, RunState>,
    /// The workloads whose pods were resized without an active run.
    resized_without_run: BTreeSet<String>,
    /// The record keys that have been processed, by workload.
    processed: BTreeMap<String, BTreeSet<String>>,
    /// The workloads of the current command, in the order of its waves.
    order: Vec<String>,
    /// The workloads that the current command has started.
    started: BTreeSet<String>,
    violations: Vec<String>,
}

impl RecordedRuns {
    fn on_change(&mut self, plural: &str, before: Option<&Value>, after: &Value) {
        let resources = |pod: &Value| pod["spec"]["containers"][0]["resources"].clone();
        if plural == "pods" && before.is_some_and(|before| resources(before) != resources(after)) {
            let workload = after["metadata"]["labels"]["app"].as_str().unwrap();
            if !self.by_workload.get(workload).is_some_and(|state| state.is_unfinished()) {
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
                    (Some("rollbackStarted"), _) => RunState::RollingBack,
                    (Some("ended"), Some("ValidatedWithoutPersistence")) => RunState::Validated,
                    (Some("ended"), _) => RunState::Failed(Instant::now()),
                    _ => continue,
                };
                self.by_workload.insert(workload.to_owned(), state);
            }
        }
    }

    fn on_event(&mut self, event: &Value, scenario: &FleetScenario) {
        let name = |item: &Value| text(&item["workload"]["name"]).to_owned();
        match text(&event["kind"]) {
            "Fleet" => (self.order, self.started) = (items(&event["workloads"]).iter().map(name).collect(), [].into()),
            "Started" | "Waiting" if !self.started.contains(&name(event)) => {
                self.check_start(&name(event), scenario);
                self.started.insert(name(event));
            }
            _ => {}
        }
    }

    /// Checks that the workload may start now.
    fn check_start(&mut self, name: &str, scenario: &FleetScenario) {
        let state = |name: &String| self.by_workload.get(name).copied();
        let earlier = &self.order[..scenario.earlier_waves(self.order.iter().position(|other| other == name).unwrap())];
        let started = || self.started.iter().filter_map(state);
        // Runs that end at this instant may have ended after the workload was scheduled.
        let failed = started().filter(|state| matches!(state, RunState::Failed(at) if *at < Instant::now()));
        let has_earlier_ended = earlier.iter().all(|other| state(other).is_some_and(|state| !state.is_unfinished()));
        let finishes_rollback = self.by_workload.get(name) == Some(&RunState::RollingBack);
        let limits = [
            (has_earlier_ended || finishes_rollback, "--waves"),
            (started().filter(|state| state.is_unfinished()).count() < scenario.parallel, "--parallel"),
            (failed.count() <= scenario.failure_budget() || finishes_rollback, "--max-failed"),
        ];
        let broken = limits.into_iter().filter(|(holds, _)| !holds);
        self.violations.extend(broken.map(|(_, flag)| format!("{name} starts against {flag}")));
    }
}

/// Every workload is either validated or back at its old values, and exit code 0 means that all are validated.
fn check_end(sandbox: &Sandbox, scenario: &FleetScenario, runs: &RecordedRuns, exit: u8) {
    let context = format!("exit {exit}\n{runs:?}\n{scenario:?}");
    assert!(runs.resized_without_run.is_empty() && runs.violations.is_empty(), "{context}");
    let cluster = sandbox.view();
    for member in &scenario.members {
        let expected_cpu = match (runs.by_workload.get(&member.name), member.is_harmed) {
            (Some(RunState::Validated), false) => "250m",
            (Some(RunState::Failed(_)), true) => "100m",
            // Only an exceeded failure budget leaves a workload without a run.
            (None, _) if exit == 3 => "100m",
            _ => panic!("wrong result for {}: {context}", member.name),
        };
        let pods = cluster.list("pods", NAMESPACE).into_iter();
        let pods = pods.filter(|pod| pod["metadata"]["labels"]["app"] == member.name.as_str());
        let cpu = pods.map(|pod| pod["spec"]["containers"][0]["resources"]["requests"]["cpu"].as_str().unwrap());
        assert_eq!(cpu.collect::<Vec<_>>(), vec![expected_cpu; member.replicas], "{}: {context}", member.name);
    }
    assert_eq!(exit == 0, scenario.members.iter().all(|member| !member.is_harmed), "{context}");
}

/// Runs a scenario to its end, and returns the situation that it reached.
async fn simulate(scenario: &Arc<FleetScenario>) -> String {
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
    let command = |number| {
        let FleetScenario { members, policy, waves, parallel, max_failed, .. } = &**scenario;
        let stdin = members.iter().map(|member| recommendation("Deployment", &member.name, &[CHANGE])).collect();
        let (runs, shared) = (runs.clone(), scenario.clone());
        let on_event = Arc::new(move |event: &Value| runs.lock().unwrap().on_event(event, &shared));
        let launch = Launch::new(number, &clock, std::slice::from_ref(&sandbox));
        Launch { stdin, on_event: Some(on_event), ..launch }.start(&format!(
            "rollout -f - {policy} --min-ready 3s --waves {waves} --parallel {parallel} --max-failed {max_failed} \
             --yes -o json"
        ))
    };
    let limit = Duration::from_hours(1);
    let (exit, attempt) = match timeout(scenario.kill_after.unwrap_or(limit), command(1)).await {
        Ok(exit) => (exit, "uninterrupted"),
        Err(_) => (timeout(limit, command(2)).await.expect("the fleet ends"), "rerun"),
    };
    check_end(&sandbox, scenario, &runs.lock().unwrap(), exit);
    format!("{attempt}: exit {exit}")
}

/// The rerun exceeds its budget before it reaches the two workloads whose rollback was interrupted.
#[tokio::test(start_paused = true)]
async fn a_rerun_finishes_the_interrupted_rollbacks() {
    let replicas_and_harm = [(4, true), (2, true), (4, false), (2, true), (4, true), (2, true), (1, false), (1, false)];
    let members = replicas_and_harm.into_iter().enumerate();
    let members =
        members.map(|(index, (replicas, is_harmed))| Member { name: format!("app{index}"), replicas, is_harmed });
    let scenario = FleetScenario {
        members: members.collect(),
        policy: "--steps 1,100% --pause 5s".to_owned(),
        waves: "100%",
        parallel: 4,
        max_failed: "0",
        kill_after: Some(Duration::from_millis(4110)),
        ..FleetScenario::of(51_251_195)
    };

    assert_eq!(Box::pin(simulate(&Arc::new(scenario))).await, "rerun: exit 3");
}

#[test]
fn fleets_respect_waves_and_the_failure_budget() {
    let seeds = crate::effort::seeds(FULL_SEEDS);
    let is_full = seeds == (1..1 + FULL_SEEDS);
    let situations = seeds.map(|seed| {
        crate::simulation::paused_runtime().block_on(Box::pin(simulate(&Arc::new(FleetScenario::of(seed)))))
    });
    let situations = situations.collect::<BTreeSet<_>>();
    let required =
        ["uninterrupted: exit 0", "uninterrupted: exit 3", "uninterrupted: exit 8", "rerun: exit 0", "rerun: exit 8"];
    let missing = required.into_iter().filter(|situation| !situations.contains(*situation)).collect::<Vec<_>>();
    assert!(!is_full || missing.is_empty(), "no scenario reached {missing:?}");
}
