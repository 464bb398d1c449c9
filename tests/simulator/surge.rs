//! `evict --surge`: there are never fewer ready pods than before, and no pod is left detached or without an owner.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kapr::sandbox::{DenyRule, Fault, Phase, Sandbox, SandboxConfig, Version};
use rstest::rstest;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::command_line::{items, text};
use crate::effort::write_stride;
use crate::environment::{NAMESPACE, START};
use crate::world::process::{Launch, Process, WallClock};

const EVICT: &str = "evict deployment/web --surge --yes";
const WEB: &str = "/apis/apps/v1/namespaces/shop/deployments/web";
const STARTUP: Duration = Duration::from_secs(20);

struct Shop {
    clock: WallClock,
    sandbox: Sandbox,
    processes: AtomicUsize,
    original_pods: Vec<String>,
    counts: Arc<Mutex<Counts>>,
}

/// Changes since the start.
#[derive(Default, Debug)]
struct Counts {
    ready: i32,
    fewest_ready: i32,
    detached: i32,
    most_detached: i32,
    had_orphan: bool,
}

fn is_ready(pod: &Value) -> bool {
    let has_condition =
        items(&pod["status"]["conditions"]).iter().any(|one| one["type"] == "Ready" && one["status"] == "True");
    has_condition && pod["metadata"]["deletionTimestamp"].is_null()
}

fn is_detached(pod: &Value) -> bool {
    pod["metadata"]["labels"]["pod-template-hash"].is_null()
}

fn object(api_version: &str, kind: &str, spec: &Value) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "web", "namespace": NAMESPACE}, "spec": spec})
}

fn budget(field: &str, value: &Value) -> Value {
    object("policy/v1", "PodDisruptionBudget", &json!({field: value, "selector": {"matchLabels": {"app": "web"}}}))
}

fn deployment(replicas: usize) -> Value {
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "web"}}]);
    let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "app", "image": "x"}], "volumes": volumes}});
    let spec = json!({"replicas": replicas, "minReadySeconds": 5, "progressDeadlineSeconds": 120,
        "selector": {"matchLabels": {"app": "web"}}, "template": template});
    object("apps/v1", "Deployment", &spec)
}

impl Shop {
    async fn new(version: Version, objects: &[Value]) -> Self {
        let clock = WallClock::new();
        let sandbox =
            Sandbox::start(SandboxConfig { version, start_time: START.parse().ok(), ..SandboxConfig::default() }).await;
        for object in objects {
            let namespace = text(&object["metadata"]["namespace"]);
            sandbox.behave(namespace, "", |pod| pod.ready_delay = STARTUP);
            sandbox
                .apply(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}))
                .await
                .unwrap();
            sandbox.apply(object.clone()).await.unwrap();
        }
        sleep(Duration::from_mins(1)).await;

        let counts = Arc::<Mutex<Counts>>::default();
        let observed = Arc::clone(&counts);
        sandbox.observe(Some(Arc::new(move |resource, before, after| {
            if resource == "pods" {
                let change =
                    |test: fn(&Value) -> bool| i32::from(after.is_some_and(test)) - i32::from(before.is_some_and(test));
                let mut counts = observed.lock().unwrap();
                counts.ready += change(is_ready);
                counts.fewest_ready = counts.fewest_ready.min(counts.ready);
                counts.detached += change(is_detached);
                counts.most_detached = counts.most_detached.max(counts.detached);
                counts.had_orphan |= after.is_some_and(|pod| items(&pod["metadata"]["ownerReferences"]).is_empty());
            }
        })));
        let shop = Self { clock, sandbox, processes: AtomicUsize::new(1), original_pods: Vec::new(), counts };
        Self { original_pods: shop.pods(), ..shop }
    }

    fn pods(&self) -> Vec<String> {
        self.sandbox
            .view()
            .list("pods", NAMESPACE)
            .iter()
            .map(|pod| text(&pod["metadata"]["name"]).to_owned())
            .collect()
    }

    fn start(&self, line: &str) -> Process {
        Launch::new(self.processes.fetch_add(1, Ordering::Relaxed), &self.clock, std::slice::from_ref(&self.sandbox))
            .start(line)
    }

    async fn run(&self, line: &str, expected_code: u8) -> String {
        let (code, output) = tokio::time::timeout(Duration::from_hours(1), self.start(line).finish()).await.unwrap();
        assert_eq!(code, expected_code, "{line}: {output:#?}");
        output.stderr + &output.stdout
    }

    async fn patch(&self, path: &str, spec: Value) {
        self.sandbox
            .request("PATCH", path, "application/merge-patch+json", json!({"spec": spec}).to_string().into())
            .await
            .unwrap();
    }

    /// Notifies once this many writes have been stored, and gives the last of them this fault.
    fn at_write(&self, count: usize, fault: Fault) -> Arc<Notify> {
        let (reached, writes) = (Arc::new(Notify::new()), AtomicUsize::new(1));
        let notify = Arc::clone(&reached);
        self.sandbox.intercept(Some(Arc::new(move |phase, request| {
            if matches!(phase, Phase::After(_)) && request.is_write() && writes.fetch_add(1, Ordering::Relaxed) == count
            {
                notify.notify_one();
                return fault.clone();
            }
            Fault::None
        })));
        reached
    }

    /// Returns how many of the original pods are left.
    async fn assert_invariants(&self, extra_pods: i32) -> usize {
        sleep(Duration::from_mins(2)).await;
        let pods = self.pods();
        let counts = self.counts.lock().unwrap();
        assert_eq!(
            (counts.fewest_ready, counts.ready, counts.detached, counts.had_orphan),
            (0, 0, 0, false),
            "{counts:?}"
        );
        assert!(counts.most_detached <= extra_pods, "{counts:?}");
        assert_eq!(pods.len(), self.original_pods.len());
        pods.iter().filter(|pod| self.original_pods.contains(pod)).count()
    }
}

