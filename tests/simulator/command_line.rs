//! The command lines of a scenario, and what their `-o json` output reports.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use jiff::Timestamp;
use kapr::core::record::run::policy::Policy;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::persistence::HOLD_TIMEOUT;
use crate::scenario::{AdoptFlags, Scenario};

/// With this many workloads, a command shares its watches.
const FLEET_SIZE: usize = 20;

/// The command that a process runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Invocation {
    /// With this argument of `--set`.
    Rollout(&'static str),
    Adopt(AdoptFlags),
    /// `resume`, `rollback` or `abort`.
    Control(&'static str),
}

impl Invocation {
    /// The command line and its standard input. A fleet's other workloads do not exist.
    pub fn command_line(self, scenario: &Scenario) -> (String, String) {
        let workload = format!("{}/web", scenario.kind.singular());
        let others = (1..FLEET_SIZE).filter(|_| scenario.in_fleet).map(|number| format!("absent{number}"));
        let (common, policy) = ("--yes -o json", policy_flags(&scenario.policy));
        let force = if scenario.has_safe_defaults { "" } else { " --force" };
        match self {
            Self::Rollout(change) if scenario.in_fleet => {
                let names = std::iter::once("web".to_owned()).chain(others);
                let file = names.map(|name| recommendation(scenario.kind.name(), &name, &[change])).collect();
                (format!("rollout -f - --parallel 1 --supersede {common}{policy}{force}"), file)
            }
            Self::Rollout(change) => {
                (format!("rollout {workload} --set {change} --supersede {common}{policy}{force}"), String::new())
            }
            Self::Control(verb) => {
                let others = others.map(|name| format!("deployment/{name}")).collect::<Vec<_>>().join(" ");
                (format!("{verb} {workload} {others} --supersede {common}"), String::new())
            }
            Self::Adopt(AdoptFlags { verify_startup, hold }) => {
                let hold =
                    if hold { format!("--hold --hold-timeout {}s", HOLD_TIMEOUT.as_secs()) } else { String::new() };
                let check = verify_startup.map(|mode| format!("--verify-startup={}", word(&json!(mode))));
                (format!("adopt {workload} {common}{force} {hold} {}", check.unwrap_or_default()), String::new())
            }
        }
    }
}

fn word(value: &Value) -> String {
    match value {
        Value::String(text) => text.replace(' ', ""),
        Value::Array(items) => items.iter().map(word).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

/// Each field of a policy has a flag of the same name.
fn policy_flags(policy: &Policy) -> String {
    let mut flags = String::new();
    for (field, value) in json!(policy).as_object().unwrap().iter().filter(|(_, value)| **value != false) {
        let name = field.chars().map(|c| if c.is_uppercase() { format!("-{}", c.to_lowercase()) } else { c.into() });
        let _ = write!(flags, " --{}={}", name.collect::<String>(), word(value));
    }
    flags
}

/// The container and the resources of `--set CHANGE`.
pub fn parse_change(change: &str) -> (&str, Value) {
    let (container, assignments) = change.split_once('=').unwrap();
    let mut resources = json!({});
    for (key, value) in assignments.split(',').map(|assignment| assignment.split_once('=').unwrap()) {
        let (section, resource) = key.split_once('.').unwrap();
        resources[section][resource] = value.into();
    }
    (container, resources)
}

/// A document of a recommendation file, with the values of these `--set` arguments.
pub fn recommendation(kind: &str, name: &str, changes: &[&str]) -> String {
    let container = |change: &&str| {
        let (name, mut container) = parse_change(change);
        container["name"] = name.into();
        container
    };
    let containers = changes.iter().map(container).collect::<Vec<_>>();
    let spec = json!({"workload": {"kind": kind, "name": name}, "containers": containers});
    format!("---\n{}\n", json!({"apiVersion": "kapr.dev/v1alpha1", "kind": "Recommendation", "spec": spec}))
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The `Result` event of a run.
#[derive(Clone, Debug)]
pub struct RunResult {
    pub outcome: String,
    pub cause: Option<String>,
    pub exit_code: u8,
    /// The UIDs of the pods that it reports a problem with.
    pub reported: BTreeSet<String>,
}

impl RunResult {
    pub fn is_validated(&self) -> bool {
        self.outcome.starts_with("Validated") || self.outcome == "Persisted"
    }

    pub fn is_rolled_back(&self) -> bool {
        matches!(self.outcome.as_str(), "RolledBack" | "RollbackIncomplete")
    }

    /// Otherwise only the process has stopped, and the run can be resumed.
    pub fn has_ended(&self) -> bool {
        self.is_validated() || self.is_rolled_back() || matches!(self.outcome.as_str(), "Aborted" | "Superseded")
    }
}

/// What a process has reported about the workload under test.
#[derive(Default)]
pub struct Reported {
    /// The reason of the current wait, and its deadline.
    pub wait: Option<(String, Option<Instant>)>,
    pub result: Option<RunResult>,
    /// The workload's own exit code, in a fleet.
    pub member_exit_code: Option<u8>,
}

impl Reported {
    /// Returns a line for the trace.
    pub fn read(&mut self, event: &Value) -> Option<String> {
        if event["workload"]["name"].as_str().is_some_and(|name| name != "web") {
            return None;
        }
        let exit_code = || serde_json::from_value::<u8>(event["exitCode"].clone()).unwrap();
        let message = text(&event["message"]);
        match text(&event["kind"]) {
            "Waiting" => {
                let time = |value: &Value| text(value).parse::<Timestamp>().ok();
                let left = time(&event["on"]["until"]).zip(time(&event["at"])).map(|(end, at)| end.duration_since(at));
                let until = left.map(|left| Instant::now() + left.try_into().unwrap_or(Duration::ZERO));
                self.wait = event["on"]["reason"].as_str().map(|reason| (reason.to_owned(), until));
                Some(format!("waits for {}", event["on"]["reason"].as_str().unwrap_or("nothing")))
            }
            "Pod" => Some(format!("{} is {} {message}", text(&event["name"]), text(&event["state"]))),
            "Notice" | "Error" => Some(message.to_owned()),
            "WorkloadEnded" => {
                self.member_exit_code = Some(exit_code());
                self.result.is_none().then(|| event.to_string())
            }
            "Result" => {
                let has_problem = |pod: &&Value| !matches!(text(&pod["state"]), "Ready" | "Restored" | "Chosen");
                let reported = items(&event["pods"]).iter().filter(has_problem).map(|pod| text(&pod["uid"]).to_owned());
                self.wait = None;
                self.result = Some(RunResult {
                    outcome: text(&event["outcome"]).to_owned(),
                    cause: event["cause"]["reason"].as_str().map(str::to_owned),
                    exit_code: exit_code(),
                    reported: reported.collect(),
                });
                None
            }
            _ => None,
        }
    }
}
