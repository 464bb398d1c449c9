//! The table of node pools, through whole commands.

use std::time::Duration;

use insta::assert_snapshot;
use kapr::sandbox::{DenyRule, NodeConfig, Sandbox};
use rstest::rstest;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::environment::{NAMESPACE, monitored_nodes};
use crate::world::process::{Launch, Output, WallClock};

struct Cluster {
    sandbox: Sandbox,
    clock: WallClock,
}

impl Cluster {
    /// Four nodes of 4 CPU and 8Gi, with a DaemonSet. Twelve pods of `web` request 1 CPU each, and use a fifth of it.
    async fn start(memory_request: &str) -> Self {
        let clock = WallClock::new();
        let names = ["node-1", "node-2", "node-3", "node-4"];
        let sandbox = monitored_nodes(names.map(|name| NodeConfig::new(name, "4", "8Gi")).into()).await;
        for name in names {
            let labels = json!({"metadata": {"labels": {"eks.amazonaws.com/nodegroup": "general"}}}).to_string();
            let path = format!("/api/v1/nodes/{name}");
            sandbox.request("PATCH", &path, "application/merge-patch+json", labels.into()).await.unwrap();
        }

        sandbox.behave(NAMESPACE, "", |pod| (pod.cpu_demand, pod.history) = (200, Duration::from_hours(14 * 24)));
        sandbox.apply(workload("DaemonSet", "agent", "250m", "64Mi")).await.unwrap();
        let mut web = workload("Deployment", "web", "1", memory_request);
        web["spec"]["replicas"] = 12.into();
        sandbox.apply(web).await.unwrap();
        sleep(Duration::from_mins(1)).await;
        Self { sandbox, clock }
    }

    async fn run(&self, line: &str) -> Output {
        let launch = Launch::new(1, &self.clock, std::slice::from_ref(&self.sandbox));
        let (exit_code, output) = launch.start(line).finish().await;
        assert_eq!(exit_code, 0, "{line}: {output:?}");
        output
    }

    fn node_lists(&self) -> usize {
        self.sandbox
            .requests()
            .iter()
            .filter(|request| request.method == "GET" && request.path == "/api/v1/nodes")
            .count()
    }
}

/// Its memory request equals its limit, so `recommend` keeps it.
fn workload(kind: &str, name: &str, cpu: &str, memory: &str) -> Value {
    let resources = json!({"requests": {"cpu": cpu, "memory": memory}, "limits": {"memory": memory}});
    let pod = json!({"containers": [{"name": "app", "image": "x", "resources": resources}]});
    let template = json!({"metadata": {"labels": {"app": name}}, "spec": pod});
    let spec = json!({"selector": {"matchLabels": {"app": name}}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name, "namespace": NAMESPACE}, "spec": spec})
}

#[rstest]
#[case::cpu("256Mi", "cpu", 3)]
#[case::memory("2500Mi", "memory", 0)]
#[tokio::test(start_paused = true)]
async fn json_has_the_bound(#[case] memory_request: &str, #[case] limited_by: &str, #[case] could_go: u64) {
    let document = Cluster::start(memory_request).await.run("recommend -A -o json").await.document();
    let bound = &document["pools"][0]["bound"];
    assert_eq!(json!([bound["limitedBy"], bound["couldGo"], bound["couldGoToday"]]), json!([limited_by, could_go, 0]));
    assert_eq!(document["nodes"]["read"], 4);
}

#[tokio::test(start_paused = true)]
async fn a_price_comes_with_the_nodes_that_could_go() {
    let output = Cluster::start("2500Mi").await.run("recommend --cpu-price 20").await;
    assert_snapshot!(output.stdout);
}

#[rstest]
#[case("recommend", 0)]
#[case("recommend -o json", 0)]
#[case("recommend -A", 1)]
#[case("recommend -o wide", 1)]
#[case("recommend -o markdown", 1)]
#[case("plan deployment/web --set requests.cpu=250m -o markdown", 1)]
#[tokio::test(start_paused = true)]
async fn only_a_command_that_shows_the_pools_lists_the_nodes(#[case] line: &str, #[case] lists: usize) {
    let cluster = Cluster::start("256Mi").await;
    let output = cluster.run(line).await;
    assert_eq!((cluster.node_lists(), output.stdout.contains("at most 3 (0 today)")), (lists, lists > 0), "{output:?}");
}

#[tokio::test(start_paused = true)]
async fn without_the_permission_one_line_says_what_is_missing() {
    let cluster = Cluster::start("256Mi").await;
    cluster.sandbox.deny(vec![DenyRule::new("list", "", "nodes", "")]);
    assert_snapshot!(cluster.run("recommend -A").await.stdout);
}
