//! Node capacity for one more pod with the new values, which a rolling update or a scale-up needs.

use serde_json::Value;

use super::preemption::may_preempt;
use super::{NodeCapacity, PodResize};
use crate::core::base::json::{items, text};
use crate::core::model::resources::ResourceKey;
use crate::core::preflight::PreflightReport;

/// In a cluster with more nodes than this, the check is skipped.
pub(crate) const MAX_NODES: u32 = 50;

impl PreflightReport {
    /// A resized pod whose copy fits on none of the workload's nodes; the caller must then check the other nodes.
    /// `None` if the plan already reports a shortage, or if a node autoscaler or preemption could provide capacity.
    pub(crate) fn surge_candidate(&self) -> Option<PodResize> {
        let changes = self.plan.pod_resizes();
        let pod = changes.iter().find(|pod| pod.grows() && !may_preempt(pod))?;
        let adds_pods = self.workload.reference.kind.may_surge();
        let adds_nodes = self.detected_autoscaler().is_some();
        let is_relevant = adds_pods && !adds_nodes && !self.nodes.is_empty() && self.shortages().is_empty();
        (is_relevant && !self.nodes.iter().any(|node| fits(pod, &changes, node))).then(|| pod.clone())
    }
}

/// Whether the node can hold a copy of `pod` after the changes.
fn fits(pod: &PodResize, changes: &[PodResize], node: &NodeCapacity) -> bool {
    let mut requested = pod.effective.after.requests;
    for node_pod in &node.pods {
        requested = requested.combine(node_pod.requests, u64::saturating_add);
    }
    for change in changes.iter().filter(|change| change.is_on(node)) {
        requested = requested.combine(change.effective.after.requests, u64::saturating_add);
        requested = requested.combine(change.effective.before.requests, u64::saturating_sub);
    }
    node.can_hold(requested)
}

/// The warning, if none of `nodes` can hold a copy of `pod`.
pub(crate) fn warning(pod: &PodResize, changes: &[PodResize], nodes: &[NodeCapacity]) -> Option<String> {
    let requests = pod.effective.after.present().filter(|(key, _)| !ResourceKey::is_limit(*key));
    let requests = requests.map(|(key, value)| format!("{key} {}", key.display(value))).collect::<Vec<_>>().join(", ");
    (!nodes.iter().any(|node| fits(pod, changes, node))).then(|| {
        format!(
            "after the resize, no node has capacity for one more pod with {requests}: once the template has these values, a \
             surge pod or a scale-up stays Pending"
        )
    })
}

/// Whether cordoning, `nodeSelector` and taints allow the pod on the node. Affinity is ignored, which can only hide a
/// warning.
pub(crate) fn is_schedulable(pod: &Value, node: &Value) -> bool {
    let mut selector = pod["spec"]["nodeSelector"].as_object().into_iter().flatten();
    node["spec"]["unschedulable"] != true
        && selector.all(|(key, value)| node["metadata"]["labels"][key] == *value)
        && items(&node["spec"]["taints"]).all(|taint| tolerates(items(&pod["spec"]["tolerations"]), taint))
}

/// Whether the taint lets a pod with these tolerations be scheduled.
pub(crate) fn tolerates<'a>(mut tolerations: impl Iterator<Item = &'a Value>, taint: &Value) -> bool {
    taint["effect"] == "PreferNoSchedule" || tolerations.any(|toleration| is_toleration_of(toleration, taint))
}

fn is_toleration_of(toleration: &Value, taint: &Value) -> bool {
    // An empty key or effect matches every taint.
    let names_it =
        ["key", "effect"].iter().all(|field| text(&toleration[field]).is_empty() || toleration[field] == taint[field]);
    // The numeric operators are taken to match.
    let needs_value = matches!(text(&toleration["operator"]), "" | "Equal");
    names_it && (!needs_value || text(&toleration["value"]) == text(&taint["value"]))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    #[rstest]
    #[case::plain(json!({}), json!({}), true)]
    #[case::cordoned(json!({}), json!({"unschedulable": true}), false)]
    #[case::other_pool(json!({"nodeSelector": {"pool": "b"}}), json!({}), false)]
    #[case::same_pool(json!({"nodeSelector": {"pool": "a"}}), json!({}), true)]
    #[case::tainted(json!({}), json!({"taints": [{"key": "gpu", "effect": "NoSchedule"}]}), false)]
    #[case::soft_taint(json!({}), json!({"taints": [{"key": "gpu", "effect": "PreferNoSchedule"}]}), true)]
    #[case::tolerated(
        json!({"tolerations": [{"key": "gpu", "operator": "Exists"}]}),
        json!({"taints": [{"key": "gpu", "value": "x", "effect": "NoSchedule"}]}),
        true
    )]
    fn scheduling_constraints(#[case] pod_spec: Value, #[case] node_spec: Value, #[case] expected: bool) {
        let node = json!({"metadata": {"labels": {"pool": "a"}}, "spec": node_spec});
        assert_eq!(is_schedulable(&json!({"spec": pod_spec}), &node), expected);
    }
}
