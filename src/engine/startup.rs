//! Preflight reads for the startup check: permissions, and what makes a mode unsafe.

use super::before::{Before, NoFacts};
use crate::cluster::evict_rights::rights_to;
use crate::cluster::lifecycle::Lifecycle as _;
use crate::cluster::rights::{Purpose, rights_for};
use crate::cluster::{Cluster as _, KubeLifecycle};
use crate::core::before::Decided;
use crate::core::before::LackOf;
use crate::core::eviction::event::Mode;
use crate::core::evidence::preflight::Safety;
use crate::core::evidence::recheck::unhealthy_pods;
use crate::core::journal::Record;
use crate::core::objection::Objection;
use crate::core::pod::PodView;
use crate::core::resources::ContainerResources;
use crate::core::startup::{StartupMode, preflight};
use crate::core::workload::WorkloadView;

impl Before<'_> {
    pub(super) async fn safety(
        &self,
        workload: &WorkloadView,
        record: &Record,
        pods: &[PodView],
        decided: &Decided,
    ) -> Result<Safety, NoFacts> {
        let (values, mode, now) =
            (decided.recommendation.containers(), decided.policy.verify_startup, self.clock.now());
        Ok(Safety {
            startup_refusal: self.startup_refusal(workload, values, mode).await?,
            startup_warning: preflight::warning(mode, workload, values, pods),
            unhealthy: unhealthy_pods(
                &record.summaries(now),
                values,
                pods.iter().filter(|pod| workload.owns(pod)),
                now,
            ),
        })
    }

    pub(super) async fn expect_startup_permissions(
        &self,
        namespace: &str,
        mode: Option<StartupMode>,
    ) -> Result<(), NoFacts> {
        let Some(mode) = mode else { return Ok(()) };
        let mut permissions = rights_for(Purpose::VerifyStartup);
        if mode == StartupMode::Replace {
            let has_lifecycle_api = KubeLifecycle::new(self.connection, self.field_manager).is_served().await?;
            permissions.retain(|permission| permission.verb == "delete");
            permissions.extend(rights_to(if has_lifecycle_api { Mode::Request } else { Mode::Api }));
        }
        self.expect(namespace, &permissions, LackOf::Work).await
    }

    /// Why the check cannot run in this mode.
    pub(super) async fn startup_refusal(
        &self,
        workload: &WorkloadView,
        values: &ContainerResources,
        mode: Option<StartupMode>,
    ) -> Result<Option<Objection>, NoFacts> {
        let reference = &workload.reference;
        Ok(match mode {
            None => None,
            Some(StartupMode::Pod) => self.cluster.trial_context(reference).await?.refusal(reference, values),
            Some(StartupMode::Replace) => preflight::replace_refusal(reference, &self.cluster.budget(workload).await?),
        })
    }
}
