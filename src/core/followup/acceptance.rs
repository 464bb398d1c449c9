//! What `allow` accepts for a run whose lowered values stand.

use crate::core::journal::Record;
use crate::core::model::resources::ContainerResources;
use crate::core::model::revision::Revision;
use crate::core::standing::timeline::Cut;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Acceptable {
    pub revision: Revision,
    /// The run's values that the follow-up check judges.
    pub values: ContainerResources,
}

/// One for each revision, newest first.
pub(crate) fn acceptable(record: &Record, cuts: &[Cut]) -> Vec<Acceptable> {
    let mut found = Vec::<Acceptable>::new();
    for run in record.all_runs().iter().rev().filter(|run| run.is_validated()) {
        let values: ContainerResources =
            cuts.iter().map(Cut::setting).filter(|one| run.started.target.has(one)).collect();
        let revision = run.started.revision.clone();
        if !values.is_empty() && found.iter().all(|known| known.revision != revision) {
            found.push(Acceptable { revision, values });
        }
    }
    found
}
