//! The current usage of the pods that a plan cuts.

use std::collections::BTreeSet;

use super::{PreflightDepth, PreflightRunner};
use crate::core::model::pod::PodView;
use crate::core::model::pod::current_usage::{CurrentUsage, NoUsage};
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::RunSpec;
use crate::core::record::standing::lowered;
use crate::engine::hazards::{HARM_TIMEOUT, READ_TIMEOUT};

impl PreflightRunner<'_> {
    pub(super) fn has_unknown_hpas(&self, namespace: &str) -> bool {
        let failed = self.connection.failures().reads();
        failed.iter().any(|read| read.would_list("horizontalpodautoscalers", Some(namespace)))
    }

    /// Empty without a cut, so that a raise never waits for the metrics API. A recommendation and the text of a pull
    /// request have the history instead.
    pub(super) async fn current_usage(
        &self,
        workload: &WorkloadView,
        pods: &[PodView],
        spec: &RunSpec,
        depth: PreflightDepth,
    ) -> Result<CurrentUsage, NoUsage> {
        let target = spec.recommendation.containers();
        let replicas = pods.iter().filter(|pod| workload.has_replica(pod));
        let current = replicas.clone().map(|pod| pod.accepted_of(target.keys())).collect::<BTreeSet<_>>();
        let cuts = lowered(target, &current);
        if depth == PreflightDepth::Recommendation || cuts.is_empty() {
            return Ok(CurrentUsage::default());
        }

        let is_revert = spec.branch.as_ref().is_some_and(|branch| branch.has_revert);
        let can_refuse = !is_revert && cuts.settings().any(|cut| cut.slot.key.is_limit());
        let limit = if can_refuse { HARM_TIMEOUT } else { READ_TIMEOUT };
        self.hazard_reader().usage(workload, &replicas.collect::<Vec<_>>(), limit).await
    }
}
