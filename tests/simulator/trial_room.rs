//! Six workloads whose trial pods compete for one node or one quota.

use std::time::Duration;

use kapr::sandbox::{NodeConfig, Sandbox};
use rstest::rstest;
use serde_json::json;
use tokio::time::timeout;

use crate::environment::sandbox_config;
use crate::simulation::paused_runtime;
use crate::world::process::{Launch, WallClock};

const WORKLOADS: usize = 6;

/// Adds a Deployment with one pod of 1Gi, and returns the recommendation that lowers only its limit.
async fn deploy(sandbox: &Sandbox, namespace: &str, name: &str) -> String {
    let labels = json!({"app": name});
    let resources = json!({"requests": {"memory": "1Gi"}, "limits": {"memory": "2Gi"}});
    let containers = json!([{"name": "app", "image": "x", "resources": resources}]);
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": containers}});
    let spec = json!({"replicas": 1, "selector": {"matchLabels": labels}, "template": template});
    let metadata = json!({"name": name, "namespace": namespace});
    sandbox.apply(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}})).await.unwrap();
    sandbox
        .apply(json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}))
        .await
        .unwrap();
    sandbox.wait_until(Duration::from_mins(1), |view| view.ready_pods(namespace, name) == 1).await.unwrap();
    let workload = json!({"kind": "Deployment", "name": name});
    let spec = json!({"workload": workload, "containers": [{"name": "app", "limits": {"memory": "1536Mi"}}]});
    format!(
        "---\n{}\n",
        json!({"apiVersion": "kapr.dev/v1alpha1", "kind": "Recommendation", "metadata": metadata, "spec": spec})
    )
}

/// The last trial pod waits much longer than `--resize-timeout`.
#[rstest]
#[case::one_node("7Gi", None, 1, 0)]
#[case::across_namespaces("7Gi", None, WORKLOADS, 0)]
#[case::one_quota("64Gi", Some("7Gi"), 1, 0)]
#[case::full_node("6Gi", None, 1, 3)]
#[case::full_quota("64Gi", Some("6Gi"), 1, 3)]
#[ignore = "slow: fleets wait for room for their trial pods"]
fn trial_pods_wait_only_for_each_other(
    #[case] node: &str,
    #[case] quota: Option<&str>,
    #[case] namespaces: usize,
    #[case] exit: u8,
) {
    paused_runtime().block_on(Box::pin(async {
        let clock = WallClock::new();
        let sandbox = Sandbox::start(sandbox_config(1, 37, vec![NodeConfig::new("node-1", "8", node)])).await;
        let mut stdin = String::new();
        for number in 0..WORKLOADS {
            stdin += &deploy(&sandbox, &format!("team{}", number % namespaces), &format!("app{number}")).await;
        }
        if let Some(memory) = quota {
            let metadata = json!({"name": "memory", "namespace": "team0"});
            let spec = json!({"hard": {"requests.memory": memory}});
            sandbox
                .apply(json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": metadata, "spec": spec}))
                .await
                .unwrap();
        }
        let launch = Launch { stdin, ..Launch::new(1, &clock, std::slice::from_ref(&sandbox)) };
        let command = launch
            .start("rollout -f - --verify-startup --parallel 6 --pause 0s --min-ready 45s --resize-timeout 1m --yes");
        let limit = Duration::from_mins(if exit == 0 { 15 } else { 1 });
        assert_eq!(timeout(limit, command).await.expect("the fleet ends"), exit);
    }));
}
