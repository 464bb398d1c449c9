//! Crashes before and after every write. A resumed run must always reach the same outcome.

use std::collections::BTreeSet;
use std::time::Duration;

use kapr::sandbox::LoggedRequest;
use serde_json::{Value, json};

use super::{
    ABORT, RESUME, ROLLBACK, VALIDATED, count_requests, entries_of, hide_nodes, interrupted_run, resizes_pod,
    rollout_to, rollout_with, status, web, writes_record,
};
use crate::command_line::{items, text};
use crate::environment::NAMESPACE;
use crate::record::unread_appends;
use crate::runs::VALUES;
use crate::world::crashes::at_every_write;
use crate::world::{Shop, resources};

struct ExpectedEnd {
    outcome: &'static str,
    /// The CPU request of the four pods, sorted.
    cpus: [&'static str; 4],
    /// The CPU request that the record must have as each pod's baseline.
    baseline_cpu: &'static str,
}

/// Kills the command at each write in turn, and finishes its run from a new process. Returns the number of points.
async fn crash_and_finish(prepare: impl AsyncFn() -> Shop, line: &str, expected: ExpectedEnd) -> usize {
    let points = at_every_write(async |point| {
        let shop = prepare().await;
        let earlier_ending = ending(&shop);
        let earlier_persistence = persistence(&shop).await;
        if shop.crash_at(point, shop.spawn(line)).await.is_some() {
            return false;
        }

        if ending(&shop).is_some() && ending(&shop) != earlier_ending {
            // The last write has ended the run. `resume` finds nothing to do, and leaves the lease to expire.
            assert_eq!(shop.kapr(RESUME).await.output.events_of("Started"), [] as [Value; 0]);
        } else {
            // This resumes the run, or starts it if nothing was recorded.
            assert_eq!(shop.kapr(line).await.output.result()["outcome"], expected.outcome);
            assert!(shop.leases_are_free());
        }

        assert_eq!(ending(&shop).expect("the run is still active")["outcome"], expected.outcome);
        for cpu in expected.cpus {
            let pods = expected.cpus.iter().filter(|other| **other == cpu).count();
            assert_eq!(shop.pods_at("web", &format!("requests.cpu={cpu}")), pods, "{:?}", shop.pod_values("web"));
        }
        assert_recorded_before_patched(&shop);
        assert_baselines(&shop, expected.baseline_cpu);
        assert_eq!(persistence(&shop).await, earlier_persistence, "the earlier persistence must be restored");
        true
    });
    points.await
}

/// How the last run has ended, if it has.
fn ending(shop: &Shop) -> Option<Value> {
    let bounds = ["runStarted", "rollbackStarted", "ended"];
    let last = shop.record_entries().into_iter().rfind(|entry| bounds.contains(&text(&entry["entry"])))?;
    last.get("ending").cloned()
}

/// The run whose values are persisted, whether the template has them, and the number of policy bindings.
async fn persistence(shop: &Shop) -> Value {
    let recorded = &status(shop).await["persistence"];
    let bindings = shop.sandbox.view().list("mutatingadmissionpolicybindings", "").len();
    json!({"run": recorded["run"], "isInTemplate": !recorded["persisted"].is_null(), "bindings": bindings})
}

/// The log of requests is in the server's order, so each patch is checked against the record as of that moment.
fn assert_recorded_before_patched(shop: &Shop) {
    let mut recorded = BTreeSet::new();
    for request in shop.requests() {
        if writes_record(&request) && matches!(request.status, 200 | 201) {
            recorded.extend(selected_pods(&request));
        }
        if resizes_pod(&request) {
            let pod = request.path.rsplit('/').nth(1).unwrap();
            assert!(recorded.contains(pod), "{pod} was patched before its intent was recorded");
        }
    }
    assert!(count_requests(shop, resizes_pod) > 0, "no pod was patched");
}

/// The names of the pods that a write of the record selects.
fn selected_pods(write: &LoggedRequest) -> Vec<String> {
    let mut body = serde_json::from_slice::<Value>(&write.body).unwrap();
    // A null deletes a compacted entry.
    body["binaryData"].as_object_mut().unwrap().retain(|_, packed| !packed.is_null());

    let appends = unread_appends(&body, &mut BTreeSet::new());
    let entries = appends.iter().flat_map(|append| items(&append["entries"]));
    let pods = entries.filter(|entry| entry["entry"] == "taken").flat_map(|entry| items(&entry["pods"]));
    pods.map(|pod| text(&pod["name"]).to_owned()).collect()
}

fn assert_baselines(shop: &Shop, cpu: &str) {
    let expected = json!({"app": resources(&VALUES.replace("100m", cpu))});
    let selections = entries_of(shop, "taken");
    assert_ne!(selections, [] as [Value; 0]);
    for baseline in selections.iter().flat_map(|entry| entry["blocks"].as_array().unwrap()) {
        assert_eq!(*baseline, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_passes() {
    let expected = ExpectedEnd { outcome: VALIDATED, cpus: ["150m"; 4], baseline_cpu: "100m" };
    assert!(crash_and_finish(async || web(4).start().await, &rollout_to("150m"), expected).await > 26);
}

#[tokio::test(start_paused = true)]
async fn a_failure_in_the_second_step_and_its_rollback() {
    // Every sandbox gives its pods the same names and order.
    let rehearsal = web(4).start().await.kapr(&rollout_to("150m")).await.succeeds();
    let second_step = rehearsal.events_of("StepStarted").into_iter().find(|event| event["step"] == 1).unwrap();
    let second_pod = text(&second_step["pods"][0]);
    let prepare = async || {
        let shop = web(4).start().await;
        shop.sandbox.behave(NAMESPACE, second_pod, |pod| pod.crash_after_resize = Some(Duration::from_secs(1)));
        shop
    };

    let expected = ExpectedEnd { outcome: "RolledBack", cpus: ["100m"; 4], baseline_cpu: "100m" };
    assert!(crash_and_finish(prepare, &rollout_to("150m"), expected).await > 15);
}

#[tokio::test(start_paused = true)]
async fn a_failure_after_a_persisted_run() {
    let prepare = async || {
        let shop = web(4).start().await;
        shop.kapr(&rollout_with("--requests cpu=150m --steps 100% --pause 0s --persist template")).await.succeeds();
        assert_eq!(persistence(&shop).await["run"], 1);
        hide_nodes(&shop);
        shop
    };

    let expected = ExpectedEnd { outcome: "RolledBack", cpus: ["150m"; 4], baseline_cpu: "150m" };
    // More CPU than any node has.
    assert!(crash_and_finish(prepare, &rollout_to("900"), expected).await > 20);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_supersedes_an_interrupted_run() {
    let expected = ExpectedEnd { outcome: VALIDATED, cpus: ["170m"; 4], baseline_cpu: "100m" };
    assert!(crash_and_finish(interrupted_run, &rollout_to("170m"), expected).await > 26);
}

#[tokio::test(start_paused = true)]
async fn an_abort() {
    let expected = ExpectedEnd { outcome: "Aborted", cpus: ["100m", "100m", "150m", "150m"], baseline_cpu: "100m" };
    assert!(crash_and_finish(interrupted_run, ABORT, expected).await >= 6);
}

#[tokio::test(start_paused = true)]
async fn a_rollback() {
    let expected = ExpectedEnd { outcome: "RolledBack", cpus: ["100m"; 4], baseline_cpu: "100m" };
    assert!(crash_and_finish(interrupted_run, ROLLBACK, expected).await >= 10);
}
