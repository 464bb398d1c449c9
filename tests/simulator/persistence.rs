//! Invariants of `adopt` and `--persist` that are checked while the scenario runs.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use crate::checker::{Checker, OBSERVATION_LAG};
use crate::command_line::RunResult;
use crate::invariants::{Invariant, contains};
use crate::pod::{Pod, difference};
use crate::scenario::Action;
use crate::startup::can_start;

/// `--hold-timeout` of `adopt --hold`.
pub const HOLD_TIMEOUT: Duration = Duration::from_secs(30);

/// kapr waits a minute for the controller to accept the new template, and another for the old one if it gives up. The
/// rest is a margin.
const MAX_HOLD: Duration = Duration::from_secs(130);

/// Time to acquire an abandoned lease: its duration of one minute, and a margin.
const LEASE_TAKEOVER_TIME: Duration = Duration::from_secs(65);

/// The checker's view of the workload under test.
pub struct Workload {
    /// The resources in the pod template.
    pub template: Value,
    /// `paused` and `updateStrategy` at creation.
    initial_strategy: Option<Value>,
    /// Since when `paused` or `updateStrategy` has differed from its initial value.
    pub held_since: Option<Instant>,
    /// When the current process started or resumed the run.
    pub taken_over_at: Instant,
    /// An external change of the template has started a rolling update.
    pub is_rolling: bool,
    /// The manifest that `adopt --hold` waits for has been applied.
    pub is_delivered: bool,
    /// Names of the pods that a client has asked to delete or evict.
    pub expected_terminations: BTreeSet<String>,
    /// How many pods the controller may still terminate because of a scale-down.
    surplus: u64,
}

impl Workload {
    pub fn new() -> Self {
        Self {
            template: Value::Null,
            initial_strategy: None,
            held_since: None,
            taken_over_at: Instant::now(),
            is_rolling: false,
            is_delivered: false,
            expected_terminations: BTreeSet::new(),
            surplus: 0,
        }
    }
}

pub fn template_resources(workload: &Value) -> &Value {
    &workload["spec"]["template"]["spec"]["containers"][0]["resources"]
}

/// The resources of a pod created from a template with `resources`: a missing request defaults to the limit.
pub fn with_defaults(resources: &Value) -> Value {
    let mut pod = resources.clone();
    for (resource, limit) in resources["limits"].as_object().into_iter().flatten() {
        if resources["requests"][resource].is_null() {
            pod["requests"][resource] = limit.clone();
        }
    }
    pod
}

impl Checker {
    pub fn on_workload_change(&mut self, before: Option<&Value>, after: &Value) {
        let (spec, template) = (&after["spec"], template_resources(after));
        let strategy = json!([spec["paused"] == true, spec["updateStrategy"]]);
        let is_held = *self.workload.initial_strategy.get_or_insert_with(|| strategy.clone()) != strategy;
        if is_held != self.workload.held_since.is_some() {
            self.workload.held_since = is_held.then(Instant::now);
            self.log(if is_held { "the workload is held" } else { "the workload is released" });
        }
        let old_template = std::mem::replace(&mut self.workload.template, template.clone());
        let Some(before) = before else { return };
        let replicas = |workload: &Value| workload["spec"]["replicas"].as_u64().unwrap_or(0);
        self.workload.surplus += replicas(before).saturating_sub(replicas(after));
        // `Action::ChangeTemplate` sets this annotation.
        let stamp = |workload: &Value| workload["spec"]["template"]["metadata"]["annotations"]["at"].clone();
        let is_external = stamp(before) != stamp(after);
        self.workload.is_rolling |= is_external;
        if old_template == *template {
            return;
        }
        self.log(format!("template: {}", difference(&old_template, template)));
        let Some(run) = &mut self.run else { return };
        if is_external {
            // An admission policy added the values to the user's change.
            run.template_before = template.clone();
        } else if run.template_before != *template {
            self.check_trial_comes_first("the template");
        }
    }

    /// Records the baseline of a pod that gets the new values from an adopted template or an admission policy, because
    /// a rollback has to restore that pod too.
    pub fn on_creation(&mut self, uid: &str, pod: &Pod) {
        self.startup.created_unstartable_pod |= !can_start(&self.scenario, &pod.spec);
        let Some(run) = &mut self.run else { return };
        let old = with_defaults(&run.template_before);
        if ["adopting", "persisting"].iter().any(|entry| self.first_entries.contains_key(*entry))
            && contains(&pod.spec, &run.target)
            && !contains(&old, &run.target)
        {
            if let Some(earlier) = &run.policy_before {
                let mut from_policy = old.clone();
                json_patch::merge(&mut from_policy, earlier);
                run.other_baselines.insert(uid.to_owned(), from_policy);
            }
            run.baselines.insert(uid.to_owned(), old);
        }
        self.log(format!("{} is created with {}", pod.name, pod.spec));
    }

