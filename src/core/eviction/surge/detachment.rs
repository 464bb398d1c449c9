//! The writes that take a pod out of its ReplicaSet and put it back. The annotation is a stored format.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::write::Write;

pub(crate) const HASH_LABEL: &str = "pod-template-hash";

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
    /// How many of the Deployment's pods were ready.
    pub ready: usize,
    pub since: Timestamp,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeploymentId {
    pub name: String,
    pub uid: String,
}

impl Detachment {
    /// The Deployment becomes an owner that does not control the pod. Its ReplicaSet would not do, because a release may
    /// delete that.
    pub(super) fn detach(&self, pod: &TargetPod) -> Write {
        let DeploymentId { name, uid } = &self.deployment;
        let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": name, "uid": uid});
        self.write(pod, owner, &json!({HASH_LABEL: null, DETACHED: "true"}), Some(&json!(self).to_string()))
    }

    /// The ReplicaSet then deletes its surplus pod: an unready one first, and otherwise usually the newest.
    pub(super) fn put_back(&self, pod: &TargetPod) -> Write {
        self.write(pod, self.controller.clone(), &json!({HASH_LABEL: self.template_hash, DETACHED: null}), None)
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
