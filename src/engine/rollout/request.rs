//! The inputs of a run, shared by the runner and its reconcile loop: the request and the clients that execute it.

use std::sync::{Arc, OnceLock};

use tokio::time::Instant;

use super::in_flight::InFlightByNode;
use crate::clock::Clock;
use crate::cluster::KubeCluster;
use crate::core::analysis::source::PrometheusSource;
use crate::core::model::pod::{PodUid, Target};
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::hazards::{Hazard, Response, WritePath};
use crate::core::record::journal::Entry;
use crate::core::record::startup::trial::TrialLog;
use crate::core::rollout::intent::RunIntent;
use crate::engine::Shutdown;
use crate::engine::adopt::DeployGate;
use crate::engine::lease::ProcessIdentity;
use crate::engine::preflight::PreflightRunner;
use crate::metrics::Metrics;
use crate::store::StoredRecord;

/// The identity and clients that execute a run.
pub(crate) struct Runner<'a, S> {
    pub cluster: &'a KubeCluster,
    pub store: &'a S,
    pub clock: &'a dyn Clock,
    /// `None` without an analysis.
    pub metrics: Option<&'a dyn Metrics>,
    /// Reads the history for the hazards, if there is a `history_source`.
    pub preflight: &'a PreflightRunner<'a>,
    pub history_source: Option<PrometheusSource>,
    /// Tells the deploy command when the workload is held and applying is safe.
    pub deploy_gate: &'a DeployGate,
    /// Shared with the other runs of this process, if any.
    pub in_flight: Option<&'a InFlightByNode>,
    /// Evicts pods that do not fit on their node.
    pub evictor: Option<&'a dyn PodEvictor>,
    /// Stops the run at a signal or at its `--timeout`.
    pub shutdown: &'a Shutdown,
    /// This process, as a lease holder.
    pub process: &'a ProcessIdentity,
    /// The API server's minor version.
    pub server_minor: u32,
    /// Set if a trial pod fails, and the user may read its log.
    pub trial_log: Arc<OnceLock<TrialLog>>,
    /// The kubeconfig context, for display.
    pub context: Option<String>,
}

/// A request to start or continue a run.
pub(crate) struct RunRequest {
    pub workload: WorkloadView,
    /// When `workload` was read. With `None`, the reconcile loop reads it again at once.
    pub read_at: Option<Instant>,
    /// An earlier read of the record, if any. Compare-and-swap protects against a stale one.
    pub cached_record: Option<StoredRecord>,
    pub intent: RunIntent,
    /// The revision of the run, which a request to take over names.
    pub revision: Revision,
    /// Those that the preflight has named.
    pub hazards: Vec<Hazard>,
    /// The Prometheus that may be asked for later ones. An unconfigured one is discovered.
    pub history_source: Option<PrometheusSource>,
    /// A person has confirmed this workload at a prompt of its own, which has named those hazards.
    pub is_confirmed_at_prompt: bool,
}

impl RunRequest {
    /// The entry by which a run goes on after someone has raised a value in its template.
    pub(super) fn reconfirmation(&self) -> Option<Entry> {
        let was_stopped = self.hazards.iter().any(|hazard| hazard.response(WritePath::Continue) == Response::Stop);
        (was_stopped && self.is_confirmed_at_prompt)
            .then(|| Entry::Reconfirmed { template: self.workload.template.clone() })
    }
}

/// Evicts pods in the background. Completion is observed through the pod watch.
pub(crate) trait PodEvictor: Send + Sync {
    fn begin(&self, target: Target);

    /// Cancels pending evictions. Idempotent.
    fn cancel_all(&self);

    /// Deletes the eviction requests that a crashed kapr process left for these pods. Best effort.
    fn delete_orphaned_requests(&self, pods: Vec<PodUid>);
}
