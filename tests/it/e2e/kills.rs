//! `kill -9` at random moments of a rollout, and at every write of an adoption. A new process with an empty home
//! directory must reach the same outcome.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kapr::core::record::journal::Stage;
use kapr::core::record::run::outcome::RunOutcome;
use rstest::rstest;
use serde_json::json;

use super::Version::{self, V1_38};
use super::crash_proxy::{CrashProxy, WriteCrashPoint};
use super::workloads::{container, workload};
use super::{Pod, TestNamespace, wait_for};
use kapr::sandbox::SeededRng;

const KILL_COUNT: u64 = 16;
/// Pods per workload. Each resume waits a minute for the lease, so all workloads run concurrently and must be small.
const PODS: usize = 3;
const SET: &str = "app=requests.cpu=8m";

/// The writes that adopt a Deployment: acquire the lease, record the request, record the plan, write the workload
/// three times, record the end, and release the lease.
/// A StatefulSet or DaemonSet takes one more, which gives up ownership of its update strategy.
const WRITES: usize = 8;

/// Slightly longer than an uninterrupted run takes while all the others are running too.
const KILL_WINDOW: Duration = Duration::from_secs(15);

fn small_deployment(name: &str) -> serde_json::Value {
    let mut app = container("app");
    app["resources"] = json!({"requests": {"cpu": "5m", "memory": "4Mi"}});
    workload("Deployment", name, PODS, vec![app])
}

/// Returns whether the process was killed before it finished.
fn kill_rollout_after(ns: &TestNamespace, name: &str, delay: Duration) -> bool {
    let running = ns.spawn_rollout(name, SET, &["--steps=1,2,100%"]);
    let started = Instant::now();
    wait_for("the kill delay to elapse", || (started.elapsed() >= delay).then_some(()));
    running.kill().code.is_none()
}

/// Finishes the run. Returns whether any work was left.
fn finish_rollout(ns: &TestNamespace, name: &str) -> bool {
    let workload = format!("deployment/{name}");
    let resumed = ns.spawn(&["resume", &workload, "--yes", "-o=json"]).wait();
    // The run never started, or has already ended.
    if resumed.code == Some(7) {
        let output = ns.rollout(name, SET, &["--steps=1,2,100%"]);
        assert_eq!(output.code, Some(0), "{name}: {}{}", output.stdout, output.stderr);
        !output.stdout.contains("unchanged")
    } else {
        assert_eq!(resumed.code, Some(0), "{name}: {}{}", resumed.stdout, resumed.stderr);
        true
    }
}

