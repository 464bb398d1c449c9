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

use futures::future::BoxFuture;
use jiff::Timestamp;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::clock::Clock;
use crate::core::eviction::event::Event;
use crate::core::eviction::mode::Mode;
use crate::core::eviction::off_target::ExpectedValues;
use crate::core::eviction::outcome::EvictStopReason;
use crate::core::eviction::responder_failure::ResponderFailure;
use crate::core::eviction::surge::route::Route;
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

/// What `--surge` has planned for the pods of Deployments.
pub(crate) struct SurgePlan {
    pub(crate) routes: BTreeMap<PodUid, Route>,
    pub(crate) router: Arc<router::Router>,
}

/// Asks whether these pods follow, although a responder has failed for another one.
pub(crate) type FailureQuestion =
    Box<dyn Fn(ResponderFailure, Vec<Box<str>>) -> BoxFuture<'static, bool> + Send + Sync>;

/// What becomes of the other pods of a workload after a responder has failed.
pub(crate) enum OnResponderFailure {
    Continue,
    Stop,
    Ask(FailureQuestion),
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
    /// When to withdraw the evictions that have not finished.
    pub deadline: Option<Instant>,
    /// Stop requests, such as signals.
    pub stops: mpsc::UnboundedReceiver<EvictStopReason>,
}
