//! `--pause manual`: the run stops after each step until `resume` approves the next one.

use std::time::Duration;

use kapr::sandbox::Behavior;
use rstest::rstest;

use super::{NEW_CPU, OLD_CPU, RESUME, assert_validates, entries_of, pod_with, rollout_with, status, web};
use crate::command_line::items;
use crate::environment::NAMESPACE;
use crate::record::unread_appends;
use crate::world::Shop;
use crate::world::crashes::at_every_write;

const AWAITING_APPROVAL: u8 = 9;

fn manual_rollout(steps: &str) -> String {
    rollout_with(&format!("--requests cpu=150m --pause manual --steps {steps}"))
}

/// The command must stop for an approval. Returns the number of pods with the new values.
async fn advance(shop: &Shop, line: &str) -> usize {
    shop.kapr(line).await.exits_with(AWAITING_APPROVAL);
    assert!(shop.leases_are_free());
    shop.pods_at("web", NEW_CPU)
}

async fn approve_last_step(shop: &Shop, pods: usize) {
    assert_validates(shop, shop.spawn(RESUME), NEW_CPU, pods).await;
    assert!(shop.leases_are_free());
}

#[tokio::test(start_paused = true)]
async fn only_resume_approves_the_next_step() {
    let shop = web(4).start().await;

    assert_eq!(advance(&shop, &manual_rollout("1,2,100%")).await, 1);
    assert_eq!(status(&shop).await["run"]["state"], "AwaitingApproval");
    let appends = unread_appends(&shop.list("configmaps")[0], &mut [].into());
    assert_eq!(appends.last().unwrap()["schema"], 6, "older versions must refuse the record");

    assert_eq!(advance(&shop, &manual_rollout("1,2,100%")).await, 1);
    assert_eq!(advance(&shop, RESUME).await, 2);
    approve_last_step(&shop, 4).await;
}

#[tokio::test(start_paused = true)]
async fn steps_that_add_no_pod_need_no_approval() {
    let line = manual_rollout("10%,25%,50%,100%");
    let single = web(1).start().await;
    assert_validates(&single, single.spawn(&line), NEW_CPU, 1).await;
    assert!(single.leases_are_free());

    let shop = web(3).start().await;
    assert_eq!(advance(&shop, &line).await, 1);
    assert_eq!(advance(&shop, RESUME).await, 2);
    approve_last_step(&shop, 3).await;
}

#[rstest]
#[case::oom_kill(|pod: &mut Behavior| pod.oom_after_resize = Some(Duration::from_mins(5)))]
#[case::crash(|pod: &mut Behavior| pod.crash_after_resize = Some(Duration::from_mins(5)))]
#[tokio::test(start_paused = true)]
async fn a_pod_that_fails_during_the_wait_rolls_the_run_back(#[case] harm: fn(&mut Behavior)) {
    let shop = web(2).behavior(harm).start().await;
    assert_eq!(advance(&shop, &manual_rollout("1,100%")).await, 1);
    shop.until("the pod fails", |view| view.ready_pods(NAMESPACE, "web") < 2).await;

    let result = shop.kapr(RESUME).await.exits_with(3).result();

    assert_eq!(items(&result["pods"]).len(), 1, "{result}");
    shop.assert_all_at("web", OLD_CPU);
}

#[tokio::test(start_paused = true)]
async fn a_substitute_for_a_deleted_pod_needs_a_new_approval() {
    let shop = web(3).start().await;
    assert_eq!(advance(&shop, &manual_rollout("1,100%")).await, 1);

    shop.delete(&format!("pods/{}", pod_with(&shop, NEW_CPU))).await;

    assert_eq!(advance(&shop, RESUME).await, 1);
    approve_last_step(&shop, 3).await;
}

#[tokio::test(start_paused = true)]
async fn a_crash_at_any_write_skips_no_approval() {
    let line = manual_rollout("1,2,100%");
    let points = at_every_write(async |point| {
        let shop = web(3).start().await;
        assert_eq!(advance(&shop, &line).await, 1);
        if shop.crash_at(point, shop.spawn(RESUME)).await.is_some() {
            return false;
        }

        let approvals = entries_of(&shop, "approved").len();
        assert_eq!(advance(&shop, &line).await, 1 + approvals);
        true
    });
    assert!(points.await >= 6);
}
