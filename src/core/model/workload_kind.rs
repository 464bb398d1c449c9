//! The workload kinds, with their names and capabilities.
//!
//! Decisions ask for a capability instead of comparing kinds. Each capability is an exhaustive `match` or derives
//! from one, so that the compiler asks about every new kind.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The kinds whose pods can be resized in place.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum WorkloadKind {
    Deployment,
    StatefulSet,
    DaemonSet,
    ReplicaSet,
    Job,
    /// An Argo Rollout, which manages ReplicaSets like a Deployment.
    Rollout,
}

impl WorkloadKind {
    pub(crate) const ALL: [Self; 6] =
        [Self::Deployment, Self::StatefulSet, Self::DaemonSet, Self::ReplicaSet, Self::Rollout, Self::Job];
    pub(crate) const VPA_AND_KRR_KINDS: [Self; 5] =
        [Self::Deployment, Self::StatefulSet, Self::DaemonSet, Self::ReplicaSet, Self::Rollout];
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
        }
    }

    pub const fn name(self) -> &'static str {
        self.names()[0]
    }

    pub const fn singular(self) -> &'static str {
        self.names()[1]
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

    /// Parses a manifest's `kind`.
    pub(crate) fn from_kind(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Parses any spelling that kubectl accepts: kind, plural or short name, with or without the group.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.to_ascii_lowercase();
        Self::ALL.into_iter().find(|kind| {
            let (group, version) = (kind.group(), kind.version());
            let suffixes = [format!(".{version}.{group}"), format!(".{group}")];
            let resource = suffixes.iter().find_map(|suffix| text.strip_suffix(suffix)).unwrap_or(&text);
            let [_, singular, plural, short_name, _] = kind.names();
            [singular, plural, short_name].contains(&resource)
        })
    }

    /// Whether the API server serves it without a CRD, and so normalizes its template.
    pub(crate) const fn is_built_in(self) -> bool {
        match self {
            Self::Deployment | Self::StatefulSet | Self::DaemonSet | Self::ReplicaSet | Self::Job => true,
            Self::Rollout => false,
        }
    }

    /// Whether the Argo Rollouts controller manages it.
    pub(crate) const fn is_argo_rollout(self) -> bool {
        match self {
            Self::Rollout => true,
            Self::Deployment | Self::StatefulSet | Self::DaemonSet | Self::ReplicaSet | Self::Job => false,
        }
    }

    /// Whether it manages one ReplicaSet per template.
    pub(crate) const fn has_replica_sets(self) -> bool {
        match self {
            Self::Deployment | Self::Rollout => true,
            Self::StatefulSet | Self::DaemonSet | Self::ReplicaSet | Self::Job => false,
        }
    }

    /// Whether another workload may own it, and so share its pods.
    pub(crate) const fn may_have_parent(self) -> bool {
        match self {
            Self::ReplicaSet => true,
            Self::Deployment | Self::StatefulSet | Self::DaemonSet | Self::Job | Self::Rollout => false,
        }
    }

    /// Whether it runs one pod per node, so that a pod is recreated on the same node.
    pub(crate) const fn runs_per_node(self) -> bool {
        match self {
            Self::DaemonSet => true,
            Self::Deployment | Self::StatefulSet | Self::ReplicaSet | Self::Job | Self::Rollout => false,
        }
    }

    /// Whether its pods run to completion, so that an eviction loses their work.
    pub(crate) const fn runs_to_completion(self) -> bool {
        match self {
            Self::Job => true,
            Self::Deployment | Self::StatefulSet | Self::DaemonSet | Self::ReplicaSet | Self::Rollout => false,
        }
    }

    /// Whether its pod template cannot be changed.
    pub(crate) const fn has_immutable_template(self) -> bool {
        match self {
            Self::Job => true,
            Self::Deployment | Self::StatefulSet | Self::DaemonSet | Self::ReplicaSet | Self::Rollout => false,
        }
    }

    /// Whether its current revision must be read from `ControllerRevision`s, because its status lacks it.
    pub(crate) const fn needs_controller_revisions(self) -> bool {
        match self {
            Self::DaemonSet => true,
            Self::Deployment | Self::StatefulSet | Self::ReplicaSet | Self::Job | Self::Rollout => false,
        }
    }

    /// How to keep a template change from replacing its pods. `None` if template changes never replace them.
    pub(crate) const fn hold_method(self) -> Option<HoldMethod> {
        match self {
            Self::Deployment | Self::Rollout => Some(HoldMethod::Pause),
            Self::StatefulSet => Some(HoldMethod::Partition),
            Self::DaemonSet => Some(HoldMethod::OnDelete),
            Self::ReplicaSet | Self::Job => None,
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
