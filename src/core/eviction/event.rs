//! What happened to the pods that shall leave, for people and programs: one stream that every view reads.
//!
//! An event is complete in itself. Texts that came from the cluster are carried as they are; the reader makes them safe.

use std::sync::Arc;

use jiff::Timestamp;
use serde::Serialize;

use super::objects::ResponderView;
use super::outcome::EvictResult;
use crate::core::pod::PodUid;
use crate::core::rollout::event::Level;

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "kind", rename_all_fields = "camelCase")]
pub enum Event {
    Started(Started),
    /// The eviction of a pod went on.
    Pod(Box<PodEvent>),
    /// Who moves the evictions on changed.
    Mode {
        mode: Mode,
        /// Why.
        message: String,
    },
    /// Something that is no failure yet and that a person should know.
    Notice {
        level: Level,
        message: String,
    },
    /// The last event.
    Result(Box<EvictResult>),
}

/// Who moves evictions on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// The cluster's controllers: we only ask for the eviction.
    Request,
    /// This process plays the controllers of a cluster that has none.
    Drive,
    /// The cluster has no lifecycle API: pods are evicted through their subresource.
    Api,
}

/// The minor version of Kubernetes that brings controllers for evictions.
const CONTROLLERS: u32 = 38;

impl Mode {
    /// What to begin with. Kubernetes 1.37 has the API and no controllers; whoever runs them there all the same is noticed,
    /// and given way to.
    pub const fn first(is_served: bool, minor: u32, may_drive: bool) -> Self {
        match (is_served, may_drive) {
            (false, _) => Self::Api,
            (true, true) if minor < CONTROLLERS => Self::Drive,
            (true, _) => Self::Request,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Started {
    pub context: Option<String>,
    pub namespace: String,
    pub operator: String,
    pub mode: Mode,
    /// Names of the pods, in the order in which they are asked to leave.
    pub pods: Vec<Box<str>>,
    /// So many at a time.
    pub max_unavailable: usize,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PodEvent {
    pub name: Box<str>,
    pub uid: PodUid,
    pub node: Option<Arc<str>>,
    pub state: PodState,
    /// When this state began.
    pub since: Timestamp,
    /// In the order of their turns; empty until the eviction has begun.
    pub responders: Vec<ResponderView>,
    /// Why the pod could not be evicted yet.
    pub blocked: Option<Blocked>,
    /// What else there is to say.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// Where the eviction of a pod stands.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub enum PodState {
    /// Others go first.
    Queued,
    /// Asked for; nobody has begun.
    Requested,
    /// A responder of the pod is at work.
    Responding,
    /// The evictor asks for the pod's deletion.
    Evicting,
    /// The API server refuses the deletion for now.
    Blocked,
    /// The pod is being deleted.
    Terminating,
    /// Not wanted any more; the responder has to hear of it.
    Withdrawing,
    /// Nothing of the pod runs any more.
    Evicted,
    /// The eviction was withdrawn or cannot be; the pod stays.
    Stays,
}

/// The API server refuses the eviction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Blocked {
    /// Refusals so far.
    pub attempts: u32,
    /// Since the first one that was seen.
    pub since: Timestamp,
    pub next_try: Timestamp,
    /// In the API server's words.
    pub message: String,
    /// The budgets that cover the pod, as they are now.
    pub budgets: Vec<BudgetView>,
    /// The pod was not ready while blocked: `unhealthyPodEvictionPolicy: AlwaysAllow` would have allowed its eviction.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub by_unhealthy_pod_policy: bool,
}

/// A `PodDisruptionBudget`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BudgetView {
    pub name: String,
    pub healthy: i64,
    pub needed: i64,
    /// Pods that may be away beyond those that are.
    pub allowed: i64,
    /// Pods that it covers.
    pub expected: i64,
    /// Why nobody can tell how many may leave, in the words of its own condition.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub trouble: String,
    /// Its `minAvailable` is a number: with more pods there is room.
    #[serde(skip)]
    pub counts_pods: bool,
    /// Its `unhealthyPodEvictionPolicy` is `AlwaysAllow`.
    #[serde(skip)]
    pub always_allows_unhealthy: bool,
}

impl BudgetView {
    /// Whether it currently blocks the eviction of running pods that are not ready.
    pub const fn blocks_unhealthy(&self) -> bool {
        !self.always_allows_unhealthy && self.healthy < self.needed
    }

    /// Allows nothing, however many pods are ready.
    pub const fn is_hopeless(&self) -> bool {
        self.allowed <= 0 && self.expected > 0 && self.needed >= self.expected
    }
}
