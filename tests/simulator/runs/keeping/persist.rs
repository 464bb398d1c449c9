//! Persistence with admission policies: for the next template update or for new pods, and what a later run, a rollback
//! or an abort does to the policies.

use std::time::Duration;

use kapr::sandbox::DenyRule;
use serde_json::{Value, json};

use super::{
    ABORT, AWAITING, ON_NEXT_CHANGE, ROLLBACK, VALIDATED, admission_objects, cpu_after_next_deploy, cpu_in_template,
    new_image, read, recorded_persistence, revoke_after_preflight, roll_out, two_pods,
};
use crate::runs::ROLLOUT;
use crate::world::Shop;
use crate::world::process::SIGINT;

async fn with_pending_policy() -> Shop {
    let shop = two_pods().await;
    assert_eq!(roll_out(&shop, &format!("--requests cpu=150m {ON_NEXT_CHANGE}")).await["outcome"], AWAITING);
    shop
}

async fn first_outcome(shop: &Shop) -> Value {
    let history = read(shop, "history").await;
    let first_run = history["runs"].as_array().unwrap().iter().find(|run| run["run"] == 1);
    first_run.unwrap()["ending"]["outcome"].clone()
}

#[tokio::test(start_paused = true)]
async fn the_next_image_change_persists_the_values() {
    let shop = with_pending_policy().await;
    shop.patch_object("deployments/web", &new_image("released")).await;
    assert_eq!(cpu_in_template(&shop.get("deployments", "web")), "150m");
    assert_eq!(read(&shop, "status").await["run"]["state"], "Persisted");

    // Reapplying the old manifest changes nothing.
    shop.patch_object("deployments/web", &new_image("released")).await;
    assert_eq!(cpu_in_template(&shop.get("deployments", "web")), "150m");
}

#[tokio::test(start_paused = true)]
async fn a_new_run_removes_the_pending_policy_and_rollback_restores_it() {
    let shop = with_pending_policy().await;
    let before = admission_objects(&shop);
    assert_eq!(before.len(), 2, "one policy and its binding");

    assert_eq!(roll_out(&shop, "--requests cpu=200m").await["outcome"], VALIDATED);
    assert_eq!(first_outcome(&shop).await, VALIDATED);
    assert_eq!(cpu_after_next_deploy(&shop).await, "100m");

    let result = shop.kapr(ROLLBACK).await.succeeds().result();
    assert_eq!(result["keptAgain"], json!({"app": {"requests": {"cpu": "150m"}}}));
    shop.assert_all_at("web", "requests.cpu=150m");
    assert_eq!(admission_objects(&shop), before);
    assert_eq!(cpu_after_next_deploy(&shop).await, "150m");
    assert_eq!(first_outcome(&shop).await, AWAITING);

    let persistence = recorded_persistence(&shop).await;
    assert_eq!(persistence["run"], 1);
    assert!(persistence["persisted"].is_null(), "{persistence}");
}

#[tokio::test(start_paused = true)]
async fn a_rollback_removes_the_runs_own_policy() {
    let shop = with_pending_policy().await;
    shop.kapr(ROLLBACK).await.succeeds();

    assert_eq!(cpu_after_next_deploy(&shop).await, "100m");
    assert_eq!(admission_objects(&shop), [] as [Value; 0]);
    assert!(recorded_persistence(&shop).await.is_null());
}

#[tokio::test(start_paused = true)]
async fn an_abort_restores_the_previous_policy() {
    let shop = two_pods().await;
    roll_out(&shop, "--requests cpu=150m --persist pods").await;
    let before = admission_objects(&shop);

    let mut rollout = shop.spawn(&format!("{ROLLOUT} --requests cpu=200m"));
    rollout.run_for(Duration::from_secs(4)).await;
    rollout.stop(SIGINT).await.exits_with(130);
    assert_eq!(admission_objects(&shop), [] as [Value; 0]);

    let result = shop.kapr(ABORT).await.output.result();
    assert_eq!(result["outcome"], "Aborted");
    assert_eq!(result["by"], "actor-3@test");
    assert_eq!(result["bornWith"]["app"]["requests"]["cpu"], "150m", "the persisted value");
    assert_eq!(admission_objects(&shop), before);
}

/// A user who can read but not delete policies changes nothing, and can abort the run.
#[tokio::test(start_paused = true)]
async fn without_delete_permission_nothing_changes() {
    let shop = with_pending_policy().await;
    let before = admission_objects(&shop);

    let rule = DenyRule::new("delete", "admissionregistration.k8s.io", "mutatingadmissionpolicybindings", "");
    let refused = revoke_after_preflight(&shop, &format!("{ROLLOUT} --requests cpu=200m"), rule).await;
    let errors = refused.output.events_of("Error");
    assert!(errors[0].to_string().contains("mutatingadmissionpolicybindings"), "{errors:?}");

    let result = shop.kapr(ABORT).await.output.result();
    assert_eq!(result["outcome"], "Aborted");
    assert_eq!(result["by"], "actor-3@test");
    shop.assert_all_at("web", "requests.cpu=150m");
    assert_eq!(admission_objects(&shop), before);
    assert_eq!(recorded_persistence(&shop).await["run"], 1);
}

#[tokio::test(start_paused = true)]
async fn new_pods_get_the_values_before_the_template_has_them() {
    let shop = two_pods().await;
    let result = roll_out(&shop, "--requests cpu=150m --persist pods").await;
    assert_eq!(result["outcome"], AWAITING);
    assert_eq!(result["bornWith"], json!({}));

    let deleted = shop.pod_names("web").remove(0);
    shop.delete(&format!("pods/{deleted}")).await;
    shop.settle().await;
    assert!(!shop.pod_names("web").contains(&deleted));
    assert_eq!(shop.pods_at("web", "requests.cpu=150m"), 2);
}
