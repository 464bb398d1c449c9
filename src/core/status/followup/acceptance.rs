//! What `allow` accepts for a run or release whose lowered values stand.

use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::ContainerResources;
use crate::core::record::journal::Record;
use crate::core::record::standing::timeline::{Author, Cut};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Acceptable {
    pub revision: Revision,
    /// The run's values that the follow-up check judges.
    pub values: ContainerResources,
}

/// One for each revision: the runs from the newest, and then the releases.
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

    for cut in cuts.iter().filter(|cut| cut.by == Author::Release) {
        let revision = Revision::of_release(cut.started);
        match found.iter_mut().find(|known| known.revision == revision) {
            Some(known) => known.values.set(cut.setting()),
            None => found.push(Acceptable { revision, values: [cut.setting()].into_iter().collect() }),
        }
    }
    found
}
