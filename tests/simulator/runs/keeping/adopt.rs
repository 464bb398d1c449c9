//! Adoption under crashes, signals and concurrent changes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use kapr::sandbox::{Fault, LoggedRequest, Phase};
use serde_json::json;
use tokio::sync::Notify;

use super::{
    ADOPT, DEPLOYMENT, ONE_STEP, RESUME, ROLLBACK, VALIDATED, admission_objects, assert_suggests, container_patch,
    cpu_in_template, entries, fail_deploy_with, has_active_run, hold, intercept, is_paused, is_resize,
    recorded_persistence, roll_out, run_to_any_result, scale, two_pods,
};
use crate::command_line::{items, text};
use crate::record::unread_appends;
use crate::runs::VALUES;
use crate::world::crashes::at_every_write;
use crate::world::process::{Process, SIGINT, SIGTERM};
use crate::world::{Shop, World, resources};

fn adoption() -> String {
    format!("{ONE_STEP} --requests cpu=150m --persist adopt")
}

/// Runs an adoption until its first patch has paused the Deployment.
async fn adoption_until_held(shop: &Shop) -> Process {
    let mut process = shop.spawn(&adoption());
    process.during(shop.until("the workload is held", is_paused)).await;
    process
}

/// Asserts that the Deployment is not paused, that it and its only ReplicaSet have this CPU request, and that no pod
/// was replaced.
#[track_caller]
fn assert_settled(shop: &Shop, cpu: &str, pods: &BTreeSet<String>) {
    assert!(!is_paused(&shop.sandbox.view()));
    assert_eq!(cpu_in_template(&shop.get("deployments", "web")), cpu);
    assert_eq!(shop.list("replicasets").iter().map(cpu_in_template).collect::<Vec<_>>(), [cpu]);
    assert_eq!(&shop.pod_uids(), pods);
    shop.assert_all_at("web", &format!("requests.cpu={cpu}"));
}

#[tokio::test(start_paused = true)]
async fn adoption_and_rollback_keep_the_pods() {
    let shop = two_pods().await;
    let original_pods = shop.pod_uids();

    let result = shop.kapr(&adoption()).await.succeeds().result();
    assert_eq!(result["outcome"], "Persisted");
    assert_eq!(result["bornWith"], json!({}));
    shop.settle().await;
    assert_settled(&shop, "150m", &original_pods);

    // A pod created from the new template is rolled back with the others.
    scale(&shop, 3).await;
    shop.settle().await;
    let after_scale_up = shop.pod_uids();
    assert_eq!(shop.kapr(ROLLBACK).await.succeeds().result()["outcome"], "RolledBack");
    shop.settle().await;
    assert_settled(&shop, "100m", &after_scale_up);
}

/// That includes the values that the later run did not set.
#[tokio::test(start_paused = true)]
async fn a_rollback_keeps_earlier_values_validated() {
    let shop = two_pods().await;
    roll_out(&shop, "--requests cpu=150m --limits memory=256Mi").await;
    roll_out(&shop, "--requests cpu=200m").await;
    shop.kapr(ROLLBACK).await.succeeds();

    shop.kapr(ADOPT).await.succeeds();
    assert_eq!(shop.template_values("web"), "requests.cpu=150m,requests.memory=64Mi,limits.memory=256Mi");
}

/// Finishes the work of a killed command by repeating it, unless its last write has ended the run.
async fn assert_finishes(shop: &Shop, line: &str, outcome: &str) {
    let has_ended = entries(shop, "ended").iter().any(|entry| entry["ending"]["outcome"] == outcome);
    if has_ended {
        assert_eq!(shop.kapr(RESUME).await.output.events_of("Started"), [] as [serde_json::Value; 0]);
    } else {
        assert_eq!(shop.kapr(line).await.succeeds().result()["outcome"], outcome);
        assert!(shop.leases_are_free());
    }

    assert!(!has_active_run(shop).await);
    assert_eq!(admission_objects(shop), [] as [serde_json::Value; 0]);
    assert!(recorded_persistence(shop).await.is_null());
    assert_written_ahead(shop);
}

