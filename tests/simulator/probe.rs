//! Checks the final state from a user's side: the resources of a new pod, and those of the template after the next
//! deploy and after reapplying the old manifest.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use kapr::core::record::persist::Persist;
use kapr::sandbox::{ClusterSnapshot, Sandbox};
use serde_json::{Value, json};

use crate::checker::Checker;
use crate::environment::{NAMESPACE, STRATEGIC_MERGE, workload_manifest, workload_path};
use crate::invariants::{Invariant, contains};
use crate::persistence::{template_resources, with_defaults};
use crate::record::Run;
use crate::scenario::Scenario;
use crate::startup::{can_start, is_trial_pod};

/// Time for a controller to start replacing pods, and for a policy change to take effect.
const SETTLE_TIME: Duration = Duration::from_secs(10);

pub struct Probe<'a> {
    pub sandbox: &'a Sandbox,
    pub scenario: &'a Scenario,
    pub checker: &'a Mutex<Checker>,
    /// The exit code of the command that ended the run. `None` if that command was killed.
    pub exit_code: Option<u8>,
}

impl Probe<'_> {
    fn checker(&self) -> MutexGuard<'_, Checker> {
        self.checker.lock().unwrap()
    }

    fn expect(&self, holds: bool, invariant: Invariant, message: impl FnOnce() -> String) {
        if !holds {
            self.checker().violate(invariant, message());
        }
    }

    pub async fn run(&self) {
        self.checker().log("probing the final state");
        // The condition never holds, so this waits for the whole time.
        let _ = self.sandbox.wait_until(SETTLE_TIME, |_| false).await;
        let is_held = self.checker().workload.held_since.is_some();
        self.expect(!is_held, Invariant::NotLeftHeld, || "still held at the end".to_owned());
        self.checker().check_no_trial_pod();
        let Some(run) = self.checker().run.clone().filter(|run| run.ended) else { return };
        let next_deploy = self.next_deploy().await;
        self.check_next_deploy(&run, &next_deploy);
        self.check_startable(&run, &next_deploy);
        let common = self.common_pod_resources();
        if let Some(pod) = self.new_pod().await {
            self.check_new_pod(&run, &pod, common);
            self.check_startable(&run, &pod);
        }
        if run.ending == "Persisted" && run.adopting.is_some() {
            self.check_old_manifest().await;
        }
    }

    /// The template's resources after a change of the image.
    async fn next_deploy(&self) -> Value {
        let patch = json!({"spec": {"template": {"spec": {"containers": [{"name": "app", "image": "y"}]}}}});
        let path = format!("{}?dryRun=All", workload_path(self.scenario));
        let workload = self.sandbox.request("PATCH", &path, STRATEGIC_MERGE, patch.to_string().into()).await.unwrap();
        template_resources(&workload).clone()
    }

    /// Deletes a pod and returns the resources of its replacement. `None` during a rolling update, when either template
    /// may create it.
    async fn new_pod(&self) -> Option<Value> {
        let name = {
            let mut checker = self.checker();
            let name = checker.owned().first().filter(|_| !checker.workload.is_rolling)?.1.name.clone();
            checker.workload.expected_terminations.insert(name.clone());
            name
        };
        let existing_uids = self.checker().pods.keys().cloned().collect::<Vec<_>>();
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{name}");
        self.sandbox.request("DELETE", &path, "application/json", "".into()).await.unwrap();
        let find = |view: &ClusterSnapshot| {
            let is_new = |pod: &&Value| {
                pod["metadata"]["labels"]["app"] == "web"
                    && !is_trial_pod(pod)
                    && !existing_uids.iter().any(|uid| pod["metadata"]["uid"] == **uid)
            };
            view.list("pods", NAMESPACE)
                .into_iter()
                .find(is_new)
                .map(|pod| pod["spec"]["containers"][0]["resources"].clone())
        };
        find(&self.sandbox.wait_until(SETTLE_TIME, |view| find(view).is_some()).await.ok()?)
    }

    /// The resources that all pods share. `None` if they differ, or if another client has resized a pod.
    fn common_pod_resources(&self) -> Option<Value> {
        let checker = self.checker();
        // Resized pods count even if they have terminated: a scale-down may have removed the pods that differ.
        let was_resized = |uid| checker.run.as_ref().is_some_and(|run| run.resized.contains(uid));
        let pods = checker.pods.iter().filter(|(uid, pod)| pod.owned && (pod.live || was_resized(*uid)));
        let pods = pods.collect::<Vec<_>>();
        let first = &pods.first()?.1.spec;
        pods.iter().all(|(_, pod)| pod.spec == *first && pod.resized_externally.is_none()).then(|| first.clone())
    }

    fn check_next_deploy(&self, run: &Run, actual: &Value) {
        let template = self.checker().workload.template.clone();
        let holds = match (run.ending.as_str(), &run.policy_before) {
            ("Persisted" | "ValidatedAwaitingPersistence", _) => contains(actual, &run.target),
            (_, Some(earlier)) if run.rolls_back => contains(actual, earlier),
            _ => *actual == template,
        };
        self.expect(holds, Invariant::NewPodValues, || {
            format!("after {}, the next deploy brings {actual}", run.ending)
        });
    }

    fn check_new_pod(&self, run: &Run, actual: &Value, common: Option<Value>) {
        let from_template = with_defaults(&self.checker().workload.template);
        let by_policy = match run.ending.as_str() {
            "ValidatedAwaitingPersistence" => Some(&run.target),
            _ => run.policy_before.as_ref().filter(|_| run.rolls_back),
        };
        let is_persisted = run.ending == "Persisted" && self.exit_code == Some(0);
        let holds = match by_policy.filter(|_| self.scenario.policy.persist == Persist::Pods) {
            Some(values) => contains(actual, values),
            None if is_persisted => {
                *actual == from_template
                    && contains(actual, &run.target)
                    && common.as_ref().is_none_or(|common| actual == common)
            }
            None => *actual == from_template,
        };
        self.checker().cover(format!("probe: new pod after {}", run.ending));
        self.expect(holds, Invariant::NewPodValues, || {
            format!("after {}, a new pod gets {actual}; the other pods have {}", run.ending, common.unwrap_or_default())
        });
    }

    /// With a startup check, new pods can still start if they could before.
    fn check_startable(&self, run: &Run, actual: &Value) {
        let (is_rolling, is_delivered) = {
            let workload = &self.checker().workload;
            (workload.is_rolling, workload.is_delivered)
        };
        let is_success = run.startup_passed || run.is_validated() && self.exit_code == Some(0);
        // kapr does not revert another client's change of the template.
        let is_external = (is_rolling || is_delivered) && !is_success;
        let could_start = can_start(self.scenario, &run.template_before)
            && run.policy_before.as_ref().is_none_or(|values| can_start(self.scenario, values));
        let is_protected = run.startup_mode.is_some() && could_start && !is_external;
        self.expect(can_start(self.scenario, actual) || !is_protected, Invariant::StartupVerified, || {
            format!("after {}, new pods get {actual}", run.ending)
        });
    }

    /// Applying the original manifest must restore the old values. The sandbox does not track the field managers of
    /// workloads, so conflicts are left to the end-to-end tests.
    async fn check_old_manifest(&self) {
        let manifest = workload_manifest(self.scenario);
        let path = format!("{}?fieldManager=sandbox&dryRun=All&force=true", workload_path(self.scenario));
        let applied = self
            .sandbox
            .request("PATCH", &path, "application/apply-patch+yaml", manifest.to_string().into())
            .await
            .unwrap();
        let (actual, old) = (template_resources(&applied), template_resources(&manifest));
        self.expect(with_defaults(actual) == with_defaults(old), Invariant::OldManifest, || {
            format!("the old manifest gives {actual}")
        });
        self.checker().cover("probe: old manifest");
    }
}
