//! What `evict` says before it replaces a pod.

use std::time::Duration;

use insta::assert_snapshot;
use serde_json::json;

use super::cluster::{MEMORY, MEMORY_LIMIT, RESOURCES, deployment, web};
use super::journey::Journey;

const FRAGILE: &str = "
apiVersion: v1
kind: Pod
metadata:
  name: notebook
  namespace: shop
  labels: {team: search}
  annotations: {karpenter.sh/do-not-disrupt: 'true', cluster-autoscaler.kubernetes.io/safe-to-evict: 'true'}
spec:
  volumes: [{name: home, emptyDir: {}}]
  containers: [{name: app, image: app}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent, namespace: shop}
spec:
  selector: {matchLabels: {app: agent}}
  template:
    metadata:
      labels: {app: agent, team: search}
      annotations: {karpenter.sh/do-not-disrupt: 'false', cluster-autoscaler.kubernetes.io/safe-to-evict: 'false'}
    spec: {containers: [{name: app, image: app}]}
";

fn job(name: &str, policy: &str) -> String {
    let pod = format!("{{restartPolicy: Never, containers: [{{name: app, image: app, resources: {RESOURCES}}}]}}");
    let template = format!("{{metadata: {{labels: {{app: {name}, team: search}}}}, spec: {pod}}}");
    format!(
        "{{apiVersion: batch/v1, kind: Job, metadata: {{name: {name}, namespace: shop}}, spec: {{{policy}, template: {template}}}}}"
    )
}

fn budget(name: &str, rule: &str) -> String {
    let spec = format!("{{{rule}, selector: {{matchLabels: {{app: {name}}}}}}}");
    format!(
        "{{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {{name: {name}, namespace: shop}}, spec: {spec}}}"
    )
}

#[tokio::test(start_paused = true)]
async fn a_replacement_loses_the_values_of_a_run() {
    let mut journey = Journey::start(&[web()]).await;
    journey.kapr("evict deploy/web --off-target --yes", 7).await;
    journey.kapr("rollout deploy/web --requests=memory=80Mi --yes", 0).await;
    journey.kapr("evict deploy/web --dry-run", 0).await;
    journey.kapr("evict deploy/web --off-target", 0).await;

    let pod = journey.first_pod("web");
    journey.sandbox.clear_requests();
    journey.kapr(&format!("evict {pod} --mode=api"), 0).await;
    assert!(
        !journey.sandbox.requests().iter().any(|request| request.path.ends_with("/configmaps")),
        "only one record is read"
    );
    journey.settle().await;
    assert_eq!(journey.pods("web", MEMORY), ["64Mi", "80Mi", "80Mi"]);
    journey.kapr("evict deploy/web --off-target --yes", 7).await;

    let paused = web().replace("64Mi", "80Mi").replace("replicas: 3", "replicas: 3\n  paused: true");
    journey.apply("The Deployment is paused, and its template gets the values.", &paused).await;
    journey.kapr("evict deploy/web --off-target --yes", 7).await;
    journey.kapr("rollback deploy/web --yes", 0).await;
    journey.kapr("evict deploy/web --off-target --yes", 7).await;
    journey.kapr("evict deploy/web --dry-run", 0).await;

    assert_eq!(journey.pods("web", MEMORY), ["64Mi"; 3]);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn budgets_and_single_replicas_are_named() {
    let budgets =
        [budget("web", "minAvailable: 3"), budget("api", "maxUnavailable: 0"), budget("cart", "minAvailable: 100%")];
    let mut journey =
        Journey::start(&[web(), deployment("api", 2), deployment("cart", 2), deployment("cache", 1)]).await;
    let pods = journey.pod_uids();
    journey.decline("evict deploy/web deploy/cache deploy/web", 0).await;
    journey.kapr("evict deploy/cache < /dev/null", 2).await;

    let selector = json!({"pod-template-hash": journey.pods("cache", "/metadata/labels/pod-template-hash")[0]});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "pinned", "namespace": "shop"},
        "spec": {"selector": selector}});
    journey.apply("A Service selects the pod of cache by its hash.", &service.to_string()).await;
    journey.kapr("evict deploy/cache --surge --yes", 7).await;

    journey.apply("Three workloads get budgets.", &budgets.join("\n---\n")).await;
    journey.decline("evict deployment web api cart", 0).await;
    journey.kapr("evict deploy/web --surge=false --yes --timeout=10s", 5).await;

    journey.note(
        "`evict deploy/cache --surge=false --mode=request` is killed, in a cluster without an eviction controller.",
    );
    tokio::time::timeout(
        Duration::from_secs(5),
        journey.spawn("evict deploy/cache --surge=false --mode=request", "y\n"),
    )
    .await
    .unwrap_err();
    for line in ["status", "status deploy/cache", "status -A"] {
        journey.kapr(line, 0).await;
        assert_eq!(journey.json(line).await["evictions"][0]["requesters"][0], "kapr.dev/cli");
    }

    assert_eq!(journey.pod_uids(), pods);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_job_is_resized_because_an_eviction_would_fail_it() {
    let rule = "podFailurePolicy: {rules: [{action: FailJob, onPodConditions: [{type: DisruptionTarget}]}]}";
    let mut journey = Journey::start(&[
        FRAGILE.to_owned(),
        budget("agent", "maxUnavailable: 1"),
        job("import", "backoffLimit: 0"),
        job("index", rule),
    ])
    .await;
    journey.kapr("evict -l team=search", 7).await;
    journey.decline("evict -l team=search --force", 0).await;
    journey.kapr("evict job/index --dry-run=server", 0).await;

    journey.kapr("rollout job/import --limits=memory=160Mi --yes", 0).await;
    assert_eq!(journey.pods("import", MEMORY_LIMIT), ["160Mi"]);
    journey.kapr("export job/import --format=ssa", 0).await;
    journey.kapr("export job/import --format=recommendation > shop.yaml", 0).await;
    journey.kapr("plan -f shop.yaml --exit-code", 0).await;

    journey.kapr("evict job/import --yes", 7).await;
    journey.kapr("evict job/import --yes --force", 0).await;
    journey.settle().await;
    assert_eq!(
        journey.sandbox.view().get("jobs", "shop", "import").unwrap()["status"]["conditions"][0]["type"],
        "Failed"
    );
    assert_snapshot!(journey.transcript());
}
