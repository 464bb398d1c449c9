//! Evictions of the pods of every kind of owner, with and without the permission to read it. No eviction may take the
//! available pods below the replicas less `--max-unavailable`, and a replacement that never comes must end the command.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kapr::sandbox::{Fault, NodeConfig, Phase, Sandbox, SeededRng, StatusError};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use crate::command_line::{items, text};
use crate::environment::{NAMESPACE, sandbox_config};
use crate::simulation::paused_runtime;
use crate::world::process::{ACTOR_PREFIX, Launch, WallClock};

const REPLICAS: usize = 3;
const WAIT: Duration = Duration::from_mins(10);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Owner {
    Deployment,
    ReplicaSet,
    /// A ReplicaSet whose Deployment was deleted with `--cascade=orphan`.
    Orphaned,
    StatefulSet,
    DaemonSet,
    /// An operator's resource, which replaces its pods.
    Custom,
    /// An operator's resource, which does not.
    Broken,
}

const OWNERS: [Owner; 7] = [
    Owner::Deployment,
    Owner::ReplicaSet,
    Owner::Orphaned,
    Owner::StatefulSet,
    Owner::DaemonSet,
    Owner::Custom,
    Owner::Broken,
];

#[derive(Debug)]
struct Scenario {
    owner: Owner,
    minor: u32,
    /// The resources that kapr may not read.
    forbidden: &'static [&'static str],
    min_ready_seconds: u64,
    max_unavailable: usize,
    /// A replacement is starting when the command begins.
    has_unready_pod: bool,
}

impl Scenario {
    fn of(seed: u64) -> Self {
        let mut rng = SeededRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let owner = OWNERS[usize::try_from(seed % 7).unwrap()];
        let all = &["deployments", "replicasets", "statefulsets", "daemonsets", "configmaps"][..];
        let forbidden = rng.pick(&[&[][..], &["deployments"][..], all]);
        Self {
            owner,
            minor: rng.pick(&[34, 38]),
            forbidden,
            // kapr cannot know this setting without reading an owner, and warns.
            min_ready_seconds: if forbidden == all || matches!(owner, Owner::Custom | Owner::Broken) {
                0
            } else {
                rng.pick(&[0, 20])
            },
            max_unavailable: rng.pick(&[1, 1, 2]),
            has_unready_pod: owner != Owner::Broken && rng.below(2) == 0,
        }
    }
}

/// Follows when each live pod became ready, and judges every deletion of a ready one.
#[derive(Default)]
struct Oracle {
    ready_since: BTreeMap<String, Instant>,
    /// The fewest available pods after such a deletion.
    fewest_available: Option<usize>,
}

impl Oracle {
    fn on_pod_change(&mut self, pod: &Value, is_deleted: bool, min_ready: Duration) {
        let uid = text(&pod["metadata"]["uid"]);
        let is_ready = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
        if is_deleted || !pod["metadata"]["deletionTimestamp"].is_null() {
            if self.ready_since.remove(uid).is_some() {
                let available = self.ready_since.values().filter(|since| since.elapsed() >= min_ready).count();
                self.fewest_available = Some(self.fewest_available.unwrap_or(available).min(available));
            }
        } else if items(&pod["status"]["conditions"]).iter().any(is_ready) {
            self.ready_since.entry(uid.to_owned()).or_insert_with(Instant::now);
        }
    }
}

fn pod_spec() -> Value {
    json!({"terminationGracePeriodSeconds": 1, "containers": [{"name": "app", "image": "app:1"}]})
}

async fn delete(sandbox: &Sandbox, path: &str, options: &Value) {
    sandbox.request("DELETE", path, "application/json", options.to_string().into()).await.unwrap();
}

/// Creates the pods of a `ConfigMap`, which stands for a custom resource.
async fn operate(sandbox: Sandbox, replaces: bool) {
    let metadata = json!({"name": "web", "namespace": NAMESPACE});
    sandbox.apply(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})).await.unwrap();
    let uid = sandbox.view().get("configmaps", NAMESPACE, "web").unwrap()["metadata"]["uid"].clone();
    let owners = json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "web", "uid": uid, "controller": true}]);
    for number in 0..if replaces { 100 } else { REPLICAS } {
        let _ = sandbox.wait_until(Duration::from_hours(1), |view| view.list("pods", NAMESPACE).len() < REPLICAS).await;
        let metadata = json!({"name": format!("web-{number}"), "namespace": NAMESPACE, "labels": {"app": "web"}, "ownerReferences": owners});
        sandbox
            .apply(json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod_spec()}))
            .await
            .unwrap();
    }
}

