//! Workloads with rules of their own: an Argo Rollout, pod-level resources, and an operator.

use insta::assert_snapshot;

use super::cluster::{CPU, deployment, web};
use super::journey::Journey;

const POD_CPU: &str = "/status/resources/requests/cpu";

fn with_pod_resources(name: &str, resources: &str) -> String {
    deployment(name, 2).replace("containers:", &format!("resources: {resources}\n      containers:"))
}

fn owned_by(name: &str, version: &str, kind: &str) -> String {
    let owner = format!("{{apiVersion: {version}, kind: {kind}, name: hello, uid: u-1, controller: true}}");
    deployment(name, 1).replace("namespace: shop", &format!("namespace: shop, ownerReferences: [{owner}]"))
}

#[tokio::test(start_paused = true)]
async fn an_argo_rollout_keeps_its_pods() {
    let rollout = web().replace("apps/v1\nkind: Deployment", "argoproj.io/v1alpha1\nkind: Rollout");
    let steps = "strategy: {canary: {steps: [{setWeight: 34}, {pause: {}}]}}\n  replicas:";
    let mut journey = Journey::in_clone(&[rollout.replace("replicas:", steps)]).await;
    let pods = journey.pod_uids();
    journey.kapr("rollout rollout/web --requests=cpu=150m --persist=pods --yes", 7).await;
    journey.kapr("export rollout/web --set=app=requests.cpu=150m", 2).await;
    journey.kapr("export rollout/web --set=app=requests.cpu=150m --format=json6902", 0).await;

    journey.git("remote remove origin");
    journey.kapr("rollout rollout/web --requests=cpu=150m --yes", 0).await;
    journey.kapr("commit rollout/web --yes --context=staging", 0).await;
    journey.decline("adopt rollout/web --hold", 0).await;
    journey.kapr("adopt rollout/web --yes", 0).await;

    assert_eq!(journey.pods("web", CPU), ["150m"; 3]);
    assert_eq!(journey.pod_uids(), pods);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn pod_level_resources_follow_or_limit_a_resize() {
    let defaulted = with_pod_resources("web", "{limits: {memory: 256Mi}}");
    let explicit = with_pod_resources("api", "{requests: {cpu: 200m}, limits: {memory: 256Mi}}");
    let mut journey = Journey::start(&[defaulted, explicit]).await;
    journey.kapr("plan deploy/web --requests=cpu=150m", 0).await;
    for cpu in ["150m", "50m"] {
        journey.kapr(&format!("rollout deploy/web --requests=cpu={cpu} --yes"), 0).await;
        assert_eq!(journey.pods("web", POD_CPU), [cpu; 2]);
        journey.kapr("status deploy/web -o wide", 0).await;
        journey.kapr("rollback deploy/web --yes", 0).await;
        assert_eq!(journey.pods("web", POD_CPU), ["100m"; 2]);
    }

    journey.kapr("rollout deploy/api --limits=memory=512Mi --yes", 7).await;
    journey.kapr("rollout deploy/api --requests=cpu=250m --yes", 7).await;
    journey.kapr("rollout deploy/api --requests=cpu=50m", 0).await;
    assert_eq!(journey.pods("api", POD_CPU), ["200m"; 2]);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn an_operator_owns_the_workload() {
    let mut journey = Journey::start(&[
        owned_by("pool", "postgresql.cnpg.io/v1", "Pooler"),
        owned_by("web", "example.com/v1", "Widget"),
    ])
    .await;
    journey.kapr("rollout deploy/pool --requests=cpu=150m --yes", 7).await;
    journey.kapr("rollout deploy/pool --requests=cpu=150m --persist=adopt --yes", 7).await;
    journey.kapr("plan deploy/pool --requests=cpu=150m", 0).await;
    assert_eq!(journey.json("plan deploy/pool --requests=cpu=150m").await["owner"]["writes"]["by"], "CloudNativePG");
    journey.kapr("rollout cloneset/shop --requests=cpu=150m --yes", 7).await;
    journey.kapr("plan deploy/web --requests=cpu=150m --exit-code", 10).await;

    journey.assert_untouched();
    assert_snapshot!(journey.transcript());
}
