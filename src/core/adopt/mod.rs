//! Adoption: writing validated values into a workload's pod template without replacing its pods.
//!
//! The workload is held (paused, partitioned or set to `OnDelete`), the template is patched, the pods are made to count
//! as up to date, and the workload is released. Each next write is derived from the observed state, so resuming after a
//! crash needs no special case. Only what the hold overwrites is recorded.

pub mod argo;
mod begin;
mod canonical;
mod defaulting;
pub mod fit;
mod next;
mod order;
mod ownership;
pub mod request;
mod scene;

pub use begin::{Begun, begin, undo};
pub use canonical::quote_quantities;
pub use defaulting::with_live_requests;
pub use next::{Awaited, Next, Write, next, preview, unpause};
pub use order::{Answer, Order, Task};
pub use ownership::disown_strategy;
pub use scene::{ReplicaSet, Scene};

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::persist::{Block, Template};
use super::workload::WorkloadKind;

/// The planned template change. Recorded before the first write.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Adoption {
    /// The desired resources, by container.
    pub want: BTreeMap<String, Block>,
    /// The previous resources.
    pub had: BTreeMap<String, Block>,
    /// `spec.updateStrategy` before the hold. Null for a Deployment or Rollout, which is paused instead.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub strategy: Value,
    /// A digest of the rest of the template. A manifest that changes it causes a normal rollout.
    pub rest: String,
    /// The same digest by the controller's own rules, under which `securityContext: {}` differs from none. Absent in older records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exact_rest: Option<String>,
    /// Set if another tool applies the manifest: the deadline for that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
    /// Whether this undoes an earlier adoption.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undoes: bool,
}

/// The state of a run's adoption.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Progress {
    /// Nothing has been written yet. `until` is the deadline for a manifest that another tool applies.
    Wanted {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until: Option<Timestamp>,
    },
    /// The workload may be held.
    Begun(Adoption),
    /// The run has ended and the workload is released.
    Over(Adoption),
}

impl Progress {
    /// The state to keep when the run ends. An undone adoption leaves none.
    pub fn over(self) -> Option<Self> {
        match self {
            Self::Begun(adoption) => (!adoption.undoes).then_some(Self::Over(adoption)),
            Self::Wanted { .. } | Self::Over(_) => Some(self),
        }
    }
}

impl Adoption {
    /// The adoption that undoes this one from any point. A template that another tool applied is left as it is.
    #[must_use]
    pub fn back(self) -> Self {
        Self { want: self.had, had: self.want, undoes: true, ..self }
    }

    /// Whether the template has the values.
    pub fn is_in(&self, seen: &Scene) -> bool {
        seen.template().is_some_and(|template| has(&template, &self.want))
    }

    /// Whether the template is unchanged apart from the adopted resources.
    fn has_same_rest(&self, kind: WorkloadKind, workload: &Value) -> bool {
        let template = &workload["spec"]["template"];
        match &self.exact_rest {
            Some(digest) => scene::exact_rest(kind, template, &self.want) == *digest,
            None => scene::rest(template, &self.want) == self.rest,
        }
    }

    /// Whether admission changed the template in `answer`, the response to a dry run of `write`.
    pub fn is_altered(&self, seen: &Scene, write: &Write, answer: &Value) -> bool {
        let has_values = Template::of(answer).is_some_and(|template| has(&template, &self.want));
        match write {
            Write::Workload(_) => !(has_values || self.until.is_some()) || !self.has_same_rest(seen.kind, answer),
            Write::ReplicaSet { name, .. } => {
                let rest = |set: &Value| scene::without_blocks(&set["spec"]["template"], &self.want);
                !has_values || seen.sets.iter().any(|set| set.name() == name && rest(&set.0) != rest(answer))
            }
            Write::Status(_) | Write::ForgetReplicaSet { .. } | Write::Pod { .. } => false,
        }
    }
}

/// Whether the template has these resources, compared by value.
fn has(template: &Template, blocks: &BTreeMap<String, Block>) -> bool {
    blocks.iter().all(|(name, block)| template.get(name).is_some_and(|now| now.is_same(block)))
}
