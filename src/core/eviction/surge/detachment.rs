//! The writes that take a pod out of its ReplicaSet and put it back.
//!
//! A ReplicaSet creates a pod only when it lacks one. To get a replacement while the old pod still serves, kapr removes
//! the old pod's `pod-template-hash` label and its reference to the ReplicaSet. The same write saves both in the
//! annotation `kapr.dev/detached`. If kapr is then killed, for example, the next `evict --surge` reads the annotation,
//! and either finishes the move or puts the pod back.
//!
//! The annotation is a stored format: it holds a [`Detachment`] as JSON, which another version of kapr may read.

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
