//! Drive-mode scenarios and the Eviction states that they produce. The API server must accept every write. Cases that
//! take hours run only on the sandbox. [`summary`] explains the notation of states, such as `pod-1-web DAI`.
//!
//! Some cases add a second request, so that the Eviction is not garbage collected when kapr deletes its own.

mod driver;
mod fixture;

use std::time::Duration;

use serde_json::{Value, json};

use self::fixture::{DriveFixture, OTHER_REQUESTER, pod_with_responders, seconds_between, summary};
use super::cluster::Cluster;
use super::lifecycle::{A, B, EVICTOR, apply};

/// `A` has the higher priority, so it is activated first.
const TWO_RESPONDERS: &[(&str, i32)] = &[(B, 1000), (A, 1001)];

pub async fn a_plain_pod(cluster: &Cluster) {
    let fixture = DriveFixture::begin(cluster, pod_with_responders(&[])).await;
    fixture.request("second", OTHER_REQUESTER, "Eviction").await;
    let driver = fixture.drive();
    let initial = fixture.wait_for("pod-1-web A").await;
    assert_eq!(initial["status"]["targetResponders"], json!([{"name": EVICTOR, "priority": 100, "state": "Active"}]));
    assert!(initial["status"]["responders"][0]["startTime"].is_string());
    let labels = json!({EVICTOR: "responder", OTHER_REQUESTER: "requester", "kapr.dev/cli": "requester"});
    assert_eq!(initial["metadata"]["labels"], labels);
    assert_eq!(initial["metadata"]["ownerReferences"].as_array().map(Vec::len), Some(2));
    assert_eq!(driver.end().await["outcome"], "Evicted");
    let end = fixture.wait_for("pod-1-web D evicted").await;
    assert_eq!(fixture.summaries(), ["pod-1-web A", "pod-1-web D evicted"]);
    let report = &end["status"]["responders"][0];
    assert_eq!(report["expectedCompletionTime"], report["completionTime"]);
    assert!(report["message"].as_str().is_some_and(|message| message.contains("fully terminated")), "{report}");
    let request_status = fixture.request_status("second").await;
    let summarize = |conditions: &Value| {
        let conditions = conditions.as_array().expect("conditions").iter();
        conditions
            .map(|condition| [&condition["type"], &condition["status"], &condition["reason"]].map(Value::to_string))
            .collect::<Vec<_>>()
    };
    assert_eq!(summarize(&request_status["conditions"]), summarize(&end["status"]["conditions"]));
    assert_eq!(request_status["observedGeneration"], 1);
}

/// Responders are ordered by priority, then by domain. One write completes a responder and activates the next.
pub async fn order_of_responders(cluster: &Cluster) {
    let names = ["z.acme.com/a", "acme.com/z", "a.acme.com/z", "a.acme.com/b", "acme.io/a", "acme.dev/a"];
    let responders = names.map(|name| (name, 5000)).into_iter().chain([(A, 1001), (B, 1002)]).collect::<Vec<_>>();
    let fixture = DriveFixture::begin(cluster, pod_with_responders(&responders)).await;
    let driver = fixture.drive();
    let initial = fixture.wait_for("pod-1-web AIIIIIIII").await;
    let order = initial["status"]["targetResponders"].as_array().expect("a list").iter();
    let expected =
        ["acme.com/z", "a.acme.com/b", "a.acme.com/z", "z.acme.com/a", "acme.dev/a", "acme.io/a", B, A, EVICTOR];
    assert_eq!(order.map(|responder| responder["name"].as_str().expect("a name")).collect::<Vec<_>>(), expected);
    let others = initial["status"]["responders"].as_array().expect("a list")[1..].iter();
    assert!(others.into_iter().all(|responder| responder["startTime"].is_null()));
    for name in &expected[..8] {
        // A responder may complete without an earlier heartbeat.
        fixture.complete(name).await;
    }
    assert_eq!(driver.end().await["outcome"], "Evicted");
    let summaries = fixture.summaries();
    let expected_summaries = (0..9).map(|done| format!("pod-1-web {}A{}", "D".repeat(done), "I".repeat(8 - done)));
    assert_eq!(summaries[..9], expected_summaries.collect::<Vec<_>>());
}

