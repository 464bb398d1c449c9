//! Crash recovery in drive mode on a real API server: after a kill, the next process reaches the same final state.
//! The simulator's `runs::evictions` covers every crash point on the sandbox.

use rstest::rstest;

use super::comparable::comparable;
use super::fixtures::pod;
use crate::e2e::Version::{self, V1_37};
use crate::e2e::crash_proxy::{CrashProxy, WriteCrashPoint};
use crate::e2e::{TestNamespace, wait_for};

/// The numbers of the writes to crash after, one pod each: the request, the Eviction, the first status, the deletion,
/// the final report and the final status.
const CRASH_POINTS: [usize; 6] = [1, 2, 3, 4, 7, 9];

const EVICT: [&str; 4] = ["evict", "--mode=drive", "--yes", "-o=json"];

fn kill_eviction_after(ns: &TestNamespace, name: &str, write: usize) {
    let proxy = CrashProxy::open(ns, WriteCrashPoint::After(write));
    let mut evicting = ns.spawn(&[&EVICT[..], &[name, "--kubeconfig", proxy.kubeconfig.to_str().unwrap()]].concat());
    let is_reached = wait_for("the crash point or the process to exit", || {
        let reached = proxy.reached.try_recv().is_ok();
        (reached || evicting.has_ended()).then_some(reached)
    });

    let output = evicting.kill();
    assert!(is_reached, "it has ended before write {write}: {output:?}");
}

/// Evicts a pod of its own. Returns its Eviction, once kapr's request has been cleaned up.
fn final_state(ns: &TestNamespace, crash_point: Option<usize>) -> String {
    let name = format!("web-{}", crash_point.unwrap_or_default());
    let uid = ns.start_pod(&pod(&name, &[]));
    ns.add_second_requester(&name, &uid);

    if let Some(write) = crash_point {
        kill_eviction_after(ns, &name, write);
    }
    let output = ns.kapr(&[&EVICT[..], &[&name]].concat()).expect(0);
    assert_eq!(output.result()["outcome"], "Evicted", "{name}");

    wait_for("kapr's request to be cleaned up", || {
        let eviction = ns.get(&["eviction", &format!("pod-1-{name}"), "--show-managed-fields"]);
        let owners = eviction["metadata"]["ownerReferences"].as_array().unwrap().len();
        let is_cleaned_up = owners == 1 && eviction["metadata"]["labels"]["kapr.dev/cli"].is_null();
        is_cleaned_up.then(|| comparable(&eviction).to_string().replace(&name, "web"))
    })
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn recovers_from_a_crash_after_a_write(#[values(V1_37)] version: Version) {
    let ns = TestNamespace::open(version, "crashes");
    let uninterrupted = final_state(&ns, None);

    // One after another, because each command also deletes the requests that a killed one has left for pods that are gone.
    for write in CRASH_POINTS {
        assert_eq!(final_state(&ns, Some(write)), uninterrupted, "killed after write {write}");
    }
    assert_eq!(ns.eviction_requests().len(), CRASH_POINTS.len() + 1, "only the second requester's requests remain");
}
