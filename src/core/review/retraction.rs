//! Rolled-back values that the cluster has lost, and that a remote branch may still have.

use crate::core::model::resources::ContainerResources;
use crate::core::record::journal::{Record, RunSummary};

/// A run that had passed before its rollback, so that its values may have been pushed.
pub(crate) struct Retraction {
    pub run: RunSummary,
    values: ContainerResources,
}

impl Retraction {
    /// Looks at the last two runs, because adopting the restored values is a run of its own. Values that stand, or that
    /// the template has, are left out.
    pub(crate) fn find(record: &Record, standing: &ContainerResources, template: &ContainerResources) -> Option<Self> {
        let mut recent = record.all_runs().into_iter().rev().take(2);
        let run = recent.find(|run| run.has_passed() && run.outcome.cause().is_some())?;

        let tried = run.started.target.settings();
        let values: ContainerResources = tried.filter(|one| !standing.has(one) && !template.gives(one)).collect();
        (!values.is_empty()).then_some(Self { run, values })
    }

    /// Those of its values that a branch has gained since its merge base with the checkout.
    pub(crate) fn unpulled(&self, at_base: &ContainerResources, at_tip: &ContainerResources) -> ContainerResources {
        self.values.settings().filter(|one| at_tip.gives(one) && !at_base.gives(one)).collect()
    }
}
