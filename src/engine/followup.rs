//! The reads of the follow-up check: HPAs, and the history around each workload's runs.

use std::collections::BTreeMap;
use std::time::Duration;

use super::preflight::PreflightRunner;
use super::usage::QueryProgress;
use crate::cluster::resources::keda;
use crate::core::analysis::selector::SelectorScope;
use crate::core::analysis::source::PrometheusSource;
use crate::core::analysis::usage::WorkloadUsage;
use crate::core::model::pod::PodView;
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::error::PreflightError;
use crate::core::record::journal::Record;
use crate::core::status::followup::{ChangedWorkload, Purpose};

impl PreflightRunner<'_> {
    /// Reads the HPAs only if a request was lowered.
    pub(crate) async fn changed_workload(
        &self,
        record: &Record,
        workload: &WorkloadView,
        pods: &[PodView],
    ) -> ChangedWorkload {
        let mut changed = ChangedWorkload::of(record, workload, pods, self.clock.now());
        if changed.lowers_a_request() {
            let hpas = keda::autoscalers(&self.connection.read, &workload.reference).await;
            changed.hpas = hpas.map_err(|error| error.to_string());
        }
        changed
    }

    /// The history of each workload that needs one, in order. Prometheus is not asked if none does.
    pub(crate) async fn follow_up_usage(
        &self,
        source: &PrometheusSource,
        workloads: &[Option<ChangedWorkload>],
        purpose: Purpose,
        notices: &mut Vec<String>,
        progress: QueryProgress<'_>,
    ) -> Result<Vec<Option<WorkloadUsage>>, PreflightError> {
        let now = self.clock.now();
        let mut by_span = BTreeMap::<Duration, Vec<(usize, &ChangedWorkload)>>::new();
        for (index, workload) in workloads.iter().enumerate() {
            if let Some(workload) = workload
                && let Some(span) = workload.span(purpose, now)
            {
                by_span.entry(span).or_default().push((index, workload));
            }
        }
        let mut histories = vec![None; workloads.len()];
        let Some((_, first)) = by_span.values().flatten().next() else { return Ok(histories) };
        let scope = SelectorScope::Namespace(&first.reference.namespace);
        let source = self.find_prometheus(source, scope, "--verify", notices).await?;
        for (span, group) in by_span {
            let targets = group.iter().map(|(_, workload)| workload.usage_target(purpose)).collect::<Vec<_>>();
            let usage = self.usage(&source, &targets, None, span, notices, progress).await?;
            for ((index, _), usage) in group.into_iter().zip(usage) {
                histories[index] = Some(usage);
            }
        }
        Ok(histories)
    }
}
