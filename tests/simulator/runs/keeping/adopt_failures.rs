//! A failed adoption leaves the pods, the template and the admission policies as it found them, except that it lowers
//! no pod.

use std::collections::BTreeSet;
use std::time::Duration;

use kapr::sandbox::Behavior;
use rstest::rstest;
use serde_json::json;

use super::{
    ADOPT, AWAITING, INCONCLUSIVE, ON_NEXT_CHANGE, RESUME, ROLLBACK, VALIDATED, admission_objects, container_patch,
    cpu_after_next_deploy, fail_deploy_with, has_active_run, has_raised_pod, hold, is_resize, new_image,
    recorded_persistence, roll_out, run_to_any_result, two_pods,
};
use crate::environment::NAMESPACE;
use crate::runs::VALUES;
use crate::world::crashes::at_every_write;
use crate::world::process::SIGINT;
use crate::world::{Ended, Shop, resources};

async fn fail_deploy(shop: &Shop) -> Ended {
    fail_deploy_with(shop, || ()).await
}

/// A run with these flags has validated 150m.
async fn after_a_run(flags: &str) -> Shop {
    let shop = two_pods().await;
    roll_out(&shop, &format!("--requests cpu=150m {flags}")).await;
    shop
}

/// A release from a manifest with 100m has since replaced the pods.
async fn released_after_a_run(flags: &str) -> Shop {
    let shop = after_a_run(flags).await;
    let old_pods = shop.pod_uids();
    shop.patch_object("deployments/web", &new_image("released")).await;
    shop.settle().await;
    assert!(shop.pod_uids().is_disjoint(&old_pods));

    shop.sandbox.clear_requests();
    shop
}