/// Asserts that each pod was recorded, with its original values, before it was resized.
fn assert_written_ahead(shop: &Shop) {
    let mut recorded = BTreeSet::new();
    for request in shop.requests() {
        if request.path.contains("/configmaps") && matches!(request.status, 200 | 201) {
            let body = serde_json::from_slice(&request.body).unwrap_or_default();
            let appends = unread_appends(&body, &mut BTreeSet::new());
            let written = appends.iter().flat_map(|append| items(&append["entries"]));
            let pods = written.flat_map(|entry| items(&entry["pods"]));
            recorded.extend(pods.map(|pod| text(&pod["name"]).to_owned()));
        }
        if is_resize(&request) {
            assert!(recorded.contains(request.path.rsplit('/').nth(1).unwrap()), "{}", request.path);
        }
    }

    for selection in entries(shop, "taken") {
        assert!(items(&selection["blocks"]).iter().all(|block| block["app"] == resources(VALUES)), "{selection}");
    }
}

#[tokio::test(start_paused = true)]
async fn killed_at_every_write() {
    let points = at_every_write(async |point| {
        let shop = two_pods().await;
        let original_pods = shop.pod_uids();
        if shop.crash_at(point, shop.spawn(&adoption())).await.is_some() {
            return false;
        }

        assert_finishes(&shop, &adoption(), "Persisted").await;
        assert_settled(&shop, "150m", &original_pods);
        true
    });
    assert!(points.await > 25);
}

