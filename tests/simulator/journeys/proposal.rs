//! A file of values goes into a branch first, and gets its canary after the review.

use insta::assert_snapshot;
use kapr::sandbox::{DenyRule, PROMETHEUS_SERVICE};

use super::cluster::{CPU, deployment, under_flux, web};
use super::journey::Journey;

#[tokio::test(start_paused = true)]
async fn a_proposal_is_edited_by_its_reviewer() {
    let mut journey = Journey::in_clone(&[web()]).await;
    journey.note("The user may only read.");
    let resources = [("", "configmaps"), ("", "pods"), ("apps", "deployments"), ("coordination.k8s.io", "leases")];
    let writes =
        ["create", "patch", "update"].map(|verb| resources.map(|(group, name)| DenyRule::new(verb, group, name, "")));
    journey.sandbox.deny(writes.concat());
    journey.recommend(&["web requests.cpu=50m"]);
    journey.kapr("commit -f shop.yaml --yes", 7).await;
    journey.git("switch -c resize");
    journey.kapr("commit -f shop.yaml", 0).await;
    journey.show_last_commit();
    journey.kapr("commit -f shop.yaml", 0).await;
    journey.assert_untouched();

    journey.note("The user may write.");
    journey.sandbox.deny(Vec::new());
    journey.kapr("rollout -f shop.yaml --yes", 0).await;
    journey.push_edit("50m", "70m");
    journey.kapr("adopt -f shop.yaml --yes -- true", 7).await;
    journey.recommend(&["web requests.cpu=70m"]);
    journey.kapr("adopt -f shop.yaml --yes -- true", 7).await;

    journey.git("reset --hard HEAD~");
    journey.recommend(&["web requests.cpu=50m"]);
    journey.kapr("adopt -f shop.yaml --yes -- true", 7).await;
    journey.recommend(&["web requests.cpu=5m"]);
    journey.edit("web.yaml", "50m", "5m");
    journey.kapr("adopt -f shop.yaml --yes -- true", 7).await;

    assert_eq!(journey.template("web", CPU), "100m");
    assert_eq!(journey.deploys(), 0);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn rolled_back_values_are_taken_out_of_a_proposal() {
    let mut journey = Journey::in_clone(&[web(), deployment("api", 1), deployment("other", 1)]).await;
    journey.recommend(&["web requests.cpu=50m", "api requests.cpu=60m"]);
    journey.git("switch -c resize");
    journey.kapr("commit -f shop.yaml --yes", 0).await;
    journey.kapr("adopt -f shop.yaml --yes -- true", 7).await;
    journey.kapr("rollout -f shop.yaml deploy/web --yes", 0).await;
    journey.kapr("rollback deploy/web --yes", 0).await;

    journey.recommend(&["other requests.cpu=50m"]);
    journey.kapr("adopt -f shop.yaml --yes -- true", 7).await;
    journey.git("checkout main -- .");
    journey.kapr("adopt -f shop.yaml --yes -- true", 7).await;
    journey.git("reset --hard");
    journey.git("push origin resize");

    journey.recommend(&["web requests.cpu=50m"]);
    journey.kapr("commit -f shop.yaml --yes", 0).await;
    journey.kapr("commit -f shop.yaml --yes", 0).await;
    journey.kapr("adopt -f shop.yaml --yes -- gh pr merge", 7).await;
    journey.kapr("adopt -f shop.yaml --yes -- gh pr merge --repo acme/push-service", 7).await;
    journey.kapr("adopt -f shop.yaml --yes -- true", 0).await;

    journey.recommend(&["api limits.cpu=500m"]);
    journey.kapr("commit -f shop.yaml --yes", 0).await;
    journey.recommend(&["web requests.memory=60Mi"]);
    journey.kapr("commit -f shop.yaml --yes", 8).await;

    assert_eq!(journey.committed_cpu("web"), "100m");
    assert_eq!(journey.committed_cpu("api"), "100m");
    assert_eq!(journey.pods("web", CPU), ["100m"; 3]);
    assert_eq!(journey.deploys(), 1);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn hints_lead_from_a_recommendation_to_the_merge_under_flux() {
    let mut journey = Journey::in_clone(&[under_flux(&web()), PROMETHEUS_SERVICE.to_owned()]).await;
    journey.kapr("recommend", 0).await;
    journey.kapr("recommend -o yaml > shop.yaml", 0).await;
    journey.git("switch -c resize");
    journey.kapr("commit -f - --yes --offline < shop.yaml", 0).await;
    journey.show_last_commit();
    journey.kapr("plan --from git -o markdown --history=7d", 0).await;

    journey.git("remote set-url origin git@github.example:acme/remote.git");
    journey.kapr("commit -f - --yes --offline < shop.yaml", 0).await;
    journey.git("remote set-url origin ../remote.git");
    journey.git("update-ref -d refs/remotes/origin/main");
    journey.kapr("commit -f - --yes < shop.yaml", 0).await;
    journey.git("fetch");

    journey.kapr("rollout --from git --yes", 0).await;
    journey.kapr("status deploy/web", 0).await;
    journey.kapr("rollback deploy/web --yes", 0).await;
    journey.kapr("commit --yes", 0).await;
    journey.show_last_commit();

    assert_eq!(journey.committed_cpu("web"), "100m");
    assert_eq!(journey.pods("web", CPU), ["100m"; 3]);
    assert_snapshot!(journey.transcript());
}
