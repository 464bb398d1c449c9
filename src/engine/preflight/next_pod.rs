//! Asks admission about the next pod, for a plan, a run or an adoption.

use super::{PreflightFailure, PreflightRunner};
use crate::cluster::ClusterError;
use crate::core::model::pod::PodView;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::next_pod::{NextPod, TemplateChange};
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::core::record::journal::{Record, Run};
use crate::core::record::standing::WorkloadFacts;
use crate::engine::persist::retry;

/// Such a run must be able to end its hold or finish its undo, whatever admission says.
fn is_ending(run: &Run) -> bool {
    run.adoption.is_some() || run.is_rolling_back()
}

impl PreflightRunner<'_> {
    /// For a plan or a run. Only a run that persists its values needs an answer.
    pub(super) async fn check_next_pod(
        &self,
        preflight: &PreflightReport,
        spec: &RunSpec,
        pods: &[PodView],
    ) -> Result<NextPod, ClusterError> {
        let PreflightReport { workload, record, .. } = preflight;
        if preflight.is_resumed(spec) && record.active().is_some_and(is_ending) {
            return Ok(NextPod::default());
        }
        let standing = WorkloadFacts::of(workload, pods, record).into_standing();
        let change = TemplateChange::new(workload, pods, &standing, spec.recommendation.containers());
        if preflight.persist.is_some() {
            return self.require_next_pod(workload, &change).await;
        }
        Ok(self.try_next_pod(workload, &change).await)
    }

    /// For a command that only warns.
    pub(crate) async fn try_next_pod(&self, workload: &WorkloadView, change: &TemplateChange) -> NextPod {
        let asked = Box::pin(self.cluster.next_pod(workload, change)).await;
        asked.unwrap_or_else(|error| NextPod::unanswered(&error.to_string()))
    }

    /// Refuses to resume a run that would persist values to which admission objects by now. Returns the warnings.
    pub(crate) async fn check_resumed_persistence(
        &self,
        workload: &WorkloadView,
        record: &Record,
    ) -> Result<Vec<String>, PreflightFailure> {
        let will_persist = |run: &&Run| !run.started.policy.persist.is_none() && !is_ending(run);
        let Some(run) = record.active().filter(will_persist) else { return Ok(Vec::new()) };
        self.require_no_objection(workload, record, &run.started.target).await
    }

    /// `target` has the values of an active run. Returns the warnings.
    async fn require_no_objection(
        &self,
        workload: &WorkloadView,
        record: &Record,
        target: &ContainerResources,
    ) -> Result<Vec<String>, PreflightFailure> {
        let pods = self.cluster.cached_pods(workload).await?;
        let standing = WorkloadFacts::of(workload, &pods, record).into_standing();
        let change = TemplateChange::new(workload, &pods, &standing, target);
        let next_pod = self.require_next_pod(workload, &change).await?;
        let Some(objection) = next_pod.objection else { return Ok(next_pod.not_checked) };
        let workload = workload.reference.clone();
        Err(PreflightFailure::Refused(PreflightError::NotAdmitted { workload, objection, is_on_pods: true }))
    }

    /// For a command that changes the template: a dry run without an answer is retried, and then an error.
    pub(crate) async fn require_next_pod(
        &self,
        workload: &WorkloadView,
        change: &TemplateChange,
    ) -> Result<NextPod, ClusterError> {
        retry(|| Box::pin(self.cluster.next_pod(workload, change))).await
    }
}
