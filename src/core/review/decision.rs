//! The decision on one object that a merge changes.

use std::fmt;

use crate::core::model::resources::{ContainerResources, Slot, format_values};
use crate::core::model::suggestion::Hint;
use crate::core::preflight::branch::objection::{Objection, Unvalidated};
use crate::core::preflight::branch::resource_change::ResourceChange;
use crate::core::preflight::in_place::Obstacle;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Decision {
    NeedsCanary(Unvalidated),
    /// A run has validated the values, or a rollback has restored them.
    Validated,
    /// The template has the values.
    AlreadyDeployed,
    /// Nothing is left for a canary. With the first reason.
    CannotBeTested(Untested),
    /// It is in another namespace or cluster, is not named, or does not run yet.
    OutsideSelection,
    Refused(Objection),
}

/// A change that a resize cannot make.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Untested {
    RemovedValue(Slot),
    /// Those of a new container or an init container.
    NotRunning(ContainerResources),
    NotInPlace {
        values: ContainerResources,
        obstacle: Obstacle,
    },
    /// The workload is scaled to zero.
    NoPods(ContainerResources),
    NotResizable(ResourceChange),
    /// Its kind could not be listed.
    Unlisted(ResourceChange),
    /// An owner is to sync this revision, which the clone lacks.
    UnknownRevision(String),
    /// Only other fields of the pod template change.
    OtherFields,
    RemovedWorkload,
}

impl Decision {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::NeedsCanary(_) => "NeedsCanary",
            Self::Validated => "Validated",
            Self::AlreadyDeployed => "AlreadyDeployed",
            Self::CannotBeTested(_) => "CannotBeTested",
            Self::OutsideSelection => "OutsideSelection",
            Self::Refused(_) => "Refused",
        }
    }

    /// The code of its reason.
    pub(crate) const fn reason(&self) -> &'static str {
        match self {
            Self::NeedsCanary(Unvalidated::New(_)) => "NewValues",
            Self::NeedsCanary(Unvalidated::PutBack(_)) => "ValuesTakenOut",
            Self::Validated => "ValuesStand",
            Self::AlreadyDeployed => "InTemplate",
            Self::CannotBeTested(untested) => untested.code(),
            Self::OutsideSelection => "NotSelected",
            Self::Refused(objection) => objection.code(),
        }
    }

    pub(crate) fn message(&self) -> Hint {
        let text = match self {
            Self::NeedsCanary(unvalidated) => unvalidated.to_string(),
            Self::Validated => "its values are validated".to_owned(),
            Self::AlreadyDeployed => "the template has its values".to_owned(),
            Self::CannotBeTested(untested) => untested.to_string(),
            Self::OutsideSelection => "the merge changes it, and it is outside the selection".to_owned(),
            Self::Refused(objection) => return objection.message(),
        };
        text.into()
    }
}

impl Untested {
    pub(crate) fn into_block(self) -> Option<ResourceChange> {
        if let Self::NotResizable(change) | Self::Unlisted(change) = self { Some(change) } else { None }
    }

    pub(crate) const fn code(&self) -> &'static str {
        match self {
            Self::RemovedValue(_) => "RemovedValue",
            Self::NotRunning(_) => "ContainerNotRunning",
            Self::NotInPlace { .. } => "NotInPlace",
            Self::NoPods(_) => "NoPods",
            Self::NotResizable(_) => "NotResizable",
            Self::Unlisted(_) => "Unlisted",
            Self::UnknownRevision(_) => "UnknownRevision",
            Self::OtherFields => "OtherFields",
            Self::RemovedWorkload => "RemovedWorkload",
        }
    }
}

impl fmt::Display for Untested {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RemovedValue(slot) => write!(f, "{}: a resize cannot remove {}", slot.container, slot.key),
            Self::NotRunning(values) => {
                write!(f, "{}: a new container or an init container is not resized", format_values(values))
            }
            Self::NotInPlace { values, obstacle } => write!(f, "{}: {obstacle}", format_values(values)),
            Self::NoPods(values) => write!(f, "{}: it is scaled to zero", format_values(values)),
            Self::NotResizable(change) => write!(f, "{change}, which kapr cannot resize"),
            Self::Unlisted(change) => write!(f, "{change}, and its kind could not be listed"),
            Self::UnknownRevision(name) => write!(f, "revision {name} is not checked, because this clone lacks it"),
            Self::OtherFields => f.write_str("its template changes, but no request or limit"),
            Self::RemovedWorkload => f.write_str("the branch removes it"),
        }
    }
}
