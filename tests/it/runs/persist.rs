//! Persistence with admission policies: for the next template update or for new pods, and what a later run, a rollback
//! or an abort does to the policies.

use bytes::Bytes;
use kapr::core::record::journal::Entry;
use kapr::core::record::persist::Persist;
use kapr::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use kapr::core::record::run::policy::Policy;
use kapr::core::rollout::run_result::RunResult;
use kapr::sandbox::DenyRule;
use serde_json::{Value, json};

use super::harness::{NAMESPACE, RunHarness, TestCommand, policy, web};

const STRATEGIC: &str = "application/strategic-merge-patch+json";
const AWAITING: Conclusion = Conclusion::Ended(RunOutcome::ValidatedAwaitingPersistence);

async fn roll_out(harness: &RunHarness, cpu: &str, persist: Persist) -> RunResult {
    let policy = Policy { persist, ..policy() };
    harness.process("ann").execute(TestCommand::Rollout(&format!("app=requests.cpu={cpu}"), policy)).await.unwrap()
}

#[derive(Clone, Copy, PartialEq)]
enum DeployMode {
    Apply,
    DryRun,
}

/// Deploys a new image with a manifest that has the original values. Returns the template's resulting CPU request.
async fn deploy(harness: &RunHarness, mode: DeployMode) -> Value {
    let container = json!({"name": "app", "image": "kapr.test/busybox:2", "resources": {"requests": {"cpu": "100m"}}});
    let patch = json!({"spec": {"template": {"spec": {"containers": [container]}}}}).to_string();
    let query = if mode == DeployMode::DryRun { "?dryRun=All" } else { "" };
    let path = format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments/web{query}");
    let response = harness.sandbox.request("PATCH", &path, STRATEGIC, Bytes::from(patch)).await.unwrap();
    response["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"].clone()
}

#[tokio::test(start_paused = true)]
async fn the_next_image_change_persists_the_values() {
    let harness = RunHarness::with_eleven_pods().await;
    let result = roll_out(&harness, "150m", Persist::AdmissionOnNextPodTemplateChange).await;
    assert_eq!((result.conclusion.clone(), result.exit_code()), (AWAITING, 0));
    assert_eq!(deploy(&harness, DeployMode::Apply).await, "150m");
    let workload = harness.process("bob").cluster.workload(&web()).await.unwrap().unwrap();
    assert!(matches!(harness.record().await.persisted_entry(&workload), Some(Entry::Persisted { .. })));
    // Reapplying the old manifest changes nothing.
    assert_eq!(deploy(&harness, DeployMode::Apply).await, "150m");
}

/// The names, annotations and specs of the cluster's admission policies and their bindings.
fn admission_policies(harness: &RunHarness) -> Vec<Value> {
    let view = harness.sandbox.view();
    let lists = ["mutatingadmissionpolicies", "mutatingadmissionpolicybindings"].map(|plural| view.list(plural, ""));
    let summary =
        |object: &Value| json!([object["metadata"]["name"], object["metadata"]["annotations"], object["spec"]]);
    lists.into_iter().flatten().map(summary).collect()
}

#[tokio::test(start_paused = true)]
async fn a_new_run_removes_the_pending_policy_and_rollback_restores_it() {
    let harness = RunHarness::with_eleven_pods().await;
    roll_out(&harness, "150m", Persist::AdmissionOnNextPodTemplateChange).await;
    let before = admission_policies(&harness);
    assert_eq!(before.len(), 2, "one policy and its binding");
    let result = roll_out(&harness, "200m", Persist::None).await;
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    let record = harness.record().await;
    assert_eq!(record.compacted.runs[0].outcome, RunOutcome::ValidatedWithoutPersistence);
    assert_eq!(deploy(&harness, DeployMode::DryRun).await, "100m");

    // The rollback restores the pods' previous values and the policy that persists them.
    let result = harness.process("ann").execute(TestCommand::RollBack).await.unwrap();
    assert_eq!(result.restored_persistence["app"].to_string(), "requests.cpu=150m");
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());
    assert_eq!(admission_policies(&harness), before);
    assert_eq!(deploy(&harness, DeployMode::DryRun).await, "150m");
    let record = harness.record().await;
    assert_eq!(record.compacted.runs[0].outcome, RunOutcome::ValidatedAwaitingPersistence);
    assert_eq!(
        record.compacted.persistence.map(|persistence| (persistence.run, persistence.persisted)),
        Some((1, None))
    );
}

