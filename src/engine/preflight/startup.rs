//! Preflight for the startup check (its permissions, and whether its mode is safe) and for the health recheck.

use super::{PreflightFailure, PreflightRunner};
use crate::cluster::KubeLifecycle;
use crate::cluster::eviction::Lifecycle as _;
use crate::cluster::eviction::permissions::permissions_to_evict;
use crate::cluster::rbac::{RbacFeature, permissions_for};
use crate::core::eviction::mode::Mode;
use crate::core::evidence::preflight::SafetyChecks;
use crate::core::evidence::recheck::unhealthy_pods;
use crate::core::journal::Record;
use crate::core::model::pod::PodView;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::{PermissionPurpose, RunSpec};
use crate::core::startup::{StartupMode, preflight};

impl PreflightRunner<'_> {
    pub(crate) async fn safety_checks(
        &self,
        workload: &WorkloadView,
        record: &Record,
        pods: &[PodView],
        spec: &RunSpec,
    ) -> Result<SafetyChecks, PreflightFailure> {
        let (values, mode, now) = (spec.recommendation.containers(), spec.policy.verify_startup, self.clock.now());
        let owned = pods.iter().filter(|pod| workload.owns(pod));
        Ok(SafetyChecks {
            startup_refusal: self.startup_refusal(workload, values, mode).await?,
            startup_warning: preflight::warning(mode, workload, values, pods),
            unhealthy: unhealthy_pods(&record.summaries(now), values, owned, now),
        })
    }

    pub(crate) async fn require_startup_permissions(
        &self,
        namespace: &str,
        mode: Option<StartupMode>,
    ) -> Result<(), PreflightFailure> {
        let Some(mode) = mode else { return Ok(()) };
        let mut permissions = permissions_for(RbacFeature::VerifyStartup);
        if mode == StartupMode::Replace {
            let has_lifecycle_api = KubeLifecycle::new(self.connection, self.field_manager).is_served().await?;
            // This mode evicts a pod instead of creating a trial pod, and deletes a replacement that does not start.
            permissions.retain(|permission| permission.verb == "delete");
            permissions.extend(permissions_to_evict(Mode::detect(has_lifecycle_api)));
        }
        self.require_permissions(namespace, &permissions, PermissionPurpose::Run).await
    }

    /// Why the startup check cannot run in this mode.
    pub(crate) async fn startup_refusal(
        &self,
        workload: &WorkloadView,
        values: &ContainerResources,
        mode: Option<StartupMode>,
    ) -> Result<Option<PreflightError>, PreflightFailure> {
        let reference = &workload.reference;
        Ok(match mode {
            None => None,
            Some(StartupMode::Pod) => self.cluster.trial_context(reference).await?.refusal(reference, values),
            Some(StartupMode::Replace) => preflight::replace_refusal(reference, &self.cluster.budget(workload).await?),
        })
    }
}
