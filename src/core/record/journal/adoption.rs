//! What the record has of an adoption: its plan, and whether that has begun.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::KeptValue;
use crate::core::model::pod::PodUid;
use crate::core::model::resources::{ContainerResources, Resources};
use crate::core::record::persist::{PolicyType, ResourceBlocks};

/// The planned template change. Recorded before the first write.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Adoption {
    /// The desired resources, by container.
    #[serde(rename = "want")]
    pub desired: ResourceBlocks,
    /// The previous resources.
    #[serde(rename = "had")]
    pub previous: ResourceBlocks,
    /// `spec.updateStrategy` before the hold. Null for a Deployment or Rollout, which is paused instead.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub strategy: Value,
    /// A digest of the rest of the template. A manifest that changes it causes a normal rollout.
    #[serde(rename = "rest")]
    pub template_digest: String,
    /// Like `template_digest`, but by the controller's own rules, under which `securityContext: {}` differs from none.
    /// Absent in older records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "exactRest")]
    pub exact_template_digest: Option<String>,
    /// The deadline for another tool to apply the manifest; `None` if kapr patches the template itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "until")]
    pub manifest_deadline: Option<Timestamp>,
    /// Whether this undoes an earlier adoption.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "undoes")]
    pub is_undo: bool,
    /// The workload's admission policies, which would mutate the template. They are unbound during the adoption, bound
    /// again if it fails, and removed if it succeeds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<PolicyType>,
    /// Set if a prepared revision keeps the pods of a DaemonSet, in place of a hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preparation: Option<Box<Preparation>>,
}

/// The labels that the pods of a DaemonSet get before its manifest is applied. The template is not recorded, because it
/// may contain secrets.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Preparation {
    /// The hash of the coming revision.
    pub hash: String,
    /// The hash of the revision that was current.
    pub previous_hash: String,
    /// The template generation that was current.
    pub generation: u32,
    /// The pod that is labeled before all others; `None` if no pod had the values.
    pub first_pod: Option<PodUid>,
}

/// The state of a run's adoption.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum AdoptionState {
    /// Nothing has been written yet. `until` is the deadline for another tool to apply the manifest.
    #[serde(rename = "wanted")]
    Requested {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until: Option<Timestamp>,
    },
    /// The plan is recorded, and the workload may already be held.
    #[serde(rename = "begun")]
    InProgress(Adoption),
    /// The run has ended and the workload is released.
    #[serde(rename = "over")]
    Finished(Adoption),
}

impl AdoptionState {
    /// The preparation that pods may still carry.
    pub(crate) fn preparation(&self) -> Option<&Preparation> {
        match self {
            Self::InProgress(adoption) => adoption.preparation.as_deref(),
            Self::Requested { .. } | Self::Finished(_) => None,
        }
    }

    /// The state to keep when the run ends. An undone adoption leaves none.
    pub(crate) fn at_run_end(self) -> Option<Self> {
        match self {
            Self::InProgress(adoption) => (!adoption.is_undo).then_some(Self::Finished(adoption)),
            Self::Requested { .. } | Self::Finished(_) => Some(self),
        }
    }
}

impl Adoption {
    /// The undo of an unfinished adoption, or of an unfinished undo. It leaves those `kept` values that the `template` has.
    #[must_use]
    pub(crate) fn undo_sparing(self, kept: &[KeptValue], template: &ContainerResources) -> Self {
        let mut adoption = if self.is_undo { self.reversed() } else { self };

        for KeptValue { slot, .. } in kept.iter().filter(|_| adoption.manifest_deadline.is_none()) {
            let Some(adopted) = adoption.desired.get(&slot.container) else { continue };
            let Some(previous) = adoption.previous.get_mut(&slot.container) else { continue };
            if template.amount(slot) == adopted.value(slot.key) {
                let mut staying = Resources::default();
                staying.set(slot.key, adopted.with_implied_requests().value(slot.key));
                *previous = previous.with_pod_values(&staying);
            }
        }
        adoption.reversed()
    }

    /// The adoption that undoes this one, however far it got. A template that another tool applied is left as it is.
    #[must_use]
    pub(crate) fn reversed(self) -> Self {
        Self { desired: self.previous, previous: self.desired, is_undo: true, ..self }
    }
}
