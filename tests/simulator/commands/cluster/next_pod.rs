//! Admission of the next pod: what stops `adopt` and `--persist`, and what only warns.

use kapr::sandbox::StatusError;
use serde_json::json;

use super::{assert_contains, has_deployed, reject, roll_out, scale, unwrapped, web, web_of_flux, with_deploy_command};
use crate::world::{Shop, resources};

const RATIO: &str =
    "admission webhook \"ratio.example.com\" denied the request: the limit is too far above the request";

/// Rejects kapr's dry runs of a pod that has all these texts.
fn reject_pods_with(shop: &Shop, texts: &'static [&str]) {
    reject(shop, StatusError::new(400, "", RATIO), |request| {
        let body = String::from_utf8_lossy(&request.body);
        request.method == "POST" && request.path.ends_with("/pods") && texts.iter().all(|text| body.contains(text))
    });
}

/// Without pods the workload needs no hold, but the manifest would still bring the values.
#[tokio::test(start_paused = true)]
async fn changed_values_stop_the_deploy_of_a_workload_without_pods() {
    let shop = web(1).start().await;
    roll_out(&shop, "--requests cpu=20m").await.succeeds();
    scale(&shop, "web", 0).await;
    shop.sandbox.behave("shop", "", |behavior| behavior.new_pod_cpu_floor = Some(50));

    let adopted = with_deploy_command(&shop, "adopt deploy/web -y").await;
    adopted.fails_with(7, &["admission would change new pods to app: requests.cpu 50m"]);
    assert!(!has_deployed(&shop));
}

/// The pending policy would turn the earlier values into its own.
#[tokio::test(start_paused = true)]
async fn an_own_policy_is_no_objection() {
    let shop = web(1).start().await;
    for cpu in ["20m", "30m", "20m"] {
        roll_out(&shop, &format!("--requests cpu={cpu} --persist=pods")).await.succeeds();
    }
}

#[tokio::test(start_paused = true)]
async fn only_force_deploys_an_undo_that_admission_rejects() {
    let shop = web_of_flux().start().await;
    roll_out(&shop, "--requests cpu=20m").await.succeeds();
    let synced = json!({"name": "app", "resources": resources("requests.cpu=20m")});
    shop.patch_object("deployments/web", &json!({"spec": {"template": {"spec": {"containers": [synced]}}}})).await;
    shop.settle().await;
    reject_pods_with(&shop, &["\"100m\""]);

    let _ = shop.kapr("rollback deploy/web -y").await;
    with_deploy_command(&shop, "adopt deploy/web -y --hold-timeout=1s").await.exits_with(7);
    assert!(!has_deployed(&shop));

    let output = with_deploy_command(&shop, "adopt deploy/web -y --hold-timeout=1s --force").await.output;
    assert!(has_deployed(&shop), "{output:?}");
    assert_contains(&unwrapped(&output.stderr), &["new pods would be rejected"]);
}

#[tokio::test(start_paused = true)]
async fn the_values_of_an_earlier_run_are_persisted_too() {
    let shop = web(1).start().await;
    reject_pods_with(&shop, &["\"20m\""]);
    roll_out(&shop, "--requests cpu=20m").await.succeeds();

    roll_out(&shop, "--requests memory=50Mi --persist=adopt").await.fails_with(7, &[RATIO]);
}

/// The policy is newer than the run, and selects pods by the label of their ReplicaSet.
#[tokio::test(start_paused = true)]
async fn resume_asks_again() {
    let shop = web(3).start().await;
    shop.kapr("rollout deploy/web --requests cpu=20m --persist=adopt -y --timeout=2s").await.exits_with(5);
    reject_pods_with(&shop, &["pod-template-hash", "\"20m\""]);

    shop.kapr("resume deploy/web -y").await.fails_with(7, &[RATIO, "rollback"]);
}