/// With `--timeout`, the writes include those that put the pods back.
#[rstest]
#[tokio::test(start_paused = true)]
#[ignore = "slow: repeats a move for each of its writes"]
async fn another_process_finishes_a_move_that_is_killed_at_any_write(
    #[values(Version::V1_34, Version::V1_37, Version::V1_38)] version: Version,
    #[values(1, 3)] replicas: usize,
    #[values("", "--timeout 10s")] flags: &str,
) {
    let evict = format!("{EVICT} --max-unavailable 2");
    for write in (1..).step_by(write_stride()) {
        let shop = Shop::new(version, &[deployment(replicas)]).await;
        let reached = shop.at_write(write, Fault::Hang);
        tokio::select! {
            () = reached.notified() => {}
            _ = shop.start(&format!("{evict} {flags}")) => return assert!(write > 2),
        }

        sleep(Duration::from_secs(2)).await;
        if write == 1 {
            assert!(
                shop.run("status deployment/web", 0).await.contains(&format!("evict pod/{}", shop.original_pods[0]))
            );
        }
        shop.run(&evict, 0).await;
        assert_eq!(shop.assert_invariants(2).await, 0, "write {write}");
    }
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_signal_at_any_write_leaves_no_pod_detached(
    #[values(Version::V1_34, Version::V1_37, Version::V1_38)] version: Version,
    #[values(Fault::None, Fault::Drop)] fault: Fault,
) {
    for write in (1..).step_by(write_stride()) {
        let shop = Shop::new(version, &[deployment(1), budget("minAvailable", &json!(1))]).await;
        let reached = shop.at_write(write, fault.clone());
        let mut process = shop.start(EVICT);
        let handle = process.handle.clone();
        tokio::select! {
            biased;
            () = reached.notified() => handle.signal(2),
            code = &mut process => return assert_eq!((code, shop.assert_invariants(1).await), (0, 0)),
        }
        process.await;
        shop.assert_invariants(1).await;
    }
}

#[rstest]
#[case::replaced(STARTUP, 30)]
#[case::past_the_progress_deadline(Duration::from_mins(3), 125)]
#[tokio::test(start_paused = true)]
async fn a_move_that_no_command_continues_needs_attention(
    #[case] startup: Duration,
    #[case] seconds: u64,
    #[values("status --exit-code", "status deployment/web --exit-code")] check: &str,
) {
    let shop = Shop::new(Version::V1_38, &[deployment(1)]).await;
    shop.sandbox.behave(NAMESPACE, "", move |pod| pod.ready_delay = startup);
    let during_the_move = async {
        sleep(Duration::from_secs(5)).await;
        shop.run(check, 0).await
    };
    tokio::select! {
        output = during_the_move => assert!(output.contains("is being moved"), "{output}"),
        code = shop.start(EVICT) => panic!("ended with {code} before the kill"),
    }

    sleep(Duration::from_secs(seconds)).await;
    let finish = format!("evict pod/{} -n shop --surge", shop.original_pods[0]);
    assert!(shop.run(check, 10).await.contains(&finish));

    shop.run(&format!("{finish} --yes"), 0).await;
    shop.run(check, 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_pod_is_put_back_at_the_progress_deadline() {
    let shop = Shop::new(Version::V1_38, &[deployment(2)]).await;
    for node in ["node-1", "node-2"] {
        shop.patch(&format!("/api/v1/nodes/{node}"), json!({"unschedulable": true})).await;
    }
    let output = shop.run(&format!("{EVICT} --force"), 7).await;
    for part in ["progress deadline of 120s: cannot schedule", "it was put back", "another pod of its Deployment"] {
        assert!(output.contains(part), "{output}");
    }
    assert_eq!(shop.assert_invariants(1).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_pod_is_not_put_back_after_a_release() {
    let shop = Shop::new(Version::V1_38, &[deployment(1)]).await;
    let release = async {
        sleep(Duration::from_secs(5)).await;
        shop.patch(WEB, json!({"template": {"metadata": {"annotations": {"release": "2"}}}})).await;
    };
    let line = format!("{EVICT} --timeout 10s");
    let (output, ()) = tokio::join!(shop.run(&line, 5), release);
    assert!(output.contains("it stays detached (its ReplicaSet has been replaced)"), "{output}");

    shop.run(EVICT, 0).await;
    assert_eq!(shop.assert_invariants(1).await, 0);
}

#[tokio::test(start_paused = true)]
async fn only_the_replacement_is_marked_as_surplus() {
    let shop = Shop::new(Version::V1_38, &[deployment(2)]).await;
    let marked = Arc::<Mutex<BTreeSet<String>>>::default();
    let observed = Arc::clone(&marked);
    shop.sandbox.observe(Some(Arc::new(move |_, _, after| {
        if let Some(metadata) = after.map(|pod| &pod["metadata"])
            && metadata["annotations"]["controller.kubernetes.io/pod-deletion-cost"] == "-2147483647"
        {
            observed.lock().unwrap().insert(text(&metadata["name"]).to_owned());
        }
    })));

    shop.run(&format!("{EVICT} --timeout 23s"), 5).await;
    let is_original = marked.lock().unwrap().iter().map(|pod| shop.original_pods.contains(pod)).collect::<Vec<_>>();
    assert_eq!(is_original, [false]);
}

#[tokio::test(start_paused = true)]
async fn a_pod_is_not_put_back_into_a_recreated_replica_set() {
    let shop = Shop::new(Version::V1_38, &[deployment(1)]).await;
    let (set, _) = shop.original_pods[0].rsplit_once('-').unwrap();
    let delete = async {
        sleep(Duration::from_secs(5)).await;
        let path = format!("/apis/apps/v1/namespaces/shop/replicasets/{set}");
        shop.sandbox.request("DELETE", &path, "application/json", "{}".into()).await.unwrap();
    };
    let line = format!("{EVICT} --timeout 10s");
    let (output, ()) = tokio::join!(shop.run(&line, 5), delete);
    assert!(output.contains("it stays detached"), "{output}");

    shop.run(EVICT, 0).await;
    assert_eq!(shop.assert_invariants(1).await, 0);
}

fn with_strategy(strategy: Value) -> Value {
    let mut web = deployment(1);
    web["spec"]["strategy"] = strategy;
    web
}

#[rstest]
#[case(with_strategy(json!({"type": "Recreate"})), "Recreate")]
#[case(with_strategy(json!({"rollingUpdate": {"maxSurge": "0%", "maxUnavailable": 1}})), "maxSurge")]
#[case(object("v1", "PersistentVolumeClaim", &json!({"accessModes": ["ReadWriteOncePod"]})), "ReadWriteOncePod")]
#[case(object("apps/v1", "ReplicaSet", &json!({"replicas": 0, "selector": deployment(0)["spec"]["selector"],
    "template": deployment(0)["spec"]["template"]})), "would adopt it")]
