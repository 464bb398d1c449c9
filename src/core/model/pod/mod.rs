//! The core's model of a pod. `cluster/wire/convert.rs` resolves optional and version-specific fields.

pub(crate) mod containers;
pub(crate) mod crash_loop;
pub(crate) mod current_usage;
pub(crate) mod effective_resources;
pub(crate) mod ineligible;
pub(crate) mod mesh;
pub(crate) mod pod_health;
pub(crate) mod pod_level;
pub(crate) mod qos;
pub mod resize;
pub mod resize_errors;
pub(crate) mod stalled_resize;

use std::sync::Arc;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use self::containers::Containers;
use self::effective_resources::effective_resources;
use super::resources::{Amounts, ContainerResources, ResourceKey, Resources};
use crate::core::model::resources::Slot;

/// The label by which a Deployment's ReplicaSet selects its pods.
pub(crate) const POD_TEMPLATE_HASH: &str = "pod-template-hash";

/// A pod's UID. Pods are tracked by UID because names can be reused.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PodUid(pub Arc<str>);

impl PodUid {
    pub fn new(uid: &str) -> Self {
        Self(uid.into())
    }
}

impl std::fmt::Display for PodUid {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PodPhase {
    Pending,
    Running,
    Succeeded,
    Failed,
    Unknown,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum QosClass {
    Guaranteed,
    Burstable,
    BestEffort,
}

/// The last observed state of a pod.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PodView {
    pub name: Box<str>,
    pub uid: PodUid,
    /// Used by `is_older_than` if it is numeric, which Kubernetes >= 1.35 guarantees.
    pub resource_version: Box<str>,
    /// `metadata.generation`: incremented by every spec change.
    pub generation: i64,
    /// `status.observedGeneration`; `None` before 1.34, where the kubelet does not report it.
    pub observed_generation: Option<i64>,
    /// `spec.nodeName`. Interned, like every string that many pods share.
    pub node: Option<Arc<str>>,
    pub owner_uid: Option<Arc<str>>,
    /// `creationTimestamp`, for display.
    pub created_at: Option<Timestamp>,
    /// `pod-template-hash` or `controller-revision-hash`.
    pub template_hash: Option<Arc<str>>,
    /// The label [`TEMPLATE_GENERATION`] of a DaemonSet's pod.
    pub template_generation: Option<u32>,
    pub phase: PodPhase,
    pub terminating: bool,
    pub qos: QosClass,
    /// The pod's priority: its resize may preempt pods of a lower one. `None` with `preemptionPolicy: Never`.
    pub preempts_below: Option<i32>,
    /// Set if the pod is of a kind that can never be resized.
    pub unresizable: Option<UnresizablePod>,
    /// Pod-level resources (`spec.resources`). Usually empty.
    pub pod_level: Resources,
    /// The transition time of the `Ready` condition, if it is true.
    pub ready_since: Option<Timestamp>,
    /// The same, if it is false.
    pub unready_since: Option<Timestamp>,
    /// The control plane has marked the pod unready, because its node does not respond. Its status is then out of date.
    pub is_node_unready: bool,
    /// The scheduler's message, if it has found no node.
    pub unschedulable: Option<Arc<str>>,
    /// The `PodResizePending` condition.
    pub resize_pending: Option<ResizeCondition>,
    /// The `PodResizeInProgress` condition.
    pub resize_in_progress: Option<ResizeCondition>,
    /// The field manager of the latest write to the `resize` subresource.
    pub resized_by: Option<Arc<str>>,
    pub resized_at: Option<Timestamp>,
    /// Some resize has come from a client other than kapr and a VPA.
    pub is_resized_by_hand: bool,
    /// The values that such a client has written last.
    pub slots_resized_by_hand: Box<[Slot]>,
    /// Set if the kubelet has ended the pod, as it does when its node runs short of a resource.
    pub eviction: Option<Box<KubeletEviction>>,
    /// Regular containers, sidecars and ordinary init containers by name.
    pub containers: Containers,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KubeletEviction {
    pub at: Option<Timestamp>,
    /// If the node was short of memory, the containers that used more than their requests.
    pub above_memory_request: Vec<Box<str>>,
    pub message: Box<str>,
}

impl KubeletEviction {
    /// From the kubelet's message, such as `The node was low on resource: memory. Container app was using 800Mi, …`.
    pub(crate) fn new(at: Option<Timestamp>, message: &str) -> Self {
        let (_, details) = message.split_once("low on resource: memory").unwrap_or_default();
        let containers = details.split("Container ").filter_map(|rest| Some(rest.split_once(" was using ")?.0.into()));
        Self { at, above_memory_request: containers.collect(), message: message.trim().into() }
    }

