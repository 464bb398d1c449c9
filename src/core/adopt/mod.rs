//! New values in the template of a workload without one pod being replaced: the workload is held, the template gets the
//! values, the pods are made to belong to it, the workload is let go.
//!
//! Each look at the cluster says what the next write is, from the beginning or after a crash: what was written before is
//! seen, not remembered. Only what cannot be seen any more once the workload is held is recorded. Nothing here talks to
//! a cluster.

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

/// What is to become of a template, and of the workload around it. Recorded before the first write.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Adoption {
    /// The resource blocks that the template shall have, by container.
    pub want: BTreeMap<String, Block>,
    /// What it had.
    pub had: BTreeMap<String, Block>,
    /// `spec.updateStrategy` as it was before the workload was held; a Deployment or a Rollout is only paused.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub strategy: Value,
    /// All else that the template says, as a digest: a manifest that changes more is an ordinary rollout.
    pub rest: String,
    /// The same digest by the controller's own rules, under which `securityContext: {}` differs from none. Absent in older records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exact_rest: Option<String>,
    /// Somebody else brings the manifest, and is waited for until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
    /// It takes an earlier one back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undoes: bool,
}

/// How far a run is with the template of its workload.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Progress {
    /// Nothing was written yet. `until`: somebody else brings the manifest, and is waited for until then.
    Wanted {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until: Option<Timestamp>,
    },
    /// The workload may be held.
    Begun(Adoption),
    /// The run has ended, and nobody is held for it.
    Over(Adoption),
}

impl Progress {
    /// What is left of it when the run ends: nothing of one that was taken back.
    pub fn over(self) -> Option<Self> {
        match self {
            Self::Begun(adoption) => (!adoption.undoes).then_some(Self::Over(adoption)),
            Self::Wanted { .. } | Self::Over(_) => Some(self),
        }
    }
}

impl Adoption {
    /// The way back from wherever it stands. A template that somebody else brings is left as it is.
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

/// Whether the template has these blocks, however the quantities are spelled.
fn has(template: &Template, blocks: &BTreeMap<String, Block>) -> bool {
    blocks.iter().all(|(name, block)| template.get(name).is_some_and(|now| now.is_same(block)))
}
