//! The inputs of a run, shared by the runner and its reconcile loop: the request and the clients that execute it.

use tokio::sync::mpsc;
use tokio::time::Instant;

use super::in_flight::InFlightByNode;
use crate::clock::Clock;
use crate::cluster::KubeCluster;
use crate::core::eviction::objects::Target;
use crate::core::journal::{Entry, Record};
use crate::core::model::pod::PodUid;
use crate::core::model::revision::Revision;
use crate::core::model::workload::WorkloadView;
use crate::core::run::observation::Command;
use crate::engine::adopt::DeployGate;
use crate::engine::lease::ProcessIdentity;
use crate::metrics::Metrics;
use crate::store::StoredRecord;

/// The identity and clients that execute a run.
pub struct Runner<'a, S> {
    pub cluster: &'a KubeCluster,
    pub store: &'a S,
    pub clock: &'a dyn Clock,
    /// `None` without an analysis.
    pub metrics: Option<&'a dyn Metrics>,
    /// Tells the deploy command when the workload is held and applying is safe.
    pub deploy_gate: &'a DeployGate,
    /// Shared with the other runs of this process, if any.
    pub in_flight: Option<&'a InFlightByNode>,
    /// Evicts pods that do not fit on their node.
    pub evictor: Option<&'a dyn PodEvictor>,
    /// This process, as a lease holder.
    pub process: &'a ProcessIdentity,
    /// The API server's minor version.
    pub server_minor: u32,
    /// The kubeconfig context, for display.
    pub context: Option<String>,
}

/// Returns the record entries that start or resume the run, or an error that declines it.
///
/// The second argument is `None` once this process holds the lease. It is the holder's name in an earlier call, made
/// before asking that holder to stop, so that a declined request does not stop another run.
pub type FirstEntriesFn<'a, E> = Box<dyn Fn(&Record, Option<&str>) -> Result<Vec<Entry>, E> + Send + Sync + 'a>;

/// A request to start or continue a run.
pub struct RunRequest<'a, E> {
    pub workload: WorkloadView,
    /// When `workload` was read. With `None`, the reconcile loop reads it again at once.
    pub read_at: Option<Instant>,
    /// An earlier read of the record, if any. Compare-and-swap protects against a stale one.
    pub cached_record: Option<StoredRecord>,
    pub first_entries: FirstEntriesFn<'a, E>,
    /// Set by `rollback` and `abort`; `None` to start or resume a run.
    pub initial_command: Option<Command>,
    /// Signals and other commands for the running process.
    pub commands: mpsc::UnboundedReceiver<Command>,
    /// When `--timeout` expires.
    pub deadline: Option<Instant>,
    /// The revision of this run, if it may stop an active run and take over (`--supersede`).
    pub supersede: Option<Revision>,
}

/// Evicts pods in the background. Completion is observed through the pod watch.
pub trait PodEvictor: Send + Sync {
    fn begin(&self, target: Target);

    /// Cancels pending evictions. Idempotent.
    fn cancel_all(&self);

    /// Deletes the eviction requests that a crashed kapr process left for these pods. Best effort.
    fn delete_orphaned_requests(&self, pods: Vec<PodUid>);
}
