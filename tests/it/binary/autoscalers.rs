//! Interaction with autoscalers and scheduler preemption, against the sandbox.

use std::time::Duration;

use kapr::sandbox::{NodeConfig, SandboxConfig, Version};
use serde_json::{Value, json};

use super::process::{Cluster, TestDir};

/// Applies an HPA for `web`, whose status has 5 pods at 80% CPU utilization. `extra_metadata` is empty, or YAML
/// fields with a leading comma.
async fn apply_hpa(cluster: &Cluster, metric: &str, extra_metadata: &str) {
    let hpa = format!(
        "{{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {{name: keda-hpa-web, namespace: shop{extra_metadata}}}, \
         spec: {{scaleTargetRef: {{apiVersion: apps/v1, kind: Deployment, name: web}}, maxReplicas: 10, metrics: [{metric}]}}}}"
    );
    cluster.sandbox.apply_yaml(&hpa).await.unwrap();
    let current = json!({"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": 80}}});
    let status = json!({"status": {"currentReplicas": 5, "desiredReplicas": 5, "currentMetrics": [current]}});
    let path = "/apis/autoscaling/v2/namespaces/shop/horizontalpodautoscalers/keda-hpa-web/status";
    let response =
        cluster.sandbox.request("PATCH", path, "application/merge-patch+json", status.to_string().into()).await;
    response.unwrap();
}

const POD_CPU_METRIC: &str =
    "{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 80}}}";
const SIDECAR_METRIC: &str = "{type: ContainerResource, containerResource: {name: cpu, container: log, target: {type: \
                              Utilization, averageUtilization: 80}}}";
const KEDA_OWNER: &str = ", ownerReferences: [{apiVersion: keda.sh/v1alpha1, kind: ScaledObject, name: web-load, uid: u1, controller: true}]";

fn vpa_manifest(target: &str) -> String {
    format!(
        "{{apiVersion: autoscaling.k8s.io/v1, kind: VerticalPodAutoscaler, metadata: {{name: web, namespace: shop}}, \
         spec: {{targetRef: {{apiVersion: apps/v1, kind: Deployment, name: web}}}}, \
         status: {{recommendation: {{containerRecommendations: [{{containerName: app, target: {target}}}]}}}}}}"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn recommender_output_excludes_autoscaled_requests() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    apply_hpa(&cluster, POD_CPU_METRIC, KEDA_OWNER).await;
    workdir.put("vpa.yaml", vpa_manifest("{cpu: 250m, memory: 96Mi}"));
    let planned = workdir.run(&["plan", "-f", "vpa.yaml", "-n", "shop", "-o", "json"]);
    assert_eq!(planned.code, Some(0), "{planned:?}");
    assert_eq!(
        planned.stderr,
        "skipped from vpa.yaml:1: app: requests.cpu 250m, because ScaledObject \"web-load\" scales deployment/web on it; to \
         change it anyway: kubectl kapr plan deployment/web -n shop --set app=requests.cpu=250m\n"
    );
    let plan: Value = serde_json::from_str(&planned.stdout).unwrap();
    assert_eq!(plan["target"], json!({"app": {"requests": {"memory": "96Mi"}, "limits": {"memory": "192Mi"}}}));

    workdir.put("vpa.yaml", vpa_manifest("{cpu: 250m}"));
    let refused = workdir.run(&["rollout", "-f", "vpa.yaml", "-n", "shop", "--yes"]);
    refused.assert_error(
        7,
        &[
            "scales deployment/web on every value that vpa.yaml:1 recommends: app: requests.cpu 250m",
            "--set app=requests.cpu=250m",
        ],
    );
    cluster.assert_untouched();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_explicit_value_warns_about_the_hpa_target() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    apply_hpa(&cluster, POD_CPU_METRIC, "").await;
    let plan = ["plan", "deploy/web", "-n", "shop", "--set=app=requests.cpu=250m", "-o", "json"];
    let warnings = || {
        let planned = workdir.run(&plan);
        let plan: Value = serde_json::from_str(&planned.stdout).unwrap();
        assert_eq!(plan["target"], json!({"app": {"requests": {"cpu": "250m"}}}));
        plan["pods"][0]["concerns"].clone()
    };
    let message = "HorizontalPodAutoscaler \"keda-hpa-web\" targets 80% of requests.cpu: 80m per pod now, 200m after the resize; at the current load this metric scales to about 2 pods instead of 5";
    assert_eq!(
        warnings(),
        json!([{
            "code": "hpa", "name": "keda-hpa-web", "by": "HorizontalPodAutoscaler \"keda-hpa-web\"", "key": "requests.cpu",
            "percent": 80, "before": 80, "after": 200, "pods": [5, 2], "message": message,
        }])
    );
    // The metric is for another container.
    apply_hpa(&cluster, SIDECAR_METRIC, "").await;
    assert_eq!(warnings(), json!([]));
    cluster.assert_untouched();
}

const PRIORITY_CLASS_AND_SPARE_POD: &str = "
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: high}
value: 1000
---
apiVersion: v1
kind: Pod
metadata: {name: spare, namespace: shop}
spec: {containers: [{name: app, image: a, resources: {requests: {cpu: 1500m}}}]}
---";