fn assert_validated(ns: &TestNamespace, name: &str, had_work_left: bool) {
    ns.assert_all_at(name, "requests.cpu", "8m");
    assert!(ns.pods(name).iter().all(|pod| pod.json["metadata"]["generation"] == 2), "{name}: patched twice");
    let run = ns.last_run(name);
    let ended = matches!(&run.stage, Stage::Ended { outcome: RunOutcome::ValidatedWithoutPersistence, .. });
    assert!(ended, "{name}: {:?}", run.stage);
    assert_eq!((run.started.run, run.pods.len()), (1, PODS), "{name}");
    // A process killed after ending the run but before releasing the lease leaves the lease to expire.
    assert!(!had_work_left || ns.holder(name).is_none(), "{name}");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn killed_at_random_moments_and_resumed(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open_exclusive(version, "kills");
    let ns = Arc::new(ns);
    let names = (0..KILL_COUNT).map(|n| format!("web-{n}")).collect::<Vec<_>>();
    for name in &names {
        ns.apply(&small_deployment(name));
    }
    for name in &names {
        drop(ns.ready_pods(name, PODS));
    }
    // The window is split into equal slots, with one kill at a random moment of each.
    let mut rng = SeededRng(5);
    let slot = KILL_WINDOW / u32::try_from(KILL_COUNT).unwrap();
    let delays = (0..KILL_COUNT)
        .map(|n| slot * u32::try_from(n).unwrap() + slot * u32::try_from(rng.below(1000)).unwrap() / 1000);
    let threads = names.into_iter().zip(delays).map(|(name, delay)| {
        let ns = ns.clone();
        std::thread::spawn(move || {
            let killed = kill_rollout_after(&ns, &name, delay);
            let had_work_left = finish_rollout(&ns, &name);
            assert_validated(&ns, &name, had_work_left);
            killed
        })
    });
    let threads = threads.collect::<Vec<_>>();
    let killed = threads.into_iter().map(|thread| thread.join().unwrap()).filter(|killed| *killed).count();
    println!("{killed} of {KILL_COUNT} processes were killed before their end");
    assert!(killed >= 8, "only {killed} processes were killed before they finished");
}

/// Runs `adopt` and kills it at the crash point. Returns `false` if the process ended first.
fn kill_adoption_at(ns: &TestNamespace, workload: &str, crash_point: WriteCrashPoint) -> bool {
    let proxy = CrashProxy::open(ns, crash_point);
    let args = ["adopt", workload, "--yes", "-o=json", "--kubeconfig", proxy.kubeconfig.to_str().unwrap()];
    let mut adopting = ns.spawn(&args);
    let is_reached = wait_for("the crash point or the process to exit", || {
        let reached = proxy.reached.try_recv().is_ok();
        (reached || adopting.has_ended()).then_some(reached)
    });
    adopting.kill();
    is_reached
}

/// Finishes the adoption from a new process.
fn finish_adoption(ns: &TestNamespace, workload: &str) {
    let rerun = |verb| ns.spawn(&[verb, workload, "--yes", "-o=json"]).wait();
    let resumed = rerun("resume");
    // Nothing was recorded yet, or the adoption has already ended.
    let output = if resumed.code == Some(7) { rerun("adopt") } else { resumed };
    assert_eq!(output.code, Some(0), "{workload}: {}{}", output.stdout, output.stderr);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn killed_at_every_write_of_an_adoption(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open_exclusive(version, "adopted");
    let ns = Arc::new(ns);
    let kinds = ["Deployment", "StatefulSet", "DaemonSet"];
    // One more than the highest number of writes, so that the last case is not interrupted.
    let crash_points =
        (1..=WRITES + 2).flat_map(|n| [WriteCrashPoint::Before(n), WriteCrashPoint::After(n)]).enumerate();
    // One kind per crash point: every combination at once would overload two CPUs.
    let threads = crash_points.map(|(index, crash_point)| {
        let kind = kinds[index % kinds.len()];
        let (ns, name) = (Arc::clone(&ns), format!("web-{index}"));
        let mut app = container("app");
        app["resources"] = json!({"requests": {"cpu": "5m", "memory": "4Mi"}});
        ns.apply(&workload(kind, &name, 1, vec![app]));
        std::thread::spawn(move || {
            let before = ns.ready_pods(&name, 1);
            let workload = format!("{}/{name}", kind.to_lowercase());
            ns.spawn_rollout(&workload, SET, &["--steps=100%", "--pause=0s"]).wait().expect(0);
            let killed = kill_adoption_at(&ns, &workload, crash_point);
            finish_adoption(&ns, &workload);
            let spec = ns.get(&[&workload])["spec"].clone();
            let cpu = &spec["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"];
            let strategy = &spec["updateStrategy"];
            let is_released = spec["paused"].is_null() && strategy["type"] != "OnDelete";
            assert!(*cpu == "8m" && is_released, "{workload} {crash_point:?}: {spec}");
            assert_eq!(strategy["rollingUpdate"]["partition"].as_i64().unwrap_or(0), 0, "{workload} {crash_point:?}");
            ns.rolled_out(&workload);
            let after = ns.pods(&name);
            let uids_and_restarts =
                |pods: &[Pod]| pods.iter().map(|pod| (pod.uid.clone(), pod.restarts("app"))).collect::<Vec<_>>();
            assert_eq!(uids_and_restarts(&after), uids_and_restarts(&before), "{workload} {crash_point:?}");
            let (WriteCrashPoint::Before(crash_write) | WriteCrashPoint::After(crash_write)) = crash_point;
            let total_writes = WRITES + usize::from(kind != "Deployment");
            assert_eq!(killed, crash_write <= total_writes, "{workload} {crash_point:?}");
        })
    });
    for thread in threads.collect::<Vec<_>>() {
        thread.join().unwrap();
    }
}
