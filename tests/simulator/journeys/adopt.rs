//! Keeping values: `adopt` around a deploy command, and an admission policy.

use insta::assert_snapshot;

use super::cluster::{CPU, deployment, web};
use super::journey::Journey;

#[tokio::test(start_paused = true)]
async fn a_deploy_keeps_the_pods_until_it_brings_other_values() {
    let mut journey = Journey::start(&[web()]).await;
    journey.kapr("rollout deploy/web --requests=cpu=150m --yes", 0).await;
    journey.patch("web", r#"{"spec": {"replicas": 4}}"#).await;
    let pods = journey.pod_uids();
    journey.edit("web.yaml", "replicas: 3", "replicas: 4");
    journey.edit("web.yaml", "100m", "150m");
    journey.kapr("adopt deploy/web -- ./deploy", 0).await;
    assert_eq!(journey.pods("web", CPU), ["150m"; 4]);
    assert_eq!(journey.pod_uids(), pods);

    journey.edit("web.yaml", "150m", "170m");
    journey.kapr("adopt deploy/web --yes -- ./deploy", 8).await;
    assert_eq!(journey.template("web", CPU), "170m");
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_release_has_overwritten_the_values_of_a_run() {
    let mut journey = Journey::start(&[web(), deployment("api", 0)]).await;
    journey.kapr("rollout deploy/web --requests=cpu=150m --yes", 0).await;
    journey.apply("A release sets 300m.", &web().replace("100m", "300m")).await;
    journey.kapr("adopt deploy/web --yes", 7).await;
    journey.kapr("persist policy deploy/web", 7).await;
    journey.kapr("export deploy/web", 7).await;
    journey.kapr("adopt -l team=shop --yes -- true", 0).await;

    assert_eq!(journey.pods("web", CPU), ["300m"; 3]);
    assert_eq!(journey.deploys(), 1);

    journey.decline("rollout deploy/web --requests=cpu=350m --steps=1,100% --pause=manual --yes", 9).await;
    for (from, to, code) in [("100m", "300m", 0), ("300m", "400m", 0), ("400m", "350m", 8)] {
        journey.edit("web.yaml", from, to);
        journey.kapr("adopt -l team=shop --yes -- ./deploy", code).await;
    }
    assert_eq!(journey.template("web", CPU), "350m");
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn an_admission_policy_keeps_the_values_at_the_next_deploy() {
    let mut journey = Journey::start(&[web()]).await;
    journey.kapr("rollout deploy/web --requests=cpu=150m --persist=template --yes", 0).await;
    journey.kapr("plan deploy/web --requests=cpu=200m", 0).await;
    journey.kapr("rollout deploy/web --requests=cpu=200m --yes", 0).await;
    journey.kapr("rollback deploy/web --yes", 0).await;

    journey.apply("A new image is deployed with the old values.", &web().replace("app:1", "app:2")).await;
    journey.kapr("status deploy/web", 0).await;
    journey.kapr("export deploy/web --format=json6902", 0).await;

    journey
        .patch(
            "web",
            r#"{"metadata": {"annotations": {"argocd.argoproj.io/tracking-id": "shop:apps/Deployment:shop/web"}}}"#,
        )
        .await;
    journey.kapr("plan deploy/web --requests=cpu=250m --persist=template", 0).await;

    assert_eq!(journey.pods("web", "/spec/containers/0/image"), ["app:2"; 3]);
    assert_eq!(journey.pods("web", CPU), ["150m"; 3]);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn an_owner_ignores_the_resources_but_the_command_applies_them() {
    let tracked = "namespace: shop, annotations: {argocd.argoproj.io/tracking-id: 'web:apps/Deployment:shop/web'}";
    let mut journey = Journey::start(&[web().replace("namespace: shop", tracked)]).await;
    let application = "{apiVersion: argoproj.io/v1alpha1, kind: Application, metadata: {name: web, namespace: shop}, spec: {
        ignoreDifferences: [{group: apps, kind: Deployment, jsonPointers: [/spec/template/spec/containers/0/resources]}],
        syncPolicy: {syncOptions: [RespectIgnoreDifferences=true]}}}";
    journey.apply("The Application ignores the container's resources.", application).await;
    journey.kapr("rollout deploy/web --requests=cpu=150m --yes", 0).await;
    let pods = journey.pod_uids();

    journey.edit("web.yaml", "100m", "150m");
    journey.kapr("adopt deploy/web --hold-timeout=10s --yes -- true", 5).await;
    journey.kapr("adopt deploy/web --yes -- ./deploy", 0).await;

    assert_eq!(journey.template("web", CPU), "150m");
    assert_eq!(journey.pod_uids(), pods);
    assert_snapshot!(journey.transcript());
}
