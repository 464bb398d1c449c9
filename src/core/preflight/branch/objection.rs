//! Why a branch's values for a workload are refused.
//!
//! # Stale branches
//!
//! A branch changes a limit from 1Gi to 384Mi. It is stale in each of these cases:
//!
//! - The deployed branch has changed the limit since, to anything but 384Mi.
//! - The template has a third value, and it is not the last one that kapr persisted.
//! - The branch was rebased onto another limit, and its commit from `commit -f` still says that it replaces 1Gi.
//!
//! It is also stale if the merge would change a value that the branch itself does not change.

use std::fmt;

use super::comparison::Lowering;
use crate::core::model::resources::{ContainerResources, ResourceKey, Slot, format_values};
use crate::core::model::suggestion::{Hint, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::next_pod;
use crate::core::record::evidence::cuts::describe_without_data;
use crate::core::record::evidence::recheck::{self, UnhealthyPod};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Objection {
    /// The API server would reject the manifest.
    RequestAboveLimit {
        container: String,
        request: ResourceKey,
        limit: ResourceKey,
    },
    /// The workload has changed since the branch was made.
    Stale(Vec<StaleValue>),
    Rejected(Vec<RejectedValues>),
    /// The pods have these validated values of `run`, and the merge would take them away.
    NotOnBranch {
        run: u32,
        values: ContainerResources,
    },
    /// The merge would take away these increases, which git never had.
    LostIncrease(Vec<Lowering>),
    /// The fetched upstream has other amounts in place of these values.
    ReplacedUpstream {
        upstream: String,
        values: ContainerResources,
    },
    /// The deployed branch has these rolled-back values, and a merge would leave them there.
    EmptyUndo {
        deployed_branch: String,
        values: ContainerResources,
        /// The merge base is from before they were deployed, so no commit on this branch can take them out.
        needs_new_branch: bool,
        /// The last run, which makes the name of that branch a new one.
        run: u32,
    },
    /// The workload is scaled to zero, and `--require-canary` asks for a canary of these values.
    NoPods(ContainerResources),
    Unhealthy {
        pods: Vec<UnhealthyPod>,
        can_roll_back: bool,
    },
    NotAdmitted {
        objection: next_pod::AdmissionObjection,
        is_on_pods: bool,
    },
    /// The branch touches the source, which cannot be read for this reason.
    Unreadable(String),
    /// Only against a merge: `adopt` would refuse to hold the workload, for this reason.
    NotHeldNow(Hint),
    /// Only against a merge.
    Unvalidated(Unvalidated),
    /// Only against a merge: a decrease that gets no canary or no hold is known to be harmful.
    Hazard {
        reason: String,
        remedies: Vec<Hint>,
        can_be_forced: bool,
    },
    /// Only against a merge: kapr cannot tell what a decrease does, for this reason.
    Unchecked(String),
    /// Only with `--require-canary`.
    BelowPin(Vec<String>),
    /// Only with `--require-canary`.
    UntestedCut(String),
    /// Only against a merge, or with `--require-canary`.
    UnknownRevision(String),
    /// Only against a merge with `--require-canary`: the canary of these decreases had no data.
    Unmeasured(ContainerResources),
}

/// One request or limit, wherever it is set.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StaleValue {
    pub slot: Slot,
    /// What the branch means to replace.
    pub base: Option<u64>,
    pub head: Option<u64>,
    pub merged: Option<u64>,
    pub deployed: Option<u64>,
    pub template: Option<u64>,
}

/// A run that speaks against some of the branch's values.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RejectedValues {
    /// The full hash, which `allow` takes.
    pub revision: String,
    pub reason: String,
    pub values: ContainerResources,
    /// The deployed branch has them, and HEAD has no commit to take them out of.
    pub is_merged: bool,
}

impl Objection {
    /// The others are only against a merge. A run has its own rules for them.
    pub(crate) const fn stops_rollout(&self) -> bool {
        !matches!(
            self,
            Self::EmptyUndo { .. }
                | Self::NoPods(_)
                | Self::Hazard { .. }
                | Self::NotHeldNow(_)
                | Self::Unhealthy { .. }
                | Self::NotAdmitted { .. }
        )
    }

    /// Health and admission are refused as for any other source of values.
    pub(crate) fn into_error(self, workload: WorkloadRef) -> PreflightError {
        if let Self::Unhealthy { pods, can_roll_back } = self {
            PreflightError::UnhealthyPods { workload, pods, can_roll_back }
        } else if let Self::NotAdmitted { objection, is_on_pods } = self {
            PreflightError::NotAdmitted { workload, objection, is_on_pods }
        } else {
            PreflightError::Branch { workload, objection: Box::new(self) }
        }
    }

