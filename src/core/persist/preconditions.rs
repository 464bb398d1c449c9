//! What the `persist` subcommands require of a workload's record.

use crate::core::journal::{Record, Validated};
use crate::core::model::workload::WorkloadRef;

/// Why a `persist` subcommand is refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum PersistRefusal {
    NoValidatedRun(WorkloadRef),
    RunUnfinished { workload: WorkloadRef, run: u32 },
}

/// The run whose values a policy would persist.
pub(crate) fn run_to_persist<'a>(record: &'a Record, workload: &WorkloadRef) -> Result<Validated<'a>, PersistRefusal> {
    record.validated().ok_or_else(|| PersistRefusal::NoValidatedRun(workload.clone()))
}

/// Refuses `persist clear`, which removes the policies, while a run is active.
pub(crate) fn check_can_clear(record: &Record, workload: &WorkloadRef) -> Result<(), PersistRefusal> {
    let Some(run) = record.active() else { return Ok(()) };
    Err(PersistRefusal::RunUnfinished { workload: workload.clone(), run: run.started.run })
}