    pub fn on_termination(&mut self, uid: &str, is_preempted: bool) {
        let name = self.pods[uid].name.clone();
        self.log(format!("{name} terminates"));
        if self.workload.expected_terminations.remove(&name) || is_preempted || self.workload.is_rolling {
            return;
        }
        match self.workload.surplus.checked_sub(1) {
            Some(surplus) => self.workload.surplus = surplus,
            None => self.violate(Invariant::NoPodReplaced, format!("{name} was terminated by its controller")),
        }
    }

    /// kapr is about to delete a pod of the workload. That is allowed only for a replacement that did not start.
    pub fn on_deletion(&mut self, name: &str) {
        let Some((uid, pod)) = self.pods.iter().find(|(_, pod)| pod.live && pod.name == name) else { return };
        let is_replacement =
            self.run.as_ref().is_some_and(|run| run.replaces_pod && run.rolls_back && run.baselines.contains_key(uid));
        let lag = self.scenario.blackout() + OBSERVATION_LAG;
        let is_known_to_be_ready = pod.ready && pod.ready_since.is_some_and(|since| since.elapsed() > lag);
        if !is_replacement || is_known_to_be_ready {
            self.violate(Invariant::NoPodReplaced, format!("kapr deleted {name}"));
        }
        self.workload.expected_terminations.insert(name.to_owned());
        self.cover("replace: the failed replacement is deleted");
    }

    /// Called periodically while a process is running.
    pub fn check_hold_duration(&mut self) {
        let Some(since) = self.workload.held_since else { return };
        let backward_jumps =
            self.scenario.actions.iter().map(|timed| {
                if let Action::ClockJump(seconds @ ..0) = timed.action { seconds.unsigned_abs() } else { 0 }
            });
        // The hold timeout is a wall-clock deadline, so setting the clock back extends it.
        let hold_timeout = HOLD_TIMEOUT + Duration::from_secs(backward_jumps.sum::<u64>());
        let limit = MAX_HOLD + hold_timeout + LEASE_TAKEOVER_TIME + self.scenario.blackout();
        let held = since.max(self.workload.taken_over_at).elapsed();
        if held > limit && !self.is_violated(Invariant::HoldBounded) {
            self.violate(Invariant::HoldBounded, format!("held for {} s", held.as_secs()));
        }
    }

    /// Checks the workload when a command returns. `api_is_faulty` excuses a stopped run that could not release it.
    pub fn check_return(&mut self, result: &RunResult, api_is_faulty: bool) {
        // Another process is responsible now.
        let is_taken_over = matches!(result.outcome.as_str(), "LostLock" | "SupersedeWished");
        let is_excused = is_taken_over || !result.has_ended() && api_is_faulty;
        if self.workload.held_since.is_some() && !is_excused {
            self.violate(Invariant::NotLeftHeld, format!("exit {}", result.exit_code));
        }
        let Some(run) = self.run.clone().filter(|_| result.has_ended()) else { return };
        self.check_no_trial_pod();
        let template = self.workload.template.clone();
        if result.outcome == "Persisted" || run.only_checks_startup {
            if !contains(&template, &run.target) {
                self.violate(Invariant::NewPodValues, format!("{}, but the template has {template}", result.outcome));
            }
            return;
        }
        // kapr does not revert a template that another client has changed since, but it has to report that.
        let is_reported = self.workload.is_rolling && result.exit_code != 0;
        // An adoption also writes the values of earlier runs, and a rollback undoes only the last one.
        let mut with_earlier_runs = run.template_before.clone();
        if run.has_adopt_command && run.rolls_back && !run.validated_before.is_null() {
            json_patch::merge(&mut with_earlier_runs, &run.validated_before);
        }
        if template != run.template_before
            && template != with_earlier_runs
            && !self.workload.is_delivered
            && !is_reported
        {
            let message =
                format!("exit {}, template: {}", result.exit_code, difference(&run.template_before, &template));
            self.violate(Invariant::TemplateRestored, message);
        }
    }
}
