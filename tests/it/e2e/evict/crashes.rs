//! Crash recovery in drive mode on a real API server: after a kill, the next process reaches the same final state.
//! `runs::evictions` covers every crash point on the sandbox.

use futures::future::join_all;
use kapr::clock::SystemClock;
use kapr::cluster::KubeLifecycle;
use kapr::cluster::client::connection::{ConnectOptions, Connection, Invocation};
use kapr::cluster::client::environment::Environment;
use kapr::core::eviction::mode::Mode;
use kapr::core::eviction::objects::Target;
use kapr::core::eviction::outcome::Outcome;
use kapr::core::model::pod::PodUid;
use rstest::rstest;

use super::fixtures::{comparable, pod};
use crate::e2e::Version::{self, V1_37};
use crate::e2e::{TestNamespace, wait_for};
use crate::support::crashing_lifecycle::{CrashingLifecycle, LifecycleCrashPoint, process, run_until_crash};

/// Crash after these writes: request, Eviction, first status, deletion, final report, final status. 99 never crashes.
const MOMENTS: [usize; 7] = [1, 2, 3, 4, 7, 9, 99];

#[rstest]
#[ignore = "needs a cluster: tests/e2e.sh"]
fn recovers_from_a_crash_after_a_write(#[values(V1_37)] version: Version) {
    let place = TestNamespace::open(version, "crashes");
    let names = MOMENTS.map(|moment| format!("web-{moment}"));
    for name in &names {
        place.apply(&pod(name, &[]));
    }
    let target = |name: &String| {
        let uid = place.ready_pods(name, 1)[0].uid.clone();
        place.second_requester(name, &uid);
        Target { name: name.as_str().into(), uid: PodUid::new(&uid) }
    };
    let targets = names.iter().map(target).collect::<Vec<_>>();

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let _ = rustls::crypto::ring::default_provider().install_default();
        let options = ConnectOptions { kubeconfig: Some(place.kubeconfig.clone()), ..ConnectOptions::default() };
        let opened = Connection::open(options, Environment::default(), Invocation::default()).await;
        let lifecycle = KubeLifecycle::new(&opened.unwrap(), "kubectl-kapr");
        let clock = SystemClock::default();
        let one = async |(moment, target): (usize, &Target)| {
            let targets = std::slice::from_ref(target);
            let mortal = CrashingLifecycle::new(lifecycle.clone(), LifecycleCrashPoint::After(moment));
            let result = match run_until_crash(&mortal, &clock, &place.namespace, targets).await {
                None => process(&lifecycle, &clock, &place.namespace, targets, Mode::Drive, &mut |_, _| {}).await,
                Some(whole) => whole,
            };
            assert_eq!(result.outcome, Outcome::Evicted, "killed after write {moment}");
        };
        join_all(MOMENTS.into_iter().zip(&targets).map(one)).await;
    });

    // Every final state must equal that of the uninterrupted eviction.
    let ends = names.iter().map(|name| {
        wait_for("the end without the first requester", || {
            let eviction = place.get(&["eviction", &format!("pod-1-{name}"), "--show-managed-fields"]);
            let owners = eviction["metadata"]["ownerReferences"].as_array().unwrap().len();
            let is_tidy = owners == 1 && eviction["metadata"]["labels"]["kapr.dev/cli"].is_null();
            is_tidy.then(|| comparable(&eviction).to_string().replace(name, "web"))
        })
    });
    let ends = ends.collect::<Vec<_>>();
    for (end, name) in ends.iter().zip(&names) {
        assert_eq!(Some(end), ends.last(), "{name}");
    }
    assert_eq!(place.requests().len(), MOMENTS.len(), "only those of the second requester are left");
}
