//! The eviction controllers of Kubernetes 1.38, run against a 1.37 cluster, which has none of its own. Drive mode must
//! write what they write, and yield when they start. They act on the whole cluster, so these tests run exclusively.

use std::collections::BTreeMap;

use rstest::rstest;
use serde_json::{Value, json};

use super::comparable::comparable;
use super::drive_mode::rejected_writes;
use super::fixtures::{RESPONDER_A, RESPONDER_B, pod};
use crate::e2e::Version::{self, V1_37};
use crate::e2e::workloads::deployment;
use crate::e2e::{TestNamespace, wait_for};

const C: &str = "c.example.com/x";

/// Runs the controllers until dropped.
struct Controllers<'a>(&'a TestNamespace);

impl<'a> Controllers<'a> {
    fn start(ns: &'a TestNamespace) -> Self {
        ns.run_cluster_script(&["start", "eviction-controllers"]);
        Self(ns)
    }
}

impl Drop for Controllers<'_> {
    fn drop(&mut self) {
        self.0.run_cluster_script(&["stop", "eviction-controllers"]);
    }
}

/// Evicts three pods: one without responders, one with two that complete, and one whose eviction is withdrawn. Returns
/// the remaining Evictions and requests by kind and name.
fn run_three_evictions(ns: &TestNamespace, mode: &str) -> BTreeMap<String, Value> {
    let pods = [("plain", &[][..]), ("two", &[RESPONDER_A, RESPONDER_B][..]), ("stays", &[C][..])];
    for (name, responders) in &pods {
        let mut manifest = pod(name, responders);
        // The controllers act on the other requester's request at once, so delay the deletion until kapr starts.
        manifest["spec"]["terminationGracePeriodSeconds"] = 10.into();
        ns.apply(&manifest);
    }
    for (name, _) in pods {
        let uid = &ns.ready_pods(name, 1)[0].uid;
        ns.add_second_requester(name, uid);
    }
    let evict = |name: &str| ns.spawn(&["evict", &format!("pod/{name}"), mode, "--yes", "-o=json", "-v=6"]);
    let (no_responders, two_responders, mut withdrawn) = (evict("plain"), evict("two"), evict("stays"));
    ns.complete_responder(RESPONDER_A);
    ns.complete_responder(RESPONDER_B);
    withdrawn.wait_event("the responder to be active", |event| event["state"] == "Responding");
    ns.kubectl(&[
        "patch",
        "evictionrequest",
        "second-stays",
        "--type=merge",
        "-p",
        r#"{"spec":{"intent":"Withdrawn"}}"#,
    ]);
    wait_for("the second requester's withdrawal", || {
        let request = ns.get(&["evictionrequest", "second-stays"]);
        (request["status"]["observedGeneration"] == 2).then_some(())
    });
    withdrawn.signal("INT");
    for (running, code) in [(no_responders, 0), (two_responders, 0), (withdrawn, 130)] {
        let output = running.wait().expect(code);
        assert_eq!(rejected_writes(&output.stderr), Vec::<String>::new());
    }
    wait_for("kapr's requests to be cleaned up", || {
        let remaining = [ns.evictions(), ns.eviction_requests()].concat();
        let is_cleaned_up = |object: &Value| {
            let owners = object["metadata"]["ownerReferences"].as_array().map_or(1, Vec::len);
            owners == 1 && object["metadata"]["labels"]["kapr.dev/cli"].is_null()
        };
        let name = |object: &Value| format!("{} {}", object["kind"], object["metadata"]["name"]);
        // Each of the three pods keeps its Eviction and the other requester's request.
        (remaining.len() == 6 && remaining.iter().all(is_cleaned_up))
            .then(|| remaining.iter().map(|object| (name(object), comparable(object))).collect())
    })
}

/// Compares labels, owners, status and field ownership.
#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn drive_mode_matches_the_controllers(#[values(V1_37)] version: Version) {
    let ns = TestNamespace::open_exclusive(version, "controllers");
    let controllers = Controllers::start(&ns);
    let by_controllers = run_three_evictions(&ns, "--mode=request");
    drop(controllers);
    let ns = TestNamespace::open_exclusive(version, "drive");
    let by_kapr = run_three_evictions(&ns, "--mode=drive");
    for (name, expected) in &by_controllers {
        assert_eq!(&by_kapr[name], expected, "{name}\nkapr: {:#}\ncontrollers: {expected:#}", by_kapr[name]);
    }
}

/// If the controllers start while kapr drives, kapr switches to request mode.
#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn the_controllers_take_over(#[values(V1_37)] version: Version) {
    let ns = TestNamespace::open_exclusive(version, "handover");
    ns.start_pod(&pod("web", &[RESPONDER_A, RESPONDER_B]));
    let mut running = ns.spawn(&["evict", "pod/web", "--mode=drive", "--yes", "-o=json", "-v=6"]);
    running.wait_event("the first responder to be active", |event| event["state"] == "Responding");
    let _controllers = Controllers::start(&ns);
    ns.complete_responder(RESPONDER_A);
    ns.complete_responder(RESPONDER_B);
    let output = running.wait().expect(0);
    assert_eq!(output.result()["mode"], "request", "{}", output.stdout);
    assert_eq!(output.of_kind("Mode").len(), 1);
    assert_eq!(rejected_writes(&output.stderr), Vec::<String>::new());
}

/// The PDB that blocks the controllers' evictor is reported in request mode too.
#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_blocked_eviction_is_explained(#[values(V1_37)] version: Version) {
    let ns = TestNamespace::open_exclusive(version, "explained");
    let pods = ns.start(&deployment("web", 1), 1);
    ns.apply(&json!({
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": "web"},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}},
    }));
    let _controllers = Controllers::start(&ns);
    let mut running = ns.spawn(&["evict", "deployment/web", "--yes", "-o=json"]);
    let blocked = running.wait_event("the budget", |event| event["blocked"]["budgets"][0]["name"] == "web");
    assert_eq!(blocked["state"], "Blocked");
    running.signal("TERM");
    running.wait().expect(143);
    assert_eq!(ns.pods("web")[0].uid, pods[0].uid);
    assert_eq!(ns.eviction_requests(), [] as [Value; 0]);
}
