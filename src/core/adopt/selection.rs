//! Which of the workloads that match a label selector are adopted.

use std::fmt;

use super::preflight::adoptable_values;
use crate::core::journal::Record;
use crate::core::model::resources::template_differences;
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::error::ValuesError;

/// Why a labelled workload is left out.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum SkipReason {
    NoValidatedRun,
    RunUnfinished,
    RecordUnreadable,
    Denied,
    Overtaken,
    /// The template had the values, and is back at the earlier ones. That may be a deliberate revert.
    Reverted,
}

impl fmt::Display for SkipReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoValidatedRun => "no validated run",
            Self::RunUnfinished => "a run is unfinished",
            Self::RecordUnreadable => "the record cannot be read",
            Self::Denied => "the values are denied",
            Self::Overtaken => "the template has changed since the run",
            Self::Reverted => "the template was reverted; name a workload to adopt it again",
        })
    }
}

/// Why the workload is left out. Any other obstacle is an error of its preflight, which stops the command.
pub(crate) fn skip_reason(record: &Record, workload: &WorkloadView) -> Option<SkipReason> {
    if record.active().is_some() {
        return Some(SkipReason::RunUnfinished);
    }
    if record.validated().is_none() {
        return Some(SkipReason::NoValidatedRun);
    }
    match adoptable_values(record, &workload.reference).ok()?.still_current(record, workload) {
        Err(ValuesError::Denied { .. }) => Some(SkipReason::Denied),
        Err(ValuesError::Overtaken { .. }) => Some(SkipReason::Overtaken),
        Err(ValuesError::OnlyInjected { .. }) => None,
        Ok(values) => {
            let has_lost_values = !template_differences(&values.target, &workload.template).is_empty();
            (values.ended_as_persisted && has_lost_values).then_some(SkipReason::Reverted)
        }
    }
}
