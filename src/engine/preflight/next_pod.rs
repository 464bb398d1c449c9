//! Asks admission about the next pod, for a plan, a run or an adoption.

use super::PreflightRunner;
use crate::cluster::ClusterError;
use crate::core::adopt::with_live_requests;
use crate::core::journal::Run;
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, contains_values};
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::next_pod::NextPod;
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::engine::persist::retry;

/// A change of a workload's template.
pub(crate) struct TemplateChange<'a> {
    pub workload: &'a WorkloadView,
    pub pods: &'a [PodView],
    pub values: &'a ContainerResources,
    /// The values that a rollback has restored. They count as today's, so that they raise no objection.
    pub undone: &'a ContainerResources,
}

impl PreflightRunner<'_> {
    /// For a plan or a run.
    pub(super) async fn check_next_pod(
        &self,
        preflight: &PreflightReport,
        spec: &RunSpec,
        pods: &[PodView],
    ) -> Result<NextPod, ClusterError> {
        // Such a run must be able to end its hold or finish its undo.
        let is_ending = |run: &Run| run.adoption.is_some() || run.is_rolling_back();
        if preflight.is_resumed(spec) && preflight.record.active().is_some_and(is_ending) {
            return Ok(NextPod::default());
        }
        let values = spec.recommendation.containers();
        let change = TemplateChange { workload: &preflight.workload, pods, values, undone: &ContainerResources::new() };
        if preflight.persist.is_some() {
            self.require_next_pod(&change).await
        } else {
            Ok(self.try_next_pod(&change).await)
        }
    }

    /// For a command that changes the template: a dry run without an answer is retried, and then an error.
    pub(crate) async fn require_next_pod(&self, change: &TemplateChange<'_>) -> Result<NextPod, ClusterError> {
        retry(|| self.ask_admission(change)).await
    }

    /// For a command that only warns.
    pub(crate) async fn try_next_pod(&self, change: &TemplateChange<'_>) -> NextPod {
        self.ask_admission(change).await.unwrap_or_else(|error| NextPod::unanswered(&error.to_string()))
    }

    async fn ask_admission(&self, change: &TemplateChange<'_>) -> Result<NextPod, ClusterError> {
        let TemplateChange { workload, pods, values, undone } = *change;
        let mut values = values.clone();
        // An injected container is in no template.
        values.retain(|name, _| workload.template.contains_key(name));
        if workload.reference.kind.has_immutable_template() || contains_values(&workload.template, &values) {
            return Ok(NextPod::default());
        }
        let owned = pods.iter().filter(|pod| workload.owns(pod));
        let target = with_live_requests(values, &workload.template, owned);
        Box::pin(self.cluster.next_pod(workload, &target, undone)).await
    }
}
