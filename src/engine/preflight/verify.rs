//! `--verify`: adds the checks that suit the change, and notes why the others are impossible.
//!
//! - `--verify` refuses a workload if its Prometheus fails, an analysis setting cannot work, or a check in the plan has
//!   become impossible.
//! - It lists throttling as not checked for idle pods.
//! - If the pods already have the values, `--verify` checks only those that an aborted run left.

use super::analysis::Strictness;
use super::{PreflightFailure, PreflightRunner};
use crate::cluster::rbac::{RbacFeature, permissions_for};
use crate::cluster::resources::pod_config;
use crate::core::analysis::auto;
use crate::core::analysis::caveat::{Gap, GapReason, OptionalCheck};
use crate::core::analysis::policy::EvaluatorSpec;
use crate::core::model::pod::PodView;
use crate::core::preflight::capacity::{NodeDetail, surge, trial_room};
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::startup::{TrialContext, standby_gap};
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::core::record::startup::StartupMode;

impl PreflightRunner<'_> {
    /// Chooses each check that `spec` does not set itself.
    pub(super) async fn choose_checks(
        &self,
        report: &mut PreflightReport,
        spec: &RunSpec,
        pods: &[PodView],
    ) -> Result<(), PreflightFailure> {
        let lowered = report.lowered_values(spec);
        if !spec.policy.analysis.is_enabled() && !lowered.is_empty() {
            self.choose_analysis(report, spec, pods).await;
            let skips_middle_steps = report.skips_middle_steps(spec);
            if let Some(analysis) = &mut report.resolved_analysis {
                analysis.chosen.skips_middle_steps = skips_middle_steps;
            }
        }
        if spec.policy.verify_startup.is_none() && report.needs_trial(spec) {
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

    async fn choose_analysis(&self, report: &mut PreflightReport, spec: &RunSpec, pods: &[PodView]) {
        let mut spec = spec.clone();
        spec.policy.analysis.evaluators = vec![EvaluatorSpec { name: auto::NAME.to_owned(), threshold: None }];
        match Box::pin(self.check_analysis(report, &spec, pods.to_vec(), Strictness::BestEffort)).await {
            Err(PreflightError::PrometheusNotConfigured { reason, provider_hint, .. }) => {
                report.notices.extend(provider_hint.map(|hint| format!("To check metrics, pass these flags {hint}")));
                report.not_checked.push(Gap::whole(OptionalCheck::Metrics, GapReason::NoPrometheus(reason)));
            }
            // Any other error is a mistake to correct or an outage, not a reason to go on without metrics.
            checked => report.analysis_check = checked,
        }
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
            return Ok(Err(GapReason::Other(format!("a trial pod needs permission to {first}"))));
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
