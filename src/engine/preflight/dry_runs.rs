//! The server-side dry runs of a plan's resizes.

use std::time::Duration;

use futures::future::join_all;

use super::{PreflightDepth, PreflightFailure, PreflightRunner};
use crate::cluster::WriteMode;
use crate::cluster::errors::OperationError;
use crate::core::model::pod::PodView;
use crate::core::model::pod::resize_errors::ResizePatchResult;
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::DryRunResult;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::plan::Plan;
use crate::core::rollout::effect::Resize;

/// The maximum number of pod shapes to dry-run. A shape is a group of pods with an identical patch.
const MAX_SHAPES: usize = 32;

/// How long a dry run retries after 429 responses.
const DRY_RUN_RETRY_BUDGET: Duration = Duration::from_mins(1);

impl PreflightRunner<'_> {
    /// Dry-runs the resize of one pod of each shape.
    pub(super) async fn dry_runs(
        &self,
        workload: &WorkloadView,
        plan: &Plan,
        pods: &[PodView],
        depth: PreflightDepth,
    ) -> Result<Vec<DryRunResult>, PreflightFailure> {
        if !matches!(depth, PreflightDepth::Plan | PreflightDepth::Run) {
            return Ok(Vec::new());
        }
        let resizes = plan.shapes().into_iter().take(MAX_SHAPES).filter_map(|shape| {
            let first = &plan.pods[*shape.first()?];
            let view = pods.iter().find(|pod| pod.uid == first.uid)?;
            let eligible = first.eligibility.as_ref().ok()?;
            Some((shape, Resize::new(view, (*eligible.changes).clone(), &workload.pod_level)))
        });
        let namespace = &workload.reference.namespace;
        let responses = join_all(resizes.map(|(shape, resize)| async move {
            match self.dry_run(namespace, &resize).await {
                ResizePatchResult::Forbidden { message } => {
                    Err(PreflightFailure::Refused(PreflightError::ResizeForbidden(message)))
                }
                ResizePatchResult::Throttled { message, .. }
                | ResizePatchResult::Retryable { message }
                | ResizePatchResult::Lost { message } => {
                    let operation = "dry-run the resize".to_owned();
                    Err(PreflightFailure::RequestFailed(OperationError { operation, reason: message }))
                }
                response => Ok(DryRunResult { pod: resize.name, pods: shape, response }),
            }
        }));
        responses.await.into_iter().collect()
    }

    /// Retries after a 429, which is safe because a dry run stores nothing.
    async fn dry_run(&self, namespace: &str, resize: &Resize) -> ResizePatchResult {
        let mut remaining = DRY_RUN_RETRY_BUDGET;
        loop {
            match self.cluster.resize(namespace, resize, WriteMode::DryRun).await.result {
                ResizePatchResult::Throttled { wait, .. } if wait <= remaining => {
                    remaining -= wait;
                    tokio::time::sleep(wait).await;
                }
                response => return response,
            }
        }
    }
}
