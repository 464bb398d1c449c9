//! Gives the comparison of a deploy what git knows: whether an amount in the template has come from a manifest.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::BranchReader;
use crate::core::model::resources::{ContainerResources, Slot};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::branch::comparison::{Findings, GitPast, Lowering, Running};
use crate::error::CommandResult;

/// The most commits that are rendered for one workload.
const MAX_COMMITS: usize = 10;

impl BranchReader {
    /// `deployed`: the values of the deployed branch. Reads the history only if the template may lose an increase.
    pub(crate) async fn compare_deploy(
        &self,
        workload: &WorkloadRef,
        running: &Running,
        deployed: &ContainerResources,
        template: &ContainerResources,
    ) -> CommandResult<Findings> {
        let mut past = GitPast { deployed: deployed.clone(), from_manifest: BTreeSet::new() };
        let findings = running.compare(template, Some(&past));
        let mut doubts = findings.lost.iter().filter(|lost| !lost.is_only_on_pods).collect::<Vec<_>>();
        if doubts.is_empty() {
            return Ok(findings);
        }
        let Ok(query) = self.query(workload).await? else { return Ok(running.compare(template, None)) };

        if let Some(applied) = query.applied_values() {
            let applied = without_hotfixes(&applied, running, deployed);
            let had = doubts.extract_if(.., |lost| has_amount(&applied, &lost.slot, lost.old));
            past.from_manifest.extend(had.map(|lost| lost.slot.clone()));
        }

        let files = self.footprint(&self.head, &query).await?.files;
        let tip = self.deployed(&query).await?.map_or_else(|_| self.head.clone(), |known| known.branch.commit.clone());
        for commit in self.git.resource_commits(&tip, &files, Timestamp::UNIX_EPOCH, MAX_COMMITS).await? {
            if doubts.is_empty() {
                break;
            }
            let before = Box::pin(self.values_at(workload, &commit.parent)).await?.unwrap_or_default();
            if !doubts.iter().any(|lost| has_amount(&before, &lost.slot, lost.old)) {
                continue;
            }

            let after = Box::pin(self.values_at(workload, &commit.id)).await?.unwrap_or_default();
            let given_up = doubts.extract_if(.., |lost| {
                has_amount(&before, &lost.slot, lost.old) && !has_amount(&after, &lost.slot, lost.old)
            });
            let undeployed = given_up.filter(|lost| !running.has_got_amount_after(&lost.slot, commit.committed_at));
            past.from_manifest.extend(undeployed.map(|lost| lost.slot.clone()));
        }
        Ok(running.compare(template, Some(&past)))
    }

    /// Sets the increases that a merge of this source would take away.
    pub(crate) async fn find_lost_increases(
        &self,
        workload: &WorkloadRef,
        running: &Running,
        source: &mut super::BranchSource,
    ) -> CommandResult<()> {
        let values = &mut source.values;
        if values.changes_template() {
            let template = running.applied(values.after_merge(), &values.deployed);
            let mut lost = self.compare_deploy(workload, running, &values.deployed, &template).await?.lost;
            // A reviewer has edited that proposal, so git has had it.
            lost.retain(|one| one.old.is_none() || values.proposed.amount(&one.slot) != one.old);
            values.lost = lost;
        }
        Ok(())
    }
}

fn has_amount(manifest: &ContainerResources, slot: &Slot, amount: Option<u64>) -> bool {
    manifest.contains_key(&slot.container) && manifest.given(slot) == amount
}

/// A flag of the deploy command, such as `helm --set`, may put an amount into each applied manifest. But an amount that has
/// replaced a lower one of git is a hotfix, even if it was applied as a manifest.
fn without_hotfixes(
    applied: &ContainerResources,
    running: &Running,
    deployed: &ContainerResources,
) -> ContainerResources {
    let hotfixes = Lowering::old_values(&running.compare(deployed, None).lost);
    let mut values = applied.clone();
    for hotfix in hotfixes.settings() {
        if let Some(container) = values.get_mut(&hotfix.slot.container) {
            container.set(hotfix.slot.key, deployed.given(&hotfix.slot));
        }
    }
    values
}
