//! The results that a failed read changes, each beside one that it must leave alone, and the waits that name their error.

use std::sync::Arc;
use std::time::Duration;

use kapr::sandbox::{DenyRule, Fault, LoggedRequest, Phase, StatusError};
use rstest::rstest;

use super::scenes::Scene;
use crate::journeys::cluster::web;
use crate::journeys::journey::Journey;
use crate::world::{Shop, World};

const CRON_JOB: &str = "
{apiVersion: batch/v1, kind: CronJob, metadata: {name: nightly, namespace: batch}, spec: {schedule: '0 3 * * *', jobTemplate:
  {spec: {template: {spec: {restartPolicy: Never, containers: [{name: app, image: x, resources: {requests: {cpu: 900m}}}]}}}}}}";

async fn with_web() -> Shop {
    World::new().deployment("web", 2, "requests.cpu=100m").start().await
}

fn fail(shop: &Shop, matches: fn(&LoggedRequest) -> bool) {
    shop.sandbox.intercept(Some(Arc::new(move |phase, request| {
        let error = StatusError::new(500, "InternalError", "etcd has no leader");
        if phase == Phase::Before && matches(request) { Fault::Error(error) } else { Fault::None }
    })));
}

#[tokio::test(start_paused = true)]
async fn the_list_is_printed_once_and_refuses_nothing() {
    let shop = with_web().await;
    let kinds = [("autoscaling.k8s.io", "verticalpodautoscalers"), ("autoscaling", "horizontalpodautoscalers")];
    shop.sandbox.deny(kinds.map(|(group, resource)| DenyRule::new("list", group, resource, "")).into());

    let rollout = shop.screen("rollout deployment/web --requests cpu=200m --yes", 0).await;
    insta::assert_snapshot!(rollout);

    let pull_request = shop.kapr("plan deployment/web --requests cpu=300m -o markdown").await.succeeds().stdout;
    assert!(
        pull_request.contains("not read: horizontalpodautoscalers, verticalpodautoscalers (forbidden)"),
        "{pull_request}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_kind_that_the_cluster_lacks_is_not_listed() {
    let shop = with_web().await;
    shop.sandbox.intercept(Some(Arc::new(|_, request| {
        match request.path.strip_prefix("/apis/argoproj.io/v1alpha1") {
            Some("") => Fault::Error(StatusError::new(404, "NotFound", "no such group")),
            Some(_) => Fault::Error(StatusError::new(403, "Forbidden", "no role allows it")),
            None => Fault::None,
        }
    })));

    assert_eq!(shop.document("status").await.get("notRead"), None);
}

#[rstest]
#[case("batch", "jobs", "--exit-code=all", 8)]
#[case("batch", "cronjobs", "--exit-code=all", 8)]
#[case("batch", "jobs", "--exit-code", 0)]
#[case("argoproj.io", "rollouts", "--exit-code=all", 0)]
#[case("", "events", "--exit-code=all", 0)]
#[tokio::test(start_paused = true)]
async fn only_unlisted_jobs_change_the_exit_code_of_status(
    #[case] group: &str,
    #[case] resource: &str,
    #[case] flag: &str,
    #[case] code: u8,
) {
    let shop = with_web().await;
    shop.sandbox.deny(vec![DenyRule::new("list", group, resource, "")]);
    shop.kapr(&format!("status {flag}")).await.exits_with(code);
}

#[rstest]
#[case::a_cut("100m", "--require-canary", 7)]
#[case::a_raise("2", "--require-canary", 0)]
#[case::without_the_flag("100m", "", 0)]
#[tokio::test(start_paused = true)]
async fn an_object_of_an_unlisted_kind_is_untested(#[case] cpu: &str, #[case] flag: &str, #[case] code: u8) {
    let mut journey = Journey::in_clone(&[web()]).await;
    journey.sandbox.apply_yaml("{apiVersion: v1, kind: Namespace, metadata: {name: batch}}").await.unwrap();
    journey.sandbox.apply_yaml(CRON_JOB).await.unwrap();
    journey.write("nightly.yaml", CRON_JOB);
    journey.git("add .");
    journey.push_all();
    journey.git("switch -c resize");
    journey.edit("nightly.yaml", "900m", cpu);
    journey.push_all();

    journey.sandbox.deny(vec![DenyRule::new("list", "batch", "cronjobs", "")]);
    journey.kapr(&format!("adopt -A --from git {flag} --hold --dry-run"), code).await;
}

#[rstest]
#[case::readable(false, "128Mi")]
#[case::forbidden(true, "900Mi")]
#[tokio::test(start_paused = true)]
async fn a_revert_keeps_an_increase_unless_it_has_seen_the_pods(#[case] is_forbidden: bool, #[case] limit: &str) {
    let mut journey = Scene::OnBranch.build().await;
    journey.push_edit("memory: 128Mi", "memory: 900Mi");
    journey.git("push origin HEAD:main");
    journey.git("switch -c revert");
    journey.sandbox.deny(Vec::from_iter(is_forbidden.then(|| DenyRule::new("list", "", "pods", ""))));

    journey.kapr("commit --revert HEAD~2..HEAD --yes", 0).await;
    assert!(journey.shop.git("show HEAD:web.yaml").contains(&format!("memory: {limit}")));
}

#[tokio::test(start_paused = true)]
async fn a_patch_that_keeps_failing_is_named_by_its_wait_and_its_timeout() {
    let shop = with_web().await;
    fail(&shop, |request| request.path.ends_with("/resize") && !request.query.contains("dryRun"));

    let rollout = "rollout deployment/web --requests cpu=200m --resize-timeout 40s --progress plain --yes";
    insta::assert_snapshot!(shop.any_screen(rollout).await.1);
}

#[rstest]
#[case::the_record(|request: &LoggedRequest| request.method != "GET" && request.path.contains("/configmaps"))]
#[case::the_watch_of_the_pods(|request: &LoggedRequest| request.is_watch() && request.path.ends_with("/pods"))]
#[case::the_template(|request: &LoggedRequest| request.method == "PATCH" && request.path.contains("/apis/apps/") && !request.query.contains("dryRun"))]
#[tokio::test(start_paused = true)]
async fn adopt_names_the_error_for_which_it_waits(#[case] matches: fn(&LoggedRequest) -> bool) {
    let shop = with_web().await;
    shop.kapr("rollout deployment/web --requests cpu=200m --yes").await.succeeds();
    fail(&shop, matches);

    let mut process = shop.start("adopt deployment/web --yes");
    drop(tokio::time::timeout(Duration::from_secs(30), &mut process).await);
    let screen = process.handle.output().stderr;
    assert!(screen.contains("etcd has no leader"), "{screen}");
}

#[tokio::test(start_paused = true)]
async fn trouble_keeps_its_exit_code_beside_unlisted_jobs() {
    let shop = World::new().deployment("web", 1, "requests.memory=900Gi").start().await;
    shop.sandbox.deny(vec![DenyRule::new("list", "batch", "jobs", "")]);
    shop.kapr("status --exit-code=all").await.exits_with(10);
}

#[tokio::test(start_paused = true)]
async fn evict_needs_none_of_the_reads_behind_its_warnings() {
    let shop = with_web().await;
    let kinds = [("metrics.k8s.io", "pods"), ("", "configmaps"), ("", "services"), ("", "resourcequotas")];
    let rules =
        kinds.into_iter().flat_map(|(group, kind)| ["get", "list"].map(|verb| DenyRule::new(verb, group, kind, "")));
    shop.sandbox.deny(rules.collect());
    shop.kapr("evict deployment/web --yes").await.succeeds();
}