/// The node has 2 CPUs: `spare` requests 1500m, and the three `web` pods 100m each. At 200m each, they preempt `spare`.
#[tokio::test(flavor = "multi_thread")]
async fn preempted_pods_are_in_the_result_and_the_report() {
    let workdir = TestDir::new();
    let nodes = vec![NodeConfig::new("only", "2", "64Gi")];
    let config = SandboxConfig { version: Version::V1_38, nodes, ..SandboxConfig::default() };
    let add_priority_and_spare_pod = |manifest: &str| {
        let (namespace, rest) = manifest.split_once("---").unwrap();
        let rest = rest.replace("    spec:\n", "    spec:\n      priorityClassName: high\n");
        format!("{namespace}---{PRIORITY_CLASS_AND_SPARE_POD}{rest}")
    };
    let cluster = Cluster::with_config(&workdir, config, add_priority_and_spare_pod).await;
    let ready = cluster.sandbox.wait_until(Duration::from_secs(30), |view| view.ready_pods("shop", "") == 4).await;
    ready.unwrap_or_else(|_| panic!("timed out waiting for 4 ready pods"));
    let quick = ["--steps=100%", "--pause=0s", "--min-ready=0s", "--yes", "-n", "shop"];
    let rollout = [&["rollout", "deploy/web", "--set=app=requests.cpu=200m"], &quick[..]].concat();
    workdir.run(&rollout).assert_error(7, &["shop/spare", "--allow-preemption"]);
    let output = workdir.run(&[&rollout[..], &["--allow-preemption"]].concat());
    assert_eq!(output.code, Some(0), "{output:?}");
    let expected = "1 pod preempted by the scheduler: shop/spare";
    assert!(output.stdout.contains(&format!("preempted     {expected}\n")), "{}", output.stdout);
    let json = |verb: &str| -> Value {
        serde_json::from_str(&workdir.run(&[verb, "deploy/web", "-n", "shop", "-o", "json"]).stdout).unwrap()
    };
    assert_eq!(json("report")["workloads"][0]["preempted"], json!(["shop/spare"]));
    let markdown = workdir.run(&["report", "deploy/web", "-n", "shop", "-o", "markdown"]);
    assert!(markdown.stdout.contains("Preemption") && markdown.stdout.contains("shop/spare"), "{}", markdown.stdout);
    // The rollback lowers the requests, so it needs no --allow-preemption.
    let rollback = workdir.run(&["rollback", "deploy/web", "-n", "shop", "--yes", "-o", "json"]);
    assert_eq!(rollback.code, Some(0), "{rollback:?}");
}

/// Detects Karpenter from a node label, and the cluster autoscaler from its status ConfigMap.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_autoscaler_adds_one_note_unless_the_values_are_adopted() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let notes = |flags: &[&str]| {
        let planned = workdir
            .run(&[&["plan", "deploy/web", "-n", "shop", "--set=app=requests.cpu=250m", "-o", "json"], flags].concat());
        let plan: Value = serde_json::from_str(&planned.stdout).unwrap();
        plan["notes"].clone()
    };
    assert_eq!(notes(&[]), json!([]));
    let status_updated_at = |at: &str| {
        format!(
            "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: cluster-autoscaler-status, namespace: kube-system, \
             annotations: {{cluster-autoscaler.kubernetes.io/last-updated: '{at}.35 +0000 UTC'}}}}}}"
        )
    };
    cluster.sandbox.apply_yaml("{apiVersion: v1, kind: Namespace, metadata: {name: kube-system}}").await.unwrap();
    cluster.sandbox.apply_yaml(&status_updated_at("2026-01-01 10:00:00")).await.unwrap();
    assert_eq!(notes(&[]), json!([]), "a stale status ConfigMap must be ignored");
    let now = jiff::Timestamp::now().strftime("%Y-%m-%d %H:%M:%S").to_string();
    cluster.sandbox.apply_yaml(&status_updated_at(&now)).await.unwrap();
    let reported = |subject: &str| {
        json!([format!(
            "{subject} manages this cluster's nodes: a rescheduled pod gets app: requests.cpu 100m from the \
             template, not these values; --persist=adopt keeps them"
        )])
    };
    assert_eq!(notes(&[]), reported("the cluster autoscaler"));
    for node in ["node-1", "node-2"] {
        let path = format!("/api/v1/nodes/{node}");
        let label = json!({"metadata": {"labels": {"karpenter.sh/nodepool": "default"}}}).to_string();
        cluster.sandbox.request("PATCH", &path, "application/merge-patch+json", label.into()).await.unwrap();
    }
    assert_eq!(notes(&[]), reported("Karpenter"));
    assert_eq!(notes(&["--persist=adopt"]), json!([]));
    cluster.assert_untouched();
}
