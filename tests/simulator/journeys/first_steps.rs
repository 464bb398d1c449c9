//! The first hour with one workload: permissions, a plan, a resize and a failure.

use insta::assert_snapshot;
use kapr::sandbox::DenyRule;

use super::cluster::{CPU, web};
use super::journey::Journey;

#[tokio::test(start_paused = true)]
async fn missing_permissions_are_found_and_granted() {
    let mut journey = Journey::start(&[web()]).await;
    journey.kapr("check --grant", 0).await;
    journey.kapr("check -n nosuch", 7).await;

    journey.note("The user may not resize pods, create leases or list budgets.");
    journey.sandbox.deny(vec![
        DenyRule::new("patch", "", "pods", "resize"),
        DenyRule::new("create", "coordination.k8s.io", "leases", ""),
        DenyRule::new("list", "policy", "poddisruptionbudgets", ""),
    ]);
    journey.kapr("check", 7).await;
    journey.kapr("check --grant", 7).await;
    journey.kapr("rollout deploy/web --requests=cpu=150m --yes", 7).await;
    journey.kapr("resume deploy/web", 7).await;
    journey.kapr("rollback deploy/web", 7).await;

    journey.sandbox.deny(vec![DenyRule::new("list", "policy", "poddisruptionbudgets", "")]);
    let restarting = "app:1\n        resizePolicy: [{resourceName: cpu, restartPolicy: RestartContainer}]";
    journey
        .apply(
            "Only the budgets are still hidden, and a resize now restarts the container.",
            &web().replace("app:1", restarting),
        )
        .await;
    journey.kapr("check", 0).await;
    journey.kapr("rollout deploy/web --requests=cpu=150m --yes", 7).await;

    journey.assert_untouched();
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_resize_is_planned_kept_and_undone() {
    let init = "      initContainers: [{name: setup, image: app}]\n      containers:";
    let mut journey = Journey::start(&[web().replace("      containers:", init)]).await;
    let pods = journey.pod_uids();
    journey.kapr("plan deploy/web --requests=cpu=6 --steps=10,50", 0).await;
    journey.decline("rollout deploy/web --requests=cpu=6 --steps=10,50", 0).await;
    journey.kapr("plan deploy/web --set=requests.cpu=150m --steps=1", 0).await;
    journey.kapr("revision deploy/web --set=requests.cpu=150m", 2).await;
    journey.assert_untouched();

    journey.kapr("rollout deploy/web --requests=cpu=150m", 0).await;
    journey.kapr("status deploy/web", 0).await;
    journey.kapr("adopt deploy/web", 0).await;
    assert_eq!(journey.template("web", CPU), "150m");

    journey.kapr("rollback deploy/web", 0).await;
    assert_eq!(journey.pods("web", CPU), ["100m"; 3]);
    assert_eq!(journey.template("web", CPU), "100m");
    assert_eq!(journey.pod_uids(), pods);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn failed_values_are_inspected_and_allowed_again() {
    let mut journey = Journey::start(&[web()]).await;
    journey.kapr("rollout deploy/web --requests=cpu=500 --yes", 3).await;
    journey.kapr("plan deploy/web --requests=cpu=500 --exit-code", 7).await;
    assert_eq!(journey.json("plan deploy/web --requests=cpu=500").await["denied"]["cause"]["reason"], "Infeasible");

    journey.kapr("rollout status deploy/web -o name", 0).await;
    journey.kapr("status --no-headers", 0).await;
    for list in ["history", "history deploy/web", "denied deploy/web", "evict deploy/web --dry-run"] {
        journey.kapr(list, 0).await;
        journey.kapr(&format!("{list} --no-headers"), 0).await;
    }
    journey.kapr("status deploy/web -n nowhere", 7).await;
    journey.kapr("rollout deploy/web --requests=cpu=1 -o yaml", 2).await;

    journey.kapr("allow deploy/web", 2).await;
    let revision = journey.kapr("denied deploy/web -o jsonpath={.items[0].revision}", 0).await.stdout;
    journey.kapr(&format!("allow deploy/web {revision}"), 0).await;
    journey.kapr("allow deploy/web", 0).await;

    assert_eq!(journey.pods("web", CPU), ["100m"; 3]);
    assert_snapshot!(journey.transcript());
}