async fn deploy(sandbox: &Sandbox, scenario: &Scenario) {
    sandbox.apply(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})).await.unwrap();
    sandbox.behave(NAMESPACE, "web", |pod| pod.ready_delay = Duration::from_secs(8));
    if matches!(scenario.owner, Owner::Custom | Owner::Broken) {
        tokio::spawn(operate(sandbox.clone(), scenario.owner == Owner::Custom));
    } else {
        let kind = format!("{:?}", if scenario.owner == Owner::Orphaned { Owner::Deployment } else { scenario.owner });
        let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": pod_spec()});
        let mut spec = json!({"selector": {"matchLabels": {"app": "web"}}, "template": template});
        spec["minReadySeconds"] = scenario.min_ready_seconds.into();
        if scenario.owner != Owner::DaemonSet {
            spec["replicas"] = REPLICAS.into();
        }
        let metadata = json!({"name": "web", "namespace": NAMESPACE});
        sandbox
            .apply(json!({"apiVersion": "apps/v1", "kind": kind, "metadata": metadata, "spec": spec}))
            .await
            .unwrap();
    }
    assert!(
        sandbox.wait_until(WAIT, |view| view.ready_pods(NAMESPACE, "web") == REPLICAS).await.is_ok(),
        "{scenario:?}"
    );
    if scenario.owner == Owner::Orphaned {
        let path = format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments/web");
        delete(sandbox, &path, &json!({"propagationPolicy": "Orphan"})).await;
    }
    if scenario.has_unready_pod {
        let pod = sandbox.view().list("pods", NAMESPACE)[0]["metadata"].clone();
        delete(sandbox, &format!("/api/v1/namespaces/{NAMESPACE}/pods/{}", text(&pod["name"])), &json!({})).await;
        let is_replaced = sandbox.wait_until(WAIT, |view| {
            let pods = view.list("pods", NAMESPACE);
            pods.len() == REPLICAS && pods.iter().all(|other| other["metadata"]["uid"] != pod["uid"])
        });
        assert!(is_replaced.await.is_ok(), "{scenario:?}");
    }
}

async fn simulate(seed: u64) {
    let scenario = Scenario::of(seed);
    let clock = WallClock::new();
    let nodes = ["node-1", "node-2", "node-3"].map(|name| NodeConfig::new(name, "4", "64Gi"));
    let sandbox = Sandbox::start(sandbox_config(seed, scenario.minor, nodes.into())).await;
    let oracle = Arc::new(Mutex::new(Oracle::default()));
    let (observer, min_ready) = (oracle.clone(), Duration::from_secs(scenario.min_ready_seconds));
    sandbox.observe(Some(Arc::new(move |plural: &str, before: Option<&Value>, after: Option<&Value>| {
        if let Some(pod) = after.or(before).filter(|_| plural == "pods") {
            observer.lock().unwrap().on_pod_change(pod, after.is_none(), min_ready);
        }
    })));
    deploy(&sandbox, &scenario).await;
    oracle.lock().unwrap().fewest_available = None;
    let forbidden = scenario.forbidden;
    sandbox.intercept(Some(Arc::new(move |phase, request| {
        let is_kapr = phase == Phase::Before && request.user_agent.starts_with(ACTOR_PREFIX);
        if is_kapr && forbidden.iter().any(|resource| request.path.contains(resource)) {
            return Fault::Error(StatusError::new(403, "Forbidden", "User \"ann\" cannot get this resource"));
        }
        Fault::None
    })));
    let line = format!("evict -l app=web -n {NAMESPACE} --max-unavailable {} --force --yes", scenario.max_unavailable);
    let command = Launch::new(1, &clock, std::slice::from_ref(&sandbox)).start(&line).finish();
    let (code, output) =
        timeout(WAIT, command).await.unwrap_or_else(|_| panic!("SEED={seed} does not end: {scenario:?}"));
    let context = format!("SEED={seed}: {scenario:?}\n{}{}", output.stdout, output.stderr);
    let fewest = oracle.lock().unwrap().fewest_available;
    assert!(fewest >= Some(REPLICAS - scenario.max_unavailable), "{fewest:?} pods were available; {context}");
    assert_eq!(code, if scenario.owner == Owner::Broken { 8 } else { 0 }, "{context}");
}

#[test]
fn evictions_keep_the_pods_of_every_owner_available() {
    for seed in crate::effort::seeds(70) {
        paused_runtime().block_on(Box::pin(simulate(seed)));
    }
}
