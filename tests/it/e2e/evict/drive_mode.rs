//! `evict --mode=drive`, in which kapr acts as the eviction controllers, on a cluster that has the lifecycle API but
//! no such controllers.

use rstest::rstest;
use serde_json::Value;

use super::fixtures::{RESPONDER_A, RESPONDER_B, pod};
use crate::e2e::Version::{self, V1_37};
use crate::e2e::workloads::{container, workload};
use crate::e2e::{TestNamespace, wait_for};

/// `-v=6` logs each request to stderr as `METHOD URL STATUS`.
const DRIVE: [&str; 4] = ["--mode=drive", "--yes", "-o=json", "-v=6"];

/// The writes in a `-v=6` log that got a 4xx status. Conflicts (409) are expected and retried, so they are excluded.
pub fn rejected_writes(log: &str) -> Vec<String> {
    let is_rejected = |line: &&str| line.split(' ').nth(2).is_some_and(|code| code.starts_with('4') && code != "409");
    let is_write = |line: &&str| line.contains("https://") && !line.starts_with("GET ");
    log.lines().filter(is_write).filter(is_rejected).map(str::to_owned).collect()
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn responders_run_in_order_before_the_evictor(#[values(V1_37)] version: Version) {
    let ns = TestNamespace::open(version, "driven");
    ns.start_pod(&pod("web", &[RESPONDER_A, RESPONDER_B]));
    let mut running = ns.spawn(&[&["evict", "pod/web"], &DRIVE[..]].concat());
    running.wait_event("the first responder to be active", |event| event["state"] == "Responding");
    ns.complete_responder(RESPONDER_A);
    ns.complete_responder(RESPONDER_B);
    let output = running.wait().expect(0);
    assert_eq!(rejected_writes(&output.stderr), Vec::<String>::new());
    let states = |event: &Value| {
        let responders = event["responders"].as_array().unwrap().iter();
        responders.map(|entry| entry["state"].as_str().unwrap().to_owned()).collect::<Vec<_>>().join(" ")
    };
    let mut observed = output.of_kind("Pod").iter().map(states).filter(|states| !states.is_empty()).collect::<Vec<_>>();
    observed.dedup();
    // Each item has the states of A, B and the evictor.
    assert_eq!(
        observed,
        [
            "Active Inactive Inactive",
            "Completed Active Inactive",
            "Completed Completed Active",
            "Completed Completed Completed"
        ]
    );
    assert!(ns.try_kubectl(&["get", "pod", "web"], "").is_err());
    wait_for("the garbage collector", || {
        (ns.eviction_requests().is_empty() && ns.evictions().is_empty()).then_some(())
    });
}

/// On 1.37, auto mode drives at once instead of waiting for controllers.
#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn auto_mode_drives_without_controllers(#[values(V1_37)] version: Version) {
    let ns = TestNamespace::open(version, "auto");
    ns.start_pod(&pod("web", &[]));
    let output = ns.kapr(&["evict", "pod/web", "--yes", "-o=json"]).expect(0);
    assert_eq!(output.result()["mode"], "drive");
    assert!(output.of_kind("Mode").is_empty(), "the mode must not change during the run");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn an_interrupt_withdraws_the_eviction_request(#[values(V1_37)] version: Version) {
    let ns = TestNamespace::open(version, "withdrawn");
    ns.start_pod(&pod("web", &[RESPONDER_A]));
    let mut running = ns.spawn(&[&["evict", "pod/web"], &DRIVE[..]].concat());
    running.wait_event("the first responder to be active", |event| event["state"] == "Responding");
    running.signal("INT");
    let output = running.wait().expect(130);
    assert_eq!(rejected_writes(&output.stderr), Vec::<String>::new());
    let last = output.of_kind("Pod").into_iter().rfind(|event| event["state"] == "Withdrawing").unwrap();
    assert_eq!(last["responders"][0]["state"], "Canceled");
    assert_eq!(output.result()["pods"][0]["outcome"], "Stays");
    assert!(ns.get(&["pod", "web"])["metadata"]["deletionTimestamp"].is_null());
    wait_for("the garbage collector", || {
        (ns.eviction_requests().is_empty() && ns.evictions().is_empty()).then_some(())
    });
}

/// A StatefulSet's replacement pod reuses the name and must not be evicted. The next eviction waits until it is ready.
#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_replacement_with_the_same_name_is_not_evicted(#[values(V1_37)] version: Version) {
    let ns = TestNamespace::open(version, "successor");
    let before = ns.start(&workload("StatefulSet", "db", 2, vec![container("app")]), 2);
    let output = ns.kapr(&[&["evict", "statefulset/db"], &DRIVE[..]].concat()).expect(0);
    assert_eq!(rejected_writes(&output.stderr), Vec::<String>::new());
    let after = ns.ready_pods("db", 2);
    assert!(before.iter().zip(&after).all(|(old, new)| old.name == new.name && old.uid != new.uid));
    let events = output.of_kind("Pod");
    let first =
        |state: &str, name: &str| events.iter().position(|event| event["state"] == state && event["name"] == name);
    assert!(first("Requested", "db-1").unwrap() > first("Evicted", "db-0").unwrap(), "{}", output.stdout);
    let evictions = output.stderr.lines().filter(|line| line.contains("/eviction ")).count();
    assert_eq!(evictions, 2, "{}", output.stderr);
}
