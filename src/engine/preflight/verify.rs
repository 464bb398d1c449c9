//! The startup check of `--verify` and of the default: adds a trial pod if the change needs one, or notes why there can be none.

use super::{PreflightFailure, PreflightRunner};
use crate::cluster::rbac::{RbacFeature, permissions_for};
use crate::cluster::resources::pod_config;

use crate::core::analysis::caveat::{Gap, GapReason, OptionalCheck};

use crate::core::model::pod::PodView;
use crate::core::preflight::capacity::{NodeDetail, surge, trial_room};

use crate::core::preflight::startup::{TrialContext, standby_gap};
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::core::record::startup::StartupMode;

impl PreflightRunner<'_> {
    /// Adds the startup check, unless `spec` sets it itself.
    pub(super) async fn choose_startup_check(
        &self,
        report: &mut PreflightReport,
        spec: &RunSpec,
        pods: &[PodView],
    ) -> Result<(), PreflightFailure> {
        if spec.policy.verify_startup.is_none() && report.wants_trial(spec) {
            report.safety.startup_warning = None;
            match self.check_trial(report, spec, pods).await? {
                Ok(standby) => {
                    report.chosen_startup = Some(StartupMode::Pod);
                    report.not_checked.extend(standby);
                }
                Err(reason) => report.not_checked.push(Gap::whole(OptionalCheck::Startup, reason)),
            }
        }
        Ok(())
    }

    /// Why no node would take the trial pod. Best effort: `None` if anything cannot be read.
    async fn lack_of_node(&self, report: &PreflightReport, context: &TrialContext) -> Option<GapReason> {
        let (read, namespace) = (&self.connection.read, &report.workload.reference.namespace);
        let template = &context.workload["spec"]["template"];
        // A pod that names its node bypasses the scheduler.
        let pod = report.trial_candidate().filter(|_| template["spec"]["nodeName"].is_null())?;
        let name = &report.plan.pods.iter().find(|planned| planned.uid == pod.uid)?.name;
        let nodes = self.cluster.capacity.list(read, surge::MAX_NODES).await?;
        let manifest = pod_config::pod(read, namespace, name).await.ok()??;
        let occupied = report.plan.eligible().filter_map(|(planned, _)| planned.node.as_deref()).collect();
        let open = trial_room::open_nodes(template, &manifest, &nodes, &occupied);
        if open.is_empty() {
            return Some(GapReason::NoNodeForTrial);
        }
        for name in open {
            let capacity = self.cluster.capacity.read(read, namespace, vec![name], NodeDetail::Pods).await;
            if trial_room::fits(&pod, capacity.first()?) {
                return None;
            }
        }
        Some(GapReason::NoRoomForTrial)
    }

    /// What a trial pod would not cover, or why there can be none.
    async fn check_trial(
        &self,
        report: &PreflightReport,
        spec: &RunSpec,
        pods: &[PodView],
    ) -> Result<Result<Option<Gap>, GapReason>, PreflightFailure> {
        let (reference, values) = (&report.workload.reference, spec.recommendation.containers());
        let mut permissions = permissions_for(RbacFeature::VerifyStartup);
        permissions.retain(|permission| permission.required);
        if let Some(first) = self.missing_permissions(&reference.namespace, &permissions).await?.first() {
            return Ok(Err(GapReason::Other(format!(
                "a trial pod needs permission to {first}; see check --grant=verify-startup"
            ))));
        }
        let context = self.cluster.trial_context(reference).await?;
        if let Some(reason) =
            context.blocker(reference.kind, values).map(|blocker| blocker.reason()).or_else(|| context.doubt())
        {
            return Ok(Err(GapReason::Other(format!("an extra pod is not safe: {reason}"))));
        }
        if let Some(reason) = self.lack_of_node(report, &context).await {
            return Ok(Err(reason));
        }
        let owned = pods.iter().filter(|pod| report.workload.has_replica(pod));
        let standby = standby_gap(&self.cluster.leases(reference).await, owned.clone());
        if let Some(gap) = standby.as_ref().filter(|_| owned.clone().any(|pod| !pod.is_ready())) {
            return Ok(Err(GapReason::Other(format!("{}, and may never become ready", gap.reason))));
        }
        Ok(self
            .cluster
            .trial_rejection(reference, &context, values)
            .await
            .map(GapReason::Other)
            .map_or(Ok(standby), Err))
    }
}
