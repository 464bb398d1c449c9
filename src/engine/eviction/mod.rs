//! The eviction engine: watches the cluster, performs the writes that `core::eviction` decides, and emits events. At
//! most one write per pod is in flight.

mod namespaces;
mod pod_slot;
mod reconcile;
pub(crate) mod router;
mod tasks;
mod watches;

pub(crate) use self::namespaces::{NamespaceEviction, evict_all};
pub(crate) use self::tasks::EvictionTasks;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::clock::Clock;
use crate::core::eviction::event::Event;
use crate::core::eviction::mode::Mode;
use crate::core::eviction::off_target::ExpectedValues;
use crate::core::eviction::outcome::EvictStopReason;
use crate::core::eviction::responder_failure::OnResponderFailure;
use crate::core::eviction::surge::PodMove;
use crate::core::eviction::surge::detachment::DeploymentId;
use crate::core::eviction::surge::route::{Route, SurgePolicy};
use crate::core::eviction::verdict::Verdict;
use crate::core::model::pod::{PodUid, Target};

/// Receives the events of one `evict` call.
pub(crate) type EvictionEventSink<'a> = &'a mut (dyn FnMut(Timestamp, &Event) + Send);

/// How long the cluster's eviction controllers may leave work pending before they are assumed absent.
pub(crate) const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long 403 responses must persist before the command stops. A freshly started API server rejects every request.
const FORBIDDEN_GRACE: Duration = Duration::from_secs(5);

/// Runs evictions in one namespace.
pub(crate) struct EvictionRunner<'a, L> {
    /// The client for pods and `lifecycle.k8s.io` objects.
    pub lifecycle: &'a L,
    pub clock: &'a dyn Clock,
    pub namespace: String,
    /// `user@host`.
    pub operator: String,
    /// The kubeconfig context, for display.
    pub context: Option<String>,
}

/// How the pods of Deployments move. A pod without a route is simply evicted.
pub(crate) struct SurgePlan {
    pub(crate) routes: BTreeMap<PodUid, Route>,
    pub(crate) router: Arc<router::Router>,
}

/// The pods to evict, and how.
pub(crate) struct EvictionSpec {
    /// In eviction order.
    pub targets: Vec<Target>,
    /// The evictions stop once a new pod lacks these values.
    pub expected: Vec<ExpectedValues>,
    pub mode: Mode,
    /// `Ok` to fall back to drive mode if no controller responds in `Mode::Request`; otherwise the reason not to.
    pub fallback: Result<(), String>,
    /// `None` if the caller limits unavailability itself.
    pub max_unavailable: Option<usize>,
    /// The nodes that are being emptied. If there are any, `max_unavailable` applies to each workload.
    pub nodes: Vec<String>,
    pub surge: Option<SurgePlan>,
    pub on_responder_failure: OnResponderFailure,
    /// The targets that are left alone, with the reason.
    pub refused: BTreeMap<PodUid, String>,
    /// Empty if the caller has chosen the pods by other rules.
    pub verdicts: BTreeMap<PodUid, Verdict>,
    /// When to withdraw the evictions that have not finished.
    pub deadline: Option<Instant>,
    /// Stop requests, such as signals.
    pub stops: mpsc::UnboundedReceiver<EvictStopReason>,
}

impl EvictionSpec {
    fn surge_policy(&self) -> Option<SurgePolicy> {
        self.surge.as_ref().map(|surge| surge.router.policy)
    }

    fn new_move(&self, pod: &PodUid, deployment: DeploymentId) -> PodMove {
        let may_get_node = self.verdicts.get(pod).is_some_and(|verdict| verdict.may_get_node);

        let mut pod_move = PodMove::new(deployment);
        pod_move.node_wait.is_short = self.surge_policy() == Some(SurgePolicy::WhereNeeded) && !may_get_node;
        pod_move
    }
}
