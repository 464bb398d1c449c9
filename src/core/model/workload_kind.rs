//! The workload kinds, with their names and capabilities.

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
    /// The `apps/v1` kinds, whose templates can be edited in manifests.
    pub const ALL: [Self; 4] = [Self::Deployment, Self::StatefulSet, Self::DaemonSet, Self::ReplicaSet];
    /// The kinds that other tools recommend values for.
    pub const RECOMMENDED: [Self; 5] =
        [Self::Deployment, Self::StatefulSet, Self::DaemonSet, Self::ReplicaSet, Self::Rollout];
    pub const GROUP: &'static str = "apps";
    pub const API_VERSION: &'static str = "apps/v1";

    /// Parses a manifest's `kind`.
    pub fn from_kind(name: &str) -> Option<Self> {
        Self::ALL.into_iter().chain([Self::Job, Self::Rollout]).find(|kind| kind.name() == name)
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::Deployment => "Deployment",
            Self::StatefulSet => "StatefulSet",
            Self::DaemonSet => "DaemonSet",
            Self::ReplicaSet => "ReplicaSet",
            Self::Job => "Job",
            Self::Rollout => "Rollout",
        }
    }

    pub const fn group(self) -> &'static str {
        match self {
            Self::Job => "batch",
            Self::Rollout => "argoproj.io",
            Self::Deployment | Self::StatefulSet | Self::DaemonSet | Self::ReplicaSet => Self::GROUP,
        }
    }

    pub const fn api_version(self) -> &'static str {
        match self {
            Self::Job => "batch/v1",
            Self::Rollout => "argoproj.io/v1alpha1",
            Self::Deployment | Self::StatefulSet | Self::DaemonSet | Self::ReplicaSet => Self::API_VERSION,
        }
    }

    /// The singular lower-case name, as kubectl prints it.
    pub const fn singular(self) -> &'static str {
        match self {
            Self::Deployment => "deployment",
            Self::StatefulSet => "statefulset",
            Self::DaemonSet => "daemonset",
            Self::ReplicaSet => "replicaset",
            Self::Job => "job",
            Self::Rollout => "rollout",
        }
    }

    /// Whether it manages one ReplicaSet per template.
    pub const fn has_replica_sets(self) -> bool {
        matches!(self, Self::Deployment | Self::Rollout)
    }

    /// Whether a patch can merge containers by name. A custom resource has no merge keys, so its lists are replaced.
    pub const fn merges_containers(self) -> bool {
        !matches!(self, Self::Rollout)
    }

    /// Parses any spelling that kubectl accepts: kind, plural or short name, with or without the group.
    pub fn parse(text: &str) -> Option<Self> {
        let lower = text.to_ascii_lowercase();
        let bare = lower.strip_suffix(".v1.apps").or_else(|| lower.strip_suffix(".apps")).unwrap_or(&lower);
        match bare {
            "deployment" | "deployments" | "deploy" => Some(Self::Deployment),
            "statefulset" | "statefulsets" | "sts" => Some(Self::StatefulSet),
            "daemonset" | "daemonsets" | "ds" => Some(Self::DaemonSet),
            "replicaset" | "replicasets" | "rs" => Some(Self::ReplicaSet),
            "job" | "jobs" | "job.batch" | "jobs.batch" | "job.v1.batch" | "jobs.v1.batch" => Some(Self::Job),
            "rollout"
            | "rollouts"
            | "ro"
            | "rollout.argoproj.io"
            | "rollouts.argoproj.io"
            | "rollout.v1alpha1.argoproj.io"
            | "rollouts.v1alpha1.argoproj.io" => Some(Self::Rollout),
            _ => None,
        }
    }
}

impl fmt::Display for WorkloadKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