#[case(budget("maxUnavailable", &json!(0)), "at any size")]
#[case(budget("minAvailable", &json!("100%")), "at any size")]
#[case(object("policy/v1", "PodDisruptionBudget", &json!({"minAvailable": 1,
    "selector": {"matchExpressions": [{"key": "pod-template-hash", "operator": "Exists"}]}})), "selects it by")]
#[tokio::test(start_paused = true)]
async fn an_unsafe_move_is_neither_planned_nor_begun(#[case] obstacle: Value, #[case] reason: &str) {
    let shop = Shop::new(Version::V1_38, &[deployment(1)]).await;
    let surges = async || shop.run("evict deployment/web --dry-run client", 0).await.contains("replaced first");
    assert!(surges().await);

    shop.sandbox.apply(obstacle).await.unwrap();
    shop.sandbox.clear_requests();
    assert!(!surges().await);
    assert!(shop.run(EVICT, 7).await.contains(reason));
    assert_eq!(shop.sandbox.requests().iter().filter(|request| request.is_write()).count(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_workloads_of_a_cordoned_node_move_side_by_side() {
    let pod = json!({"nodeName": "node-1", "containers": [{"name": "app", "image": "x"}]});
    let mut objects = vec![object("v1", "Pod", &pod)];
    for (namespace, name) in [("shop", "web"), ("shop", "api"), ("pay", "web")] {
        let mut workload = deployment(2);
        workload["metadata"] = json!({"namespace": namespace, "name": name});
        objects.push(workload);
    }
    let shop = Shop::new(Version::V1_38, &objects).await;
    let evict = "evict --node node-1 --surge --yes";
    assert!(shop.run(evict, 7).await.contains("kubectl cordon node-1"));

    shop.patch("/api/v1/nodes/node-1", json!({"unschedulable": true})).await;
    let start = Instant::now();
    let output = shop.run(evict, 8).await;
    assert!(start.elapsed() < 4 * STARTUP, "two pods in turn, not six");
    assert!(output.contains("shop/web  Stays: it has no controller"), "{output}");
    shop.assert_invariants(3).await;

    shop.run(&format!("{evict} pod/web"), 0).await;
    assert!(shop.run(evict, 0).await.contains("no pod to evict"));
}

const ZONE: &str = "topology.kubernetes.io/zone";
const HOSTNAME: &str = "kubernetes.io/hostname";

fn spread(replicas: usize, when: &str, label_keys: &[&str]) -> Value {
    let mut web = deployment(replicas);
    let rule = json!({"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": when, "labelSelector": web["spec"]["selector"], "matchLabelKeys": label_keys});
    web["spec"]["template"]["spec"]["topologySpreadConstraints"] = json!([rule]);
    web
}

fn repelling(key: &str) -> Value {
    let mut web = deployment(2);
    let term = json!({"topologyKey": key, "labelSelector": web["spec"]["selector"]});
    web["spec"]["template"]["spec"]["affinity"] =
        json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    web
}

#[rstest]
#[case::hard_spread(spread(2, "DoNotSchedule", &[]), false)]
#[case::single_replica(spread(1, "DoNotSchedule", &[]), true)]
#[case::soft_spread(spread(2, "ScheduleAnyway", &[]), true)]
#[case::by_hash(spread(2, "DoNotSchedule", &["pod-template-hash"]), true)]
#[case::anti_affinity_by_zone(repelling(ZONE), false)]
#[case::anti_affinity_by_hostname(repelling(HOSTNAME), true)]
#[tokio::test(start_paused = true)]
async fn a_pod_does_not_surge_if_it_would_misplace_its_replacement(#[case] web: Value, #[case] surges: bool) {
    let shop = Shop::new(Version::V1_38, &[web]).await;
    let output = shop.run("evict deployment/web --surge --dry-run server", 0).await;
    assert_eq!((output.contains("replaced first"), output.contains("matchLabelKeys")), (surges, !surges), "{output}");
    assert_eq!(shop.counts.lock().unwrap().most_detached, 0);
}

#[rstest]
#[case::strategy(with_strategy(json!({"type": "Recreate"})), "Recreate")]
#[case::quota(object("v1", "ResourceQuota", &json!({"hard": {"requests.cpu": "200m"}})), "exceeded quota")]
#[tokio::test(start_paused = true)]
async fn the_suggested_command_evicts_the_pods_that_cannot_surge(#[case] obstacle: Value, #[case] reason: &str) {
    let mut web = deployment(2);
    web["spec"]["template"]["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "100m"}});
    let shop = Shop::new(Version::V1_38, &[web, obstacle]).await;

    let start = Instant::now();
    let output = shop.run(EVICT, 7).await;
    assert!(output.contains(reason) && start.elapsed() < Duration::from_secs(5), "{output}");
    shop.assert_invariants(1).await;

    let (_, next) = output.rsplit_once("kubectl kapr ").unwrap();
    let next = next.lines().next().unwrap();
    assert!(shop.run(&format!("{next} --yes"), 0).await.contains("without a surge"));
    assert!(shop.pods().iter().all(|pod| !shop.original_pods.contains(pod)));
    assert_eq!(shop.counts.lock().unwrap().fewest_ready, -1);
}

#[rstest]
#[case::admission(object("v1", "LimitRange", &json!({"limits": [{"type": "Container", "min": {"cpu": "200m"}}]})), "minimum cpu")]
#[case::quota_below_the_usage(object("v1", "ResourceQuota", &json!({"hard": {"requests.cpu": "50m"}})), "exceeded quota")]
#[tokio::test(start_paused = true)]
async fn a_pod_stays_if_its_eviction_would_not_let_a_replacement_be_created(
    #[case] obstacle: Value,
    #[case] reason: &str,
    #[values(1, 2)] replicas: usize,
) {
    let mut web = deployment(replicas);
    web["spec"]["template"]["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "100m"}});
    let shop = Shop::new(Version::V1_38, &[web]).await;
    shop.sandbox.apply(obstacle).await.unwrap();

    let output = shop.run("evict deployment/web --surge=preferred --yes", 8).await;
    assert!(output.contains(reason) && !output.contains("kubectl kapr evict"), "{output}");
    assert_eq!(shop.assert_invariants(1).await, replicas);
    assert!(!shop.run(EVICT, 7).await.contains("--surge=preferred"));
}

#[tokio::test(start_paused = true)]
async fn the_route_is_checked_again_before_each_pod() {
    let shop = Shop::new(Version::V1_38, &[deployment(2)]).await;
    let change = async {
        sleep(Duration::from_secs(5)).await;
        shop.patch(WEB, json!({"strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}})).await;
    };
    let (output, ()) = tokio::join!(shop.run(EVICT, 8), change);
    assert!(output.contains("maxSurge"), "{output}");
    assert_eq!(shop.assert_invariants(1).await, 1);
}

#[tokio::test(start_paused = true)]
async fn unready_pods_that_a_budget_keeps_surge_together() {
    let shop = Shop::new(Version::V1_38, &[deployment(3), budget("minAvailable", &json!(2))]).await;
    for pod in &shop.original_pods {
        shop.sandbox.set_pod_ready(NAMESPACE, pod, false);
    }
    sleep(Duration::from_secs(5)).await;

    shop.run(&format!("{EVICT} --timeout 45s"), 0).await;
    assert_eq!(shop.counts.lock().unwrap().most_detached, 3);
}

#[tokio::test(start_paused = true)]
async fn a_scale_down_to_zero_leaves_no_pod() {
    let shop = Shop::new(Version::V1_38, &[deployment(1), budget("minAvailable", &json!(1))]).await;
    let scale = async {
        sleep(Duration::from_secs(3)).await;
        shop.patch(WEB, json!({"replicas": 0})).await;
    };
    tokio::join!(shop.run(EVICT, 0), scale);
    assert_eq!(shop.pods(), [] as [String; 0]);
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn every_named_node_counts(#[values("node-1 --node node-2", "node-2,node-1,node-2")] nodes: &str) {
    let shop = Shop::new(Version::V1_38, &[deployment(4)]).await;
    let output = shop.run(&format!("evict --node {nodes} --surge --force --dry-run client"), 0).await;
    assert_eq!(
        (output.matches("replaced first").count(), output.matches("is schedulable").count()),
        (4, 2),
        "{output}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_surge_needs_no_permission_to_delete_pods() {
    let shop = Shop::new(Version::V1_38, &[deployment(1)]).await;
    shop.sandbox.deny(vec![DenyRule::new("delete", "", "pods", "")]);
    shop.run(EVICT, 0).await;
    assert_eq!(shop.assert_invariants(1).await, 0);
}

#[rstest]
#[case::last_ready_pod(1, 7)]
#[case::one_of_two(2, 8)]
#[tokio::test(start_paused = true)]
async fn without_a_node_a_preferred_surge_causes_no_downtime(#[case] replicas: usize, #[case] code: u8) {
    let shop = Shop::new(Version::V1_38, &[deployment(replicas)]).await;
    for node in ["node-1", "node-2"] {
        shop.patch(&format!("/api/v1/nodes/{node}"), json!({"unschedulable": true})).await;
    }
    let evict = format!("evict pod/{} -n shop", shop.original_pods[0]);
    let output = shop.run(&format!("{evict} --surge=preferred --yes"), code).await;
    assert_eq!(
        output.contains(&format!("which may cause downtime: kubectl kapr {evict} --surge=false\n")),
        code == 7,
        "{output}"
    );
}