/// A responder is interrupted 20 minutes after its start or last heartbeat.
pub async fn silent_responders_are_interrupted(cluster: &Cluster) {
    let fixture = DriveFixture::begin(cluster, pod_with_responders(TWO_RESPONDERS)).await;
    let driver = fixture.drive();
    let b_active = fixture.wait_for("pod-1-web XAI").await;
    let started = |index: usize| &b_active["status"]["responders"][index]["startTime"];
    assert_eq!(seconds_between(started(0), started(1)), 1200);
    // One second before its deadline, `B` sends a heartbeat, which restarts the 20 minutes.
    tokio::time::advance(Duration::from_secs(1199)).await;
    let heartbeat = fixture.report_as(B, |now| json!({"heartbeatTime": now})).await;
    let evictor_active = fixture.wait_for("pod-1-web XXA").await;
    assert_eq!(seconds_between(&json!(heartbeat), &evictor_active["status"]["responders"][2]["startTime"]), 1200);
    assert_eq!(driver.end().await["outcome"], "Evicted");
}

/// The active responder deletes the pod itself, then has five seconds for its final report.
pub async fn a_responder_deletes_the_pod(cluster: &Cluster) {
    for (name, reports_completion) in [("reporting", true), ("silent", false)] {
        let mut pod = pod_with_responders(TWO_RESPONDERS);
        pod["metadata"]["name"] = name.into();
        let fixture = DriveFixture::begin(cluster, pod).await;
        fixture.request(name, OTHER_REQUESTER, "Eviction").await;
        let driver = fixture.drive();
        fixture.wait_for(&format!("pod-1-{name} AII")).await;
        // The five seconds start when the pod terminates. On a busy cluster they could pass before the kubelet reports
        // that, or before the responder's report arrives.
        fixture.clock.slow_down();
        let path = cluster.pod_path(name);
        cluster.send("DELETE", &path, "application/json", &Value::Null).await.expect("a deletion");
        let is_waiting = |state: &Value| {
            let conditions = state["status"]["conditions"].as_array().into_iter().flatten();
            let mut messages =
                conditions.into_iter().map(|condition| condition["message"].as_str().unwrap_or_default());
            messages.any(|message| message == "Target is evicted, but waiting for the last active responder update.")
        };
        fixture.until("the wait for the final responder update", is_waiting).await;
        if reports_completion {
            fixture.complete(A).await;
        } else {
            fixture.clock.catch_up();
        }
        assert_eq!(driver.end().await["outcome"], "Evicted");
        let first = if reports_completion { 'D' } else { 'X' };
        fixture.wait_for(&format!("pod-1-{name} {first}II evicted")).await;
    }
}

pub async fn a_pod_that_terminates_by_itself(cluster: &Cluster) {
    let mut pod = pod_with_responders(TWO_RESPONDERS);
    pod["spec"]["restartPolicy"] = "Never".into();
    // Long enough for a busy cluster to report the pod as ready, and for the first responder to be activated.
    pod["spec"]["containers"][0]["command"] = json!(["sleep", "30"]);
    let fixture = DriveFixture::begin(cluster, pod).await;
    fixture.request("second", OTHER_REQUESTER, "Eviction").await;
    let driver = fixture.drive();
    fixture.wait_for("pod-1-web AII").await;
    let result = driver.end().await;
    assert_eq!(result["outcome"], "Evicted");
    assert_eq!(result["pods"][0]["outcome"], "Ended");
    assert_eq!(result["pods"][0]["message"], "it had already terminated (Succeeded)");
    let end = fixture.wait_for("pod-1-web XII evicted").await;
    assert_eq!(end["status"]["conditions"][1]["reason"], "PodTerminal");
}

