//! Whether a node can take a trial pod. It starts before any resize, so it cannot use the capacity that the run frees.
//!
//! In a cluster of up to 50 nodes, the plan looks for a node for the trial pod. It considers capacity, `nodeSelector`,
//! taints, host ports and anti-affinity to the workload's own pods.
//!
//! A trial pod that lacks a node or quota waits while other trial pods run. That time counts against no timeout but
//! `--timeout`. kapr looks for the other trial pods in the namespaces of the command's workloads. An index of a `job`
//! sees only its own namespace.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;

use super::surge::is_schedulable;
use super::{NodeCapacity, PodResize};
use crate::core::base::json::items;
use crate::core::preflight::PreflightReport;
use crate::core::record::startup::trial::NAME_INFIX;

impl PreflightReport {
    /// A resized pod that stands for the trial pod; `None` if a node autoscaler could add a node for it.
    pub(crate) fn trial_candidate(&self) -> Option<PodResize> {
        self.plan.pod_resizes().into_iter().next().filter(|_| self.detected_autoscaler().is_none())
    }
}

/// The nodes that accept another pod of `template`, while its pods run on `occupied`. `pod` is one of those, with what
/// admission added.
pub(crate) fn open_nodes(template: &Value, pod: &Value, nodes: &[Value], occupied: &BTreeSet<&str>) -> Vec<Arc<str>> {
    let is_occupied = |node: &&Value| node["metadata"]["name"].as_str().is_some_and(|name| occupied.contains(name));
    let mut ports = items(&pod["spec"]["containers"]).flat_map(|container| items(&container["ports"]));
    let has_host_port = ports.any(|port| port["hostPort"].as_u64() > Some(0));
    let terms = &template["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    let is_repelled = |node: &Value| {
        let own_terms = items(terms).filter(|term| selects(term, &pod["metadata"]));
        own_terms.filter_map(|term| term["topologyKey"].as_str()).any(|key| {
            let domain = &node["metadata"]["labels"][key];
            domain.is_string()
                && nodes.iter().filter(is_occupied).any(|other| other["metadata"]["labels"][key] == *domain)
        })
    };
    let is_closed =
        |node: &&Value| !is_schedulable(pod, node) || (has_host_port && is_occupied(node)) || is_repelled(node);
    let open = nodes.iter().filter(|node| !is_closed(node));
    open.filter_map(|node| node["metadata"]["name"].as_str().map(Into::into)).collect()
}

/// Whether an affinity term certainly selects the pod with this metadata.
pub(crate) fn selects(term: &Value, metadata: &Value) -> bool {
    let (selector, labels) = (&term["labelSelector"], &metadata["labels"]);
    let holds = |requirement: &Value| {
        let value = &labels[requirement["key"].as_str().unwrap_or_default()];
        let is_listed = items(&requirement["values"]).any(|listed| listed == value);
        match requirement["operator"].as_str() {
            Some("In") => is_listed,
            Some("NotIn") => !is_listed,
            Some("Exists") => value.is_string(),
            _ => value.is_null(),
        }
    };
    let has_namespace = (term["namespaces"].is_null() && term["namespaceSelector"].is_null())
        || items(&term["namespaces"]).any(|name| *name == metadata["namespace"]);
    has_namespace
        && selector.is_object()
        && term["mismatchLabelKeys"].is_null()
        && selector["matchLabels"].as_object().into_iter().flatten().all(|(key, value)| labels[key] == *value)
        && items(&selector["matchExpressions"]).all(holds)
}

/// Whether the node can hold a copy of `pod`, once other trial pods have ended and those of a lower priority are preempted.
pub(crate) fn fits(pod: &PodResize, node: &NodeCapacity) -> bool {
    let staying =
        node.pods.iter().filter(|other| !other.name.contains(NAME_INFIX) && Some(other.priority) >= pod.preempts_below);
    node.can_hold(
        staying.fold(pod.effective.after.requests, |sum, other| sum.combine(other.requests, u64::saturating_add)),
    )
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    fn avoiding(app: &str, key: &str) -> Value {
        let selector = json!({"matchExpressions": [{"key": "app", "operator": "In", "values": [app]}]});
        let terms = json!([{"labelSelector": selector, "topologyKey": key}]);
        json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}})
    }

    #[rstest]
    #[case::plain(json!({}), "a b")]
    #[case::host_port(json!({"containers": [{"ports": [{"hostPort": 80}]}]}), "b")]
    #[case::one_per_node(avoiding("web", "host"), "b")]
    #[case::one_per_zone(avoiding("web", "zone"), "")]
    #[case::avoids_other_pods(avoiding("db", "zone"), "a b")]
    fn the_workloads_own_pods_close_nodes(#[case] spec: Value, #[case] want: &str) {
        let pod = json!({"metadata": {"labels": {"app": "web"}}, "spec": spec});
        let nodes = ["a", "b"].map(|name| json!({"metadata": {"name": name, "labels": {"host": name, "zone": "z"}}}));
        assert_eq!(open_nodes(&pod, &pod, &nodes, &BTreeSet::from(["a"])).join(" "), want);
    }
}