    pub(crate) fn was_above_memory_request(&self, container: &str) -> bool {
        self.above_memory_request.iter().any(|name| **name == *container)
    }
}

/// A kind of pod that the resize subresource rejects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UnresizablePod {
    /// A static pod's mirror: `static pods cannot be resized`.
    Mirror,
    /// `windows pods cannot be resized`.
    Windows,
}

/// A condition of type `PodResizePending` or `PodResizeInProgress`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResizeCondition {
    /// `Deferred`, `Infeasible`, `Error`, empty, or a reason from a newer Kubernetes.
    pub reason: Box<str>,
    /// The kubelet's message, for display.
    pub message: Box<str>,
    pub observed_generation: Option<i64>,
    pub since: Option<Timestamp>,
}

/// The kind of a container. Plain init containers are never resized.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ContainerRole {
    Regular,
    /// An init container with `restartPolicy: Always`.
    Sidecar,
    Init,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ContainerView {
    pub role: ContainerRole,
    /// Its index in `containers` or `initContainers`. A patch must list containers in this order.
    pub position: usize,
    /// `spec…resources`.
    pub desired: Resources,
    /// `status…allocatedResources`: the requests that the kubelet has admitted.
    pub allocated: Option<Amounts>,
    /// `status…resources`: the runtime's values, or the allocated ones if the container is not running.
    pub actual: Option<Resources>,
    /// The resources whose `resizePolicy` is `RestartContainer`.
    pub restarts_on: RestartsOn,
    /// The values of `desired` that were rounded down to whole bytes.
    pub fractions: FractionalBytes,
    /// It has a startup CPU boost that another controller will revert.
    pub is_boosted: bool,
    /// The kubelet may add DRA claims to the limits in `actual` (KEP-5517).
    pub has_claimed_limits: bool,
    /// From the metrics API. Empty unless a command has read that, and it has a sample.
    pub usage: Amounts,
    pub restart_count: u32,
    pub state: ContainerState,
    /// `lastState.terminated`.
    pub previous_termination: Option<ContainerTermination>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RestartsOn {
    pub cpu: bool,
    pub memory: bool,
}

/// Memory values with fractional bytes in the spec. The kubelet reports them rounded, so status never equals the spec.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FractionalBytes {
    pub requests: bool,
    pub limits: bool,
}

