//! Two processes on one workload: the second is locked out by the lease, supersedes the run, or aborts it.

use kapr::core::record::run::outcome::{RunOutcome, StopReason};
use rstest::rstest;

use crate::e2e::TestNamespace;
use crate::e2e::Version::{self, V1_38};
use crate::e2e::workloads::{CPU, deployment};

const FIRST: &str = "app=requests.cpu=25m";
const SECOND: &str = "app=requests.cpu=30m";

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_second_process_is_refused_until_the_lease_expires(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "two");
    ns.start(&deployment("web", 3), 3);
    let mut first = ns.spawn_rollout("web", FIRST, &["--steps=1,100%", "--pause=45s"]);
    first.wait_at_target(0);

    let rollout = ["rollout", "deploy/web", "--set", FIRST, "--yes", "-o=json"];
    let second = ns.spawn(&rollout).wait().expect(6);
    let operator = first.events()[0]["operator"].as_str().unwrap().to_owned();
    assert!(operator.contains('@'), "{operator}");
    // "20" is the start of the year in a timestamp.
    let reported = format!("deployment/web is locked by {operator} (pid {}) since 20", first.id());
    assert!(second.stderr.contains(&reported), "{}", second.stderr);
    assert!(second.elapsed.as_secs() < 40, "took {:?}", second.elapsed);

    first.kill();
    let taken_over = ns.spawn(&rollout).wait().expect(0);
    assert_eq!(taken_over.result()["run"], 1);
    ns.assert_all_at("web", "requests.cpu", "25m");
    assert!(taken_over.elapsed.as_secs() >= 55, "took over before the lease expired: {:?}", taken_over.elapsed);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_supersede_request_stops_the_holder(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "supersede");
    ns.start(&deployment("web", 4), 4);
    let mut first = ns.spawn_rollout("web", FIRST, &["--steps=2,100%", "--pause=120s"]);
    first.wait_at_target(0);
    let args =
        ["rollout", "deploy/web", "--set", SECOND, "--yes", "-o=json", "--supersede", "--pause=1s", "--min-ready=1s"];
    let second = ns.spawn(&[&args[..], &["--steps=1,100%"]].concat()).wait().expect(0);
    let stopped = first.wait().expect(6);
    assert_eq!(stopped.result()["outcome"], "SupersedeWished");
    assert!(stopped.result()["by"].is_string());

    // Pods resized by the first run are not restored before the second run resizes them.
    assert_eq!(second.pod_messages("Restored").len(), 0);
    ns.assert_all_at("web", "requests.cpu", "30m");
    let record = ns.record("deployment-web");
    assert_eq!(record.compacted.runs[0].outcome, RunOutcome::Superseded { by_run: 2 });

    // The baselines are those from before both runs.
    ns.kapr(&["rollback", "deploy/web", "--yes"]).expect(0);
    ns.assert_all_at("web", "requests.cpu", CPU);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn an_abort_leaves_the_pods_as_they_are(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "abort");
    ns.start(&deployment("web", 4), 4);
    let mut running = ns.spawn_rollout("web", FIRST, &["--steps=2,100%", "--pause=120s"]);
    running.wait_at_target(0);
    running.signal("INT");
    running.wait().expect(130);
    assert_eq!(ns.last_run("web").stopped, Some(StopReason::Interrupted { signal: 2 }));
    assert_eq!(ns.holder("web"), None, "the lease was released");

    let aborted = ns.kapr(&["abort", "deploy/web", "--yes", "-o=json"]).expect(0);
    assert_eq!(aborted.result()["outcome"], "Aborted");
    assert_eq!(ns.count_at("web", "requests.cpu", "25m"), 2);
    assert_eq!(ns.count_at("web", "requests.cpu", CPU), 2);
    let rerun = ns.kapr(&["resume", "deploy/web", "--yes"]).expect(7);
    assert!(rerun.stderr.contains("has ended"), "{}", rerun.stderr);

    // An aborted run is not denied, and can still be rolled back.
    ns.kapr(&["rollback", "deploy/web", "--yes"]).expect(0);
    ns.assert_all_at("web", "requests.cpu", CPU);
}
