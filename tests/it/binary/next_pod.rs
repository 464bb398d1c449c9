//! Admission of the next pod: what stops `adopt` and `--persist`, and what only warns.

use std::sync::Arc;

use kapr::sandbox::{Fault, LoggedRequest, Phase, StatusError};

use super::process::{Cluster, CommandOutput, TestDir};

const RATIO: &str =
    "admission webhook \"ratio.example.com\" denied the request: the limit is too far above the request";

fn rollout(workdir: &TestDir, cpu: &str, flags: &[&str]) -> CommandOutput {
    let values = format!("--set=app=requests.cpu={cpu}");
    let command =
        ["rollout", "deploy/web", "-n", "shop", &values, "--steps=100%", "--pause=0s", "--min-ready=0s", "-y"];
    workdir.run(&[&command, flags].concat())
}

fn warnings(output: &CommandOutput) -> String {
    output.stderr.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Rejects kapr's dry runs of a pod that has this text.
fn reject_pods_with(cluster: &Cluster, text: &'static str) {
    cluster.sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
        let is_creation = phase == Phase::Before && request.method == "POST" && request.path.ends_with("/pods");
        if is_creation && String::from_utf8_lossy(&request.body).contains(text) {
            Fault::Error(StatusError::new(400, "", RATIO))
        } else {
            Fault::None
        }
    })));
}

/// Without pods the workload needs no hold, but the manifest would still bring the values.
#[tokio::test(flavor = "multi_thread")]
async fn changed_values_stop_the_deploy_of_a_workload_without_pods() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    assert_eq!(rollout(&workdir, "20m", &[]).code, Some(0));
    let path = "/apis/apps/v1/namespaces/shop/deployments/web/scale";
    let body = r#"{"spec": {"replicas": 0}}"#;
    cluster.sandbox.request("PATCH", path, "application/merge-patch+json", body.into()).await.unwrap();
    cluster.sandbox.behave("shop", "", |behavior| behavior.new_pod_cpu_floor = Some(50));
    let output = workdir.run(&["adopt", "deploy/web", "-n", "shop", "-y", "--", "touch", "deployed"]);
    output.assert_error(7, &["admission would change new pods to app: requests.cpu 50m"]);
    assert!(!workdir.dir.path().join("deployed").exists());
}

/// The pending policy would turn the earlier values into its own.
#[tokio::test(flavor = "multi_thread")]
async fn an_own_policy_is_no_objection() {
    let workdir = TestDir::new();
    let _cluster = Cluster::start(&workdir).await;
    for cpu in ["20m", "30m", "20m"] {
        let output = rollout(&workdir, cpu, &["--persist=pods"]);
        assert_eq!(output.code, Some(0), "{output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_is_not_stopped() {
    let workdir = TestDir::new();
    let flux = "{name: web, labels: {kustomize.toolkit.fluxcd.io/name: shop}, ";
    let cluster = Cluster::with_manifest(&workdir, |manifest| manifest.replace("{name: web, ", flux)).await;
    assert_eq!(rollout(&workdir, "20m", &[]).code, Some(0));
    let path = "/apis/apps/v1/namespaces/shop/deployments/web";
    let sync =
        r#"[{"op": "replace", "path": "/spec/template/spec/containers/0/resources/requests/cpu", "value": "20m"}]"#;
    cluster.sandbox.request("PATCH", path, "application/json-patch+json", sync.into()).await.unwrap();
    let is_synced = |view: &kapr::sandbox::ClusterSnapshot| {
        let status = &view.get("deployments", "shop", "web").unwrap()["status"];
        status["observedGeneration"] == 2 && status["updatedReplicas"] == 3 && view.list("pods", "shop").len() == 3
    };
    cluster.sandbox.wait_until(std::time::Duration::from_secs(30), is_synced).await.unwrap();
    reject_pods_with(&cluster, "\"100m\"");
    workdir.run(&["rollback", "deploy/web", "-n", "shop", "-y"]);
    let output =
        workdir.run(&["adopt", "deploy/web", "-n", "shop", "-y", "--hold-timeout=1s", "--", "touch", "deployed"]);
    assert!(workdir.dir.path().join("deployed").exists(), "{output:?}");
    assert!(warnings(&output).contains("with the restored values, new pods would be rejected"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_values_of_an_earlier_run_are_persisted_too() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    reject_pods_with(&cluster, "\"20m\"");
    assert_eq!(rollout(&workdir, "20m", &[]).code, Some(0));
    let memory = ["rollout", "deploy/web", "-n", "shop", "--set=app=requests.memory=50Mi", "--persist=adopt", "-y"];
    workdir.run(&memory).assert_error(7, &[RATIO]);
}

/// The policy is newer than the run, and selects pods by the label of their ReplicaSet.
#[tokio::test(flavor = "multi_thread")]
async fn resume_asks_again() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let start = ["rollout", "deploy/web", "-n", "shop", "--set=app=requests.cpu=20m", "--persist=adopt", "-y"];
    assert_eq!(workdir.run(&[&start[..], &["--timeout=2s"]].concat()).code, Some(5));
    cluster.sandbox.intercept(Some(Arc::new(|_, request: &LoggedRequest| {
        let body = String::from_utf8_lossy(&request.body);
        let is_selected = request.path.ends_with("/pods") && body.contains("pod-template-hash");
        if is_selected && body.contains("\"20m\"") {
            Fault::Error(StatusError::new(400, "", RATIO))
        } else {
            Fault::None
        }
    })));
    workdir.run(&["resume", "deploy/web", "-n", "shop", "-y"]).assert_error(7, &[RATIO, "rollback"]);
}
