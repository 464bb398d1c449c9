//! Values from the usage history, a VerticalPodAutoscaler and KRR.

use insta::assert_snapshot;
use kapr::sandbox::PROMETHEUS_SERVICE;
use serde_json::{Value, json};

use super::cluster::{CPU, MEMORY_LIMIT, RESOURCES, deployment, web};
use super::journey::Journey;

const VPA: &str = "apiVersion: autoscaling.k8s.io/v1
kind: VerticalPodAutoscaler
metadata: {name: web, namespace: shop}
spec:
  targetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  updatePolicy: {updateMode: 'Off'}
status:
  recommendation:
    containerRecommendations:
    - {containerName: app, target: {cpu: 150m, memory: 96Mi}}
    - {containerName: istio-proxy, target: {cpu: 10m}}
";

const CRON_JOB: &str =
    "{apiVersion: batch/v1, kind: CronJob, metadata: {name: backup, namespace: shop}, spec: {schedule: '@yearly',
  jobTemplate: {spec: {template: {spec: {containers: [{name: app, image: app}]}}}}}}";

/// `api` runs a JVM, and `new` has only two hours of history.
async fn monitored_shop() -> Journey {
    let api = deployment("api", 1).replace("app:1", "app:1\n        command: [java, -Xmx512m]");
    let manifests = [web(), api, deployment("new", 1).replace("7d", "2h"), PROMETHEUS_SERVICE.to_owned()];
    Journey::start(
        &manifests.map(|manifest| manifest.replace("64Mi", "512Mi").replace("128Mi", "1Gi").replace("40Mi", "100Mi")),
    )
    .await
}

