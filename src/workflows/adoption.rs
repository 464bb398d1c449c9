//! The preflight of an adoption, which gives a starting pod some time. `adopt` and `commit --drop-blocked` share it.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cli::args::prometheus::PrometheusFlags;
use crate::cli::session::Session;
use crate::cli::ui::streams::inform;
use crate::clock::Clock as _;
use crate::core::analysis::source::PrometheusSource;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::error::{AdoptionError, PreflightError};
use crate::core::rollout::adopt::options::AdoptOptions;
use crate::core::rollout::final_check::starting_pod;
use crate::engine::adopt::preflight::{AdoptionCheck, Selected};
use crate::engine::preflight::PreflightFailure;
use crate::workflows::credentials::CredentialGuard;

/// For all workloads of a command together, and at most `--hold-timeout`.
pub(crate) const MAX_WAIT: Duration = Duration::from_mins(2);

const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct AdoptionPreflight {
    options: AdoptOptions,
    selected: Selected,
    /// Set once the first workload waits.
    deadline: OnceLock<Instant>,
}

impl AdoptionPreflight {
    pub(crate) const fn new(options: AdoptOptions, selected: Selected) -> Self {
        Self { options, selected, deadline: OnceLock::new() }
    }

    /// Asks the `snapshot`, and after a wait the `live` session. `left_out` has values that the manifest lacks.
    pub(crate) async fn check(
        &self,
        snapshot: &Session,
        live: &Session,
        workload: &WorkloadRef,
        left_out: &ContainerResources,
    ) -> Result<AdoptionCheck, PreflightFailure> {
        let prometheus = |recorded: Option<&PrometheusSource>| prometheus_of(live, recorded);
        let check = async |session: &Session| {
            Box::pin(session.preflight().check_adoption(workload, self.options, self.selected, left_out, &prometheus))
                .await
        };

        let first = check(snapshot).await;
        let Err(PreflightFailure::Refused(PreflightError::Adoption(error))) = &first else { return first };
        if !matches!(**error, AdoptionError::PodNotReady { has_values: false, .. }) {
            return first;
        }

        Box::pin(self.await_starting_pods(live, workload)).await?;
        check(live).await
    }

    async fn await_starting_pods(&self, live: &Session, reference: &WorkloadRef) -> Result<(), PreflightFailure> {
        let patience = self.options.hold_timeout.map_or(MAX_WAIT, |timeout| timeout.min(MAX_WAIT));
        let deadline = *self.deadline.get_or_init(|| Instant::now() + patience);
        let Some(workload) = live.cluster.workload(reference).await? else { return Ok(()) };

        let mut has_said_so = false;
        while Instant::now() < deadline {
            let pods = live.cluster.pods(&workload).await?.pods;
            let Some(pod) = starting_pod(&workload, &pods, live.clock.now()) else { break };
            if !std::mem::replace(&mut has_said_so, true) {
                let limit = humantime::format_duration(patience);
                inform(&[format!("{}: waiting up to {limit} for pod {} to start", reference.label(true), pod.name)]);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// That of the `KAPR_PROMETHEUS_*` variables, or else the `recorded` one if the user trusts it, or else a discovered one.
pub(crate) fn prometheus_of(session: &Session, recorded: Option<&PrometheusSource>) -> PrometheusSource {
    // The variables name the user's own Prometheus, which knows nothing of a demo.
    let named = PrometheusFlags::default().resolve().ok().filter(|_| !session.is_embedded).unwrap_or_default();
    let guard = CredentialGuard { session, trusted_source: None, yes: true, warn: &|_| {} };
    let recorded = recorded.filter(|source| !named.is_configured() && source.missing_secret_flags().is_empty());
    recorded.and_then(|source| guard.if_trusted(source)).unwrap_or(named)
}
