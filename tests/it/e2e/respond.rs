//! `respond` on a real cluster: two responder processes serve the pods that `evict` evicts.

use rstest::rstest;
use serde_json::{Value, json};

use super::Version::{self, V1_38};
use super::workloads::deployment;
use super::{Running, TestNamespace};

const FIRST: &str = "first.acme.io/x";
const SECOND: &str = "second.acme.io/x";

/// Creates a Deployment whose pods list both responders, and a PDB with `maxUnavailable: 1`.
fn start_web(ns: &TestNamespace, replicas: usize) {
    let mut web = deployment("web", replicas);
    web["spec"]["template"]["spec"]["evictionResponders"] =
        json!([{"name": SECOND, "priority": 10000}, {"name": FIRST, "priority": 10001}]);
    ns.start(&web, replicas);
    let spec = json!({"maxUnavailable": 1, "selector": {"matchLabels": {"app": "web"}}});
    ns.apply(
        &json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "web"}, "spec": spec}),
    );
}

fn start_responder(ns: &TestNamespace, name: &str, command: &str) -> Running {
    let mut running = ns.spawn(&["respond", "--name", name, "--exec", command, "-o=json"]);
    running.wait_event("the responder to listen", |event| event["kind"] == "Listening");
    running
}

/// The (pod, responder) activations in the order observed, excluding the evictor.
fn responder_activations(events: &[Value]) -> Vec<(String, String)> {
    let mut activations: Vec<(String, String)> = Vec::new();
    for event in events.iter().filter(|event| event["kind"] == "Pod") {
        let responders = event["responders"].as_array().into_iter().flatten();
        let active = responders.filter(|responder| responder["state"] == "Active");
        for name in
            active.map(|responder| responder["name"].as_str().unwrap()).filter(|name| name.ends_with("acme.io/x"))
        {
            let activation = (event["name"].as_str().unwrap().to_owned(), name.to_owned());
            if activations.last() != Some(&activation) {
                activations.push(activation);
            }
        }
    }
    activations
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn pods_are_evicted_in_turn_after_both_responders(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "respond");
    start_web(&ns, 3);
    // The first hook succeeds if it gets the pod's UID. The second fails, and the user wants the deletion anyway.
    let first = start_responder(&ns, FIRST, "echo working; sleep 0.5; test -n \"$KAPR_POD_UID\"");
    let second = start_responder(&ns, SECOND, "false || true");
    let evicted = ns.kapr(&["evict", "deployment/web", "--mode=drive", "--yes", "-o=json"]).expect(0);
    assert_eq!(evicted.result()["pods"].as_array().unwrap().len(), 3, "{}", evicted.stdout);
    for running in [&first, &second] {
        running.signal("TERM");
    }
    let (first, second) = (first.wait().expect(143), second.wait().expect(143));
    assert_eq!((&first.result()["done"], &second.result()["done"]), (&json!(3), &json!(3)));

    let events = evicted.events();
    let activations = responder_activations(&events);
    let expected = events[0]["pods"].as_array().unwrap().iter().flat_map(|pod| {
        let pod = pod.as_str().unwrap().to_owned();
        [(pod.clone(), FIRST.to_owned()), (pod, SECOND.to_owned())]
    });
    assert_eq!(activations, expected.collect::<Vec<_>>(), "one pod and one responder at a time");
    assert!(!first.stderr.contains("warning"), "{}", first.stderr);
}

/// A new process with the same responder name continues the task.
#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_new_process_continues_after_a_killed_responder(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "takeover");
    start_web(&ns, 1);
    let mut killed = start_responder(&ns, FIRST, "sleep 1000");
    let second = start_responder(&ns, SECOND, "true");
    let evicting = ns.spawn(&["evict", "deployment/web", "--mode=drive", "--yes", "-o=json"]);
    killed.wait_event("the responder to start its task", |event| event["state"] == "Begun");
    killed.kill();
    let successor = start_responder(&ns, FIRST, "true");
    evicting.wait().expect(0);
    for running in [&successor, &second] {
        running.signal("INT");
    }
    assert_eq!(successor.wait().expect(130).result()["done"], 1);
    second.wait().expect(130);
}
