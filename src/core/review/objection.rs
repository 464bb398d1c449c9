//! Why a branch's values for a workload are refused.

use std::fmt;

use crate::core::model::resources::{ContainerResources, ResourceKey, Slot, format_values};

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
    Rejected(Vec<Rejection>),
    /// The pods have these validated values of `run`, and the merge would take them away.
    NotOnBranch {
        run: u32,
        values: ContainerResources,
    },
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
pub struct Rejection {
    /// The full hash, which `allow` takes.
    pub revision: String,
    pub reason: String,
    pub values: ContainerResources,
}

impl Objection {
    /// The rejected values.
    pub(super) fn values(&self) -> ContainerResources {
        match self {
            Self::Rejected(rejections) => rejections.iter().flat_map(|one| one.values.settings()).collect(),
            Self::RequestAboveLimit { .. } | Self::Stale(_) | Self::NotOnBranch { .. } => ContainerResources::new(),
        }
    }
}

impl fmt::Display for Objection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RequestAboveLimit { container, request, limit } => {
                write!(f, "the branch sets {request} of {container} above {limit}, which cannot be deployed")
            }
            Self::Stale(values) => {
                let values = values.iter().map(ToString::to_string).collect::<Vec<_>>();
                write!(f, "the branch is stale: {}", values.join("; "))
            }
            Self::Rejected(rejections) => {
                let describe = |one: &Rejection| format!("{}, but {}", format_values(&one.values), one.reason);
                write!(f, "the branch sets {}", rejections.iter().map(describe).collect::<Vec<_>>().join("; and "))
            }
            Self::NotOnBranch { run, values } => {
                write!(f, "the branch lacks validated values of run {run} ({})", format_values(values))
            }
        }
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