#[rstest]
#[case::unready(|behavior: &mut Behavior| behavior.unready_after_resize = true)]
#[case::crash_during_the_pause(|behavior: &mut Behavior| behavior.crash_after_resize = Some(Duration::from_secs(4)))]
#[case::oom_kill(|behavior: &mut Behavior| behavior.oom_after_resize = Some(Duration::from_secs(1)))]
#[tokio::test(start_paused = true)]
async fn new_pods_fail_in_the_first_step_and_are_restored(#[case] harm: fn(&mut Behavior)) {
    let shop = released_after_a_run("").await;
    shop.sandbox.behave(NAMESPACE, "web", harm);

    assert_eq!(shop.kapr(ADOPT).await.exits_with(8).result()["outcome"], VALIDATED);
    shop.assert_all_at("web", "requests.cpu=100m");
    assert_eq!(shop.template_values("web"), VALUES);
    let resized = shop.requests().into_iter().filter(is_resize).map(|request| request.path).collect::<BTreeSet<_>>();
    assert_eq!(resized.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_failed_deploy_keeps_the_raise_of_the_new_pods_and_can_be_retried() {
    let shop = released_after_a_run("").await;
    assert_eq!(fail_deploy(&shop).await.output.result()["outcome"], VALIDATED);
    shop.assert_all_at("web", "requests.cpu=150m");

    assert_eq!(shop.kapr(ADOPT).await.succeeds().result()["outcome"], "Persisted");
    shop.assert_all_at("web", "requests.cpu=150m");
}

#[tokio::test(start_paused = true)]
async fn killed_at_every_write_while_new_pods_fail() {
    let points = at_every_write(async |point| {
        let shop = released_after_a_run("").await;
        shop.sandbox.behave(NAMESPACE, "web", |behavior| behavior.unready_after_resize = true);
        if shop.crash_at(point, shop.spawn(ADOPT)).await.is_some() {
            return false;
        }

        if has_active_run(&shop).await {
            assert_eq!(shop.kapr(RESUME).await.exits_with(8).result()["outcome"], VALIDATED);
        }
        shop.assert_all_at("web", "requests.cpu=100m");
        true
    });
    assert!(points.await >= 12);
}

#[tokio::test(start_paused = true)]
async fn a_policy_that_keeps_values_outlasts_a_failed_deploy() {
    let shop = released_after_a_run(ON_NEXT_CHANGE).await;
    roll_out(&shop, "--requests cpu=200m").await;

    assert_eq!(fail_deploy(&shop).await.output.result()["outcome"], VALIDATED);
    assert_eq!(cpu_after_next_deploy(&shop).await, "150m");

    shop.kapr(ADOPT).await.succeeds();
    assert_eq!(admission_objects(&shop), [] as [serde_json::Value; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_pending_policy_outlasts_a_failed_deploy() {
    let shop = after_a_run(ON_NEXT_CHANGE).await;

    let result = fail_deploy(&shop).await.output.result();
    assert_eq!(result["outcome"], AWAITING);
    assert_eq!(result["exitCode"], 5);
    assert_eq!(cpu_after_next_deploy(&shop).await, "150m");

    shop.kapr(ADOPT).await.succeeds();
    assert_eq!(admission_objects(&shop), [] as [serde_json::Value; 0]);
    assert!(recorded_persistence(&shop).await.is_null());
}

/// The process dies during the hold. `resume` lets the hold time out.
#[rstest]
#[case::resume(RESUME, "150m")]
#[case::rollback(ROLLBACK, "100m")]
#[tokio::test(start_paused = true)]
async fn another_process_settles_a_suspended_policy(#[case] line: &str, #[case] cpu: &str) {
    let shop = after_a_run(ON_NEXT_CHANGE).await;
    drop(hold(&shop, "--hold-timeout 2m").await);

    run_to_any_result(&shop, line).await;
    assert_eq!(cpu_after_next_deploy(&shop).await, cpu);
}

#[rstest]
#[case::passes(false, 0, 0)]
#[case::is_inconclusive(true, INCONCLUSIVE, 2)]
#[tokio::test(start_paused = true)]
async fn a_policy_is_removed_only_after_the_replacement_has_started(
    #[case] image_pull_fails: bool,
    #[case] exit_code: u8,
    #[case] objects_left: usize,
) {
    let shop = released_after_a_run(ON_NEXT_CHANGE).await;
    roll_out(&shop, "--requests cpu=200m").await;
    shop.sandbox.behave(NAMESPACE, "web", move |behavior| behavior.image_pull_fails = image_pull_fails);

    shop.kapr(&format!("{ADOPT} --verify-startup=replace")).await.exits_with(exit_code);
    assert_eq!(admission_objects(&shop).len(), objects_left);
}

/// With instant starts and stops, the rollout is over before kapr reads the workload again.
#[rstest]
#[case::during_the_rollout(Duration::from_secs(5))]
#[case::after_the_rollout(Duration::ZERO)]
#[tokio::test(start_paused = true)]
async fn a_manifest_that_ends_the_hold_is_not_a_success(#[case] delay: Duration) {
    let shop = after_a_run("").await;
    shop.sandbox.behave(NAMESPACE, "web", move |behavior| (behavior.start_delay, behavior.stop_delay) = (delay, delay));
    let adopt = hold(&shop, "").await;

    let mut manifest = container_patch(json!({"resources": resources("requests.cpu=150m")}));
    manifest["spec"]["paused"] = false.into();
    shop.patch_object("deployments/web", &manifest).await;
    assert_eq!(adopt.end().await.exits_with(8).result()["outcome"], "Persisted");
}

#[tokio::test(start_paused = true)]
async fn a_signal_cancels_the_raises_that_are_under_way() {
    let shop = released_after_a_run("").await;
    let mut adopt = shop.spawn(&format!("{ADOPT} --hold"));
    adopt.during(shop.until("a pod is raised", has_raised_pod)).await;

    assert_eq!(adopt.stop(SIGINT).await.exits_with(130).result()["outcome"], VALIDATED);
    shop.assert_all_at("web", "requests.cpu=100m");
}

#[tokio::test(start_paused = true)]
async fn a_signal_during_the_hold_keeps_the_raises() {
    let shop = released_after_a_run("").await;
    let adopt = hold(&shop, "").await;

    assert_eq!(adopt.stop(SIGINT).await.exits_with(130).result()["outcome"], VALIDATED);
    shop.assert_all_at("web", "requests.cpu=150m");
}
