//! The workload kinds, with their names and capabilities.
//!
//! Decisions ask for a capability instead of comparing kinds. Each capability is an exhaustive `match` or derives
//! from one, so that the compiler asks about every new kind.
//!
//! # Adding a kind
//!
//! Add the variant and its capabilities, and extend `ALL` and `VPA_AND_KRR_KINDS`. The compiler then flags the matches
//! on its wire format and controller. It does not flag:
//!
//! - the lists in `cluster/rbac/`, `cluster/resources/names.rs` (completion) and `source/document.rs`;
//! - messages that name a kind;
//! - the sandbox, and `tests/fixtures/wire-names.txt`.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::core::model::recommendation::is_valid_name;

/// The kinds that a recommendation can be for. A `CronJob` and a custom resource cannot be resized in place.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(into = "&'static str")]
pub enum WorkloadKind {
    Deployment,
    StatefulSet,
    DaemonSet,
    ReplicaSet,
    Job,
    /// An Argo Rollout, which manages ReplicaSets like a Deployment.
    Rollout,
    CronJob,
    /// A custom resource, for the pods that it owns directly. No record has one.
    #[serde(skip_deserializing)]
    Custom(&'static CustomKind),
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct CustomKind {
    kind: String,
    singular: String,
    api_version: String,
}

/// What sets a kind apart. The methods of [`WorkloadKind`] with the same names explain the fields.
#[expect(clippy::struct_excessive_bools, reason = "independent facts about a kind")]
struct Capabilities {
    is_built_in: bool,
    is_argo_rollout: bool,
    has_replica_sets: bool,
    may_have_parent: bool,
    runs_per_node: bool,
    runs_to_completion: bool,
    has_immutable_template: bool,
    needs_controller_revisions: bool,
}

impl Capabilities {
    const NONE: Self = Self {
        is_built_in: false,
        is_argo_rollout: false,
        has_replica_sets: false,
        may_have_parent: false,
        runs_per_node: false,
        runs_to_completion: false,
        has_immutable_template: false,
        needs_controller_revisions: false,
    };
    const BUILT_IN: Self = Self { is_built_in: true, ..Self::NONE };
}

impl From<WorkloadKind> for &'static str {
    fn from(kind: WorkloadKind) -> Self {
        kind.name()
    }
}

impl WorkloadKind {
    pub(crate) const ALL: [Self; 6] =
        [Self::Deployment, Self::StatefulSet, Self::DaemonSet, Self::ReplicaSet, Self::Rollout, Self::Job];
    pub(crate) const VPA_AND_KRR_KINDS: [Self; 6] =
        [Self::Deployment, Self::StatefulSet, Self::DaemonSet, Self::ReplicaSet, Self::Rollout, Self::CronJob];
    /// The `apiVersion` of every kind except Job and Rollout.
    pub(crate) const APPS_API_VERSION: &'static str = "apps/v1";

    /// The kind, singular, plural, short name and `apiVersion`, as in `kubectl api-resources`. Job has no short name,
    /// so its singular is repeated.
    const fn names(self) -> [&'static str; 5] {
        match self {
            Self::Deployment => ["Deployment", "deployment", "deployments", "deploy", Self::APPS_API_VERSION],
            Self::StatefulSet => ["StatefulSet", "statefulset", "statefulsets", "sts", Self::APPS_API_VERSION],
            Self::DaemonSet => ["DaemonSet", "daemonset", "daemonsets", "ds", Self::APPS_API_VERSION],
            Self::ReplicaSet => ["ReplicaSet", "replicaset", "replicasets", "rs", Self::APPS_API_VERSION],
            Self::Job => ["Job", "job", "jobs", "job", "batch/v1"],
            Self::Rollout => ["Rollout", "rollout", "rollouts", "ro", "argoproj.io/v1alpha1"],
            Self::CronJob => ["CronJob", "cronjob", "cronjobs", "cj", "batch/v1"],
            // Only discovery knows its plural.
            Self::Custom(custom) => {
                let singular = custom.singular.as_str();
                [custom.kind.as_str(), singular, singular, singular, custom.api_version.as_str()]
            }
        }
    }

    /// `None` unless these can be the names of a custom resource. The names are leaked, so that every kind is `Copy`.
    pub(crate) fn custom(api_version: &str, kind: &str) -> Option<Self> {
        let (group, version) = api_version.split_once('/')?;
        let is_word = |text: &str| is_valid_name(text, 63) && !text.contains('.');
        let singular = kind.to_ascii_lowercase();
        if !group.contains('.') || !is_valid_name(group, 253) || !is_word(version) || !is_word(&singular) {
            return None;
        }
        let custom = CustomKind { kind: kind.to_owned(), singular, api_version: api_version.to_owned() };
        Some(Self::Custom(Box::leak(Box::new(custom))))
    }

    pub const fn name(self) -> &'static str {
        self.names()[0]
    }

