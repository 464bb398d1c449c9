//! How a run ends, or where it stops: the result that every reader gets last.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::cause::Cause;
use super::event::PodState;
use crate::core::evidence::Checks;
use crate::core::resources::ContainerResources;
use crate::core::revision::Revision;
use crate::core::workload::WorkloadRef;

/// How a finished run ended. Recorded.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all_fields = "camelCase")]
pub enum Ending {
    /// Every step passed; nothing keeps the values but the pods themselves.
    ValidatedWithoutPersistence,
    /// Every step passed; the next change of the template that happens anyway carries the values in.
    ValidatedAwaitingPersistence,
    /// The template carries the values.
    Persisted,
    /// Every pod with an intent was seen back at its baseline (or is gone, or is somebody else's now).
    RolledBack { cause: Cause },
    /// At least one pod could not be brought back.
    RollbackIncomplete { cause: Cause },
    /// `abort`: stopped for good, pods left as they are.
    Aborted { by: String },
    /// A run of another revision took over.
    Superseded { by_run: u32 },
}

impl Ending {
    /// Why the run was undone, if it was.
    pub const fn cause(&self) -> Option<&Cause> {
        match self {
            Self::RolledBack { cause } | Self::RollbackIncomplete { cause } => Some(cause),
            Self::ValidatedWithoutPersistence
            | Self::ValidatedAwaitingPersistence
            | Self::Persisted
            | Self::Aborted { .. }
            | Self::Superseded { .. } => None,
        }
    }

    /// Whether every step passed.
    pub const fn is_validated(&self) -> bool {
        matches!(self, Self::ValidatedWithoutPersistence | Self::ValidatedAwaitingPersistence | Self::Persisted)
    }
}

/// Why a process stops although the run is not finished. It can be resumed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all_fields = "camelCase")]
pub enum Stop {
    /// SIGINT, SIGTERM or SIGHUP.
    Interrupted { signal: i32 },
    /// `--timeout`.
    TimedOut,
    /// Another operator asked to take over.
    SupersedeWished { by: String },
    /// Another process took the workload. `became`: what it did with the run, as a sentence, where the record tells.
    LostLock {
        holder: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        became: Option<String>,
    },
    /// The analysis could not tell: the pods of the steps so far stay at target until a person decides.
    Inconclusive { evaluator: String, message: String },
    /// A right was lost, or the cluster refuses to be written to.
    Refused { message: String },
}

/// Where a run stands when its process ends.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(untagged)]
pub enum Conclusion {
    Ended(Ending),
    Stopped(Stop),
}

impl Conclusion {
    /// The same of a run that has ended.
    pub const fn cause(&self) -> Option<&Cause> {
        if let Self::Ended(ending) = self { ending.cause() } else { None }
    }
}

/// The last event of a run, and the last line of `-o json`.
#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RunResult {
    #[serde(flatten)]
    pub conclusion: Conclusion,
    /// The process's exit code (docs/exit-codes.md).
    pub exit_code: u8,
    pub workload: WorkloadRef,
    pub run: u32,
    pub revision: Revision,
    /// The recommendation.
    pub target: ContainerResources,
    pub pods: Vec<PodResult>,
    pub checks: Checks,
    /// A limit went down, and no container has started with it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub startup_untested: bool,
    /// Values that pods born from the template will have instead, per container; empty where the template agrees.
    pub born_with: ContainerResources,
    /// Where pods went back to, unless the template has the same; the most frequent first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub old_values: Vec<OldValues>,
    /// The template had the values, and this process has put its old ones back.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub template_restored: bool,
    /// The startup check did not pass and the template still has the values: the manifest must go back to these.
    #[serde(skip_serializing_if = "ContainerResources::is_empty")]
    pub revert_manifest_to: ContainerResources,
    /// What an admission policy of an earlier run brings in again, now that this one is undone.
    #[serde(skip_serializing_if = "ContainerResources::is_empty")]
    pub kept_again: ContainerResources,
    /// Pods of others that the scheduler has ended to make room for those of the run, as `namespace/name`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub preempted: Vec<String>,
    /// Where to go from here: commands, in order of likelihood.
    pub next: Vec<String>,
}

/// What pods are back at, of the values that the recommendation names.
#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OldValues {
    pub values: ContainerResources,
    /// Pods that are back at them.
    pub pods: usize,
    /// The earlier run that gave them these, if one did.
    pub left_by: Option<u32>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PodResult {
    pub name: Box<str>,
    pub uid: Box<str>,
    pub state: PodState,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// What its containers had before the run; nothing where the run has not touched it.
    #[serde(skip_serializing_if = "is_empty")]
    pub before: Arc<ContainerResources>,
}

fn is_empty(block: &Arc<ContainerResources>) -> bool {
    block.is_empty()
}

impl PodResult {
    /// What a rollback that is complete says of "every pod" is said of this one.
    pub const fn is_back(&self) -> bool {
        !matches!(self.state, PodState::Gone | PodState::Foreign | PodState::Skipped)
    }
}
