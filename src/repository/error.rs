//! Reasons why no edit can be placed for a workload. An `origin` is the label of the source that renders it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;

use super::{SourceQuestion, json};
use crate::core::base::name_list::name_list;
use crate::core::model::resources::{ResourceKey, Resources};
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::source::diagnostic::{Diagnostic, InputError};

/// The most names that a message lists.
const MAX_NAMES: usize = 4;

const HARD_CODED_HINT: &str =
    ": the chart hard-codes them; add a value to its template, or patch its output with a post-renderer";

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PlacementError {
    #[error("no tracked file produces {workload} in namespace {}: {cause}", workload.namespace)]
    Absent { workload: WorkloadRef, cause: Absence },
    #[error("cannot render {workload}: {reason}")]
    Unrenderable { workload: WorkloadRef, reason: String },
    #[error("{file} is not a source of {workload}, which comes from {origin}")]
    NotRead { workload: WorkloadRef, file: String, origin: String },
    #[error("{0}")]
    UnknownSource(Box<SourceQuestion>),
    #[error("cannot confirm that {origin} is the source of {workload}: {reason}")]
    Unconfirmed { workload: WorkloadRef, origin: String, reason: String },
    #[error("{origin} may be another environment's source: the live {workload} differs in {fields}, and fits {rival}")]
    OtherEnvironment { workload: String, origin: String, fields: String, rival: String },
    #[error("no helmfile has release {release} in environment {environment:?}; it is in {}", list(present))]
    UnknownEnvironment { release: String, environment: String, present: Vec<String> },
    #[error("--values-path: {workload} has no container {container:?}; it has {}", list(present))]
    UnknownValuesPathContainer { workload: WorkloadRef, container: String, present: Vec<String> },
    #[error("{workload} has no container {container:?} in {origin}; it has {}", list(present))]
    ContainerNotInSource { workload: String, container: String, origin: String, present: Vec<String> },
    #[error("no resources block of {owner} equals that of container {container:?}")]
    NoBlock { owner: String, container: String },
    #[error("several resources blocks of {owner} equal that of container {container:?}: {}", paths.join(", "))]
    SeveralBlocks { owner: String, container: String, paths: Vec<String> },
    #[error("{origin}: {reason}")]
    AboveLimit { origin: String, reason: String },
    #[error("cannot find the values key for container {container:?}: {reason}")]
    UnknownKey { container: String, reason: String },
    #[error("no key in {origin} sets the resources of container {container:?}{}", if *is_hard_coded { HARD_CODED_HINT } else { "" })]
    NoEffect { container: String, origin: String, is_hard_coded: bool },
    #[error("the search for the resources of container {container:?} in {origin} is incomplete: {reason}")]
    IncompleteSearch { container: String, origin: String, reason: String },
    #[error("{file} overrides the resources of container {container:?}")]
    Overridden { container: String, file: String },
    #[error(
        "a targetPath in the valuesFrom of {owner} sets resources, and no edit is sure to reach container {container:?}"
    )]
    TargetPath { container: String, owner: String },
    #[error("{other} applies {workload} too, and no edit gives the values to these two owners alone")]
    AppliedTwice { workload: WorkloadRef, other: String },
    /// `other`: another environment that reads the file. `is_observed`: the cluster or `.kapr.yaml` shows it.
    #[error("editing {file} would also change {other}")]
    Shared { file: String, other: String, is_observed: bool },
    #[error("editing {file} would also change {field}")]
    SideEffect { file: String, field: String, shared: Option<SharedBlock> },
    #[error("editing {file} would also change {}, which replaces the pods", list(followers))]
    ReplacesPods { file: String, followers: Vec<String> },
    #[error("{file} is generated{}", generator.as_ref().map_or_else(String::new, |by| format!(" by {by}")))]
    Generated { file: String, generator: Option<String> },
    #[error("the edited values of {origin} do not match the chart's schema")]
    SchemaMismatch { origin: String },
    #[error("{workload} cannot be verified: {reason}")]
    Unverified { workload: WorkloadRef, reason: String },
    #[error("kapr cannot remove {values} from the source of {workload}")]
    Unremovable { workload: WorkloadRef, values: String },
    #[error(transparent)]
    Uneditable(Box<Diagnostic>),
    /// The file is valid, but is a template that cannot take the edit.
    #[error(transparent)]
    InTemplate(Box<Diagnostic>),
}

