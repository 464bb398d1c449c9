//! The real binary behind a proxy that fails one request in ten, and with credentials that are revoked during a run.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rstest::rstest;
use serde_json::{Value, json};

use crate::e2e::TestNamespace;
use crate::e2e::Version::{self, V1_38};
use crate::e2e::workloads::{CPU, deployment};
use crate::support::proxy::{ProxiedRequest, Proxy, ProxyFault};
use kapr::sandbox::SeededRng;

const SET: &str = "app=requests.cpu=25m";
const FLAGS: [&str; 2] = ["--steps=1,50%,100%", "--pause=3s"];

/// A proxy hook that injects a network or API server fault into one request in ten, and its count of injected faults.
fn one_in_ten(seed: u64) -> (impl Fn(&ProxiedRequest) -> ProxyFault + Send + Sync + 'static, Arc<Mutex<u32>>) {
    let (rng, count) = (Mutex::new(SeededRng(seed)), Arc::new(Mutex::new(0)));
    let counter = count.clone();
    let hook = move |request: &ProxiedRequest| {
        let mut rng = rng.lock().unwrap();
        if rng.below(10) != 0 {
            return ProxyFault::Pass;
        }
        *counter.lock().unwrap() += 1;
        let second = Duration::from_secs(1);
        match (rng.below(10), request.is_watch()) {
            (0, _) => ProxyFault::Refused(429),
            (1, _) => ProxyFault::Refused(500),
            (2, _) => ProxyFault::Refused(503),
            (3, _) => ProxyFault::ResetBefore,
            (4, true) => ProxyFault::Refused(410),
            (5 | 6, true) => ProxyFault::WatchExpired(second),
            (_, true) => ProxyFault::WatchClosed(second),
            (4 | 5, false) => ProxyFault::RefusedAfter(504),
            (6, false) => ProxyFault::ResetAfter,
            (7, false) => ProxyFault::Truncated,
            (8, false) => ProxyFault::ResetMidBody,
            (_, false) => ProxyFault::Delayed(5 * second),
        }
    };
    (hook, count)
}

/// Runs a rollout through the proxy and returns its duration. Like a user, it retries a run that failed to start
/// (exit code 1).
fn timed_rollout(ns: &TestNamespace, name: &str, proxy: &Proxy) -> Duration {
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("config");
    let token = ns.kubectl(&["create", "token", "operator"]);
    std::fs::write(&config, proxy.kubeconfig(&json!({"token": token.trim()}))).unwrap();
    let started = Instant::now();
    let flags = [&FLAGS[..], &["--kubeconfig", config.to_str().unwrap()]].concat();
    let mut attempts = (0..10).map(|_| ns.rollout(name, SET, &flags));
    let first = attempts.find(|output| output.code != Some(1) || !output.of_kind("Started").is_empty());
    first.expect("one of ten attempts starts").expect(0);
    started.elapsed()
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_rollout_succeeds_when_one_request_in_ten_fails(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "faults");
    create_service_account(&ns);
    for name in ["baseline", "one", "two", "three"] {
        ns.apply(&deployment(name, 4));
    }
    let proxy = Proxy::for_kubeconfig(&ns.kubeconfig);
    ns.ready_pods("baseline", 4);
    let baseline = timed_rollout(&ns, "baseline", &proxy);
    for (seed, name) in [(1, "one"), (2, "two"), (3, "three")] {
        ns.ready_pods(name, 4);
        let (hook, count) = one_in_ten(seed);
        proxy.set_hook(hook);
        let took = timed_rollout(&ns, name, &proxy);
        proxy.set_hook(|_| ProxyFault::Pass);
        let faults = *count.lock().unwrap();
        assert!(faults > 0 && took <= baseline * 3, "{name}: {faults} faults, {took:?} against {baseline:?}");
        ns.assert_all_at(name, "requests.cpu", "25m");
        assert_eq!(ns.holder(name), None, "{name}");
        let record = ns.record(&format!("deployment-{name}"));
        assert!(record.active().is_none() && record.compacted.denied.is_empty(), "{name}: {record:?}");
    }
}

/// A token that is revoked when its Secret is deleted.
fn create_token(ns: &TestNamespace, secret: &str) -> String {
    let manifest = json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token",
        "metadata": {"name": secret, "annotations": {"kubernetes.io/service-account.name": "operator"}},
    });
    ns.apply(&manifest);
    let encoded = crate::e2e::wait_for("the token", || {
        let secret = ns.get(&["secret", secret]);
        secret["data"]["token"].as_str().map(str::to_owned)
    });
    String::from_utf8(STANDARD.decode(encoded).unwrap()).unwrap()
}

/// Creates a service account with all permissions in this namespace.
fn create_service_account(ns: &TestNamespace) {
    ns.kubectl(&["create", "serviceaccount", "operator"]);
    let account = format!("{}:operator", ns.namespace);
    ns.kubectl(&["create", "rolebinding", "a", "--clusterrole=cluster-admin", "--serviceaccount", &account]);
}

/// Writes a kubeconfig that authenticates with the file `token` in `folder`, and returns its path.
fn write_kubeconfig(ns: &TestNamespace, folder: &std::path::Path) -> String {
    let text = std::fs::read_to_string(&ns.kubeconfig).unwrap();
    let mut config: Value = serde_saphyr::from_str(&text).unwrap();
    config["users"][0]["user"] = json!({"tokenFile": folder.join("token")});
    let path = folder.join("config");
    std::fs::write(&path, config.to_string()).unwrap();
    path.to_str().unwrap().to_owned()
}

#[rstest]
#[case::rotated(true)]
#[case::not_rotated(false)]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_token_is_revoked_during_a_run(#[case] is_rotated: bool, #[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "token");
    ns.start(&deployment("web", 3), 3);
    create_service_account(&ns);
    let folder = tempfile::tempdir().unwrap();
    let write_token = |token: &str| std::fs::write(folder.path().join("token"), token).unwrap();
    let (first, second) = (create_token(&ns, "first"), create_token(&ns, "second"));
    write_token(&first);
    let config = write_kubeconfig(&ns, folder.path());
    let flags = ["--steps=1,100%", "--pause=13s", "--kubeconfig", &config];
    let mut running = ns.spawn_rollout("web", SET, &flags);
    running.wait_at_target(0);
    if is_rotated {
        write_token(&second);
    }
    // Revokes the first token, also for the watch, which authenticates again when it reconnects.
    ns.kubectl(&["delete", "secret", "first"]);
    if is_rotated {
        running.wait().expect(0);
        ns.assert_all_at("web", "requests.cpu", "25m");
        return;
    }
    let stopped = running.wait().expect(7);
    let result = stopped.result();
    let message = result["message"].as_str().unwrap_or_default();
    assert!(message.contains("does not accept the credentials"), "{result}");
    assert_eq!(ns.count_at("web", "requests.cpu", CPU), 2);
    assert!(ns.record("deployment-web").active().is_some());
}
