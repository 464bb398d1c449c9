//! Admission of the next pod: what stops `adopt` and `--persist`, and what only warns.

use std::sync::Arc;

use kapr::sandbox::{DenyRule, Fault, LoggedRequest, Phase, StatusError};

use super::commit::{Tree, commit, manifest};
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

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_pod_stops_only_what_changes_the_template() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    reject_pods_with(&cluster, "\"20m\"");
    let plan = workdir.run(&["plan", "deploy/web", "-n", "shop", "--set=app=requests.cpu=20m", "--exit-code"]);
    assert_eq!(plan.code, Some(10), "{plan:?}");
    assert!(plan.stdout.contains("these values cannot be kept"), "{plan:?}");
    for mode in ["--persist=adopt", "--persist=pods"] {
        rollout(&workdir, "20m", &[mode]).assert_error(7, &[RATIO]);
    }
    cluster.assert_untouched();

    let validated = rollout(&workdir, "20m", &[]);
    assert_eq!(validated.code, Some(0), "{validated:?}");
    assert!(warnings(&validated).contains(RATIO), "{validated:?}");
    cluster.sandbox.clear_requests();
    for deploy in [&[][..], &["--", "touch", "deployed"]] {
        workdir.run(&[&["adopt", "deploy/web", "-n", "shop", "-y"], deploy].concat()).assert_error(7, &[RATIO]);
    }
    assert!(!workdir.dir.path().join("deployed").exists());
    assert!(!cluster.sandbox.requests().iter().any(LoggedRequest::is_write));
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

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_checked_is_named_and_stops_nothing() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    reject_pods_with(&cluster, "");
    let output = rollout(&workdir, "20m", &["--persist=adopt"]);
    assert_eq!(output.code, Some(0), "{output:?}");
    assert!(warnings(&output).contains("not checked: today's values are rejected too"), "{output:?}");

    cluster.sandbox.intercept(None);
    cluster.sandbox.deny(vec![DenyRule::new("create", "", "pods", "")]);
    assert_eq!(rollout(&workdir, "30m", &[]).code, Some(0));
    let output = workdir.run(&["adopt", "deploy/web", "-n", "shop", "-y"]);
    assert_eq!(output.code, Some(0), "{output:?}");
    assert!(warnings(&output).contains("not checked: no permission to create pods"), "{output:?}");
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

#[rstest::rstest]
#[case::single(&[])]
#[case::fleet(&["--parallel=1"])]
#[tokio::test(flavor = "multi_thread")]
async fn rejected_values_get_no_adopt_and_their_rollback_holds_nothing(#[case] flags: &[&str]) {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let run = |args: &[&str]| workdir.run(&[args, &["deploy/web", "-n", "shop"]].concat());
    reject_pods_with(&cluster, "\"20m\"");
    for output in [rollout(&workdir, "20m", flags), run(&["status"]), run(&["report"])] {
        assert!(!output.stdout.contains("kapr adopt"), "{output:?}");
        assert!(output.stdout.contains("kapr rollback"), "{output:?}");
    }
    assert_eq!(run(&["rollback", "-y"]).code, Some(0));
    let denied = run(&["denied", "-o", "json"]);
    assert_eq!(denied.code, Some(0), "{denied:?}");
    assert!(!denied.stdout.contains("20m"), "{denied:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn commit_warns_about_rejected_values_and_strict_refuses_them() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let tree = Tree::new(&workdir, "repo", &[("web.yaml", &manifest("web"))]);
    let run = |flags: &[&str]| commit(&workdir, &tree.root, &[&["deploy/web", "-y"], flags].concat());
    reject_pods_with(&cluster, "\"20m\"");
    workdir.put(
        "cut.yaml",
        "{apiVersion: kapr.dev/v1alpha1, kind: Recommendation, spec: {workload: {kind: Deployment, name: web}, \
         containers: [{name: app, requests: {cpu: 20m}}]}}",
    );
    run(&["--strict", "-f", "cut.yaml"]).assert_error(7, &[RATIO]);
    assert_eq!(rollout(&workdir, "20m", &[]).code, Some(0));
    run(&["--strict"]).assert_error(7, &[RATIO]);

    // Today's answer counts, and the recorded one only for a user who may not ask.
    cluster.sandbox.intercept(None);
    assert_eq!(run(&["--strict", "--dry-run"]).code, Some(0));
    cluster.sandbox.deny(vec![DenyRule::new("create", "", "pods", "")]);
    run(&["--strict"]).assert_error(7, &[RATIO]);

    let output = run(&[]);
    assert!(warnings(&output).contains(RATIO) && !output.stderr.contains("kapr adopt"), "{output:?}");
    assert_eq!(tree.commits(), 2);
}
