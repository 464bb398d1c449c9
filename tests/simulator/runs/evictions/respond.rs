//! `respond` on a cluster that runs its own eviction controllers. The hooks are real shells, which end when the test
//! lets them, so that they can take any simulated time.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use kapr::sandbox::{ClusterSnapshot, Fault, Lifecycle, Phase, StatusError};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{RESPONDERS, notices, rejections, request_eviction, single_pod};
use crate::command_line::{items, text};
use crate::environment::NAMESPACE;
use crate::world::Shop;
use crate::world::process::{Output, Process, SIGINT};

const FIRST: &str = RESPONDERS[0];
const SECOND: &str = RESPONDERS[1];

/// Prints a line, and runs until [`release_hooks`].
const HOOK: &str = "echo half way; until [ -e released ]; do sleep 0.02; done";

async fn requested_eviction() -> Shop {
    let shop = single_pod(2).lifecycle(Lifecycle::Controllers).start().await;
    request_eviction(&shop).await;
    shop
}

fn respond(shop: &Shop, name: &str, hook: &str) -> Process {
    let directory = shop.directory.display();
    shop.spawn(&format!("respond -o json --name {name} --exec \"cd '{directory}'; {hook}\""))
}

fn release_hooks(shop: &Shop) {
    shop.write("released", "");
}

fn turns(output: &Output) -> Vec<String> {
    output.events_of("Turn").iter().map(|turn| text(&turn["state"]).to_owned()).collect()
}

/// A paused clock jumps to the next timer while a shell starts or exits. Small steps keep it from reaching the
/// heartbeat deadline meanwhile, and the limit is in real time.
async fn run_until_turn(responder: &mut Process, state: &str) {
    let started = Instant::now();
    while !turns(&responder.handle.output()).iter().any(|turn| turn == state) {
        assert!(started.elapsed() < Duration::from_mins(1), "not {state}: {:?}", responder.handle.output());
        responder.run_for(Duration::from_millis(10)).await;
    }
}

/// Sends the second signal, which stops the hook. The clock takes small steps, as in [`run_until_turn`].
async fn stop_at_once(mut responder: Process) -> Output {
    responder.handle.signal(SIGINT);
    loop {
        if let Ok(code) = timeout(Duration::from_millis(1), &mut responder).await {
            assert_eq!(code, 130);
            return responder.handle.output();
        }
    }
}

/// Shuts the responder down, and asserts that its one turn has ended as `total`.
async fn stop_after_one(responder: Process, total: &str) -> Output {
    let output = responder.stop(SIGINT).await.exits_with(130);
    assert_eq!(output.result()[total], 1, "{output:?}");
    assert_eq!(output.result()["left"], json!([]));
    output
}

fn warnings(output: &Output) -> Vec<String> {
    notices(output).into_iter().filter(|notice| !notice.starts_with("shutting down")).collect()
}

/// That of the pod's first Eviction, or null.
fn status(view: &ClusterSnapshot) -> &Value {
    view.get("evictions", NAMESPACE, "pod-1-web-0").map_or(&Value::Null, |eviction| &eviction["status"])
}

fn has_condition(view: &ClusterSnapshot, kind: &str) -> bool {
    items(&status(view)["conditions"])
        .iter()
        .any(|condition| condition["type"] == kind && condition["status"] == "True")
}

/// Those of `FIRST`, `SECOND` and the default evictor.
fn responder_states(view: &ClusterSnapshot) -> Vec<&str> {
    items(&status(view)["targetResponders"]).iter().map(|responder| text(&responder["state"])).collect()
}

async fn run_until_handover(shop: &Shop, first: &mut Process) {
    run_until_turn(first, "Done").await;
    let handover = shop.until("the handover", |view| responder_states(view) == ["Completed", "Active", "Inactive"]);
    first.during(handover).await;
}

async fn set_intent(shop: &Shop, intent: &str) {
    shop.patch_object("evictionrequests/other", &json!({"spec": {"intent": intent}})).await;
}

async fn withdraw(shop: &Shop) {
    set_intent(shop, "Withdrawn").await;
    shop.until("it is canceled", |view| has_condition(view, "Failed")).await;
}

