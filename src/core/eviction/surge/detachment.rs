//! The writes that take a pod out of its ReplicaSet and put it back. The annotation is a stored format.
//!
//! | after | the pod |
//! |---|---|
//! | a failure, `--timeout` or Ctrl-C | is put back, and its ReplicaSet deletes the replacement, to which kapr gives the lowest `pod-deletion-cost` |
//! | `progressDeadlineSeconds` without a ready replacement | is put back, and the result says why. The Deployment's other pods are not tried. With `preferred`, it is evicted instead if the replacement is unschedulable and another replica is ready |
//! | any of these, if the template has changed or its ReplicaSet is gone | is evicted if its replacement is ready, and otherwise stays detached. Its old ReplicaSet would delete it at once |
//! | any of these, if it is replaced and another request asks for its eviction | stays detached until that request evicts it |
//! | a failure to create its replacement | is put back, and with `preferred` then evicted. A full quota is awaited while other moves of the command use it, and an outage of admission for 30 s |
//! | a scale-down to zero | is put back, and its ReplicaSet deletes it |
//! | a kill of kapr | stays detached, and `status` names it |

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::write::Write;
use crate::core::model::pod::POD_TEMPLATE_HASH;

/// The label by which `status` finds a detached pod, and the annotation with its [`Detachment`].
pub(crate) const DETACHED: &str = "kapr.dev/detached";

/// All that another process needs to finish or undo the move.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Detachment {
    pub deployment: DeploymentId,
    /// The Deployment's revision, which changes with its template.
    pub revision: Option<u64>,
    pub template_hash: String,
    /// The owner reference to its ReplicaSet.
    pub controller: Value,
    /// How many of the Deployment's pods were ready, counting this one in any case.
    pub ready: usize,
    pub since: Timestamp,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeploymentId {
    pub name: String,
    pub uid: String,
}

impl Detachment {
    /// `None` unless a ReplicaSet controls the pod. `ready` counts the Deployment's pods.
    pub(crate) fn of(
        pod: &TargetPod,
        deployment: DeploymentId,
        revision: Option<u64>,
        ready: usize,
        now: Timestamp,
    ) -> Option<Self> {
        Some(Self {
            deployment,
            revision,
            template_hash: pod.labels.get(POD_TEMPLATE_HASH)?.clone(),
            controller: pod.owners.iter().find(|owner| owner["controller"] == true)?.clone(),
            ready: ready + usize::from(!pod.ready),
            since: now,
        })
    }
    pub(crate) fn replica_set(&self) -> &str {
        self.controller["name"].as_str().unwrap_or_default()
    }

    /// Whether an object was created after the pod was detached. The API server drops the fraction of a second, and kapr
    /// knows its clock only that well.
    pub(crate) fn precedes(&self, created_at: Timestamp) -> bool {
        created_at.as_second() >= self.since.as_second() - 1
    }

    /// The Deployment becomes an owner that does not control the pod. Its ReplicaSet would not do, because a release may
    /// delete that.
    pub(crate) fn detach(&self, pod: &TargetPod) -> Write {
        let DeploymentId { name, uid } = &self.deployment;
        let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": name, "uid": uid});
        self.write(pod, owner, &json!({POD_TEMPLATE_HASH: null, DETACHED: "true"}), Some(&json!(self).to_string()))
    }

    /// The ReplicaSet then deletes its surplus pod: see [`mark_as_surplus`].
    ///
    /// `OwnerReferencesPermissionEnforcement` lets few users set `blockOwnerDeletion`. Without that field, it asks for no
    /// more than it did for detaching the pod.
    pub(super) fn put_back(&self, pod: &TargetPod, may_block_owner: bool) -> Write {
        let mut owner = self.controller.clone();
        if let Some(fields) = owner.as_object_mut().filter(|_| !may_block_owner) {
            fields.remove("blockOwnerDeletion");
        }
        self.write(pod, owner, &json!({POD_TEMPLATE_HASH: self.template_hash, DETACHED: null}), None)
    }

    fn write(&self, pod: &TargetPod, owner: Value, labels: &Value, annotation: Option<&str>) -> Write {
        let is_other = |other: &&Value| other["uid"] != self.controller["uid"] && other["uid"] != self.deployment.uid;
        let owners = std::iter::once(owner).chain(pod.owners.iter().filter(is_other).cloned()).collect::<Vec<_>>();
        let metadata = json!({
            "resourceVersion": pod.version,
            "labels": labels,
            "annotations": {DETACHED: annotation},
            "ownerReferences": owners,
        });
        Write::PatchPod { name: pod.target.name.clone(), metadata }
    }
}

/// Makes the ReplicaSet delete this pod first. Otherwise it prefers pods that share a node, whatever their age.
pub(super) fn mark_as_surplus(name: &str) -> Write {
    let annotations = json!({"controller.kubernetes.io/pod-deletion-cost": (-i32::MAX).to_string()});
    Write::PatchPod { name: name.into(), metadata: json!({"annotations": annotations}) }
}
