//! Collects a workload's values at HEAD, at the merge base, on the deployed and upstream branches, and after the merge.

use std::sync::Arc;

use super::BranchReader;
use crate::cluster::resources::hpas::declared_hpa;
use crate::core::model::workload::hpa::Hpa;
use crate::core::preflight::branch::values::{BranchValues, UpstreamValues};
use crate::error::CommandResult;
use crate::repository::committed::{Rendition, SourceQuery};
use crate::workflows::branch::deployed::{Deployed, Problem};

impl BranchReader {
    pub(super) fn compare(
        &self,
        query: &SourceQuery,
        deployed: &Deployed,
        base: Option<&Rendition>,
        head: &Rendition,
    ) -> BranchValues {
        let base_values = base.map_or_else(|| query.live_values(), |base| base.values.clone());
        BranchValues {
            deployed: base_values.clone(),
            base: base_values,
            head: head.values.clone(),
            checkout: deployed.checkout,
            deployed_branch: deployed.branch.name(),
            pinned: deployed.pinned.clone(),
            new_replicas: head.replicas().filter(|new| base.and_then(Rendition::replicas) != Some(*new)),
            new_autoscalers: base.and_then(|base| changed_autoscalers(query, base, head)),
            new_pods: head.new_pods(base, query),
            has_own_commits: deployed.base != self.head,
            outside_containers: base.map_or_default(|base| base.changes_outside_containers(head)),
            other_changes: base.map_or_else(|| vec!["its whole manifest".into()], |base| base.other_changes(head)),
            ..BranchValues::default()
        }
    }

    pub(super) async fn branch_values(
        &self,
        query: &Arc<SourceQuery>,
        deployed: &Deployed,
        base: Option<&Rendition>,
        head: &Rendition,
    ) -> CommandResult<Result<BranchValues, Problem>> {
        let mut values = self.compare(query, deployed, base, head);
        if let Some(base) = base
            && deployed.has_advanced()
            && let Err(problem) = self.read_deployed(query, deployed, base, &mut values).await?
        {
            return Ok(Err(problem));
        }
        if let Some(upstream) = &deployed.upstream
            && deployed.checkout.has_newer_upstream()
        {
            // A commit that does not render has none of the values.
            let values_at = async |commit: &str| {
                let rendition = self.render(commit, query, Some(base.unwrap_or(head))).await?;
                CommandResult::Ok(rendition.map_or_default(|rendition| rendition.values))
            };
            let fork = self.git.fork_point(upstream, &self.head).await?;
            let at_fork = values_at(fork.as_ref().unwrap_or(&self.head)).await?;
            values.upstream =
                Some(UpstreamValues { name: upstream.name(), at_fork, tip: values_at(&upstream.commit).await? });
        }
        Ok(Ok(values))
    }

    /// Adds what the deployed branch has by now, and what a merge makes of that.
    async fn read_deployed(
        &self,
        query: &Arc<SourceQuery>,
        deployed: &Deployed,
        base: &Rendition,
        values: &mut BranchValues,
    ) -> CommandResult<Result<(), Problem>> {
        let tip = match self.render(&deployed.branch.commit, query, Some(base)).await? {
            Ok(tip) => tip,
            Err(error) => return Ok(Err(Problem::at(&deployed.branch.name(), &error))),
        };
        values.deployed = tip.values.clone();
        // A forge does not merge a conflict.
        let Some(merge) = &deployed.merge else { return Ok(Ok(())) };
        Ok(match self.render(&merge.tree, query, Some(base)).await? {
            Ok(merged) => {
                values.new_autoscalers = changed_autoscalers(query, &tip, &merged);
                values.merged = Some(merged.values);
                Ok(())
            }
            Err(error) => Err(Problem::at("the merge", &error)),
        })
    }
}

/// Those of `after`, if their specs differ from those of `before`.
fn changed_autoscalers(query: &SourceQuery, before: &Rendition, after: &Rendition) -> Option<Vec<Hpa>> {
    let [old, new] = [before, after].map(|rendition| rendition.autoscalers.iter().map(|object| &object["spec"]));
    let hpas = after.autoscalers.iter().filter_map(|object| declared_hpa(object, &query.workload));
    old.ne(new).then(|| hpas.collect())
}
