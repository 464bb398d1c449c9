//! What holds up an eviction in drive mode, and what must not: responders, budgets, and changes of the pod.

use std::time::Duration;

use kapr::sandbox::DenyRule;
use serde_json::json;
use tokio::time::{Instant, timeout};

use super::{EVICT, assert_no_invalid_request, bare_pod, budget, single_pod, spawn_and_revoke};
use crate::command_line::{items, text};

/// Each responder has 20 minutes to send a heartbeat.
#[tokio::test(start_paused = true)]
async fn two_silent_responders_take_forty_minutes() {
    let shop = single_pod(2).start().await;
    let started = shop.clock.now();
    let output = shop.kapr(&format!("{EVICT} web-0 --mode drive")).await.exits_with(8);

    let evicting = output.events_of("Pod").into_iter().find(|pod| pod["state"] == "Evicting").unwrap();
    // Times are stored in whole seconds.
    let seconds = started.duration_until(text(&evicting["since"]).parse().unwrap()).as_secs();
    assert!((2399..2402).contains(&seconds), "{seconds}");
    assert_no_invalid_request(&shop);
}

#[tokio::test(start_paused = true)]
async fn a_budget_blocks_the_eviction_until_it_is_deleted() {
    let shop = single_pod(0).object(budget(json!({"minAvailable": 1}))).start().await;
    let started = Instant::now();
    let mut evict = shop.spawn(&format!("{EVICT} web-0 --mode drive"));
    evict.run_for(Duration::from_mins(1)).await;
    shop.delete("poddisruptionbudgets/web").await;
    let pods = evict.end().await.succeeds().events_of("Pod");

    let budgets = pods.iter().flat_map(|pod| items(&pod["blocked"]["budgets"]));
    let mut reported: Vec<&str> = budgets.map(|budget| text(&budget["name"])).collect();
    reported.dedup();
    assert_eq!(reported, ["web"]);
    // Attempts at 0, 5, 15, 35 and 75 seconds; the last succeeds.
    assert!((75..90).contains(&started.elapsed().as_secs()), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_relabeled_pod_is_not_mistaken_for_evicted() {
    let shop = single_pod(1).start().await;
    let mut evict = shop.spawn(&format!("{EVICT} web-0 --mode drive"));
    evict.run_for(Duration::from_mins(1)).await;
    shop.patch_object("pods/web-0", &json!({"metadata": {"labels": {"app": "other"}}})).await;

    assert_eq!(evict.end().await.exits_with(8).result()["outcome"], "Evicted");
    assert!(shop.list("pods").is_empty(), "the pod is still running");
}

#[tokio::test(start_paused = true)]
async fn a_deleted_target_does_not_block_the_next() {
    let shop = single_pod(0).object(bare_pod("web-1")).start().await;
    // The pod is in the plan, but gone before the eviction can list it.
    let line = format!("{EVICT} web-0 web-1 --mode drive");
    let mut evict = spawn_and_revoke(&shop, &line, DenyRule::new("list", "", "pods", ""));
    evict.run_for(Duration::from_millis(500)).await;
    shop.delete("pods/web-0").await;
    evict.during(shop.until("it is gone", |view| view.list("pods", "shop").len() == 1)).await;
    shop.sandbox.deny(Vec::new());

    let output = timeout(Duration::from_mins(5), evict.end()).await.expect("the command ends").succeeds();
    assert_eq!(output.events_of("Started")[0]["pods"], json!(["web-0", "web-1"]));
    assert_eq!(output.result()["outcome"], "Evicted");
}