#[tokio::test(start_paused = true)]
async fn a_rollback_removes_the_runs_own_policy() {
    let harness = RunHarness::with_eleven_pods().await;
    roll_out(&harness, "150m", Persist::AdmissionOnNextPodTemplateChange).await;
    harness.process("ann").execute(TestCommand::RollBack).await.unwrap();
    assert_eq!(deploy(&harness, DeployMode::DryRun).await, "100m");
    assert_eq!((admission_policies(&harness), harness.record().await.compacted.persistence), (Vec::new(), None));
}

#[tokio::test(start_paused = true)]
async fn an_abort_restores_the_previous_policy() {
    let harness = RunHarness::with_eleven_pods().await;
    roll_out(&harness, "150m", Persist::Pods).await;
    let before = admission_policies(&harness);
    let ann = harness.process("ann");
    let shutdown = ann.shutdown.clone();
    let run = ann.execute(TestCommand::Rollout("app=requests.cpu=200m", policy()));
    let stop = async {
        tokio::time::sleep(std::time::Duration::from_secs(4)).await;
        shutdown.request(StopReason::Interrupted { signal: 2 });
    };
    let _ = tokio::join!(run, stop);
    // The interrupted run has removed the first run's policy.
    assert_eq!(admission_policies(&harness), [Value::Null; 0]);
    let result = harness.process("bob").execute(TestCommand::Abort).await.unwrap();
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::Aborted { by: "bob@test".into() }));
    assert_eq!(serde_json::json!(result.new_pod_values)["app"]["requests"]["cpu"], "150m", "the persisted value");
    assert_eq!(admission_policies(&harness), before);
}

/// A user who can read but not delete policies changes nothing, and can abort the run.
#[tokio::test(start_paused = true)]
async fn without_delete_permission_nothing_changes() {
    let harness = RunHarness::with_eleven_pods().await;
    roll_out(&harness, "150m", Persist::AdmissionOnNextPodTemplateChange).await;
    let before = admission_policies(&harness);
    let deny_rule = DenyRule::new("delete", "admissionregistration.k8s.io", "mutatingadmissionpolicybindings", "");
    harness.sandbox.deny(vec![deny_rule]);
    let refused = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=200m", policy())).await;
    assert!(matches!(refused, Err(kapr::engine::RunError::Engine(_))), "{refused:?}");
    let result = harness.process("ann").execute(TestCommand::Abort).await.unwrap();
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::Aborted { by: "ann@test".into() }));
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());
    assert_eq!(admission_policies(&harness), before);
    assert_eq!(harness.record().await.compacted.persistence.map(|persistence| persistence.run), Some(1));
}

#[tokio::test(start_paused = true)]
async fn new_pods_get_the_values_before_the_template_has_them() {
    let harness = RunHarness::with_eleven_pods().await;
    let result = roll_out(&harness, "150m", Persist::Pods).await;
    assert_eq!(result.conclusion, AWAITING);
    assert!(result.new_pod_values.is_empty());
    let pod = harness.sandbox.view().list("pods", NAMESPACE)[0]["metadata"]["name"].as_str().unwrap().to_owned();
    let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{pod}");
    harness.sandbox.request("DELETE", &path, STRATEGIC, Bytes::new()).await.unwrap();
    let replaced = harness.sandbox.wait_until(std::time::Duration::from_mins(2), |view| {
        let names = view.list("pods", NAMESPACE).into_iter().map(|object| object["metadata"]["name"].clone());
        !names.collect::<Vec<_>>().contains(&json!(pod)) && view.ready_pods(NAMESPACE, "web") == 11
    });
    assert!(replaced.await.is_ok());
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());
}
