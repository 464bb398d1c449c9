//! What the core may know of a pod. Everything optional in a manifest is settled once, in `cluster/translate.rs`.

use std::sync::Arc;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::containers::Containers;
use super::footprint::footprint;
use super::resources::{Amounts, ContainerResources, Key, Resources};

/// The UID of a pod: what is followed; a name may be used again.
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

/// A pod as it was last seen.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PodView {
    pub name: Box<str>,
    pub uid: PodUid,
    /// Orders two views of the same pod when both are numbers (Kubernetes >= 1.35 promises that they are).
    pub resource_version: Box<str>,
    /// `metadata.generation`: raised by every change of the spec.
    pub generation: i64,
    /// `status.observedGeneration`; `None` before 1.34, where the kubelet does not report it.
    pub observed_generation: Option<i64>,
    /// Shared with the other pods, like every word that many pods have in common.
    pub node: Option<Arc<str>>,
    pub owner_uid: Option<Arc<str>>,
    /// When the API server made it; for people only.
    pub created_at: Option<Timestamp>,
    /// `pod-template-hash` or `controller-revision-hash`.
    pub template_hash: Option<Arc<str>>,
    pub phase: PodPhase,
    pub terminating: bool,
    pub qos: QosClass,
    /// Pods of a lower priority may be sent away for this one when it grows; `None`: it sends nobody away.
    pub preempts_below: Option<i32>,
    /// Why this pod as a whole cannot be resized, whatever the target.
    pub oddity: Option<PodOddity>,
    /// `spec.resources` of the pod: what it asks for and may use as a whole. Mostly empty.
    pub own: Resources,
    /// The `Ready` condition: since when, if it is true.
    pub ready_since: Option<Timestamp>,
    /// The value of the condition `PodResizePending`, if it is there.
    pub resize_pending: Option<ResizeCondition>,
    /// The value of the condition `PodResizeInProgress`, if it is there.
    pub resize_in_progress: Option<ResizeCondition>,
    /// The field manager of the latest write to the `resize` subresource.
    pub resized_by: Option<Arc<str>>,
    /// Regular containers, sidecars and ordinary init containers by name.
    pub containers: Containers,
}

/// What makes a whole pod unfit for in-place resize (validation of the resize subresource).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PodOddity {
    /// A static pod's mirror: `static pods cannot be resized`.
    Mirror,
    /// `windows pods cannot be resized`.
    Windows,
}

/// A condition of type `PodResizePending` or `PodResizeInProgress`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResizeCondition {
    /// `Deferred`, `Infeasible`, `Error`, empty, or something newer than this program.
    pub reason: Box<str>,
    /// The kubelet's words, for people only.
    pub message: Box<str>,
    pub observed_generation: Option<i64>,
    pub since: Option<Timestamp>,
}

/// Where a container stands in the pod: ordinary init containers run before the others and are never a target.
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
    /// Its place among the containers of its kind in the spec: a patch has to name containers in the pod's own order.
    pub position: usize,
    /// `spec…resources`: what was asked for.
    pub desired: Resources,
    /// `status…allocatedResources`: requests the kubelet has granted.
    pub allocated: Option<Amounts>,
    /// `status…resources`: what the runtime really has (for a container that does not run: what was granted).
    pub actual: Option<Resources>,
    /// `resizePolicy` says `RestartContainer` for this resource.
    pub restarts_on: RestartsOn,
    /// Where `desired` is a fraction of a byte less than the spec says.
    pub fractions: Fractions,
    /// Somebody has given it more CPU for its start, and takes that back.
    pub is_boosted: bool,
    pub restart_count: u32,
    pub state: ContainerState,
    /// The way the container ended before the present one: reason and exit code.
    pub last_end: Option<ContainerEnd>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RestartsOn {
    pub cpu: bool,
    pub memory: bool,
}

/// Memory that the spec gives in fractions of a byte: the kubelet rounds what it reports, and so never ends a resize.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Fractions {
    pub requests: bool,
    pub limits: bool,
}

impl Fractions {
    pub const fn of(self, key: Key) -> bool {
        match key {
            Key::RequestsMemory => self.requests,
            Key::LimitsMemory => self.limits,
            Key::RequestsCpu | Key::LimitsCpu => false,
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
    Terminated(ContainerEnd),
    /// No status yet.
    Unknown,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ContainerEnd {
    pub reason: Box<str>,
    pub exit_code: i32,
    pub finished_at: Option<Timestamp>,
}

impl ContainerEnd {
    pub fn is_oom_kill(&self) -> bool {
        &*self.reason == "OOMKilled"
    }
}

impl PodView {
    pub fn is_ready(&self) -> bool {
        self.ready_since.is_some()
    }

    /// Requests and limits that the spec asks for, of the named containers; a missing container is left out.
    pub fn desired_of<'a>(&self, names: impl IntoIterator<Item = &'a String>) -> ContainerResources {
        names.into_iter().filter_map(|name| Some((name.clone(), self.containers.get(name.as_str())?.desired))).collect()
    }

    /// Containers that run to their end before the others begin.
    pub fn has_init_containers(&self) -> bool {
        self.containers.iter().any(|(_, view)| view.role == ContainerRole::Init)
    }

    /// What the containers of the pod ask for together, with these blocks instead of their own.
    pub fn footprint(&self, block: impl Fn(&str, &ContainerView) -> Resources) -> Resources {
        let one = |(name, view): (&Arc<str>, &ContainerView)| {
            (view.position, view.role, block(name, view).with_implied_requests())
        };
        // Thousands of pods are planned, and few have init containers: without them the order does not matter.
        if !self.has_init_containers() {
            return footprint(self.containers.iter().map(one).map(|(_, role, block)| (role, block)));
        }
        let mut ordered = self.containers.iter().map(one).collect::<Vec<_>>();
        ordered.sort_by_key(|(position, ..)| *position);
        footprint(ordered.into_iter().map(|(_, role, block)| (role, block)))
    }

    /// Whether this view is older than `other`, a view of the same pod: a lower generation, or the same one with a
    /// lower numeric resourceVersion.
    pub fn is_older_than(&self, other: &Self) -> bool {
        if self.generation != other.generation {
            return self.generation < other.generation;
        }
        match (self.resource_version.parse::<u64>(), other.resource_version.parse::<u64>()) {
            (Ok(mine), Ok(theirs)) => mine < theirs,
            _ => false,
        }
    }
}

impl ContainerView {
    /// The current termination, or else the previous one.
    pub const fn last_termination(&self) -> Option<&ContainerEnd> {
        if let ContainerState::Terminated(end) = &self.state { Some(end) } else { self.last_end.as_ref() }
    }

    /// Whether changing these keys restarts the container: one restart for the whole change (KEP-1287).
    pub fn restarts_for(&self, changes: &Resources) -> bool {
        changes
            .present()
            .any(|(key, _): (Key, u64)| if key.is_cpu() { self.restarts_on.cpu } else { self.restarts_on.memory })
    }
}
