//! The reads of the follow-up check: HPAs, and the history around each workload's runs.

use std::time::Duration;

use jiff::Timestamp;

use super::preflight::PreflightRunner;
use super::usage::QueryProgress;
use crate::cluster::resources::keda;
use crate::core::analysis::series::selector::SelectorScope;
use crate::core::analysis::source::PrometheusSource;
use crate::core::analysis::usage::{UsageTarget, WorkloadUsage};
use crate::core::model::pod::PodView;
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::error::PreflightError;
use crate::core::record::journal::Record;
use crate::core::status::followup::{ChangedWorkload, FollowUp, Purpose};

impl PreflightRunner<'_> {
    /// Reads the HPAs and the namespace only if a request was lowered.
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
            changed.percentiles = self.percentiles(workload).await;
        }
        changed
    }

    /// One result for each workload. Prometheus is not asked if none needs a history.
    pub(crate) async fn follow_ups(
        &self,
        source: &PrometheusSource,
        workloads: &[Option<ChangedWorkload>],
        purpose: Purpose,
        notices: &mut Vec<String>,
        progress: QueryProgress<'_>,
    ) -> Result<Vec<Followed>, PreflightError> {
        let mut check = FollowUpCheck::new(workloads, purpose, self.clock.now());
        let targets = check.targets();
        let Some(first) = targets.first() else { return Ok(check.results) };

        let scope = SelectorScope::Namespace(&first.namespace);
        let source = self.find_prometheus(source, scope, "--verify", notices).await?;
        self.usage(&source, &targets, None, notices, progress, &mut |index, usage| check.judge(index, usage)).await?;
        Ok(check.results)
    }
}

/// What was read for one workload. Both are `None` if it is gone, or has neither a run nor a cut.
#[derive(Clone, Default)]
pub(crate) struct Followed {
    /// Also `None` if no lowered value stands.
    pub follow_up: Option<FollowUp>,
    /// Only for [`Purpose::Charts`].
    pub usage: Option<WorkloadUsage>,
}

/// Judges each workload as soon as its history has been read.
pub(crate) struct FollowUpCheck<'a> {
    checked: Vec<CheckedWorkload<'a>>,
    purpose: Purpose,
    /// In the order of the workloads.
    pub results: Vec<Followed>,
}

struct CheckedWorkload<'a> {
    index: usize,
    workload: &'a ChangedWorkload,
    span: Duration,
}

impl<'a> FollowUpCheck<'a> {
    pub(crate) fn new(workloads: &'a [Option<ChangedWorkload>], purpose: Purpose, now: Timestamp) -> Self {
        let checked = workloads.iter().enumerate().filter_map(|(index, workload)| {
            let workload = workload.as_ref()?;
            Some(CheckedWorkload { index, workload, span: workload.span(purpose, now)? })
        });
        Self { checked: checked.collect(), purpose, results: vec![Followed::default(); workloads.len()] }
    }

    pub(crate) fn targets(&self) -> Vec<UsageTarget> {
        self.checked.iter().map(|one| one.workload.usage_target(self.purpose, one.span)).collect()
    }

    /// `target` is an index into [`Self::targets`].
    pub(crate) fn judge(&mut self, target: usize, usage: WorkloadUsage) {
        let CheckedWorkload { index, workload, .. } = self.checked[target];
        let follow_up = workload.follow_up(&usage);
        self.results[index] = Followed { follow_up, usage: (self.purpose == Purpose::Charts).then_some(usage) };
    }
}
