//! Views of `lifecycle.k8s.io` objects and their target pods.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use serde::Serialize;

use super::conditions::Conditions;
use super::danger::Protection;
use super::order::Responder;
use super::places::Constraints;
use super::surge::detachment::Detachment;
use crate::core::model::pod::Target;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};

/// The pod fields that eviction needs.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent fields of the pod")]
pub struct TargetPod {
    pub target: Target,
    /// The resourceVersion.
    pub version: Box<str>,
    pub node: Option<Arc<str>>,
    /// UID of its direct controller, such as a ReplicaSet.
    pub direct_controller_uid: Option<Arc<str>>,
    pub direct_controller: Option<OwnerRef>,
    /// The controller that replaces it. `None` for a bare pod, and for a Job's pod: a finished Job replaces none.
    pub controller: Option<ControllerRef>,
    /// Name of the owning Job.
    pub job: Option<Box<str>>,
    /// How often its index of that Job has failed before.
    pub index_failures: i64,
    /// Names of its `emptyDir` volumes.
    pub empty_dirs: Vec<Box<str>>,
    /// The scheduler's message if the pod is unschedulable.
    pub unschedulable: Option<Box<str>>,
    pub labels: BTreeMap<String, String>,
    pub ready: bool,
    /// When the `Ready` condition last changed.
    pub ready_since: Option<Timestamp>,
    /// Whether it mirrors a static pod, which its deletion does not stop.
    pub is_mirror: bool,
    /// Whether the phase is `Pending`.
    pub is_pending: bool,
    /// Set once the phase is `Succeeded` or `Failed`.
    pub terminated: Option<PodTermination>,
    /// `metadata.deletionTimestamp`: the end of the grace period.
    pub deleting_at: Option<Timestamp>,
    pub has_finalizers: bool,
    /// `spec.evictionResponders`, without the evictor.
    pub responders: Vec<Responder>,
    /// Whether `spec.schedulingGroup` is set. Kubernetes cannot evict such pods yet.
    pub has_scheduling_group: bool,
    /// The values in its spec.
    pub resources: ContainerResources,
    /// The containers with an active startup CPU boost.
    pub boosted: Vec<Box<str>>,
    /// The annotations that ask node autoscalers not to evict it.
    pub protections: Vec<Protection>,
    pub created_at: Option<Timestamp>,
    /// Its owner references.
    pub owners: Vec<serde_json::Value>,
    /// The names of its `PersistentVolumeClaim`s.
    pub claims: Vec<String>,
    pub constraints: Box<Constraints>,
    /// Set if `--surge` has taken it out of its ReplicaSet. `controller` is still its Deployment.
    pub detachment: Option<Box<Detachment>>,
}

impl TargetPod {
    pub(crate) fn deployment(&self) -> Option<&WorkloadRef> {
        let Some(ControllerRef::Workload(workload)) = &self.controller else { return None };
        (workload.kind == WorkloadKind::Deployment).then_some(workload)
    }

    /// Whether nothing would replace it.
    pub(crate) const fn is_bare(&self) -> bool {
        self.direct_controller_uid.is_none() && self.detachment.is_none()
    }

    /// Whether the pod is neither terminating nor terminated.
    pub(crate) const fn is_active(&self) -> bool {
        self.deleting_at.is_none() && self.terminated.is_none()
    }
}

/// The controller that replaces an evicted pod.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ControllerRef {
    /// For a Deployment's pod this is the Deployment, because a rollout creates the replacement in another
    /// `ReplicaSet`.
    Workload(WorkloadRef),
    /// UID of an owner of an unknown kind.
    Other(Arc<str>),
}

/// An owner of pods, of any kind.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct OwnerRef {
    pub api_version: Box<str>,
    pub kind: Box<str>,
    pub name: Box<str>,
}

/// The terminal state of a pod.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PodTermination {
    /// `Succeeded` or `Failed`.
    pub phase: &'static str,
    /// When the last container terminated; `None` unless every container reports it.
    pub at: Option<Timestamp>,
}

/// `spec.intent` of an `EvictionRequest`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub enum Intent {
    Eviction,
    Withdrawn,
}

/// An `EvictionRequest`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RequestView {
    pub name: Box<str>,
    pub uid: Box<str>,
    /// The resourceVersion.
    pub version: Box<str>,
    pub generation: i64,
    pub created_at: Timestamp,
    /// Whether `metadata.deletionTimestamp` is set.
    pub deleting: bool,
    pub target: Target,
    pub requester: Box<str>,
    pub intent: Intent,
    pub observed_generation: Option<i64>,
    pub conditions: Conditions,
}

impl RequestView {
    pub(crate) fn wants_eviction(&self) -> bool {
        !self.deleting && self.intent == Intent::Eviction
    }
}

/// An `Eviction`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EvictionView {
    pub name: Box<str>,
    pub uid: Box<str>,
    /// The resourceVersion.
    pub version: Box<str>,
    pub created_at: Timestamp,
    pub target: Target,
    pub labels: BTreeMap<String, String>,
    pub owners: Vec<Owner>,
    pub observed_generation: Option<i64>,
    pub conditions: Conditions,
    /// `status.requesters`, in its order.
    pub requesters: Vec<Requester>,
    /// `status.targetResponders`, in order, joined with `status.responders`.
    pub responders: Vec<ResponderView>,
    /// The field managers that wrote responder states or the evictor's message.
    pub driver_writes: BTreeSet<DriverWrite>,
}

/// A field manager that acts as the evictionrequest-controller or the evictor, with the time of its last write.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct DriverWrite {
    /// UID of the `Eviction`.
    pub eviction: Box<str>,
    pub manager: Box<str>,
    pub wrote_at: Option<Timestamp>,
}

/// An `EvictionRequest` that owns an `Eviction`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Owner {
    pub name: Box<str>,
    pub uid: Box<str>,
}

/// An entry of `status.requesters`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Requester {
    pub name: Box<str>,
    pub intent: Intent,
}

/// A responder's state in `status.targetResponders`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub enum ResponderState {
    /// Not activated.
    Inactive,
    Active,
    /// Missed its heartbeat deadline.
    Interrupted,
    /// All requesters withdrew.
    Canceled,
    /// Reported completion. The pod may still exist.
    Completed,
}

/// A responder of an `Eviction` and its reported status.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ResponderView {
    pub name: Box<str>,
    pub priority: i32,
    pub state: ResponderState,
    pub started_at: Option<Timestamp>,
    pub heartbeat_at: Option<Timestamp>,
    /// The expected completion time.
    pub expected_at: Option<Timestamp>,
    pub completed_at: Option<Timestamp>,
    pub message: Box<str>,
}

impl ResponderView {
    /// An inactive responder.
    pub fn new(responder: Responder) -> Self {
        Self {
            name: responder.name,
            priority: responder.priority,
            state: ResponderState::Inactive,
            started_at: None,
            heartbeat_at: None,
            expected_at: None,
            completed_at: None,
            message: "".into(),
        }
    }

    /// The last heartbeat, or else the start time.
    pub(crate) fn last_heartbeat(&self) -> Option<Timestamp> {
        self.heartbeat_at.or(self.started_at)
    }
}

impl EvictionView {
    /// Whether the status is final. Only labels and owners can still change.
    pub(crate) fn is_final(&self) -> bool {
        self.conditions.is_final()
    }

    pub(crate) fn active_responder(&self) -> Option<&ResponderView> {
        self.responders.iter().find(|responder| responder.state == ResponderState::Active)
    }

    pub fn responder(&self, name: &str) -> Option<&ResponderView> {
        self.responders.iter().find(|responder| &*responder.name == name)
    }
}