#[tokio::test(start_paused = true)]
async fn recommended_values_are_rolled_out() {
    let mut journey = monitored_shop().await;
    journey.kapr("recommend", 0).await;
    journey.kapr("recommend deploy/api --history=7d --request-margin=50% --lower-limits", 0).await;
    journey.kapr("recommend deploy/gone", 7).await;
    journey.kapr("recommend -l app=gone", 7).await;
    journey.kapr("recommend --history=12h", 2).await;
    assert_eq!(
        journey.json("recommend -A -l team=shop").await["total"],
        json!({"millicores": -300, "bytes": -3 * (396 << 20)})
    );
    journey.assert_untouched();

    journey.kapr("recommend -o yaml > shop.yaml", 0).await;
    journey.kapr("rollout -f shop.yaml --require-history=7d --parallel=2 --yes", 0).await;
    journey.kapr("recommend -o yaml", 0).await;

    assert_eq!(journey.pods("web", CPU), ["25m"; 3]);
    assert_eq!(journey.pods("new", CPU), ["100m"]);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn pinned_ignored_and_unsized_workloads_are_recommended() {
    let mut journey = monitored_shop().await;
    let pinned =
        "{apiVersion: v1, kind: Namespace, metadata: {name: shop, annotations: {kapr.dev/min: requests.cpu=50m}}}";
    journey.apply("The namespace gets kapr.dev/min: requests.cpu=50m.", pinned).await;
    journey.patch("api", r#"{"metadata": {"annotations": {"kapr.dev/ignore": "true"}}}"#).await;
    journey.apply("A Deployment without requests is added.", &deployment("bare", 1).replace(RESOURCES, "{}")).await;
    journey.apply("So is a CronJob that has never run.", CRON_JOB).await;

    journey.kapr("recommend", 0).await;
    journey.kapr("recommend -o yaml", 0).await;
    journey.kapr("recommend deployments -A --cpu-price=10 --currency=EUR", 0).await;
    journey.kapr("recommend cj/gone", 7).await;
    journey.kapr("recommend deploy/web -A", 2).await;
    journey.kapr("plan deploy/web --requests=cpu=30m", 0).await;

    journey.assert_untouched();
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn the_values_of_an_autoscaler_are_planned() {
    let mut journey = Journey::start(&[web(), VPA.to_owned()]).await;
    journey.kapr("recommend deploy/web", 7).await;
    journey.kapr("plan --from vpa/web", 7).await;

    journey.note("The autoscaler recommends 150m and 96Mi.");
    let path = "/apis/autoscaling.k8s.io/v1/namespaces/shop/verticalpodautoscalers/web/status";
    let status = serde_saphyr::from_str::<Value>(VPA).unwrap().to_string();
    journey.sandbox.request("PATCH", path, "application/merge-patch+json", status.into()).await.unwrap();
    journey.kapr("plan --from vpa/web", 0).await;
    assert_eq!(journey.json("plan -f web.yaml").await, journey.json("plan --from vpa/web").await);
    journey.kapr("plan --from vpa/api", 7).await;
    journey.kapr("revision --from vpa/web", 2).await;
    journey.kapr("rollout deploy/web --requests=cpu=1 --follow", 2).await;

    let range = "{apiVersion: v1, kind: LimitRange, metadata: {name: most, namespace: shop},
        spec: {limits: [{type: Container, default: {cpu: '1'}, max: {cpu: '1', memory: 160Mi}}]}}";
    journey.apply("A LimitRange allows 1 CPU and 160Mi.", range).await;
    journey.kapr("plan --from vpa/web --allow-one-way", 0).await;

    journey.patch("web", r#"{"metadata": {"annotations": {"kapr.dev/min": "plenty"}}}"#).await;
    journey.kapr("rollout --from vpa/web --yes", 7).await;
    journey.patch("web", r#"{"metadata": {"annotations": {"kapr.dev/min": null, "kapr.dev/ignore": "true"}}}"#).await;
    journey.kapr("rollout --from vpa/web --yes", 7).await;

    journey.note("A pipeline has the autoscaler in web.yaml, and no kubeconfig.");
    journey.variables.insert("KUBECONFIG".into(), "missing".into());
    journey.kapr("export -f web.yaml", 0).await;

    journey.assert_untouched();
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_krr_report_has_rows_that_no_resize_can_apply() {
    let workloads = [
        ("db", "{limits: {cpu: 200m, memory: 1Gi}}"),
        ("bare", "{}"),
        ("open", "{requests: {cpu: 100m, memory: 1Gi}}"),
    ];
    let mut journey =
        Journey::start(&workloads.map(|(name, resources)| deployment(name, 1).replace(RESOURCES, resources))).await;
    let titles = "Namespace,Name,Pods,Old Pods,Type,Container,Severity,CPU Diff,CPU Requests,CPU Limits,Memory Diff,Memory Requests,Memory Limits\n";
    let rows = workloads
        .map(|(name, _)| format!("shop,{name},1,0,Deployment,app,OK,,1 -> 50m,unset,,1Gi -> 300Mi,1Gi -> 300Mi\n"));
    journey.write("krr.csv", &(titles.to_owned() + &rows.concat()));

    journey.kapr("status -o csv", 0).await;
    journey.kapr("plan -f krr.csv deploy/bare", 7).await;
    journey.kapr("plan -f krr.csv deploy/db --strict", 7).await;
    journey.kapr("plan -f krr.csv --allow-one-way", 0).await;
    assert_eq!(journey.job("-f krr.csv").await["Job"]["spec"]["completions"], 2);
    journey.kapr("rollout -f krr.csv", 0).await;
    journey.kapr("plan -f krr.csv --exit-code", 0).await;

    assert_eq!(journey.pods("db", CPU), ["200m"]);
    assert_eq!(journey.pods("db", MEMORY_LIMIT), ["300Mi"]);
    assert_eq!(journey.pods("open", CPU), ["50m"]);
    assert_eq!(journey.pods("open", MEMORY_LIMIT), ["none"]);

    journey.kapr("rollback -f krr.csv --yes", 0).await;
    assert_eq!(journey.pods("db", MEMORY_LIMIT), ["1Gi"]);
    assert_snapshot!(journey.transcript());
}