/// The backoff doubles with each rejection. The first attempt after the PDB is deleted succeeds.
pub async fn backoff_while_a_budget_blocks(cluster: &Cluster) {
    let attempts = if cluster.sandbox.is_some() { 9 } else { 3 };
    let fixture = DriveFixture::begin(cluster, pod_with_responders(&[])).await;
    fixture.request("second", OTHER_REQUESTER, "Eviction").await;
    let budget = json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "all"},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "contract"}}}});
    cluster.create(budget).await.expect("a budget");
    let driver = fixture.drive();
    let mut attempt_states = Vec::new();
    for number in 1..=attempts {
        let marker = format!("(attempts={number}): ");
        let has_message = |state: &Value| {
            state["status"]["responders"][0]["message"].as_str().is_some_and(|message| message.contains(&marker))
        };
        attempt_states.push(fixture.until(&marker, has_message).await);
    }
    // The first state with an attempt count has that attempt's time; later ones are heartbeats.
    let first = &attempt_states[0]["status"]["responders"][0]["startTime"];
    let third = &attempt_states[2]["status"]["responders"][0]["heartbeatTime"];
    // 5 s + 10 s of backoff, or more if a busy API server sends Retry-After.
    assert!((14..40).contains(&seconds_between(first, third)), "{first} {third}");
    let path = format!("/apis/policy/v1/namespaces/{}/poddisruptionbudgets/all", cluster.namespace);
    cluster.send("DELETE", &path, "application/json", &Value::Null).await.expect("a deletion");
    let end = fixture.wait_for("pod-1-web D evicted").await;
    let last = &attempt_states[attempts - 1]["status"]["responders"][0]["heartbeatTime"];
    let wait = seconds_between(last, &end["status"]["responders"][0]["completionTime"]);
    // The backoff is 20 s after the third rejection, and has reached its 10-minute cap after the ninth. A
    // busy node adds the time that the pod takes to end.
    let expected = if attempts == 3 { 19..40 } else { 400..620 };
    assert!(expected.contains(&wait), "{wait}");
    assert_eq!(driver.end().await["outcome"], "Evicted");
}

/// A responder declines by completing without removing the pod. If all of them do, a new Eviction starts.
pub async fn all_responders_decline(cluster: &Cluster) {
    let fixture = DriveFixture::begin(cluster, pod_with_responders(TWO_RESPONDERS)).await;
    // The PDB keeps the evictor from removing the pod.
    let budget = json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "all"},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "contract"}}}});
    cluster.create(budget).await.expect("a budget");
    let driver = fixture.drive();
    for name in [A, B, EVICTOR] {
        fixture.complete(name).await;
    }
    fixture.wait_for("pod-2-web AII").await;
    driver.interrupt();
    assert_eq!(driver.end().await["outcome"], "NotEvicted");
    fixture.wait_for("pod-2-web CII CanceledDueToNoRequesters").await;
    let expected = [
        "pod-1-web AII",
        "pod-1-web DAI",
        "pod-1-web DDA",
        "pod-1-web DDD",
        "pod-1-web DDD NoFurtherResponder",
        "pod-2-web AII",
        "pod-2-web CII CanceledDueToNoRequesters",
    ];
    assert_eq!(fixture.summaries(), expected);
}

/// The eviction is canceled, in one write, only when the last requester withdraws.
pub async fn requesters_come_and_go(cluster: &Cluster) {
    let fixture = DriveFixture::begin(cluster, pod_with_responders(TWO_RESPONDERS)).await;
    // A requester with a responder's name.
    fixture.request("second", A, "Eviction").await;
    let driver = fixture.drive();
    fixture.complete(A).await;
    let shared = fixture.wait_for("pod-1-web DAI").await;
    assert_eq!(shared["metadata"]["labels"][A], "requester-responder");
    fixture.set_intent("second", "Withdrawn").await;
    let withdrawn = json!([{"name": "kapr.dev/cli", "intent": "Eviction"}, {"name": A, "intent": "Withdrawn"}]);
    let single = fixture.until("one requester", |state| state["status"]["requesters"] == withdrawn).await;
    assert_eq!(summary(&single), "pod-1-web DAI");
    driver.interrupt();
    assert_eq!(driver.end().await["outcome"], "NotEvicted");
    let end = fixture.wait_for("pod-1-web DCI CanceledDueToNoRequesters").await;
    assert_eq!(end["status"]["conditions"][1]["reason"], "EvictionFailed");
    let status = fixture.request_status("second").await;
    assert_eq!((&status["observedGeneration"], &status["conditions"][0]["status"]), (&json!(2), &json!("True")));
}