    pub(crate) const fn code(&self) -> &'static str {
        match self {
            Self::RequestAboveLimit { .. } => "RequestAboveLimit",
            Self::Stale(_) => "Stale",
            Self::Rejected(_) => "Rejected",
            Self::NotOnBranch { .. } => "NotOnBranch",
            Self::LostIncrease(_) => "LostIncrease",
            Self::ReplacedUpstream { .. } => "ReplacedUpstream",
            Self::EmptyUndo { .. } => "EmptyUndo",
            Self::NoPods(_) => "NoPods",
            Self::Unhealthy { .. } => "Unhealthy",
            Self::NotAdmitted { .. } => "NotAdmitted",
            Self::NotHeldNow(_) => "NotHeldNow",
            Self::Unreadable(_) => "Unreadable",
            Self::Unvalidated(_) => "Unvalidated",
            Self::Hazard { .. } => "Hazard",
            Self::Unchecked(_) => "Unchecked",
            Self::BelowPin(_) => "BelowPin",
            Self::UntestedCut(_) => "UntestedCut",
            Self::UnknownRevision(_) => "UnknownRevision",
            Self::Unmeasured(_) => "Unmeasured",
        }
    }

    pub(crate) fn message(&self) -> Hint {
        let text = match self {
            Self::RequestAboveLimit { container, request, limit } => {
                format!("the branch sets {request} of {container} above {limit}, which cannot be deployed")
            }
            Self::Stale(values) => {
                let values = values.iter().map(ToString::to_string).collect::<Vec<_>>();
                format!("the branch is stale: {}", values.join("; "))
            }
            Self::Rejected(rejections) => {
                let describe = |one: &RejectedValues| format!("{}, but {}", format_values(&one.values), one.reason);
                format!("the branch sets {}", rejections.iter().map(describe).collect::<Vec<_>>().join("; and "))
            }
            Self::ReplacedUpstream { upstream, values } => {
                format!("HEAD has {}, which {upstream} has replaced", format_values(values))
            }
            Self::EmptyUndo { deployed_branch, values, .. } => {
                let values = format_values(values);
                format!(
                    "rolled-back values ({values}) were deployed, and a merge of this branch into {deployed_branch} undoes nothing"
                )
            }
            Self::LostIncrease(lost) => {
                format!("the merge takes away an increase that git does not have, and lowers {}", Lowering::list(lost))
            }
            Self::NoPods(values) => format!("it has no pods on which a run could validate {}", format_values(values)),
            Self::Unhealthy { pods, .. } => recheck::describe(pods).unwrap_or_default(),
            Self::NotAdmitted { objection, .. } => objection.to_string(),
            Self::NotHeldNow(reason) => return hint!["the merge has to wait: ", reason],
            Self::Unreadable(reason) => format!("its source cannot be read: {reason}"),
            Self::Unvalidated(unvalidated) => unvalidated.to_string(),
            Self::Hazard { reason, .. } | Self::Unchecked(reason) => reason.clone(),
            Self::BelowPin(violations) => violations.join("; "),
            Self::UnknownRevision(name) => format!("revision {name} may have a decrease, and this clone lacks it"),
            Self::Unmeasured(values) => describe_without_data(values),
            Self::UntestedCut(cut) => format!("a decrease cannot be tested: {cut}"),
            Self::NotOnBranch { run, values } => {
                format!("the branch lacks validated values of run {run} ({})", format_values(values))
            }
        };
        text.into()
    }
}

impl fmt::Display for StaleValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Slot { container, key } = &self.slot;
        let show = |amount: Option<u64>| amount.map_or_else(|| "none".to_owned(), |amount| key.exact(amount));
        if self.base == self.head {
            write!(f, "a merge would set {key} of {container} to {}", show(self.merged))?;
        } else {
            write!(f, "it changes {key} of {container} from {} to {}", show(self.base), show(self.head))?;
        }
        write!(
            f,
            ", but the deployed branch has {} as last fetched, and the template {}",
            show(self.deployed),
            show(self.template)
        )
    }
}

/// Values that may not be merged before a canary.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Unvalidated {
    New(ContainerResources),
    /// The pods have an earlier edit, and must go back to these.
    PutBack(ContainerResources),
}

impl fmt::Display for Unvalidated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::New(values) => write!(f, "no run has validated {}", format_values(values)),
            Self::PutBack(values) => {
                let values = format_values(values);
                write!(f, "its pods have values that the branch no longer has, and must go back to {values}")
            }
        }
    }
}
