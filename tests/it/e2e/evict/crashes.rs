//! Crash recovery in drive mode on a real API server: after a kill, the next process reaches the same final state.
//! `runs::eviction` covers every crash point on the sandbox.

use futures::future::join_all;
use kapr::clock::SystemClock;
use kapr::cluster::KubeLifecycle;
use kapr::cluster::client::connection::{ConnectOptions, Connection, Invocation};
use kapr::cluster::client::environment::Environment;
use kapr::core::eviction::mode::Mode;
use kapr::core::eviction::outcome::Outcome;
use kapr::core::model::pod::{PodUid, Target};
use rstest::rstest;

use super::fixtures::{comparable, pod};
use crate::e2e::Version::{self, V1_37};
use crate::e2e::{TestNamespace, wait_for};
use crate::support::crashing_lifecycle::{CrashingLifecycle, LifecycleCrashPoint, run_evictions, run_until_crash};

/// The numbers of the writes to crash after, one pod each: the request, the Eviction, the first status, the deletion,
/// the final report and the final status. Write 99 is never reached, which gives an uninterrupted eviction to compare.
const CRASH_POINTS: [usize; 7] = [1, 2, 3, 4, 7, 9, 99];

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn recovers_from_a_crash_after_a_write(#[values(V1_37)] version: Version) {
    let ns = TestNamespace::open(version, "crashes");
    let names = CRASH_POINTS.map(|write| format!("web-{write}"));
    for name in &names {
        ns.apply(&pod(name, &[]));
    }
    let target = |name: &String| {
        let uid = ns.ready_pods(name, 1)[0].uid.clone();
        ns.add_second_requester(name, &uid);
        Target { name: name.as_str().into(), uid: PodUid::new(&uid) }
    };
    let targets = names.iter().map(target).collect::<Vec<_>>();

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let _ = rustls::crypto::ring::default_provider().install_default();
        let options = ConnectOptions { kubeconfig: Some(ns.kubeconfig.clone()), ..ConnectOptions::default() };
        let opened = Connection::open(options, Environment::default(), Invocation::default()).await;
        let lifecycle = KubeLifecycle::new(&opened.unwrap(), "kubectl-kapr");
        let clock = SystemClock;
        let crash_at = async |(write, target): (usize, &Target)| {
            let targets = std::slice::from_ref(target);
            let crashing = CrashingLifecycle::new(lifecycle.clone(), LifecycleCrashPoint::After(write));
            let result = match run_until_crash(&crashing, &clock, &ns.namespace, targets).await {
                // It crashed, so a second process finishes the eviction.
                None => run_evictions(&lifecycle, &clock, &ns.namespace, targets, Mode::Drive, &mut |_, _| {}).await,
                Some(completed) => completed,
            };
            assert_eq!(result.outcome, Outcome::Evicted, "killed after write {write}");
        };
        join_all(CRASH_POINTS.into_iter().zip(&targets).map(crash_at)).await;
    });

    // Every final state must equal that of the uninterrupted eviction.
    let final_states = names.iter().map(|name| {
        wait_for("kapr's request to be cleaned up", || {
            let eviction = ns.get(&["eviction", &format!("pod-1-{name}"), "--show-managed-fields"]);
            let owners = eviction["metadata"]["ownerReferences"].as_array().unwrap().len();
            let is_cleaned_up = owners == 1 && eviction["metadata"]["labels"]["kapr.dev/cli"].is_null();
            is_cleaned_up.then(|| comparable(&eviction).to_string().replace(name, "web"))
        })
    });
    let final_states = final_states.collect::<Vec<_>>();
    for (state, name) in final_states.iter().zip(&names) {
        assert_eq!(Some(state), final_states.last(), "{name}");
    }
    assert_eq!(ns.eviction_requests().len(), CRASH_POINTS.len(), "only the second requester's requests remain");
}
