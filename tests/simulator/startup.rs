//! Invariants of the startup check. The scenario is the ground truth for which values can start.

use serde_json::Value;

use crate::checker::Checker;
use crate::invariants::Invariant;
use crate::scenario::{Action, Scenario};

#[derive(Default)]
pub struct StartupState {
    /// The trial pod, unless it is terminating.
    pub trial_pod: Option<String>,
    pub created_unstartable_pod: bool,
}

pub fn is_trial_pod(pod: &Value) -> bool {
    pod["metadata"]["name"].as_str().is_some_and(|name| name.contains("-kapr-trial-"))
}

/// In MiB.
pub fn memory_limit(resources: &Value) -> Option<i64> {
    Some(resources["limits"]["memory"].as_str()?.trim_end_matches("Mi").parse().expect("scenarios give memory in Mi"))
}

/// Whether the memory limit in `resources` is enough to start.
pub fn can_start(scenario: &Scenario, resources: &Value) -> bool {
    let Some(limit) = memory_limit(resources) else { return true };
    !scenario.has(|action| matches!(action, Action::StartupMemory(needed) if limit < *needed))
}

impl Checker {
    pub fn on_trial_pod_change(&mut self, before: Option<&Value>, after: Option<&Value>) {
        let Some(pod) = after.filter(|pod| pod["metadata"]["deletionTimestamp"].is_null()) else {
            if self.startup.trial_pod.take().is_some() {
                self.log("the trial pod is deleted");
            }
            return;
        };
        let name = pod["metadata"]["name"].as_str().unwrap_or_default();
        if before.is_none() {
            let resources = &pod["spec"]["containers"][0]["resources"];
            self.log(format!("{name} is created with {resources}"));
            self.startup.trial_pod = Some(name.to_owned());
            self.startup.created_unstartable_pod |= !can_start(&self.scenario, resources);
        }
        let any = |list: &Value, predicate: fn(&Value) -> bool| {
            list.as_array().is_some_and(|items| items.iter().any(predicate))
        };
        let mode =
            self.scenario.policy.verify_startup.or(self.scenario.adopt_flags().and_then(|flags| flags.verify_startup));
        let sets_limit = self.run.as_ref().is_some_and(|run| run.target["limits"].is_object());
        let problem = if mode != Some(kapr::core::record::startup::StartupMode::Pod) && !sets_limit {
            "was not requested"
        } else if any(&pod["status"]["conditions"], |condition| {
            condition["type"] == "Ready" && condition["status"] == "True"
        }) {
            "is Ready"
        } else if any(&pod["metadata"]["ownerReferences"], |owner| owner["controller"] == true) {
            "has a controller"
        } else if pod["spec"]["activeDeadlineSeconds"].is_null() {
            "would not stop by itself"
        } else {
            return;
        };
        self.violate(Invariant::TrialPodIsolated, format!("{name} {problem}"));
    }

    /// Checks that the trial pod passed before kapr first changed `object` in this run.
    pub fn check_trial_comes_first(&mut self, object: &str) {
        let Some(run) = &self.run else { return };
        if run.startup_mode.as_deref() == Some("pod") && !run.startup_passed && !run.rolls_back {
            self.violate(Invariant::TrialPodFirst, format!("{object} was changed"));
        }
    }

    pub fn check_startup_pass(&mut self) {
        let Some(run) = &self.run else { return };
        if !can_start(&self.scenario, &run.target) || self.scenario.has(|action| *action == Action::ImagePullFails) {
            self.violate(Invariant::StartupVerified, format!("the check passed for {}", run.target));
        }
    }

    pub fn check_no_trial_pod(&mut self) {
        if let Some(name) = self.startup.trial_pod.clone() {
            self.violate(Invariant::TrialPodDeleted, format!("{name} still exists"));
        }
    }

    /// Without an eviction policy, kapr may evict one pod per run, in `replace` mode.
    pub fn check_eviction(&mut self, name: &str) {
        let is_first_request = self.workload.expected_terminations.insert(name.to_owned());
        let is_counted = is_first_request && !self.scenario.policy.evicts();
        let Some(run) = self.run.as_mut().filter(|_| is_counted) else { return };
        run.evictions += 1;
        if !run.replaces_pod || run.evictions > 1 {
            self.violate(Invariant::NoPodReplaced, format!("kapr evicted {name}"));
        }
    }
}
