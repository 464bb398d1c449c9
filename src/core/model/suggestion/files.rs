//! When a suggested command may repeat the user's `-f`.

use std::collections::BTreeSet;

use super::Suggestion;
use crate::core::model::workload::WorkloadRef;

/// Recommendation files that another command can read again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Files {
    /// `-f` and `-R`, each with a leading space.
    pub flags: String,
    /// All that the flags select, including those that this command has left out.
    pub workloads: BTreeSet<WorkloadRef>,
}

impl Files {
    pub(crate) fn select_exactly<'a>(&self, workloads: impl IntoIterator<Item = &'a WorkloadRef>) -> bool {
        self.workloads.iter().eq(workloads.into_iter().collect::<BTreeSet<_>>())
    }

    /// Makes the command read the files. It keeps its names unless the files select the same workloads. `None` if the
    /// files lack one of them.
    pub(crate) fn read_by(&self, command: Suggestion) -> Option<Suggestion> {
        if self.select_exactly(command.workloads()) {
            return Some(command.selecting(&self.flags));
        }
        let has_all = command.workloads().all(|workload| self.workloads.contains(workload));
        has_all.then(|| command.with_flags(&self.flags))
    }
}
