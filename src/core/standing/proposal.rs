//! Values that were committed for review before any run: what the runs have said about them since.
//!
//! A commit proposes a request of 50m and a limit of 96Mi:
//!
//! | the runs have | verdict |
//! |---|---|
//! | validated both | `Accepted` |
//! | validated only 50m | `Open`, with 96Mi unproven |
//! | rolled back 50m, alone or with 96Mi | `Failed` |
//! | rolled back 50m together with 64Mi | `Open`: 50m may pass without 64Mi |

use super::Standing;
use crate::core::journal::{Record, RunSummary};
use crate::core::model::resources::{ContainerResources, Setting, contains_values};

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
            // No commit has the values of an injected container.
            let own = target.settings().filter(|setting| template.contains_key(&setting.slot.container));
            let own = own.collect::<ContainerResources>();
            !own.is_empty() && contains_values(values, &own)
        };
        if let Some(denial) = record.compacted.denied.values().find(|denial| has_tried(&denial.target)) {
            return Verdict::Failed(format!("run {} denied the values: {}", denial.run, denial.cause));
        }
        // A denial that is no longer listed was lifted.
        let is_rolled_back = |run: &&RunSummary| {
            let is_allowed = record.compacted.allowed_runs.contains(&run.started.run);
            !is_allowed && run.outcome.cause().is_some_and(|cause| !cause.denies_revision())
        };
        match record.all_runs().iter().rfind(|run| has_tried(&run.started.target)).filter(is_rolled_back) {
            Some(run) => Verdict::Failed(format!("run {} was rolled back", run.started.run)),
            None => Verdict::Open,
        }
    }

    /// Those of `values` that do not stand. A value that the template has needs no proof, unless it was rolled back.
    pub(crate) fn unproven(&self, template: &ContainerResources, values: &ContainerResources) -> ContainerResources {
        let standing = self.values();
        let is_proven = |setting: &Setting| {
            let is_rolled_back =
                self.restored.as_ref().is_some_and(|restored| restored.values.amount(&setting.slot).is_some());
            standing.has(setting) || (template.has(setting) && !is_rolled_back)
        };
        values.settings().filter(|setting| !is_proven(setting)).collect()
    }
}
