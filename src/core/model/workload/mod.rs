//! Workload references and views.

pub mod add_on;
pub(crate) mod disruption_budget;
pub(crate) mod hpa;
pub(crate) mod managed_by;
pub(crate) mod missing_request;
pub(crate) mod operator_fields;
pub(crate) mod operator_owner;
pub mod progress;
pub(crate) mod template_revision;
pub(super) mod workload_kind;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use self::add_on::AddOn;
use self::hpa::Hpa;
use self::managed_by::{Deployer, ManagedBy};
use self::operator_owner::OperatorOwner;
use self::progress::Progress;
use self::template_revision::TemplateRevision;
pub(crate) use self::workload_kind::HoldMethod;
pub use self::workload_kind::WorkloadKind;
use super::pod::{CurrentTemplate, PodView};
use super::resources::{ContainerResources, Resources};
use crate::core::model::team_settings::TeamAnnotations;

/// A workload by kind, namespace and name. It has no UID, because a recommendation file has none.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct WorkloadRef {
    pub kind: WorkloadKind,
    pub namespace: String,
    pub name: String,
}

impl WorkloadRef {
    /// `deployment/web`, or `deployment/web in shop` among workloads of several namespaces.
    pub(crate) fn label(&self, with_namespace: bool) -> String {
        if with_namespace { format!("{self} in {}", self.namespace) } else { self.to_string() }
    }
}

pub(crate) trait Namespaced {
    fn namespace(&self) -> &str;
}

impl Namespaced for WorkloadRef {
    fn namespace(&self) -> &str {
        &self.namespace
    }
}

/// Whether the workloads need their namespaces to stay apart.
pub(crate) fn spans_namespaces<'a, T: Namespaced + 'a>(workloads: impl IntoIterator<Item = &'a T>) -> bool {
    let mut namespaces = workloads.into_iter().map(Namespaced::namespace);
    namespaces.next().is_some_and(|first| namespaces.any(|other| other != first))
}

impl fmt::Display for WorkloadRef {
    /// `deployment/web`, without the namespace.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind.singular(), self.name)
    }
}

/// The last observed state of a workload.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WorkloadView {
    pub reference: WorkloadRef,
    pub uid: String,
    pub terminating: bool,
    /// `.spec.replicas`, or a DaemonSet's desired number of scheduled pods.
    pub replicas: u64,
    /// Requests and limits of the template's containers and sidecars.
    pub template: ContainerResources,
    /// The templates that its controller still keeps, oldest first. `None` if they cannot be read.
    pub revisions: Option<Vec<TemplateRevision>>,
    /// The template's pod-level resources (`spec.resources`).
    pub pod_level: Resources,
    /// The template's `kapr.dev/revision` annotation.
    pub revision_annotation: Option<String>,
    /// The hash label value of pods of the current template (`pod-template-hash`, `controller-revision-hash`).
    /// `None` if unknown.
    pub template_hash: Option<String>,
    /// Only a DaemonSet has one.
    pub template_generation: Option<u32>,
    /// UIDs of the objects that own the pods directly: the ReplicaSets of a Deployment, otherwise its own UID.
    pub pod_owners: BTreeSet<String>,
    /// The label selector as a query string, for the pod watch.
    pub selector: String,
    /// The template's pod labels, for matching `PodDisruptionBudget`s.
    pub pod_labels: BTreeMap<String, String>,
    /// Other controllers that act on the same resources. Loaded only on request.
    pub conflicting_controllers: Vec<ConflictingController>,
    /// Workloads that share its pods: a Deployment's non-empty ReplicaSets, or a ReplicaSet's Deployment.
    pub related: Vec<RelatedWorkload>,
    /// The `status.collisionCount` that an Argo Rollout must be raised to. Set if its stable ReplicaSet was edited but
    /// still has the hash of the old template, so that applying the old manifest would not restore the old values.
    pub required_collision_count: Option<i64>,
    /// New pods may come from an older template: a paused Deployment, a paused or updating Argo Rollout, or a
    /// StatefulSet with a `partition`.
    pub is_paused: bool,
    pub update_scope: UpdateScope,
    /// The tool that manages its manifest, such as Flux, Argo CD or Helm.
    pub managed_by: Option<ManagedBy>,
    /// That tool's object for it.
    pub deployer: Option<Box<Deployer>>,
    /// A field manager has used server-side apply on it.
    pub is_applied_server_side: bool,
    pub add_on: Option<AddOn>,
    /// kapr's annotations of the workload and its pod template.
    pub annotations: TeamAnnotations,
    pub progress: Box<Progress>,
}

impl WorkloadView {
    pub(crate) fn current_template(&self) -> CurrentTemplate<'_> {
        CurrentTemplate { hash: self.template_hash.as_deref(), generation: self.template_generation }
    }

    /// The custom resource that controls it, as `Kind name`.
    pub(crate) fn owner(&self) -> Option<String> {
        crate::core::model::workload::operator_owner::controlling_operator(self).map(ToString::to_string)
    }

    /// Whether new pods get every target value.
    pub(crate) fn new_pods_have(&self, target: &ContainerResources) -> bool {
        !self.is_paused && self.template.gives_all(target)
    }

    /// Whether its pod template has changed, in any field.
    pub(crate) fn has_other_template_than(&self, earlier: &Self) -> bool {
        self.template != earlier.template
            || (earlier.template_hash.is_some() && self.template_hash != earlier.template_hash)
    }

    /// Whether the pod is one of its replicas.
    pub(crate) fn has_replica(&self, pod: &PodView) -> bool {
        self.owns(pod) && pod.is_live()
    }

    /// Whether the workload owns the pod. The selector may also match other pods.
    pub fn owns(&self, pod: &PodView) -> bool {
        pod.owner_uid.as_deref().is_some_and(|owner| self.pod_owners.contains(owner))
    }

    pub(crate) fn hpas(&self) -> impl Iterator<Item = &Hpa> {
        self.conflicting_controllers.iter().filter_map(|controller| match controller {
            ConflictingController::Hpa(hpa) => Some(hpa),
            ConflictingController::Vpa { .. } | ConflictingController::Owner(_) => None,
        })
    }
}

/// The pods of an older template that the controller replaces by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UpdateScope {
    All,
    /// A StatefulSet's `partition`.
    FromOrdinal(u32),
    /// It is paused, or its strategy is `OnDelete`.
    None,
}

impl UpdateScope {
    /// `strategy` is the type of an `updateStrategy`.
    pub(crate) fn new(strategy: Option<&str>, partition: Option<u32>, is_paused: bool) -> Self {
        if strategy == Some("OnDelete") || is_paused {
            return Self::None;
        }
        partition.filter(|first| *first > 0).map_or(Self::All, Self::FromOrdinal)
    }

    pub(crate) fn includes(self, pod_name: &str) -> bool {
        match self {
            Self::All => true,
            Self::FromOrdinal(first) => {
                pod_name.rsplit('-').next().and_then(|ordinal| ordinal.parse::<u32>().ok()) >= Some(first)
            }
            Self::None => false,
        }
    }
}

/// A workload that shares pods with another one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RelatedWorkload {
    pub reference: WorkloadRef,
    pub uid: String,
}

/// Another controller that acts on the resources of the same pods.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ConflictingController {
    /// An HPA that scales on CPU or memory.
    Hpa(Hpa),
    /// A VerticalPodAutoscaler that updates pods by itself.
    Vpa { name: String, mode: String },
    /// The workload's owner.
    Owner(OperatorOwner),
}