/// After a withdrawal the next Eviction begins with the first responder. Both requests own it.
pub async fn requested_again_after_a_withdrawal(cluster: &Cluster) {
    let fixture = DriveFixture::begin(cluster, pod_with_responders(TWO_RESPONDERS)).await;
    fixture.request("second", OTHER_REQUESTER, "Withdrawn").await;
    let driver = fixture.drive();
    fixture.complete(A).await;
    fixture.wait_for("pod-1-web DAI").await;
    driver.interrupt();
    driver.end().await;
    fixture.wait_for("pod-1-web DCI CanceledDueToNoRequesters").await;
    fixture.set_intent("second", "Eviction").await;
    let driver = fixture.drive();
    let second_eviction = fixture.wait_for("pod-2-web AII").await;
    assert_eq!(second_eviction["metadata"]["ownerReferences"].as_array().map(Vec::len), Some(2));
    fixture.complete(A).await;
    fixture.wait_for("pod-2-web DAI").await;
    let status = fixture.request_status("second").await;
    assert_eq!((&status["observedGeneration"], &status["conditions"][0]["status"]), (&json!(2), &json!("False")));
    driver.interrupt();
    // The other requester has not withdrawn, so the responder stays active.
    assert_eq!(driver.end().await["outcome"], "NotEvicted");
    let mut states = fixture.summaries().into_iter().filter(|line| line.starts_with("pod-2-web "));
    assert_eq!(states.next_back().as_deref(), Some("pod-2-web DAI"));
}

/// Deleting the only request withdraws the eviction. The responder's cancellation races with garbage collection, so it
/// is tested in `core::eviction` instead.
pub async fn deleted_request(cluster: &Cluster) {
    let fixture = DriveFixture::begin(cluster, pod_with_responders(TWO_RESPONDERS)).await;
    let driver = fixture.drive();
    let initial = fixture.wait_for("pod-1-web AII").await;
    fixture.delete_request(initial["metadata"]["ownerReferences"][0]["name"].as_str().expect("an owner")).await;
    let result = driver.end().await;
    assert_eq!(result["pods"][0]["outcome"], "Stays");
    assert_eq!(result["pods"][0]["message"], "its eviction request was withdrawn externally");
    assert!(fixture.summaries().iter().all(|line| line.starts_with("pod-1-web ")), "{:?}", fixture.summaries());
    assert!(cluster.get_pod("web").await["metadata"]["deletionTimestamp"].is_null());
}

/// kapr drives an Eviction that a user created, and marks a second one for the same pod as invalid.
pub async fn manually_created_evictions(cluster: &Cluster) {
    let fixture = DriveFixture::begin(cluster, pod_with_responders(TWO_RESPONDERS)).await;
    let target = json!({"target": {"pod": {"name": "web", "uid": fixture.uid}}});
    apply(cluster, "first", "user", json!({"spec": target})).await.expect("an Eviction");
    let driver = fixture.drive();
    let driven = fixture.wait_for("first AII").await;
    assert_eq!(driven["metadata"]["labels"]["kapr.dev/cli"], "requester");
    apply(cluster, "second", "user", json!({"spec": target})).await.expect("an Eviction");
    let rejected = fixture.wait_for("second EvictionInvalid").await;
    let expected = "Active Eviction already exists for the same target.";
    assert_eq!(rejected["status"]["conditions"][0]["message"], expected);
    driver.interrupt();
    driver.end().await;
    assert!(fixture.summaries().iter().all(|line| !line.starts_with("pod-")), "{:?}", fixture.summaries());
}

/// `status.requesters` holds at most 100 entries, and withdrawn requesters are dropped first.
pub async fn many_requesters(cluster: &Cluster) {
    let fixture = DriveFixture::begin(cluster, pod_with_responders(TWO_RESPONDERS)).await;
    for number in 0..101 {
        let intent = if number == 50 { "Withdrawn" } else { "Eviction" };
        fixture.request(&format!("r{number}"), &format!("r{number}.example.com/x"), intent).await;
    }
    let driver = fixture.drive();
    let initial = fixture.wait_for("pod-1-web AII").await;
    let names = initial["status"]["requesters"].as_array().expect("a list").iter();
    let names = names.map(|requester| requester["name"].as_str().expect("a name")).collect::<Vec<_>>();
    assert_eq!((names.len(), names.contains(&"r50.example.com/x")), (100, false));
    driver.interrupt();
    assert_eq!(driver.end().await["outcome"], "NotEvicted");
}

/// Evicting a deleted pod creates no Eviction and leaves a new pod of the same name alone.
pub async fn a_reused_pod_name(cluster: &Cluster) {
    let fixture = DriveFixture::begin(cluster, pod_with_responders(TWO_RESPONDERS)).await;
    assert_eq!(fixture.drive_predecessor().end().await["outcome"], "Evicted");
    assert_eq!(fixture.summaries(), Vec::<String>::new());
    assert!(cluster.get_pod("web").await["metadata"]["deletionTimestamp"].is_null());
}
