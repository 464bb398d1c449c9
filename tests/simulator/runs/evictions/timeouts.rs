//! Evictions with `--timeout`: the result if it expires while the pod is terminating or blocked, and forbidden lists
//! and watches, which fail before it expires.

use std::time::Duration;

use kapr::sandbox::DenyRule;
use rstest::rstest;
use serde_json::json;

use super::{EVICT, budget, spawn_and_revoke};
use crate::command_line::text;
use crate::world::{Shop, World};

const LIFECYCLE: &str = "lifecycle.k8s.io";

async fn pod_that_stops_in(seconds: u64) -> Shop {
    World::new().behavior(|pod| pod.stop_delay = Duration::from_secs(seconds)).deployment("web", 1, "").start().await
}

fn evict_in(mode: &str) -> String {
    format!("{EVICT} deployment/web --surge=false --timeout 15s --mode {mode}")
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_terminating_pod_is_reported_with_its_deadline(#[values("api", "drive")] mode: &str) {
    let shop = pod_that_stops_in(30).await;
    let output = shop.kapr(&evict_in(mode)).await.exits_with(5);
    assert_eq!(output.result()["outcome"], "PartlyEvicted");
    assert!(output.events_of("Pod").iter().all(|pod| pod["state"] != "Withdrawing"));

    let pod = &output.result()["pods"][0];
    assert_eq!(pod["outcome"], "Leaving");
    assert_eq!(pod["deadline"], text(&shop.get("pods", text(&pod["name"]))["metadata"]["deletionTimestamp"]));
}

/// `expected` is whether `unhealthyPodEvictionPolicy` is the reason for the block, or `None` if nothing blocks.
#[rstest]
#[case::unready(true, "IfHealthyBudget", Some(true))]
#[case::ready(false, "IfHealthyBudget", Some(false))]
#[case::allowed(true, "AlwaysAllow", None)]
#[tokio::test(start_paused = true)]
async fn the_unhealthy_pod_policy_is_reported_only_if_it_blocks(
    #[case] is_unready: bool,
    #[case] policy: &str,
    #[case] expected: Option<bool>,
) {
    let world = World::new().behavior(|pod| pod.never_ready = is_unready).deployment("web", 1, "");
    let shop = world.object(budget(json!({"minAvailable": 1, "unhealthyPodEvictionPolicy": policy}))).start().await;

    let pods = shop.kapr(&evict_in("api")).await.output.events_of("Pod");
    let blocked = pods.iter().map(|pod| &pod["blocked"]).rfind(|blocked| blocked.is_object());
    assert_ne!(pods, [] as [serde_json::Value; 0]);
    assert_eq!(blocked.map(|blocked| blocked["byUnhealthyPodPolicy"] == true), expected);
}

#[rstest]
#[case::list_pods("list", "", "pods", "api")]
#[case::list_requests("list", LIFECYCLE, "evictionrequests", "drive")]
#[case::list_evictions("list", LIFECYCLE, "evictions", "request")]
#[case::watch_pods("watch", "", "pods", "api")]
#[case::watch_requests("watch", LIFECYCLE, "evictionrequests", "drive")]
#[case::watch_evictions("watch", LIFECYCLE, "evictions", "drive")]
#[tokio::test(start_paused = true)]
async fn a_forbidden_read_fails_before_the_timeout(
    #[case] verb: &str,
    #[case] group: &str,
    #[case] resource: &str,
    #[case] mode: &str,
) {
    let shop = pod_that_stops_in(30).await;
    let evict = spawn_and_revoke(&shop, &evict_in(mode), DenyRule::new(verb, group, resource, ""));

    // Only the initial list comes before the eviction.
    let result = evict.end().await.exits_with(if verb == "list" { 7 } else { 8 }).result();
    assert_eq!(result["outcome"], if verb == "list" { "NotEvicted" } else { "PartlyEvicted" });
    assert_eq!(result["stopped"]["reason"], "Refused");
    let message = text(&result["stopped"]["message"]);
    assert!(message.contains(&format!("cannot {verb} resource \"{resource}\"")), "{message}");
}

/// An API server rejects every request for a moment after it starts.
#[rstest]
#[case::initial_list(DenyRule::new("list", "", "pods", ""), "api")]
#[case::watch(DenyRule::new("watch", "*", "*", ""), "drive")]
#[tokio::test(start_paused = true)]
async fn a_briefly_forbidden_read_is_retried(#[case] rule: DenyRule, #[case] mode: &str) {
    let shop = pod_that_stops_in(10).await;
    let mut evict = spawn_and_revoke(&shop, &evict_in(mode), rule);
    evict.run_for(Duration::from_secs(2)).await;
    shop.sandbox.deny(Vec::new());

    let result = evict.end().await.succeeds().result();
    assert_eq!(result["outcome"], "Evicted");
    assert!(result["stopped"].is_null(), "{result}");
    assert!(shop.requests().iter().any(|request| request.status == 403));
}
