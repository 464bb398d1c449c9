//! An eviction that dies at one of its writes, and the same user's next command.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kapr::sandbox::{ClusterSnapshot, Version};
use rstest::rstest;
use serde_json::Value;
use tokio::time::timeout;

use super::comparable::comparable;
use super::{EVICT, assert_no_invalid_request, request_eviction, single_pod, track_min_ready_pods};
use crate::environment::NAMESPACE;
use crate::world::crashes::{CrashPoint, at_every_write};
use crate::world::process::{Launch, Process};
use crate::world::{Shop, World};

/// All these processes have the same user and host, which the names of their requests depend on.
fn spawn_eviction(shop: &Shop, arguments: &str) -> Process {
    shop.sandbox.intercept(None);
    Launch { number: 1, ..shop.launch() }.spawn(&format!("{EVICT} {arguments}"))
}

async fn crashes_at(shop: &Shop, point: CrashPoint, target: &str) -> bool {
    shop.crash_at(point, spawn_eviction(shop, &format!("{target} --mode drive"))).await.is_none()
}

/// The other request keeps the Eviction from being garbage collected.
async fn pod_with_another_request() -> Shop {
    let shop = single_pod(0).start().await;
    request_eviction(&shop).await;
    shop
}

fn is_cleaned_up(view: &ClusterSnapshot) -> bool {
    let mut evictions = view.list("evictions", NAMESPACE).into_iter().map(|eviction| &eviction["metadata"]);
    let is_left_to_the_other = evictions.all(|metadata| {
        metadata["ownerReferences"].as_array().map_or(1, Vec::len) == 1 && metadata["labels"]["kapr.dev/cli"].is_null()
    });
    is_left_to_the_other && view.list("evictionrequests", NAMESPACE).len() == 1
}

/// The Eviction and the other request.
async fn final_objects(shop: &Shop) -> Vec<Value> {
    let cleaned_up = shop.sandbox.wait_until(Duration::from_mins(1), is_cleaned_up).await;
    assert!(cleaned_up.is_ok(), "not cleaned up: {:#?}", shop.list("evictions"));
    [shop.list("evictions"), shop.list("evictionrequests")].concat().iter().map(comparable).collect()
}

#[tokio::test(start_paused = true)]
async fn a_crash_at_any_write_recovers_to_the_same_state() {
    let uninterrupted = pod_with_another_request().await;
    spawn_eviction(&uninterrupted, "web-0 --mode drive").end().await.succeeds();
    let expected = final_objects(&uninterrupted).await;

    let points = at_every_write(async |point| {
        let shop = pod_with_another_request().await;
        if !crashes_at(&shop, point, "web-0").await {
            return false;
        }

        let is_finished = shop.list("pods").is_empty() && shop.list("evictionrequests").len() == 1;
        let rerun = spawn_eviction(&shop, "web-0 --mode drive").end().await;
        if is_finished {
            // With the pod and kapr's request gone, nothing leads to the Eviction, which may keep kapr's label.
            rerun.exits_with(7);
            assert_eq!(comparable(&shop.list("evictions")[0])["status"], expected[0]["status"]);
            assert_eq!(comparable(&shop.list("evictionrequests")[0]), expected[1]);
        } else {
            assert_eq!(rerun.succeeds().result()["outcome"], "Evicted");
            assert_eq!(final_objects(&shop).await, expected);
        }
        assert_no_invalid_request(&shop);
        true
    });
    assert!(points.await >= 16);
}

/// On 1.38, the new process starts in request mode. It must detect that only kapr has driven the Eviction, and switch
/// to drive mode if work is left. The timeout allows for the 20-minute heartbeat deadline of the silent responder.
#[tokio::test(start_paused = true)]
async fn request_mode_recovers_a_crashed_driver() {
    for write in (1..9).step_by(crate::effort::write_stride()) {
        let shop = single_pod(1).version(Version::V1_38).start().await;
        assert!(crashes_at(&shop, CrashPoint::After(write), "web-0").await, "{write}");

        let rerun =
            timeout(Duration::from_mins(21), spawn_eviction(&shop, "web-0 --on-responder-failure=continue").end());
        let output = rerun.await.expect("the command ends").succeeds();
        assert_eq!(output.events_of("Started")[0]["mode"], "request");
        assert_eq!(output.result()["outcome"], "Evicted", "{write}");
        let switches = output.events_of("Mode");
        assert!(switches.len() <= 1 && switches.iter().all(|switch| switch["mode"] == "drive"), "{switches:?}");
    }
}

/// After a crash with one pod unavailable, availability is measured against the desired replicas.
#[rstest]
#[tokio::test(start_paused = true)]
async fn a_new_process_counts_missing_replicas(#[values(4, 8, 12)] write: usize) {
    let world = World::new().version(Version::V1_38).behavior(|pod| pod.ready_delay = Duration::from_secs(20));
    let shop = world.deployment("web", 3, "").start().await;
    let min_ready_pods = track_min_ready_pods(&shop);
    assert!(crashes_at(&shop, CrashPoint::After(write), "deployment/web").await);

    let output = spawn_eviction(&shop, "deployment/web").end().await.succeeds();
    assert_eq!(output.result()["outcome"], "Evicted");
    assert_eq!(min_ready_pods.load(Ordering::Relaxed), 2);
}
