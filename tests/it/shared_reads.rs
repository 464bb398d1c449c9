//! The caches that the runs of a fleet share. No command line shows their contents.

use std::time::Duration;

use kapr::cluster::KubeCluster;
use kapr::cluster::client::connection::Connection;
use kapr::core::model::workload::{WorkloadKind, WorkloadRef};
use kapr::core::preflight::capacity::{NodeCapacity, NodeDetail};
use kapr::sandbox::{DenyRule, NodeConfig, Sandbox, SandboxConfig, Version};
use kapr::store::{KubeStore, RecordOwner, Store as _};
use rstest::rstest;
use serde_json::{Value, json};
use tokio::time::{advance, sleep};

const NAMESPACE: &str = "default";

fn connect(sandbox: &Sandbox) -> Connection {
    Connection::from_client(sandbox.client(), NAMESPACE)
}

fn count_reads(sandbox: &Sandbox, resource: &str) -> usize {
    sandbox.requests().iter().filter(|request| request.method == "GET" && request.path.contains(resource)).count()
}

fn requesting(cpu: &str) -> Value {
    let container = json!({"name": "app", "image": "x", "resources": {"requests": {"cpu": cpu}}});
    let metadata = json!({"name": "web", "namespace": NAMESPACE});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container]}})
}

#[tokio::test(start_paused = true)]
async fn a_health_probe_is_shared_briefly_between_runs() {
    let sandbox = Sandbox::start(SandboxConfig::default()).await;
    let store = KubeStore::new(&connect(&sandbox), "ann");
    let workload = WorkloadRef { kind: WorkloadKind::Deployment, namespace: NAMESPACE.into(), name: "web".into() };
    let owner = RecordOwner { workload, uid: "uid".into() };

    for round in 1..=2 {
        futures::future::try_join_all((0..20).map(|_| store.probe(&owner))).await.unwrap();
        assert_eq!(count_reads(&sandbox, "/leases"), round);
        // Lets the cached result expire.
        advance(Duration::from_secs(2)).await;
    }
}

/// Compares cached and direct reads of two nodes, before and after a resize. `direct_reads` is the number of node
/// requests for the second cached read: 2 if the cache is not used.
#[rstest]
#[case::cached(20, None, 0)]
#[case::the_cluster_is_larger_than_the_fleet(1, None, 2)]
#[case::list_denied(20, Some(DenyRule::new("list", "", "nodes", "")), 2)]
#[case::watch_denied(20, Some(DenyRule::new("watch", "", "pods", "")), 2)]
#[tokio::test(start_paused = true)]
async fn the_node_cache_matches_direct_reads(
    #[case] workloads: usize,
    #[case] denied: Option<DenyRule>,
    #[case] direct_reads: usize,
) {
    let nodes = (1..=4).map(|number| NodeConfig::new(&format!("node-{number}"), "16", "16Gi")).collect();
    let sandbox = Sandbox::start(SandboxConfig { nodes, version: Version::V1_38, ..SandboxConfig::default() }).await;
    sandbox.apply(requesting("100m")).await.unwrap();
    sleep(Duration::from_secs(10)).await;
    let cached = KubeCluster::new(&connect(&sandbox), "ann");
    cached.enable_node_informer(workloads);

    sandbox.deny(denied.into_iter().collect());
    let before = read_nodes(&sandbox, &cached).await;
    assert_eq!(before, read_nodes(&sandbox, &KubeCluster::new(&connect(&sandbox), "bob")).await);
    sleep(Duration::from_secs(15)).await;
    sandbox.deny(Vec::new());

    let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/web/resize");
    let patch = requesting("150m").to_string().into();
    sandbox.request("PATCH", &path, "application/strategic-merge-patch+json", patch).await.unwrap();
    sleep(Duration::from_secs(10)).await;
    sandbox.clear_requests();

    let after = read_nodes(&sandbox, &cached).await;
    assert_eq!(count_reads(&sandbox, "/nodes"), direct_reads);
    assert_ne!(after, before);
    assert_eq!(after, read_nodes(&sandbox, &KubeCluster::new(&connect(&sandbox), "bob")).await);
}

async fn read_nodes(sandbox: &Sandbox, cluster: &KubeCluster) -> Vec<NodeCapacity> {
    let names = vec!["node-1".into(), "node-2".into()];
    cluster.capacity.read(&sandbox.client(), NAMESPACE, names, NodeDetail::Pods).await
}
