//! What the `persist` subcommands require of a workload's record.

use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::Record;

/// Why a `persist` subcommand is refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum PersistRefusal {
    RunUnfinished { workload: WorkloadRef, run: u32 },
}

/// Refuses `persist clear`, which removes the policies, while a run is active.
pub(crate) fn check_can_clear(record: &Record, workload: &WorkloadRef) -> Result<(), PersistRefusal> {
    let Some(run) = record.active() else { return Ok(()) };
    Err(PersistRefusal::RunUnfinished { workload: workload.clone(), run: run.started.run })
}
