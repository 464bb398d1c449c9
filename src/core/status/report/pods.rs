//! The live state of a workload, and the pods of a run: previous values, current values and restarts.

use std::collections::BTreeMap;

use super::run::TargetValue;
use crate::core::model::pod::pod_health::{Restarts, restart_counts};
use crate::core::model::pod::{PodUid, PodView};
use crate::core::model::workload::WorkloadView;
use crate::core::record::journal::{PodDisposition, RecordedPod, Run};

/// The live state of a workload at report time.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum LiveWorkload {
    Present {
        workload: Box<WorkloadView>,
        pods: BTreeMap<PodUid, PodView>,
    },
    /// The workload was deleted.
    Gone,
    /// The workload or its pods could not be read; holds the error message.
    Unreadable(String),
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum ReportPods {
    /// The pods of the last run, ordered by step.
    Listed(Vec<PodRow>),
    /// For earlier runs, the record keeps only the count.
    Counted(usize),
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct PodRow {
    pub name: Box<str>,
    pub disposition: PodDisposition,
    /// Millicores or bytes, in the order of the target values; `None` if unset.
    pub before: Vec<Option<u64>>,
    pub now: CurrentPod,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum CurrentPod {
    Present {
        /// Actual values, in the order of the target values; `None` if unset or not reported.
        values: Vec<Option<u64>>,
        /// Container restarts since the run selected the pod.
        restarts: u32,
    },
    Gone,
    Unreadable,
}

pub(super) fn pod_rows(run: &Run, targets: &[TargetValue], live: &LiveWorkload) -> Vec<PodRow> {
    let row = |(uid, recorded): (&PodUid, &RecordedPod)| PodRow {
        name: recorded.name.clone(),
        disposition: recorded.disposition,
        before: targets.iter().map(|target| recorded.baseline.get(&target.container)?.get(target.key)).collect(),
        now: match live {
            LiveWorkload::Present { pods, .. } => {
                pods.get(uid).map_or(CurrentPod::Gone, |pod| current_pod(pod, &recorded.restarts, targets))
            }
            LiveWorkload::Gone => CurrentPod::Gone,
            LiveWorkload::Unreadable(_) => CurrentPod::Unreadable,
        },
    };
    let mut rows = run.pods.iter().map(row).collect::<Vec<_>>();
    rows.sort_by(|a, b| (step_sort_key(a.disposition), &a.name).cmp(&(step_sort_key(b.disposition), &b.name)));
    rows
}

/// The zero-based step that selected the pod. Excluded pods sort last.
const fn step_sort_key(disposition: PodDisposition) -> usize {
    match disposition {
        PodDisposition::Selected { step } => step,
        PodDisposition::Superseded | PodDisposition::Skipped | PodDisposition::Evicted | PodDisposition::Foreign => {
            usize::MAX
        }
    }
}

fn current_pod(pod: &PodView, restarts_at_selection: &Restarts, targets: &[TargetValue]) -> CurrentPod {
    let count = |restarts: &Restarts| restarts.values().fold(0_u32, |sum, count| sum.saturating_add(*count));
    CurrentPod::Present {
        values: actual_values(pod, targets),
        restarts: count(&restart_counts(pod)).saturating_sub(count(restarts_at_selection)),
    }
}

fn actual_values(pod: &PodView, targets: &[TargetValue]) -> Vec<Option<u64>> {
    let value = |target: &TargetValue| pod.containers.get(target.container.as_str())?.actual_without_claims(target.key);
    targets.iter().map(value).collect()
}
