//! Events of `kapr evict`, the input of every eviction view.
//!
//! Each event is self-contained. Text from the cluster is not sanitized here; the renderer does that.

use std::sync::Arc;

use jiff::Timestamp;
use serde::Serialize;

use super::budget::BudgetView;
use super::mode::Mode;
use super::objects::{ResponderState, ResponderView};
use super::outcome::EvictResult;
use super::pod_state::PodState;
use crate::core::base::level::Level;
use crate::core::model::pod::PodUid;
use crate::core::model::suggestion::Hint;

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "kind", rename_all_fields = "camelCase")]
pub(crate) enum Event {
    Started(Started),
    /// A pod's eviction changed.
    Pod(Box<PodEvent>),
    /// The mode changed, for the reason in `message`.
    Mode {
        mode: Mode,
        message: String,
    },
    /// An informational message or warning.
    Notice {
        level: Level,
        message: Hint,
    },
    /// The last event.
    Result(Box<EvictResult>),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Started {
    pub context: Option<String>,
    pub namespace: String,
    pub operator: String,
    pub mode: Mode,
    /// Pod names in eviction order.
    pub pods: Vec<Box<str>>,
    pub max_unavailable: usize,
    /// Those of `--node`, separated by commas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PodEvent {
    /// Set if the command spans several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub name: Box<str>,
    pub uid: PodUid,
    pub node: Option<Arc<str>>,
    pub state: PodState,
    /// When this state began.
    pub since: Timestamp,
    /// In activation order; empty until the eviction has started.
    pub responders: Vec<ResponderView>,
    /// Why the pod could not be evicted yet.
    pub blocked: Option<Blocked>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

impl PodEvent {
    pub(crate) fn active_responder(&self) -> Option<&ResponderView> {
        self.responders.iter().find(|responder| responder.state == ResponderState::Active)
    }
}

/// Details of a blocked eviction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Blocked {
    /// Rejected attempts so far.
    pub attempts: u32,
    /// When the first rejection was observed.
    pub since: Timestamp,
    pub next_try: Timestamp,
    /// The API server's message.
    pub message: String,
    /// The current state of the PDBs that select the pod.
    pub budgets: Vec<BudgetView>,
    /// Whether the PDB has blocked the pod while it was not ready, which `unhealthyPodEvictionPolicy: AlwaysAllow`
    /// would prevent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub by_unhealthy_pod_policy: bool,
}
