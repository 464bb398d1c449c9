//! The text of a pull request.

use kapr::sandbox::DenyRule;
use serde_json::json;

use super::{PROPOSE, VALUES, assert_says, on_branch, push_edit, team};
use crate::world::World;

const TEXT: &str = "plan -n shop --from git -o markdown --cpu-price=20";

/// Prometheus has a week in which each pod of the last object has used 20m and 100Mi.
fn with_history(world: World) -> World {
    let annotations = json!({
        "sandbox.kapr.dev/history": "7d",
        "sandbox.kapr.dev/cpu-demand": "20m",
        "sandbox.kapr.dev/memory-usage": "100Mi",
    });
    world.with_template(&json!({"metadata": {"annotations": annotations}}))
}

#[tokio::test(start_paused = true)]
async fn the_reason_of_a_recommendation_reaches_the_plan() {
    let mut world = World::new().repository().prometheus();
    for name in ["api", "other", "web"] {
        world = with_history(world.deployment(name, 1, VALUES));
    }
    let shop = world.start().await;
    shop.sandbox.deny(vec![DenyRule::new("patch", "", "pods", "resize")]);

    let table = shop.kapr("recommend --history=7d -o markdown").await.succeeds();
    assert_says(&table, &["**Total:** 3 workloads", "| requests.cpu | 100m | 25m | 20m | 20m | p95 usage 20m + "]);

    let values = shop.kapr("recommend deployment/web --history=7d -o yaml").await.succeeds();
    shop.write("shop.yaml", &values.stdout);
    shop.git("switch --create resize");
    shop.kapr(PROPOSE).await.succeeds();

    let plan = shop.kapr(&format!("{TEXT} --history=7d --require-canary")).await.succeeds();
    assert_says(&plan, &["`requests.cpu`: p95 usage 20m + ", "with read-only access", "Planned checks"]);
    assert_says(&shop.kapr("plan -f shop.yaml -o markdown").await.succeeds(), &["| 100m | 25m | - | - |"]);
}

#[tokio::test(start_paused = true)]
async fn a_starved_request_is_the_first_risk_and_the_total_has_the_pods_of_its_hpa() {
    let shop = on_branch(with_history(team()).prometheus()).await;
    let hpa = "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: web, namespace: shop}, spec: {\
        maxReplicas: 10, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}, \
        metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 100}}}]}}";
    shop.sandbox.apply_yaml(hpa).await.unwrap();
    push_edit(&shop, "cpu: 50m", "cpu: 10m");

    let risk = "its CPU usage is 20m (p95), above the new request of 10m";
    let text = shop.kapr(&format!("{TEXT} --history=7d")).await.succeeds();
    assert_says(&text, &["300m → 60m", "will add: about 3"]);
    assert!(text.stdout.contains(&format!("### Risks\n\n- `deployment/web`: container app: {risk}")), "{text:?}");

    assert_says(&shop.kapr("plan -n shop --from git --history=7d").await.succeeds(), &[risk]);
    assert_says(&shop.kapr(TEXT).await.succeeds(), &["An HPA may add pods", "not compared with the usage"]);
}

#[tokio::test(start_paused = true)]
async fn a_cron_job_has_a_sum_of_its_own() {
    let job = "apiVersion: batch/v1\nkind: CronJob\nmetadata: {name: mail, namespace: shop}\n\
        spec: {schedule: '0 0 1 1 *', jobTemplate: {spec: {template: {spec: {restartPolicy: Never, \
        containers: [{name: app, image: mail, resources: {requests: {cpu: 700m}}}]}}}}}\n";
    let shop = on_branch(team().manifest(job)).await;
    shop.edit("mail.yaml", "700m", "400m");
    shop.push_all();

    let text = shop.kapr(TEXT).await.succeeds();
    assert_says(&text, &["300m → 150m", "3.00 less", "While each CronJob runs a pod", "700m → 400m"]);
}
