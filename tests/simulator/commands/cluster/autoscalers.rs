//! Interaction with autoscalers and scheduler preemption.

use kapr::sandbox::Version;
use serde_json::{Value, json};

use super::{VALUES, assert_contains, document, merge, roll_out, web};
use crate::world::{Shop, World};

const PLAN: &str = "plan deploy/web --set app=requests.cpu=250m";

/// Applies an HPA for `web`, with the `fields` merged into it. Its status has 5 pods at its target of 80% of the CPU.
async fn apply_hpa(shop: &Shop, fields: &Value) {
    let mut hpa = json!({
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "keda-hpa-web", "namespace": "shop"},
        "spec": {
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "maxReplicas": 10,
            "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": utilization()}}],
        },
    });
    json_patch::merge(&mut hpa, fields);
    shop.sandbox.apply(hpa).await.unwrap();

    let current = json!({"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": 80}}});
    let status = json!({"status": {"currentReplicas": 5, "desiredReplicas": 5, "currentMetrics": [current]}});
    merge(shop, "/apis/autoscaling/v2/namespaces/shop/horizontalpodautoscalers/keda-hpa-web/status", &status).await;
}

fn utilization() -> Value {
    json!({"type": "Utilization", "averageUtilization": 80})
}

const VPA: &str = "\
apiVersion: autoscaling.k8s.io/v1
kind: VerticalPodAutoscaler
metadata: {name: web, namespace: shop}
spec: {targetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}
status: {recommendation: {containerRecommendations: [{containerName: app, target: {cpu: 250m, memory: 96Mi}}]}}
";

#[tokio::test(start_paused = true)]
async fn recommender_output_excludes_autoscaled_requests() {
    let shop = web(2).file("vpa.yaml", VPA).start().await;
    let keda = json!({"apiVersion": "keda.sh/v1alpha1", "kind": "ScaledObject", "name": "web-load", "uid": "u1", "controller": true});
    apply_hpa(&shop, &json!({"metadata": {"ownerReferences": [keda]}})).await;

    let planned = shop.kapr("plan -f vpa.yaml -o json").await.succeeds();
    assert_eq!(
        planned.stderr,
        "skipped from vpa.yaml:1: app: requests.cpu 250m, because ScaledObject \"web-load\" scales deployment/web on it; to \
         change it anyway: kubectl kapr plan deployment/web -n shop --set app=requests.cpu=250m\n"
    );
    let target = json!({"app": {"requests": {"memory": "96Mi"}, "limits": {"memory": "192Mi"}}});
    assert_eq!(planned.document()["target"], target);

    shop.edit("vpa.yaml", ", memory: 96Mi", "");
    let reason = "scales deployment/web on every value that vpa.yaml:1 recommends: app: requests.cpu 250m";
    shop.kapr("rollout -f vpa.yaml --yes").await.fails_with(7, &[reason, "--set app=requests.cpu=250m"]);
    shop.assert_untouched();
}

#[tokio::test(start_paused = true)]
async fn an_explicit_value_warns_about_the_hpa_target() {
    let shop = web(1).start().await;
    let message = "HorizontalPodAutoscaler \"keda-hpa-web\" targets 80% of requests.cpu: 80m per pod now, 200m after the \
                   resize; at the current load this metric scales to about 2 pods instead of 5";
    let warning = json!({
        "code": "hpa", "name": "keda-hpa-web", "by": "HorizontalPodAutoscaler \"keda-hpa-web\"", "key": "requests.cpu",
        "percent": 80, "before": 80, "after": 200, "pods": [5, 2], "message": message,
    });
    let sidecar = json!({"name": "cpu", "container": "log", "target": utilization()});
    let on_sidecar = json!({"spec": {"metrics": [{"type": "ContainerResource", "containerResource": sidecar}]}});

    for (fields, concerns) in [(json!({}), json!([warning])), (on_sidecar, json!([]))] {
        apply_hpa(&shop, &fields).await;
        let plan = document(&shop, PLAN).await;
        assert_eq!(plan["target"], json!({"app": {"requests": {"cpu": "250m"}}}));
        assert_eq!(plan["pods"][0]["concerns"], concerns);
    }
    shop.assert_untouched();
}

const HIGH_PRIORITY: &str =
    "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 1000}";
const SPARE_POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: spare, namespace: shop}
spec: {containers: [{name: app, image: a, resources: {requests: {cpu: 1500m}}}]}
";

/// At 200m each, the three pods of `web` no longer fit beside `spare`.
#[tokio::test(start_paused = true)]
async fn preempted_pods_are_in_the_result_and_the_report() {
    let world = World::new().version(Version::V1_38).node("only", "2", "64Gi");
    let world = world.manifest(HIGH_PRIORITY).manifest(SPARE_POD).deployment("web", 3, VALUES);
    let shop = world.with_template(&json!({"spec": {"priorityClassName": "high"}})).start().await;
    roll_out(&shop, "--requests cpu=200m").await.fails_with(7, &["shop/spare", "--allow-preemption"]);

    let output = roll_out(&shop, "--requests cpu=200m --allow-preemption").await.succeeds();
    assert_contains(&output.stdout, &["preempted     1 pod preempted by the scheduler: shop/spare\n"]);
    assert_eq!(document(&shop, "report deploy/web").await["workloads"][0]["preempted"], json!(["shop/spare"]));
    let markdown = shop.kapr("report deploy/web -o markdown").await.succeeds();
    assert_contains(&markdown.stdout, &["Preemption", "shop/spare"]);

    // The rollback lowers the requests, so it needs no --allow-preemption.
    shop.kapr("rollback deploy/web --yes").await.succeeds();
}

async fn report_cluster_autoscaler_at(shop: &Shop, time: &str) {
    let annotations = json!({"cluster-autoscaler.kubernetes.io/last-updated": format!("{time}.35 +0000 UTC")});
    let metadata = json!({"name": "cluster-autoscaler-status", "namespace": "kube-system", "annotations": annotations});
    shop.sandbox.apply(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})).await.unwrap();
}

fn note_about(autoscaler: &str) -> Value {
    json!([format!(
        "{autoscaler} manages this cluster's nodes: a rescheduled pod gets app: requests.cpu 100m from the template, \
         not these values; --persist=adopt keeps them"
    )])
}

/// Detects Karpenter from a node label, and the cluster autoscaler from its status ConfigMap.
#[tokio::test(start_paused = true)]
async fn a_node_autoscaler_adds_one_note_unless_the_values_are_adopted() {
    let shop = web(2).manifest("{apiVersion: v1, kind: Namespace, metadata: {name: kube-system}}").start().await;
    assert_eq!(document(&shop, PLAN).await["notes"], json!([]));

    report_cluster_autoscaler_at(&shop, "2026-01-01 10:00:00").await;
    assert_eq!(document(&shop, PLAN).await["notes"], json!([]), "a stale status must be ignored");
    report_cluster_autoscaler_at(&shop, &shop.clock.now().strftime("%Y-%m-%d %H:%M:%S").to_string()).await;
    assert_eq!(document(&shop, PLAN).await["notes"], note_about("the cluster autoscaler"));

    let label = json!({"metadata": {"labels": {"karpenter.sh/nodepool": "default"}}});
    for node in ["node-1", "node-2"] {
        merge(&shop, &format!("/api/v1/nodes/{node}"), &label).await;
    }
    assert_eq!(document(&shop, PLAN).await["notes"], note_about("Karpenter"));
    assert_eq!(document(&shop, &format!("{PLAN} --persist=adopt")).await["notes"], json!([]));
    shop.assert_untouched();
}