    pub const fn singular(self) -> &'static str {
        self.names()[1]
    }

    /// kubectl's short name.
    pub(crate) const fn short(self) -> &'static str {
        self.names()[3]
    }

    pub const fn plural(self) -> &'static str {
        self.names()[2]
    }

    pub(crate) const fn api_version(self) -> &'static str {
        self.names()[4]
    }

    pub fn group(self) -> &'static str {
        self.api_version().split('/').next().unwrap_or_default()
    }

    pub fn version(self) -> &'static str {
        self.api_version().rsplit('/').next().unwrap_or_default()
    }

    /// Parses the manifest `kind` of a workload that can be resized.
    pub(crate) fn from_kind(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Parses a kind that can be resized.
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.is_spelled(text))
    }

    /// For any spelling that kubectl accepts: kind, plural or short name, with or without the group.
    pub(crate) fn is_spelled(self, text: &str) -> bool {
        let text = text.to_ascii_lowercase();
        let (group, version) = (self.group(), self.version());
        let suffixes = [format!(".{version}.{group}"), format!(".{group}")];
        let resource = suffixes.iter().find_map(|suffix| text.strip_suffix(suffix)).unwrap_or(&text);
        let [_, singular, plural, short_name, _] = self.names();
        [singular, plural, short_name].contains(&resource)
    }

    pub(crate) fn is_resizable(self) -> bool {
        Self::ALL.contains(&self)
    }

    pub(crate) const fn is_custom(self) -> bool {
        matches!(self, Self::Custom(_))
    }

    /// The keys that lead to the pod template in a manifest of this `kind`.
    pub(crate) fn template_keys(kind: &str) -> &'static [&'static str] {
        if kind == Self::CronJob.name() { &["spec", "jobTemplate", "spec", "template"] } else { &["spec", "template"] }
    }

    const fn capabilities(self) -> Capabilities {
        match self {
            Self::Deployment => Capabilities { has_replica_sets: true, ..Capabilities::BUILT_IN },
            Self::StatefulSet | Self::CronJob => Capabilities::BUILT_IN,
            Self::DaemonSet => {
                Capabilities { runs_per_node: true, needs_controller_revisions: true, ..Capabilities::BUILT_IN }
            }
            Self::ReplicaSet => Capabilities { may_have_parent: true, ..Capabilities::BUILT_IN },
            Self::Job => {
                Capabilities { runs_to_completion: true, has_immutable_template: true, ..Capabilities::BUILT_IN }
            }
            Self::Rollout => Capabilities { is_argo_rollout: true, has_replica_sets: true, ..Capabilities::NONE },
            Self::Custom(_) => Capabilities::NONE,
        }
    }

    /// Whether the API server serves it without a CRD, and so normalizes its template.
    pub(crate) const fn is_built_in(self) -> bool {
        self.capabilities().is_built_in
    }

    /// Whether the Argo Rollouts controller manages it.
    pub(crate) const fn is_argo_rollout(self) -> bool {
        self.capabilities().is_argo_rollout
    }

    /// Whether it manages one ReplicaSet per template.
    pub(crate) const fn has_replica_sets(self) -> bool {
        self.capabilities().has_replica_sets
    }

    /// Whether another workload may own it, and so share its pods.
    pub(crate) const fn may_have_parent(self) -> bool {
        self.capabilities().may_have_parent
    }

    /// Whether it runs one pod per node, so that a pod is recreated on the same node.
    pub(crate) const fn runs_per_node(self) -> bool {
        self.capabilities().runs_per_node
    }

    /// Whether its pods run to completion, so that an eviction loses their work.
    pub(crate) const fn runs_to_completion(self) -> bool {
        self.capabilities().runs_to_completion
    }

    /// Whether its pod template cannot be changed.
    pub(crate) const fn has_immutable_template(self) -> bool {
        self.capabilities().has_immutable_template
    }

    /// Whether its current revision must be read from `ControllerRevision`s, because its status lacks it.
    pub(crate) const fn needs_controller_revisions(self) -> bool {
        self.capabilities().needs_controller_revisions
    }

    /// How to keep a template change from replacing its pods. `None` if template changes never replace them.
    pub(crate) const fn hold_method(self) -> Option<HoldMethod> {
        match self {
            Self::Deployment | Self::Rollout => Some(HoldMethod::Pause),
            Self::StatefulSet => Some(HoldMethod::Partition),
            Self::DaemonSet => Some(HoldMethod::OnDelete),
            Self::ReplicaSet | Self::Job | Self::CronJob | Self::Custom(_) => None,
        }
    }

    /// Whether a template change replaces its pods.
    pub(crate) const fn rolls_out_template(self) -> bool {
        self.hold_method().is_some()
    }

    /// The kind of its pods' direct owner.
    pub(crate) const fn pod_owner(self) -> Self {
        if self.has_replica_sets() { Self::ReplicaSet } else { self }
    }

    /// Whether a patch can merge containers by name. A custom resource has no merge keys, so its lists are replaced.
    pub(crate) const fn merges_containers(self) -> bool {
        self.is_built_in()
    }

    /// Whether replacing its pods needs capacity for an additional one.
    pub(crate) const fn may_surge(self) -> bool {
        !self.runs_per_node() && !self.runs_to_completion()
    }

    /// The status fields that count its updated pods and all of its pods.
    pub(crate) const fn pod_count_fields(self) -> (&'static str, &'static str) {
        if self.runs_per_node() {
            ("updatedNumberScheduled", "currentNumberScheduled")
        } else {
            ("updatedReplicas", "replicas")
        }
    }
}

/// How a workload is held, so that a template change replaces no pod.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HoldMethod {
    Pause,
    /// A rolling update partition above every ordinal.
    Partition,
    /// The `OnDelete` update strategy.
    OnDelete,
}

impl HoldMethod {
    /// The field that the hold sets.
    pub(crate) const fn field(self) -> &'static str {
        match self {
            Self::Pause => "spec.paused",
            Self::Partition => "spec.updateStrategy.rollingUpdate.partition",
            Self::OnDelete => "spec.updateStrategy.type",
        }
    }
}

impl fmt::Display for WorkloadKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