impl FractionalBytes {
    pub const fn of(self, key: ResourceKey) -> bool {
        match key {
            ResourceKey::RequestsMemory => self.requests,
            ResourceKey::LimitsMemory => self.limits,
            ResourceKey::RequestsCpu | ResourceKey::LimitsCpu => false,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ContainerState {
    Running {
        since: Option<Timestamp>,
        ready: bool,
    },
    /// With the reason, such as `CrashLoopBackOff`.
    Waiting {
        reason: Box<str>,
    },
    Terminated(ContainerTermination),
    /// No status yet.
    Unknown,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ContainerTermination {
    pub reason: Box<str>,
    pub exit_code: i32,
    pub started_at: Option<Timestamp>,
    pub finished_at: Option<Timestamp>,
}

impl ContainerTermination {
    pub(crate) fn is_oom_kill(&self) -> bool {
        &*self.reason == "OOMKilled"
    }
}

/// The field manager of kapr's resizes, unless `--field-manager` names another.
pub(crate) const FIELD_MANAGER: &str = "kubectl-kapr";

impl PodView {
    pub(crate) fn is_resized_by_kapr(&self) -> bool {
        self.resized_by.as_deref() == Some(FIELD_MANAGER)
    }

    /// Why the pod no longer counts as a replica, if it does not. A finished pod can stay in the API for months.
    pub(crate) const fn gone_reason(&self) -> Option<&'static str> {
        match self.phase {
            PodPhase::Succeeded => Some("the pod has finished"),
            PodPhase::Failed => Some("the pod has failed"),
            _ if self.terminating => Some("the pod is terminating"),
            PodPhase::Pending | PodPhase::Running | PodPhase::Unknown => None,
        }
    }

    /// Whether the pod counts as a replica.
    pub(crate) const fn is_live(&self) -> bool {
        self.gone_reason().is_none()
    }

    /// Whether it is a replica that has started.
    pub(crate) fn is_running(&self) -> bool {
        self.is_live() && self.phase == PodPhase::Running
    }

    pub fn is_ready(&self) -> bool {
        self.ready_since.is_some()
    }

    /// Whether `status.observedGeneration` shows that the kubelet has not seen the latest spec yet.
    pub(crate) fn has_unobserved_spec(&self) -> bool {
        self.observed_generation.is_some_and(|observed| observed < self.generation)
    }

    /// The spec resources of the named containers. Missing containers are omitted.
    pub(crate) fn desired_of<'a>(&self, names: impl IntoIterator<Item = &'a String>) -> ContainerResources {
        names.into_iter().filter_map(|name| Some((name.clone(), self.containers.get(name.as_str())?.desired))).collect()
    }

    /// Whether the pod has init containers other than sidecars.
    pub(crate) fn has_init_containers(&self) -> bool {
        self.containers.iter().any(|(_, view)| view.role == ContainerRole::Init)
    }

    /// The [`effective_resources`] of the containers if they had the values from `resources_of`. Ignores `pod_level`.
    pub(crate) fn effective_container_resources(
        &self,
        resources_of: impl Fn(&str, &ContainerView) -> Resources,
    ) -> Resources {
        self.effective_with(&resources_of)
    }

    /// Not generic, so that its sort is not compiled for each caller.
    fn effective_with(&self, resources_of: &dyn Fn(&str, &ContainerView) -> Resources) -> Resources {
        let entry = |(name, view): (&Arc<str>, &ContainerView)| {
            (view.position, view.role, resources_of(name, view).with_implied_requests())
        };
        // Fast path for large plans: without init containers, the order does not matter.
        if !self.has_init_containers() {
            return effective_resources(
                self.containers.iter().map(entry).map(|(_, role, resources)| (role, resources)),
            );
        }
        let mut ordered = self.containers.iter().map(entry).collect::<Vec<_>>();
        ordered.sort_by_key(|(position, ..)| *position);
        effective_resources(ordered.into_iter().map(|(_, role, resources)| (role, resources)))
    }

    /// Whether this view is older than `other`, a view of the same pod: a lower generation, or the same one with a
    /// lower numeric resourceVersion.
    pub(crate) fn is_older_than(&self, other: &Self) -> bool {
        if self.generation != other.generation {
            return self.generation < other.generation;
        }
        match (self.resource_version.parse::<u64>(), other.resource_version.parse::<u64>()) {
            (Ok(version), Ok(other_version)) => version < other_version,
            _ => false,
        }
    }
}

impl ContainerView {
    /// A value of `actual`, for comparison with a spec. A limit that DRA claims may have raised above the spec's counts
    /// as the spec's, so only the pod's conditions tell whether a decrease has been applied.
    pub(crate) fn actual_without_claims(&self, key: ResourceKey) -> Option<u64> {
        let actual = self.actual?.get(key)?;
        let ceiling = self.desired.get(key).filter(|_| self.has_claimed_limits && key.is_limit());
        Some(ceiling.map_or(actual, |ceiling| actual.min(ceiling)))
    }

    /// The current termination, or else the previous one.
    pub(crate) const fn last_termination(&self) -> Option<&ContainerTermination> {
        if let ContainerState::Terminated(end) = &self.state { Some(end) } else { self.previous_termination.as_ref() }
    }

    /// Whether changing these keys restarts the container: one restart for the whole change (KEP-1287).
    pub(crate) fn restarts_for(&self, changes: &Resources) -> bool {
        changes.present().any(|(key, _)| if key.is_cpu() { self.restarts_on.cpu } else { self.restarts_on.memory })
    }
}

/// The target pod of an eviction. The UID is needed because names are reused.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub struct Target {
    pub name: Box<str>,
    pub uid: PodUid,
}

/// The label that ties a pod of a StatefulSet or DaemonSet to its revision.
pub(crate) const REVISION_HASH: &str = "controller-revision-hash";

/// The label with which a DaemonSet counts a pod as up to date, whatever its revision.
pub(crate) const TEMPLATE_GENERATION: &str = "pod-template-generation";

/// The annotation in which the API server counts the changes of a DaemonSet's template.
pub(crate) const GENERATION_ANNOTATION: &str = "deprecated.daemonset.template.generation";

/// The labels of which a pod needs one to be up to date.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CurrentTemplate<'a> {
    pub hash: Option<&'a str>,
    pub generation: Option<u32>,
}

impl CurrentTemplate<'_> {
    pub(crate) fn matches(self, pod: &PodView) -> bool {
        pod.template_hash.as_deref() == self.hash
            || (self.generation.is_some() && pod.template_generation == self.generation)
    }
}

/// Whether the pod is known to come from a template other than the current one.
pub(crate) fn has_older_template(pod: &PodView, current: CurrentTemplate<'_>) -> bool {
    current.hash.is_some() && pod.template_hash.is_some() && !current.matches(pod)
}