/// Why a workload has no source.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Absence {
    #[error("{origin} renders without it")]
    NotRendered { origin: String },
    #[error("{origin} has another selector")]
    OtherSelector { origin: String },
    #[error("nothing shows that {owner} deploys files of this repository")]
    OtherRepository { owner: String },
    #[error("its owner syncs repository {repository}; if that is a mirror of this one, add it with `git remote add`")]
    SyncedElsewhere { repository: String },
    #[error("the Secret of Helm release {release} is missing, or you may not list Secrets")]
    UnreadableRelease { release: String },
    #[error("Helm release {release} has no values, and no empty values file is named after it")]
    NoValues { release: String },
    #[error("no file has the values of Helm release {release}, which may be outdated or come from --set")]
    OtherValues { release: String },
    #[error("no manifest that git tracks has its kind and name; a new one must be committed first")]
    NoManifest,
    #[error(
        "no manifest that git tracks has its kind and name; if it comes from helmCharts, name that overlay with --file"
    )]
    MayBeInflated,
    #[error("{file} may have it, but cannot be read: {reason}")]
    UnreadableManifest { file: String, reason: String },
}

impl Absence {
    pub(crate) const fn is_of_release(&self) -> bool {
        matches!(self, Self::UnreadableRelease { .. } | Self::NoValues { .. } | Self::OtherValues { .. })
    }
}

/// The resources of other containers are all that would change with those of `container`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SharedBlock {
    pub container: String,
    pub sharers: BTreeMap<Sharer, SharedAmounts>,
}

/// What a sharer has in git.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct SharedAmounts {
    /// Before the edit. Empty if no render shows the container.
    pub current: Resources,
    /// The keys that the edit would change.
    pub keys: BTreeSet<ResourceKey>,
}

/// A container that takes its resources from the same place as another.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Sharer {
    pub kind: String,
    pub name: String,
    pub container: String,
}

impl Sharer {
    /// `None` for a kind that kapr does not know.
    pub(crate) fn workload(&self, namespace: &str) -> Option<WorkloadRef> {
        let kind = WorkloadKind::from_kind(&self.kind).or((self.kind == "CronJob").then_some(WorkloadKind::CronJob))?;
        Some(WorkloadRef { kind, namespace: namespace.to_owned(), name: self.name.clone() })
    }

    pub(super) fn of(workload: &Value, container: &str) -> Self {
        let kind = json::string(&workload["kind"]).to_owned();
        Self { kind, name: json::name(workload).to_owned(), container: container.to_owned() }
    }
}

impl fmt::Display for Sharer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "container {} of {} {}", self.container, self.kind, self.name)
    }
}

impl PlacementError {
    /// Omits the source line: any line of a manifest or values file may contain a secret.
    pub(crate) fn uneditable(error: InputError, file: &str) -> Self {
        Self::Uneditable(Box::new(error.in_source(file, "")))
    }

    pub(crate) fn in_template(error: InputError, file: &str) -> Self {
        Self::InTemplate(Box::new(error.in_source(file, "")))
    }

    /// Of two failed searches, the one that the user can answer is reported.
    pub(super) fn question_or(self, other: Self) -> Self {
        if matches!(self, Self::UnknownSource(_)) { self } else { other }
    }

    /// The container, if the source only has no place for its values.
    pub(crate) const fn container_without_key(&self) -> Option<&String> {
        match self {
            Self::NoBlock { container, .. }
            | Self::SeveralBlocks { container, .. }
            | Self::NoEffect { container, .. } => Some(container),
            _ => None,
        }
    }

    /// Whether the source was found, has other values, and cannot be edited safely.
    pub(crate) const fn is_about_the_edit(&self) -> bool {
        matches!(
            self,
            Self::Shared { .. } | Self::SideEffect { .. } | Self::ReplacesPods { .. } | Self::Generated { .. }
        )
    }

    /// Whether the source is known, and cannot take values for this workload.
    pub(crate) const fn is_lasting(&self) -> bool {
        matches!(self, Self::NoEffect { is_hard_coded: true, .. } | Self::NoBlock { .. } | Self::Generated { .. })
    }

    /// Whether a script or tool is known to write the file.
    pub(super) const fn is_overwritten(&self) -> bool {
        matches!(self, Self::Generated { generator: Some(_), .. })
    }

    /// Of several rejected edits, the one with the highest rank is reported.
    pub(super) const fn rank(&self) -> u8 {
        match self {
            Self::Generated { .. } => 4,
            Self::Uneditable(_) | Self::AppliedTwice { .. } => 3,
            Self::Shared { .. } | Self::Unconfirmed { .. } => 2,
            Self::SideEffect { .. } | Self::ReplacesPods { .. } | Self::InTemplate(_) | Self::SchemaMismatch { .. } => {
                1
            }
            _ => 0,
        }
    }
}

pub(crate) fn list(names: &[String]) -> String {
    name_list(names, MAX_NAMES)
}
