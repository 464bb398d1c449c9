//! Report data and totals, built from run records. `render/report/` formats them.

mod effect;
mod pods;
mod price;
mod run;
mod usage;

#[cfg(test)]
mod tests;

use jiff::Timestamp;

pub(crate) use self::effect::{RequestsChange, RunEffect, UnknownEffect};
pub(crate) use self::pods::{CurrentPod, LiveWorkload, PodRow, ReportPods};
pub(crate) use self::price::Prices;
pub(crate) use self::run::{
    EvaluatorMeasurements, NewPodValues, ObservationGap, ReportInputs, ReportStatus, RollbackOption, RunReport,
    TargetValue,
};
pub(crate) use self::usage::{UsageChart, ValueStep};

use super::followup::FollowUp;
use crate::core::model::workload::WorkloadRef;

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Report {
    pub generated_at: Timestamp,
    pub context: Option<String>,
    pub scope: ReportScope,
    pub prices: Option<Prices>,
    /// Sorted by namespace and name.
    pub runs: Vec<RunReport>,
    /// Workloads whose record is unreadable, with the reason.
    pub unread: Vec<(WorkloadRef, String)>,
    /// The summary of the failed reads.
    pub not_read: Option<String>,
    /// With `--verify`. They are in no total.
    pub releases: Vec<ReleaseReport>,
}

/// A workload without a run, whose values a release has lowered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ReleaseReport {
    pub workload: WorkloadRef,
    pub follow_up: FollowUp,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ReportScope {
    Workload,
    Namespace(String),
    AllNamespaces,
}

/// Sums over the workloads of a report.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Totals {
    /// Summed over the workloads whose change is known.
    pub change: RequestsChange,
    /// Workloads whose pods have new values.
    pub changed: usize,
    /// Workloads without a change that is still in effect.
    pub unchanged: usize,
    /// Workloads excluded from the sums.
    pub unknown: usize,
    /// Also excluded: their values may not stay.
    pub needing_attention: usize,
    /// Those of them that have regressed.
    pub regressed: usize,
}

impl Report {
    pub(crate) fn totals(&self) -> Totals {
        let start = Totals { unknown: self.unread.len(), ..Totals::default() };
        self.runs.iter().fold(start, |totals, run_report| match run_report.effect {
            _ if run_report.needs_attention() => Totals {
                needing_attention: totals.needing_attention + 1,
                regressed: totals.regressed + usize::from(run_report.has_regressed()),
                ..totals
            },
            RunEffect::Changed(change) => {
                Totals { change: totals.change.plus(change), changed: totals.changed + 1, ..totals }
            }
            RunEffect::Unchanged | RunEffect::Lost => Totals { unchanged: totals.unchanged + 1, ..totals },
            RunEffect::Unknown(_) => Totals { unknown: totals.unknown + 1, ..totals },
        })
    }

    /// The run, if the report is about a single workload.
    pub(crate) fn single_run(&self) -> Option<&RunReport> {
        self.runs.first().filter(|_| self.scope == ReportScope::Workload)
    }

    /// The number of runs with this status.
    pub(crate) fn count(&self, status: ReportStatus) -> usize {
        self.runs.iter().filter(|run_report| run_report.status == status).count()
    }
}