#[tokio::test(start_paused = true)]
async fn killed_at_every_write_of_the_rollback() {
    let points = at_every_write(async |point| {
        let shop = two_pods().await;
        let original_pods = shop.pod_uids();
        shop.kapr(&adoption()).await.succeeds();
        if shop.crash_at(point, shop.spawn(ROLLBACK)).await.is_some() {
            return false;
        }

        assert_finishes(&shop, ROLLBACK, "RolledBack").await;
        assert_settled(&shop, "100m", &original_pods);
        true
    });
    assert!(points.await > 15);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_hold_is_released_despite_failed_requests() {
    let shop = two_pods().await;
    roll_out(&shop, "--requests cpu=150m").await;

    let sandbox = shop.sandbox.clone();
    let ended = fail_deploy_with(&shop, move || {
        let patches = AtomicU32::new(0);
        intercept(&sandbox, move |request| {
            let is_patch = request.is_write() && request.path == DEPLOYMENT;
            if is_patch && patches.fetch_add(1, Ordering::Relaxed) < 3 { Fault::Drop } else { Fault::None }
        });
    });
    assert_eq!(ended.await.output.result()["outcome"], VALIDATED);
    assert!(!is_paused(&shop.sandbox.view()));
}

#[tokio::test(start_paused = true)]
async fn a_terminated_hold_has_no_success_mark() {
    let shop = two_pods().await;
    roll_out(&shop, "--requests cpu=150m").await;
    drop(hold(&shop, "").await);

    // Unlike `adopt --hold`, which ends with a table, `resume` prints the headline of the run.
    let mut resume = shop.spawn("resume deployment/web --yes");
    resume.run_for(Duration::from_mins(2)).await;
    let output = resume.stop(SIGTERM).await.exits_with(143);
    assert!(output.stdout.starts_with("⚠ 2 pods now have"), "{output:#?}");
    assert_eq!(entries(&shop, "ended").last().unwrap()["ending"]["outcome"], VALIDATED);
}

#[tokio::test(start_paused = true)]
async fn an_adoption_ends_if_its_reads_keep_failing() {
    let shop = two_pods().await;
    let original_pods = shop.pod_uids();
    let process = adoption_until_held(&shop).await;

    intercept(&shop.sandbox, |request| if request.path.ends_with("/replicasets") { Fault::Drop } else { Fault::None });
    let ended = tokio::time::timeout(Duration::from_hours(1), process.end()).await.expect("the command ends");
    assert_ne!(ended.code, 0);

    shop.sandbox.intercept(None);
    run_to_any_result(&shop, RESUME).await;
    assert!(!is_paused(&shop.sandbox.view()));
    assert_eq!(shop.pod_uids(), original_pods);
}

#[tokio::test(start_paused = true)]
async fn a_scale_up_during_the_hold_is_adopted() {
    let shop = two_pods().await;
    let process = adoption_until_held(&shop).await;
    scale(&shop, 4).await;

    assert_eq!(process.end().await.succeeds().result()["outcome"], "Persisted");
    shop.settle().await;
    assert_eq!(shop.pods("web").len(), 4);
    assert_settled(&shop, "150m", &shop.pod_uids());
}

#[tokio::test(start_paused = true)]
async fn an_interrupt_leaves_the_workload_released() {
    for milliseconds in (0..1500).step_by(150) {
        let shop = two_pods().await;
        let original_pods = shop.pod_uids();
        let mut process = adoption_until_held(&shop).await;

        let is_running = tokio::time::timeout(Duration::from_millis(milliseconds), &mut process).await.is_err();
        let output = if is_running { process.stop(SIGINT).await.output } else { process.handle.output() };
        assert_eq!(output.result()["outcome"], "Persisted");
        shop.settle().await;
        assert_settled(&shop, "150m", &original_pods);

        if !is_running {
            assert_ne!(milliseconds, 0, "no signal was sent");
            break;
        }
    }
}

/// The pods are rolled back, and the result names the command that fixes the template.
#[tokio::test(start_paused = true)]
async fn a_rollback_reports_a_template_that_it_cannot_restore() {
    let shop = two_pods().await;
    let original_pods = shop.pod_uids();
    shop.kapr(&adoption()).await.succeeds();
    shop.patch_object("deployments/web", &json!({"spec": {"paused": true}})).await;

    let output = shop.kapr(ROLLBACK).await.exits_with(8);
    assert_eq!(output.result()["outcome"], "RolledBack");
    assert_suggests(&output, "kubectl set resources deployment/web -n shop -c app --requests=cpu=100m");
    assert_eq!(shop.pod_uids(), original_pods);
    shop.assert_all_at("web", "requests.cpu=100m");
    assert!(is_paused(&shop.sandbox.view()), "paused by the user");
}

#[tokio::test(start_paused = true)]
async fn differences_from_a_normal_rollout_are_announced() {
    let events = two_pods().await.kapr(&adoption()).await.succeeds().stdout;
    assert!(events.contains("`rollout undo`") && events.contains("--force-conflicts"), "{events}");
}

/// The template has no CPU request, so it defaults to the limit. Raising the limit must not raise it for new pods.
#[tokio::test(start_paused = true)]
async fn a_new_pod_keeps_a_request_that_was_defaulted() {
    let shop = World::new().deployment("web", 1, "requests.memory=64Mi,limits.cpu=100m").start().await;
    let output = shop.kapr(&format!("{ONE_STEP} --limits cpu=200m --persist adopt")).await.succeeds();
    assert!(output.stdout.contains("new resource fields"), "{output:#?}");
    assert_eq!(output.result()["outcome"], "Persisted");

    scale(&shop, 2).await;
    shop.settle().await;
    assert_eq!(shop.pods_at("web", "requests.cpu=100m"), 2);
}

/// Acts as a controller that overwrites each of kapr's changes to the `ReplicaSet`.
async fn keep_reverting_the_replica_set(shop: &Shop) {
    let written = Arc::new(Notify::new());
    let notify = Arc::clone(&written);
    shop.sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
        let is_kapr_write = request.path.contains("/replicasets/") && request.query.contains("fieldManager");
        if !is_kapr_write || phase == Phase::Before || request.query.contains("dryRun") {
            return Fault::None;
        }
        notify.notify_one();
        // The revert must come before kapr's next read.
        Fault::Delay(Duration::from_millis(100))
    })));

    let path = format!("replicasets/{}", text(&shop.list("replicasets")[0]["metadata"]["name"]));
    loop {
        written.notified().await;
        shop.patch_object(&path, &container_patch(json!({"resources": resources("requests.cpu=90m")}))).await;
    }
}

/// Neither the adoption nor its undo can finish.
#[tokio::test(start_paused = true)]
async fn reverted_writes_end_with_the_workload_released() {
    let shop = two_pods().await;
    let ended = tokio::select! {
        ended = shop.spawn(&adoption()).end() => ended,
        _ = tokio::time::timeout(Duration::from_mins(5), keep_reverting_the_replica_set(&shop)) => panic!("no end"),
    };

    assert_eq!(ended.exits_with(8).result()["outcome"], VALIDATED);
    assert!(shop.get("deployments", "web")["spec"]["paused"].is_null());
    assert_eq!(shop.template_values("web"), VALUES);
}
