//! The startup check and the health recheck, for an application that needs 100Mi and 200m to start.

use std::time::Duration;

use kapr::sandbox::{Behavior, ClusterSnapshot, Fault};
use rstest::rstest;
use serde_json::json;

use super::{
    ABORT, ADOPT, INCONCLUSIVE, ONE_STEP, REFUSED, RESUME, ROLLBACK, ROLLED_BACK, container_patch, entries,
    has_active_run, hold, intercept, is_paused, is_resize, read, roll_out, run_to_any_result, scale,
};
use crate::command_line::items;
use crate::environment::NAMESPACE;
use crate::runs::{ROLLOUT, VALUES};
use crate::world::crashes::at_every_write;
use crate::world::process::SIGINT;
use crate::world::{Shop, World, resources};

const HARMLESS: &str = "--limits memory=110Mi";
const TOO_LOW: &str = "--limits memory=80Mi";

fn world() -> World {
    World::new()
        .behavior(|behavior| behavior.startup_memory = Some(100 << 20))
        .behavior(|behavior| behavior.startup_cpu = Some(200))
        .deployment("web", 2, &format!("{VALUES},limits.cpu=500m"))
}

fn checked_rollout(values: &str, mode: &str) -> String {
    format!("{ONE_STEP} {values} --persist adopt --verify-startup={mode}")
}

/// Asserts the memory limits of the template and of exactly two pods, and that the Deployment is not paused.
#[track_caller]
fn assert_limits(shop: &Shop, template: &str, pods: &str) {
    assert!(!is_paused(&shop.sandbox.view()));
    let in_template = shop.template_values("web");
    assert!(in_template.ends_with(&format!("limits.memory={template}")), "{in_template}");

    let live = shop.list("pods").into_iter().filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
    let limits = live.map(|pod| pod["spec"]["containers"][0]["resources"]["limits"]["memory"].clone());
    assert_eq!(limits.collect::<Vec<_>>(), [pods, pods]);
}

fn ready_pods(shop: &Shop) -> usize {
    shop.sandbox.view().ready_pods(NAMESPACE, "web")
}

fn has_trial_pod(view: &ClusterSnapshot) -> bool {
    view.list("pods", NAMESPACE).len() == 3
}

fn has_oom_kill(view: &ClusterSnapshot) -> bool {
    view.list("pods", NAMESPACE).iter().any(|pod| pod["status"].to_string().contains("OOMKilled"))
}

fn has_eviction_request(view: &ClusterSnapshot) -> bool {
    !view.list("evictionrequests", NAMESPACE).is_empty()
}

