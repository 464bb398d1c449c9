//! `evict` says before the prompt that a pod has nowhere to go, or that its budget cannot be computed.

use insta::assert_snapshot;
use kapr::sandbox::DenyRule;

use super::cluster::{deployment, web};
use super::journey::Journey;

/// A StatefulSet whose volume is on the node of its pod. Returns that node too.
async fn with_local_volume() -> (Journey, String) {
    let volumes = "      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]\n";
    let db = deployment("db", 1).replace("kind: Deployment", "kind: StatefulSet") + volumes;
    let mut journey = Journey::start(&[db]).await;
    let node = journey.pods("db", "/spec/nodeName").remove(0);

    let term = format!("{{matchExpressions: [{{key: kubernetes.io/hostname, operator: In, values: [{node}]}}]}}");
    let objects = format!(
        "{{apiVersion: v1, kind: PersistentVolume, metadata: {{name: disk}}, spec: {{nodeAffinity: {{required: {{nodeSelectorTerms: [{term}]}}}}}}}}
---
{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: data, namespace: shop}}, spec: {{volumeName: disk}}}}"
    );
    journey.apply("the claim of db is bound to a local volume", &objects).await;
    (journey, node)
}

#[tokio::test(start_paused = true)]
async fn a_local_volume_keeps_a_pod_on_its_node() {
    let (mut journey, node) = with_local_volume().await;
    journey.kapr(&format!("evict --node {node} --dry-run=server"), 0).await;
    journey.kapr("evict statefulset/db --dry-run", 0).await;
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_user_who_may_not_read_nodes_or_volumes_still_evicts() {
    let (mut journey, _) = with_local_volume().await;
    for rule in [DenyRule::new("get", "", "persistentvolumes", ""), DenyRule::new("list", "", "nodes", "")] {
        journey.sandbox.deny(vec![rule]);
        journey.kapr("evict statefulset/db --yes", 0).await;
    }
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn fifty_pods_share_one_list_of_the_nodes() {
    let term = "{labelSelector: {matchLabels: {app: db}}, topologyKey: kubernetes.io/hostname}";
    let affinity =
        format!("      affinity: {{podAntiAffinity: {{requiredDuringSchedulingIgnoredDuringExecution: [{term}]}}}}\n");
    let mut journey = Journey::start(&[web().replace("replicas: 3", "replicas: 50") + &affinity]).await;
    journey.sandbox.clear_requests();

    journey.json("evict deployment/web --dry-run").await;
    let requests = journey.sandbox.requests();
    assert_eq!(requests.iter().filter(|request| request.path.starts_with("/api/v1/nodes")).count(), 1);
    assert!(requests.iter().filter(|request| request.path.contains("/pods")).count() <= 3);
}
