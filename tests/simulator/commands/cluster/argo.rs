//! Argo Rollouts: resize, adoption, and refusals.

use serde_json::{Value, json};

use super::{VALUES, assert_contains, document, merge, web};
use crate::command_line::text;
use crate::world::{Shop, World, values_of};

const PATH: &str = "/apis/argoproj.io/v1alpha1/namespaces/shop/rollouts/web";
const ROLLOUT: &str = "rollout rollout/web --requests cpu=150m --steps=1,100% --pause=0s --min-ready=0s --yes";
const ADOPT: &str =
    "rollout rollout/web --requests cpu=150m --steps=1,100% --pause=0s --min-ready=0s --yes --persist=adopt";

/// Its update pauses indefinitely after the first step.
fn canary() -> World {
    let strategy = json!({"canary": {"steps": [{"setWeight": 34}, {"pause": {}}]}});
    // The sandbox sets the pull policy that Kubernetes gives to a tagged image.
    web(3)
        .with_container(&json!({"image": "web:1"}))
        .with(&json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Rollout", "spec": {"strategy": strategy}}))
}

async fn set_field(shop: &Shop, pointer: &str, value: Value) {
    let body = json!([{"op": "add", "path": pointer, "value": value}]).to_string();
    shop.sandbox.request("PATCH", PATH, "application/json-patch+json", body.into()).await.unwrap();
}

#[track_caller]
fn assert_settled_at(shop: &Shop, value: &str) {
    let spec = &shop.get("rollouts", "web")["spec"];
    assert_contains(&values_of(&spec["template"]), &[value]);
    assert_eq!(spec["paused"], Value::Null);
    assert_eq!(shop.list("replicasets").len(), 1);
    assert_eq!(shop.pods_at("web", value), 3);
}

#[tokio::test(start_paused = true)]
async fn an_argo_rollout_is_resized_adopted_and_rolled_back() {
    let shop = canary().start().await;
    let original_pods = shop.pod_uids();

    let result = shop.kapr(&format!("{ADOPT} -o json")).await.succeeds().result();
    assert_eq!(result["workload"]["kind"], "Rollout");
    assert_eq!(result["outcome"], "Persisted");
    assert_settled_at(&shop, "requests.cpu=150m");

    shop.kapr("rollback rollout/web --yes").await.succeeds();
    assert_settled_at(&shop, "requests.cpu=100m");
    assert_eq!(shop.pod_uids(), original_pods);
}

#[tokio::test(start_paused = true)]
async fn a_run_is_refused_during_an_update() {
    let shop = canary().start().await;
    set_field(&shop, "/spec/template/metadata/annotations", json!({"news": "yes"})).await;
    shop.until("there is a canary", |view| view.list("replicasets", "shop").len() == 2).await;

    let phrases = ["rollout/web is in the middle of an update", "kubectl argo rollouts get rollout web -n shop"];
    shop.kapr(ROLLOUT).await.fails_with(7, &phrases);
    shop.assert_untouched();
}

#[tokio::test(start_paused = true)]
async fn the_old_manifest_restores_the_old_values() {
    let shop = canary().start().await;
    let old_template = shop.get("rollouts", "web")["spec"]["template"].take();
    shop.kapr(ADOPT).await.succeeds();
    assert!(!shop.kapr("status rollout/web").await.succeeds().stdout.contains("stale"));

    // Without steps, the update does not pause.
    set_field(&shop, "/spec/strategy", json!({"canary": {}})).await;
    set_field(&shop, "/spec/template", old_template).await;
    shop.settle().await;
    assert_eq!(shop.pod_values("web"), [VALUES; 3]);
}

#[tokio::test(start_paused = true)]
async fn status_warns_about_a_stale_hash() {
    let shop = canary().start().await;
    shop.kapr(ADOPT).await.succeeds();
    // Adoption incremented `collisionCount`, so that the old template no longer hashes to the stable ReplicaSet.
    merge(&shop, &format!("{PATH}/status"), &json!({"status": {"collisionCount": null}})).await;

    assert_contains(&shop.kapr("status rollout/web").await.succeeds().stdout, &["stale pod template hash"]);
    let status = document(&shop, "status rollout/web").await;
    assert!(text(&status["staleHash"]["repair"]).ends_with(r#"'{"status":{"collisionCount":1}}'"#), "{status}");
}

#[tokio::test(start_paused = true)]
async fn adoption_replaces_no_pod_if_the_template_has_a_numeric_quantity_and_an_empty_value() {
    let container = json!({"resources": {"limits": {"cpu": "1", "memory": null}}, "env": [{"name": "PROXY"}]});
    let shop = canary().with_container(&container).start().await;
    set_field(&shop, "/spec/template/spec/containers/0/resources/limits/cpu", 1.into()).await;
    set_field(&shop, "/spec/template/spec/containers/0/env/0/value", "".into()).await;
    let original_pods = shop.pod_uids();

    shop.kapr(ADOPT).await.succeeds();
    assert_eq!(shop.pod_uids(), original_pods);
    assert_settled_at(&shop, "requests.cpu=150m");
}

#[tokio::test(start_paused = true)]
async fn blue_green_is_refused_before_any_write() {
    let shop = canary().start().await;
    set_field(&shop, "/spec/strategy", json!({"blueGreen": {"activeService": "web"}})).await;

    shop.kapr(ADOPT).await.fails_with(7, &["is not a canary Rollout"]);
    shop.assert_untouched();
}