#[rstest]
#[case::a_trial_pod_is_an_extra_one("pod", 2)]
#[case::a_replacement_evicts_one("replace", 1)]
#[tokio::test(start_paused = true)]
async fn a_harmless_reduction_passes(#[case] mode: &str, #[case] survivors: usize) {
    let shop = world().start().await;
    let before = shop.pod_uids();

    let result = shop.kapr(&checked_rollout(HARMLESS, mode)).await.succeeds().result();
    assert_eq!(result["checks"]["startup"], "passed");
    assert!(result["startupUntested"].is_null());
    assert_eq!(items(&result["pods"]).iter().filter(|pod| pod["state"] == "Ready").count(), 2);
    assert_limits(&shop, "110Mi", "110Mi");
    assert_eq!(shop.pod_uids().intersection(&before).count(), survivors);
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_reduction_that_breaks_startup_is_denied(
    #[values("pod", "replace")] mode: &str,
    #[values(TOO_LOW, "--limits cpu=150m")] values: &str,
) {
    let shop = world().start().await;

    let result = shop.kapr(&checked_rollout(values, mode)).await.exits_with(ROLLED_BACK).result();
    assert_eq!(result["checks"]["startup"], "failed");
    assert_eq!(entries(&shop, "denied").len(), 1);
    assert_limits(&shop, "128Mi", "128Mi");
    assert_eq!(ready_pods(&shop), 2);
    // With a trial pod, the check fails before any pod is resized.
    assert_eq!(shop.requests().iter().any(is_resize), mode == "replace");
}

#[rstest]
#[case::image_pull(|behavior: &mut Behavior| behavior.image_pull_fails = true, "ImagePullBackOff")]
#[case::old_values_fail_too(|behavior: &mut Behavior| behavior.startup_memory = Some(1 << 30), "did not start either")]
#[tokio::test(start_paused = true)]
async fn an_unrelated_failure_denies_nothing(
    #[case] fault: fn(&mut Behavior),
    #[case] reason: &str,
    #[values("pod", "replace")] mode: &str,
) {
    let shop = world().start().await;
    shop.sandbox.behave(NAMESPACE, "web", fault);

    let result = shop.kapr(&checked_rollout(HARMLESS, mode)).await.exits_with(INCONCLUSIVE).result();
    assert_eq!(result["checks"]["startup"], "notChecked");
    assert!(result["cause"].to_string().contains(reason), "{result:#}");
    assert_eq!(entries(&shop, "denied"), [] as [serde_json::Value; 0]);
    assert_limits(&shop, "128Mi", "128Mi");
}

#[tokio::test(start_paused = true)]
async fn a_disruption_budget_is_respected() {
    let budget = "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web, namespace: shop}, \
                  spec: {minAvailable: 2, selector: {matchLabels: {app: web}}}}";
    let shop = world().start().await;
    let before = shop.pod_uids();

    // Preflight refuses a budget that exists already.
    let mut rollout = shop.spawn(&checked_rollout(HARMLESS, "replace"));
    rollout.run_for(Duration::from_secs(1)).await;
    shop.sandbox.apply_yaml(budget).await.unwrap();

    rollout.end().await.exits_with(INCONCLUSIVE);
    assert_eq!(shop.pod_uids(), before);
    assert_limits(&shop, "128Mi", "128Mi");
}

#[rstest]
#[case::passes(HARMLESS, 0, "110Mi")]
#[case::fails(TOO_LOW, ROLLED_BACK, "128Mi")]
#[tokio::test(start_paused = true)]
async fn adopt_checks_an_earlier_run(
    #[case] values: &str,
    #[case] exit_code: u8,
    #[case] limit: &str,
    #[values("pod", "replace")] mode: &str,
    #[values("none", "adopt")] persist: &str,
) {
    let shop = world().start().await;
    let unchecked = roll_out(&shop, &format!("{values} --verify=false --persist {persist}")).await;
    assert_eq!(unchecked["checks"]["startup"], "notChecked");
    assert_eq!(unchecked["startupUntested"], true);

    shop.kapr(&format!("{ADOPT} --verify-startup={mode}")).await.exits_with(exit_code);
    assert_limits(&shop, limit, limit);
}

#[tokio::test(start_paused = true)]
async fn an_inconclusive_adopt_keeps_the_run_validated() {
    let shop = world().start().await;
    roll_out(&shop, HARMLESS).await;
    shop.sandbox.behave(NAMESPACE, "web", |behavior| behavior.image_pull_fails = true);

    shop.kapr(&format!("{ADOPT} --verify-startup=pod")).await.exits_with(INCONCLUSIVE);
    assert_limits(&shop, "128Mi", "110Mi");
    shop.kapr(ADOPT).await.succeeds();
}

#[tokio::test(start_paused = true)]
async fn a_failed_check_under_gitops_rolls_back_the_pods_and_asks_to_revert_the_manifest() {
    let shop = world().start().await;
    roll_out(&shop, &format!("{TOO_LOW} --verify=false")).await;
    let adopt = hold(&shop, "--verify-startup=replace").await;
    shop.patch_object("deployments/web", &container_patch(json!({"resources": resources("limits.memory=80Mi")}))).await;

    let result = adopt.end().await.exits_with(ROLLED_BACK).result();
    assert_eq!(result["revertManifestTo"], json!({"app": resources("limits.memory=128Mi")}));
    assert_limits(&shop, "80Mi", "128Mi");
    assert_eq!(ready_pods(&shop), 2);
}

#[tokio::test(start_paused = true)]
async fn an_interrupt_deletes_the_trial_pod() {
    let shop = world().start().await;
    let mut rollout = shop.spawn(&checked_rollout(HARMLESS, "pod"));
    rollout.during(shop.until("the trial pod exists", has_trial_pod)).await;

    rollout.stop(SIGINT).await.exits_with(130);
    assert_limits(&shop, "128Mi", "128Mi");
}

#[rstest]
#[case::resume(RESUME, "110Mi")]
#[case::abort(ABORT, "128Mi")]
#[case::supersede(&format!("{ROLLOUT} --requests cpu=150m"), "128Mi")]
#[tokio::test(start_paused = true)]
async fn an_orphaned_trial_pod_stops_and_is_cleaned_up(#[case] next: &str, #[case] limit: &str) {
    let shop = world().start().await;
    shop.spawn(&checked_rollout(HARMLESS, "pod")).during(shop.until("the trial pod exists", has_trial_pod)).await;

    shop.until("the trial pod has stopped", |view| {
        assert_eq!(view.ready_pods(NAMESPACE, "web"), 2);
        view.list("pods", NAMESPACE).iter().any(|pod| pod["status"]["reason"] == "DeadlineExceeded")
    })
    .await;

    shop.kapr(next).await.succeeds();
    assert_limits(&shop, limit, limit);
}

#[rstest]
#[case::passes(HARMLESS, "110Mi", 0)]
#[case::fails(TOO_LOW, "128Mi", 1)]
#[tokio::test(start_paused = true)]
async fn killed_before_and_after_every_write(
    #[case] values: &str,
    #[case] limit: &str,
    #[case] denials: usize,
    #[values("pod", "replace")] mode: &str,
) {
    let points = at_every_write(async |point| {
        let shop = world().start().await;
        let before = shop.pod_uids();
        if shop.crash_at(point, shop.spawn(&checked_rollout(values, mode))).await.is_some() {
            return false;
        }
        if shop.record_entries().is_empty() {
            return true;
        }

        if has_active_run(&shop).await {
            run_to_any_result(&shop, RESUME).await;
        }
        assert_limits(&shop, limit, limit);
        assert_eq!(entries(&shop, "denied").len(), denials);
        assert_eq!(ready_pods(&shop), 2);
        assert_eq!(before.difference(&shop.pod_uids()).count(), usize::from(mode == "replace"));
        true
    });
    assert!(points.await >= 18);
}

#[tokio::test(start_paused = true)]
async fn status_reports_replacements_that_crash() {
    let shop = world().start().await;
    roll_out(&shop, &format!("{TOO_LOW} --verify=false --persist adopt")).await;
    scale(&shop, 3).await;
    shop.until("the new pod is killed", has_oom_kill).await;

    let status = read(&shop, "status").await;
    assert_eq!(items(&status["unhealthy"]).iter().map(|pod| &pod["reason"]).collect::<Vec<_>>(), ["OOMKilled"]);
    assert_eq!(status["run"]["checks"]["readiness"], "failed");
}

#[tokio::test(start_paused = true)]
async fn an_oom_kill_since_the_run_blocks_adoption() {
    let shop = world().behavior(|behavior| behavior.oom_after_resize = Some(Duration::from_mins(5))).start().await;
    roll_out(&shop, HARMLESS).await;
    shop.until("a pod is killed", has_oom_kill).await;

    let refusal = shop.kapr(ADOPT).await.exits_with(REFUSED);
    assert!(refusal.stdout.contains("OOM"), "{refusal:#?}");
    // A later CPU change would carry the same memory limit into the template.
    shop.kapr(&format!("{ROLLOUT} --requests cpu=150m --persist adopt")).await.exits_with(REFUSED);
    assert_limits(&shop, "128Mi", "110Mi");

    run_to_any_result(&shop, &format!("{ADOPT} --allow-unhealthy")).await;
    assert_limits(&shop, "110Mi", "110Mi");
}

#[tokio::test(start_paused = true)]
async fn an_oom_kill_at_rolled_back_values_does_not_count() {
    let shop = world().start().await;
    roll_out(&shop, HARMLESS).await;
    shop.sandbox.behave(NAMESPACE, "web", |behavior| behavior.oom_after_resize = Some(Duration::from_secs(4)));

    shop.kapr(&format!("{ROLLOUT} --limits memory=105Mi")).await.exits_with(ROLLED_BACK);
    assert_eq!(read(&shop, "status").await["unhealthy"], json!([]));
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn the_eviction_request_of_a_killed_process_is_deleted(#[values(ABORT, ROLLBACK, RESUME)] line: &str) {
    let shop = world().start().await;
    let mut rollout = shop.spawn(&checked_rollout(HARMLESS, "replace"));
    rollout.during(shop.until("the eviction is requested", has_eviction_request)).await;

    // Dropping the process does not stop the eviction tasks that it has spawned, but a kill would.
    let name = rollout.name.clone();
    intercept(&shop.sandbox, move |request| if request.user_agent == name { Fault::Hang } else { Fault::None });
    drop(rollout);

    run_to_any_result(&shop, line).await;
    assert!(!has_eviction_request(&shop.sandbox.view()));
}
