//! What `commit -f` has proposed for a workload on the branch.

use std::collections::BTreeSet;

use super::BranchReader;
use crate::commands::branch::deployed::Deployed;
use crate::commands::commit::proposal::Proposal;
use crate::core::model::resources::ContainerResources;
use crate::error::CommandResult;
use crate::repository::committed::SourceQuery;

pub(super) struct Proposals {
    /// Oldest first, up to the first other commit that changes the workload's files.
    pub leading: Vec<Proposal>,
    /// The last proposal for each value, anywhere on the branch.
    pub latest_values: ContainerResources,
}

impl BranchReader<'_> {
    pub(super) async fn proposals(
        &self,
        query: &SourceQuery,
        deployed: &Deployed,
        files: &BTreeSet<String>,
    ) -> CommandResult<Proposals> {
        let changed = deployed.changed.intersection(files).map(String::as_str).collect::<Vec<_>>();
        let commits = self.git.messages(&format!("{}..{}", deployed.base, self.head), "", &changed).await?;
        let by_commit = commits.iter().rev().map(|(id, message)| Proposal::in_message(id, message)).collect::<Vec<_>>();

        let uid = query.live.workload["metadata"]["uid"].as_str().unwrap_or_default();
        let is_own = |proposal: &Proposal| proposal.workload == query.workload && proposal.uid == uid;
        let all = by_commit.iter().flat_map(|found| found.iter().rev()).filter(|proposal| is_own(proposal));
        let latest_values = all.flat_map(|proposal| proposal.values.settings()).collect();
        let leading =
            by_commit.into_iter().take_while(|found| !found.is_empty()).flat_map(|found| found.into_iter().rev());
        Ok(Proposals { leading: leading.filter(is_own).collect(), latest_values })
    }
}

impl Proposals {
    /// What the first proposal for each value has replaced, if HEAD still has a proposed value there.
    pub(super) fn replaced(&self, head: &ContainerResources) -> ContainerResources {
        let newest_first = self.leading.iter().rev().flat_map(|proposal| proposal.replaced.settings());
        let first: ContainerResources = newest_first.collect();
        let proposed = self.leading.iter().flat_map(|proposal| proposal.values.settings());
        let kept = proposed.filter(|setting| head.has(setting)).map(|setting| setting.slot).collect::<BTreeSet<_>>();
        first.settings().filter(|setting| kept.contains(&setting.slot)).collect()
    }
}
