//! Detection of Karpenter and the cluster autoscaler, from nodes and from `kube-system`.

use std::time::Duration;

use jiff::Timestamp;
use jiff::fmt::strtime::BrokenDownTime;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, Client};
use serde_json::Value;

use crate::core::base::time::elapsed;
use crate::core::preflight::capacity::node_autoscaler::NodeAutoscaler;

/// Labels of nodes created by Karpenter. Older versions use the second.
const KARPENTER_LABELS: [&str; 2] = ["karpenter.sh/nodepool", "karpenter.sh/provisioner-name"];

/// Taints of nodes that the cluster autoscaler is removing or may remove.
const AUTOSCALER_TAINTS: [&str; 2] = ["ToBeDeletedByClusterAutoscaler", "DeletionCandidateOfClusterAutoscaler"];

/// The `ConfigMap` that a running cluster autoscaler updates every few seconds, and its timestamp annotation.
const STATUS_CONFIG_MAP: &str = "cluster-autoscaler-status";
const LAST_UPDATED: &str = "cluster-autoscaler.kubernetes.io/last-updated";

/// An autoscaler whose status is older than this is considered stopped.
const MAX_STATUS_AGE: Duration = Duration::from_mins(10);

/// Detects an autoscaler from a node's labels and taints.
pub(crate) fn of_node(node: &Value) -> Option<NodeAutoscaler> {
    let taints = node["spec"]["taints"].as_array().map_or_default(Vec::as_slice);
    let is_tainted = taints.iter().any(|taint| AUTOSCALER_TAINTS.iter().any(|key| taint["key"] == *key));
    if KARPENTER_LABELS.iter().any(|label| node["metadata"]["labels"][label].is_string()) {
        return Some(NodeAutoscaler::Karpenter);
    }
    is_tainted.then_some(NodeAutoscaler::ClusterAutoscaler)
}

/// Detects the cluster autoscaler from its status `ConfigMap`. `None` if that is unreadable.
pub(crate) async fn of_cluster(client: &Client, now: Timestamp) -> Option<NodeAutoscaler> {
    let status =
        Api::<ConfigMap>::namespaced(client.clone(), "kube-system").get_opt(STATUS_CONFIG_MAP).await.ok()??;
    let last_updated = status.metadata.annotations?.remove(LAST_UPDATED)?;
    (elapsed(parse_timestamp(&last_updated)?, now) <= MAX_STATUS_AGE).then_some(NodeAutoscaler::ClusterAutoscaler)
}

/// Parses `2026-09-15 04:05:52.354884346 +0000 UTC`.
fn parse_timestamp(text: &str) -> Option<Timestamp> {
    let (text, _zone) = text.rsplit_once(' ')?;
    BrokenDownTime::parse("%Y-%m-%d %H:%M:%S%.f %z", text).ok()?.to_timestamp().ok()
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    #[rstest]
    #[case::no_autoscaler(json!({"metadata": {"labels": {"zone": "a"}}}), None)]
    #[case::karpenter(json!({"metadata": {"labels": {"karpenter.sh/nodepool": "default"}}}), Some(NodeAutoscaler::Karpenter))]
    #[case::cluster_autoscaler(
        json!({"spec": {"taints": [{"key": "DeletionCandidateOfClusterAutoscaler", "effect": "PreferNoSchedule"}]}}),
        Some(NodeAutoscaler::ClusterAutoscaler)
    )]
    fn detects_the_autoscaler_of_a_node(#[case] node: Value, #[case] want: Option<NodeAutoscaler>) {
        assert_eq!(of_node(&node), want);
    }

    #[test]
    fn parses_the_status_timestamp() {
        let want = "2026-09-15T04:05:52.354884346Z".parse::<Timestamp>().ok();
        assert_eq!(parse_timestamp("2026-09-15 04:05:52.354884346 +0000 UTC"), want);
        assert_eq!(parse_timestamp("2026-09-15 06:05:52.354884346 +0200 CEST"), want);
        assert_eq!(parse_timestamp("soon"), None);
    }
}
