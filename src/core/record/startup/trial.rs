//! The trial pod's manifest, and the API requests of the startup check as data.
//!
//! A trial pod has:
//!
//! - a readiness gate that nothing sets, so Services send it no traffic;
//! - the label `kapr.dev/startup-trial` and no `pod-template-hash`, so no ReplicaSet adopts it;
//! - `activeDeadlineSeconds` and the workload as its owner, so it ends even if kapr dies.
//!
//! A PDB logs an `UnmanagedPods` event while the trial pod exists.
//!
//! If a pod of the workload holds a Lease, the trial pod is a standby, and the result says that the leader's startup
//! was not checked.
//!
//! AWS and GKE load balancers register pods before they are Ready. If admission would add their readiness gate, no pod
//! is created and the check is inconclusive.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::core::base::time::after;
use crate::core::model::pod::{PodView, Target};
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::persist::TemplateResources;

/// The key of the label that marks a trial pod, whose value is the workload's UID. Also the name of the readiness gate
/// that keeps the pod from becoming Ready.
pub(crate) const TRIAL: &str = "kapr.dev/startup-trial";

/// Follows the workload's name in the name of its trial pod.
pub(crate) const NAME_INFIX: &str = "-kapr-trial-";

/// How long a trial pod may outlast its deadline or grace period before nothing waits for it anymore.
const END_MARGIN: Duration = Duration::from_mins(1);

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    pub workload: WorkloadRef,
    pub workload_uid: String,
    pub action: Action,
    /// The action deletes a trial pod in which this container has failed.
    pub failed_container: Option<String>,
}

/// It may contain secrets, so it is neither `Debug` nor `Serialize`, and is in no event.
pub(crate) struct TrialLog {
    pub(crate) pod: String,
    pub(crate) container: String,
    pub(crate) text: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    CreateTrial {
        values: ContainerResources,
        /// The pod's `activeDeadlineSeconds`.
        deadline: Duration,
    },
    GetTrial,
    DeleteTrial,
    /// Delete a replacement that is not ready, so that it is recreated from the restored template.
    DeleteReplacement(Target),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Response {
    /// `unschedulable` is the scheduler's message.
    Found {
        pod: Box<PodView>,
        unschedulable: Option<String>,
        /// An unschedulable pod may still get a node, through preemption or a node autoscaler.
        awaits_node: bool,
    },
    /// The pod lacks a node or quota while other trial pods hold some. `pod` is `None` if it could not be created.
    RoomHeld {
        pod: Option<Box<PodView>>,
    },
    /// The kubelet or the control plane stopped the pod, for this reason.
    Disrupted(String),
    Terminating,
    NotFound,
    /// Refused by RBAC, admission or validation.
    Rejected(String),
    /// A transient error; nothing was written.
    Retry(String),
    /// A create got no response and may still take effect.
    Lost(String),
}

/// The trial pod's name. It is fixed per workload, so that a second trial pod cannot exist and no name has to be taken
/// from the record.
pub(crate) fn pod_name(workload: &WorkloadRef, workload_uid: &str) -> String {
    // The name is also the hostname, which has at most 63 characters: 46 + 12 for `-kapr-trial-` + 5.
    let prefix = workload.name.chars().take(46).collect::<String>();
    let suffix = workload_uid.chars().filter(char::is_ascii_alphanumeric).take(5).collect::<String>();
    format!("{}{NAME_INFIX}{suffix}", prefix.trim_end_matches(['.', '-']))
}

/// The trial pod's labels: `TRIAL`, and the template's, so that network policies apply. The hash labels are removed,
/// because they would let a ReplicaSet adopt the pod.
pub(crate) fn labels(workload: &Value) -> Value {
    let mut labels = workload["spec"]["template"]["metadata"]["labels"].as_object().cloned().unwrap_or_default();
    labels.retain(|key, _| !["pod-template-hash", "rollouts-pod-template-hash"].contains(&key.as_str()));
    labels.insert(TRIAL.to_owned(), workload["metadata"]["uid"].clone());
    labels.into()
}

/// A pod from the workload's template with `values`. It never becomes Ready, and the kubelet stops it after `deadline`.
pub(crate) fn manifest(
    reference: &WorkloadRef,
    workload: &Value,
    values: &ContainerResources,
    deadline: Duration,
) -> Option<Value> {
    let template = TemplateResources::of(workload)?.with_values(values);
    let mut spec = workload["spec"]["template"]["spec"].clone();
    for container in &template.containers {
        spec[container.list][container.position]["resources"] = json!(container.block);
    }
    // Replaces the template's gates: a load balancer controller registers unready pods that carry its gate.
    spec["readinessGates"] = json!([{"conditionType": TRIAL}]);
    spec["activeDeadlineSeconds"] = deadline.as_secs().into();
    // Not a controller reference: it is only for garbage collection.
    let owner = json!({
        "apiVersion": reference.kind.api_version(), "kind": reference.kind.name(),
        "name": reference.name, "uid": template.uid,
    });
    Some(json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": pod_name(reference, &template.uid),
            "labels": labels(workload),
            "annotations": workload["spec"]["template"]["metadata"]["annotations"],
            "ownerReferences": [owner],
        },
        "spec": spec,
    }))
}

/// A load balancer's readiness gate that admission added to the pod. The AWS and GKE controllers register such a pod
/// before it is Ready, so it would receive traffic.
pub(crate) fn load_balancer_gate(pod: &Value) -> Option<&str> {
    let gates = pod["spec"]["readinessGates"].as_array()?;
    let mut names = gates.iter().filter_map(|gate| gate["conditionType"].as_str());
    names.find(|name| name.starts_with("target-health.") || *name == "cloud.google.com/load-balancer-neg-ready")
}

/// Whether a trial pod has yet to end. One that is overdue, as on a lost node, may never free its room.
pub(crate) fn will_free_room(pod: &Value, now: Timestamp) -> bool {
    let time = |value: &Value| value.as_str()?.parse::<Timestamp>().ok();
    let deadline = || {
        let start = time(&pod["status"]["startTime"]).or_else(|| time(&pod["metadata"]["creationTimestamp"]))?;
        Some(after(start, Duration::from_secs(pod["spec"]["activeDeadlineSeconds"].as_u64()?)))
    };
    let end = time(&pod["metadata"]["deletionTimestamp"]).or_else(deadline);
    let has_ended = matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    !has_ended && end.is_some_and(|end| now < after(end, END_MARGIN))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::running("Running", "10:55", None, true)]
    #[case::stopped("Failed", "10:55", None, false)]
    #[case::past_its_deadline("Running", "10:00", None, false)]
    #[case::terminating("Running", "10:00", Some("11:00"), true)]
    #[case::stuck_terminating("Running", "10:55", Some("10:56"), false)]
    fn only_a_pod_that_will_end_is_awaited(
        #[case] phase: &str,
        #[case] started: &str,
        #[case] deleted: Option<&str>,
        #[case] want: bool,
    ) {
        let at = |time: &str| format!("2026-01-01T{time}:00Z");
        let pod = json!({
            "metadata": {"deletionTimestamp": deleted.map(at)},
            "spec": {"activeDeadlineSeconds": 600},
            "status": {"phase": phase, "startTime": at(started)},
        });
        assert_eq!(will_free_room(&pod, at("11:00").parse().unwrap()), want);
    }
}