#[tokio::test(start_paused = true)]
async fn two_responders_run_in_order() {
    let shop = requested_eviction().await;
    let mut first = respond(&shop, FIRST, HOOK);
    let mut second = respond(&shop, SECOND, "test $KAPR_ATTEMPT = 2");
    second.during(run_until_turn(&mut first, "Working")).await;
    // Heartbeats extend the limit of 20 minutes.
    second.during(first.run_for(Duration::from_mins(30))).await;
    assert_eq!(turns(&second.handle.output()), [""; 0]);

    release_hooks(&shop);
    second.during(run_until_turn(&mut first, "Done")).await;
    first.during(run_until_turn(&mut second, "Done")).await;
    let eviction = shop.until("the evictor has finished", |view| has_condition(view, "TargetEvicted"));
    first.during(second.during(eviction)).await;
    assert_eq!(responder_states(&shop.sandbox.view()), ["Completed"; 3]);

    let first = stop_after_one(first, "done").await;
    let second = stop_after_one(second, "done").await;
    assert_eq!(turns(&first), ["Begun", "Working", "Done"]);
    assert_eq!(turns(&second), ["Begun", "Resting", "Begun", "Done"]);
    assert_eq!([warnings(&first), warnings(&second)].concat(), [""; 0]);
    assert_eq!(shop.list("pods"), [] as [Value; 0]);
    assert_eq!(rejections(&shop, &[409, 422]), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_withdrawal_stops_the_hook() {
    let shop = requested_eviction().await;
    let mut responder = respond(&shop, FIRST, HOOK);
    run_until_turn(&mut responder, "Working").await;
    let report = shop.until("the line is reported", |view| status(view)["responders"][0]["message"] == "half way");
    responder.during(report).await;

    responder.during(withdraw(&shop)).await;
    run_until_turn(&mut responder, "Stopped").await;
    let output = stop_after_one(responder, "stopped").await;
    assert_eq!(turns(&output).iter().filter(|turn| *turn != "Working").collect::<Vec<_>>(), ["Begun", "Stopped"]);
    assert_eq!(shop.pod_names("web"), ["web-0"]);
}

#[tokio::test(start_paused = true)]
async fn a_hook_starts_after_the_cleanup_of_the_one_before() {
    let shop = requested_eviction().await;
    // It ignores SIGTERM, and so takes its whole grace period of ten seconds.
    let mut responder = respond(&shop, FIRST, &format!("trap '' TERM; {HOOK}"));
    run_until_turn(&mut responder, "Working").await;

    responder.during(withdraw(&shop)).await;
    set_intent(&shop, "Eviction").await;
    responder.run_for(Duration::from_secs(5)).await;
    assert_eq!(shop.get("evictions", "pod-2-web-0")["status"]["targetResponders"][0]["state"], "Active");
    assert_eq!(turns(&responder.handle.output()), ["Begun", "Working"]);

    run_until_turn(&mut responder, "Stopped").await;
    release_hooks(&shop);
    run_until_turn(&mut responder, "Done").await;
    assert_eq!(turns(&responder.handle.output()), ["Begun", "Working", "Stopped", "Begun", "Working", "Done"]);
}

#[tokio::test(start_paused = true)]
async fn a_new_process_continues_after_shutdown() {
    let shop = requested_eviction().await;
    let mut stopped = respond(&shop, FIRST, HOOK);
    run_until_turn(&mut stopped, "Begun").await;
    stopped.handle.signal(SIGINT);
    stopped.run_for(Duration::from_secs(5)).await;
    assert_eq!(stop_at_once(stopped).await.result()["left"], json!(["shop/web-0"]));

    let mut next = respond(&shop, FIRST, "true");
    run_until_handover(&shop, &mut next).await;
    stop_after_one(next, "done").await;
}

/// The responder's status updates alternately get a 503 or lose their response. Completion is still recorded.
#[tokio::test(start_paused = true)]
async fn failed_status_updates_are_retried() {
    const FAILURES: usize = 7;
    let shop = requested_eviction().await;
    let failures = AtomicUsize::new(0);
    shop.sandbox.intercept(Some(Arc::new(move |phase, request| {
        // The field manager in the query identifies the responder.
        let is_update = request.method == "PATCH" && request.query.contains("first.acme.io");
        let failed = failures.load(Ordering::Relaxed);
        let is_before = phase == Phase::Before;
        if !is_update || failed == FAILURES || is_before != failed.is_multiple_of(2) {
            return Fault::None;
        }
        failures.fetch_add(1, Ordering::Relaxed);
        if is_before { Fault::Error(StatusError::new(503, "ServiceUnavailable", "later")) } else { Fault::Drop }
    })));

    let mut responder = respond(&shop, FIRST, "true");
    responder.run_for(Duration::from_mins(1)).await;
    run_until_handover(&shop, &mut responder).await;
    let output = stop_after_one(responder, "done").await;
    assert_eq!(warnings(&output).len(), FAILURES, "{output:?}");
    assert_eq!(turns(&output), ["Begun", "Done"], "the hook runs only once");
}
