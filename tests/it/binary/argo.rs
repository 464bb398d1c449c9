//! Argo Rollouts in the sandbox: resize, adoption, and refusals.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::process::{Cluster, CommandOutput, TestDir};

const API_PATH: &str = "/apis/argoproj.io/v1alpha1/namespaces/shop/rollouts/web";

/// Turns the Deployment into an Argo Rollout whose canary update pauses indefinitely after its first step.
pub(super) fn as_rollout(manifest: &str) -> String {
    let kind = "apiVersion: argoproj.io/v1alpha1\nkind: Rollout";
    let steps = "spec:\n  strategy: {canary: {steps: [{setWeight: 34}, {pause: {}}]}}\n  replicas: 3";
    manifest.replace("apiVersion: apps/v1\nkind: Deployment", kind).replace("spec:\n  replicas: 3", steps)
}

async fn cluster(workdir: &TestDir) -> Cluster {
    Cluster::with_manifest(workdir, as_rollout).await
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Each pod's CPU request, by UID.
fn cpu_by_uid(cluster: &Cluster) -> BTreeMap<String, String> {
    let cpu = |pod: &Value| text(&pod["spec"]["containers"][0]["resources"]["requests"]["cpu"]);
    let view = cluster.sandbox.view();
    view.list("pods", "shop").into_iter().map(|pod| (text(&pod["metadata"]["uid"]), cpu(pod))).collect()
}

fn run(workdir: &TestDir, args: &[&str]) -> CommandOutput {
    workdir.run(&[args, &["rollout/web", "-n", "shop"]].concat())
}

const QUICK_ROLLOUT: [&str; 5] = ["rollout", "--yes", "--steps=1,100%", "--pause=0s", "--min-ready=0s"];

#[tokio::test(flavor = "multi_thread")]
async fn an_argo_rollout_is_resized_adopted_and_rolled_back() {
    let workdir = TestDir::new();
    let cluster = cluster(&workdir).await;
    let original_pods = cpu_by_uid(&cluster);
    let assert_settled = |cpu: &str| {
        let view = cluster.sandbox.view();
        let web = view.get("rollouts", "shop", "web").unwrap();
        let template = &web["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"];
        assert_eq!((template, &web["spec"]["paused"]), (&json!(cpu), &Value::Null));
        assert_eq!(view.list("replicasets", "shop").len(), 1);
        let want = original_pods.keys().map(|uid| (uid.clone(), cpu.to_owned())).collect::<BTreeMap<_, _>>();
        assert_eq!(cpu_by_uid(&cluster), want, "the original pods must have the values");
    };
    let output =
        run(&workdir, &[&QUICK_ROLLOUT[..], &["--set=app=requests.cpu=150m", "--persist=adopt", "-o=json"]].concat());
    assert_eq!(output.code, Some(0), "{}{}", output.stdout, output.stderr);
    let result = output.stdout.lines().last().and_then(|line| serde_json::from_str::<Value>(line).ok()).unwrap();
    assert_eq!((&result["workload"]["kind"], &result["outcome"]), (&json!("Rollout"), &json!("Persisted")));
    assert_settled("150m");
    let undone = run(&workdir, &["rollback", "--yes"]);
    assert_eq!(undone.code, Some(0), "{}{}", undone.stdout, undone.stderr);
    assert_settled("100m");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_is_refused_during_an_update() {
    let workdir = TestDir::new();
    let cluster = cluster(&workdir).await;
    // Any template change starts an update.
    let body = json!({"spec": {"template": {"metadata": {"annotations": {"news": "yes"}}}}});
    cluster.sandbox.request("PATCH", API_PATH, "application/merge-patch+json", body.to_string().into()).await.unwrap();
    let has_canary = |view: &kapr::sandbox::ClusterSnapshot| view.list("replicasets", "shop").len() == 2;
    cluster.sandbox.wait_until(std::time::Duration::from_secs(30), has_canary).await.unwrap();
    let refused = run(&workdir, &[&QUICK_ROLLOUT[..], &["--set=app=requests.cpu=150m"]].concat());
    refused.assert_error(
        7,
        &["rollout/web is in the middle of an update", "kubectl argo rollouts get rollout web -n shop"],
    );
    cluster.assert_untouched();
}

async fn set_field(cluster: &Cluster, pointer: &str, value: Value) {
    let body = json!([{"op": "add", "path": pointer, "value": value}]).to_string();
    cluster.sandbox.request("PATCH", API_PATH, "application/json-patch+json", body.into()).await.unwrap();
}

fn rollout_and_adopt(workdir: &TestDir) -> CommandOutput {
    run(workdir, &[&QUICK_ROLLOUT[..], &["--set=app=requests.cpu=150m", "--persist=adopt"]].concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_manifest_restores_the_old_values() {
    let workdir = TestDir::new();
    let cluster = cluster(&workdir).await;
    let old_template = cluster.sandbox.view().get("rollouts", "shop", "web").unwrap()["spec"]["template"].clone();
    let adopted = rollout_and_adopt(&workdir);
    assert_eq!(adopted.code, Some(0), "{adopted:?}");
    assert!(!run(&workdir, &["status"]).stdout.contains("stale"));
    // Without steps, the update does not pause.
    set_field(&cluster, "/spec/strategy", json!({"canary": {}})).await;
    set_field(&cluster, "/spec/template", old_template).await;
    let is_restored = |view: &kapr::sandbox::ClusterSnapshot| {
        let pods = view.list("pods", "shop");
        pods.len() == 3 && pods.iter().all(|pod| pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] == "100m")
    };
    assert!(cluster.sandbox.wait_until(std::time::Duration::from_secs(30), is_restored).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn status_warns_about_a_stale_hash() {
    let workdir = TestDir::new();
    let cluster = cluster(&workdir).await;
    assert_eq!(rollout_and_adopt(&workdir).code, Some(0));
    // Adoption incremented `collisionCount`, so that the old template no longer hashes to the stable ReplicaSet.
    let reset = json!({"status": {"collisionCount": null}}).to_string();
    cluster
        .sandbox
        .request("PATCH", &format!("{API_PATH}/status"), "application/merge-patch+json", reset.into())
        .await
        .unwrap();
    let status = run(&workdir, &["status"]);
    assert!(status.stdout.contains("stale pod template hash"), "{status:?}");
    let status: Value = serde_json::from_str(&run(&workdir, &["status", "-o=json"]).stdout).unwrap();
    assert!(text(&status["staleHash"]["repair"]).ends_with(r#"'{"status":{"collisionCount":1}}'"#), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn adoption_replaces_no_pod_if_the_template_has_a_numeric_quantity_and_an_empty_value() {
    let workdir = TestDir::new();
    let cluster = Cluster::with_manifest(&workdir, |manifest| {
        as_rollout(manifest).replace("limits: {memory: 128Mi}}", "limits: {cpu: '1'}}\n        env: [{name: PROXY}]")
    })
    .await;
    set_field(&cluster, "/spec/template/spec/containers/0/resources/limits/cpu", 1.into()).await;
    set_field(&cluster, "/spec/template/spec/containers/0/env/0/value", "".into()).await;
    let original_pods = cpu_by_uid(&cluster);
    let adopted = rollout_and_adopt(&workdir);
    assert_eq!(adopted.code, Some(0), "{adopted:?}");
    assert_eq!(cpu_by_uid(&cluster), original_pods.into_keys().map(|uid| (uid, "150m".to_owned())).collect());
    assert_eq!(cluster.sandbox.view().list("replicasets", "shop").len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn blue_green_is_refused_before_any_write() {
    let workdir = TestDir::new();
    let cluster = cluster(&workdir).await;
    set_field(&cluster, "/spec/strategy", json!({"blueGreen": {"activeService": "web"}})).await;
    rollout_and_adopt(&workdir).assert_error(7, &["is not a canary Rollout"]);
    cluster.assert_untouched();
}
