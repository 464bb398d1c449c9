//! Values that were committed for review before any run: what the runs have said about them since.

use super::Standing;
use crate::core::journal::{Record, RunSummary};
use crate::core::model::resources::{ContainerResources, contains_values, entries, from_entries, value_of};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// They stand, or the template has them anyway.
    Accepted,
    /// No run has validated all of them.
    Open,
    /// With the reason.
    Failed(String),
}

impl Standing {
    /// The verdict on `values` as a whole: a value that has failed together with others may pass without them.
    pub(crate) fn verdict(
        &self,
        record: &Record,
        template: &ContainerResources,
        values: &ContainerResources,
    ) -> Verdict {
        if self.unproven(template, values).is_empty() {
            return Verdict::Accepted;
        }
        let has_tried = |target: &ContainerResources| {
            let own = from_entries(entries(target).filter(|(name, ..)| template.contains_key(*name)));
            !own.is_empty() && contains_values(values, &own)
        };
        if let Some(denial) = record.compacted.denied.values().find(|denial| has_tried(&denial.target)) {
            return Verdict::Failed(format!("run {} denied the values: {}", denial.run, denial.cause));
        }
        // A denial that is no longer listed was lifted.
        let is_rolled_back = |run: &&RunSummary| run.outcome.cause().is_some_and(|cause| !cause.denies_revision());
        match record.all_runs().iter().rfind(|run| has_tried(&run.started.target)).filter(is_rolled_back) {
            Some(run) => Verdict::Failed(format!("run {} was rolled back", run.started.run)),
            None => Verdict::Open,
        }
    }

    /// Those of `values` that neither stand, nor are in the template by right.
    pub(crate) fn unproven(&self, template: &ContainerResources, values: &ContainerResources) -> ContainerResources {
        let (standing, restored) = (self.values(), self.restored.as_ref().map(|restored| &restored.values));
        from_entries(entries(values).filter(|(name, key, value)| {
            let is_rejected = restored.is_some_and(|restored| value_of(restored, name, *key).is_some());
            let is_in = |values| value_of(values, name, *key) == Some(*value);
            !is_in(&standing) && (is_rejected || !is_in(template))
        }))
    }
}
