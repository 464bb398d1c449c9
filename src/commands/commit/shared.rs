//! Fits the values of `-f` to their source: workloads that share one block get the highest of their values, and a
//! container without a block does not stop the others.
//!
//! Several workloads may take their resources from one block of a custom resource, or from one key of a chart.
//!
//! - Each key gets the highest amount that any of them needs, and is committed once.
//! - A workload needs its current amount where the file has no value for it, or where that has failed. That is
//!   the highest of git's, the cluster's and its validated amount. So an increase goes through, and a decrease only
//!   if all of them propose one. `--allow-shared` changes the others anyway.
//! - Two containers of one workload that share a block follow the same rule.

use std::collections::{BTreeMap, BTreeSet};

use super::choice::{Choice, Chooser};
use super::output::CommitItem;
use super::review::Proposed;
use crate::core::base::name_list::name_list;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::resources::shared_block::highest;
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources, format_values};
use crate::core::model::suggestion::hint;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::standing::ProposalVerdict;
use crate::error::CommandResult;
use crate::render::commit_message::CommitEvidence;
use crate::repository::error::{PlacementError, SharedAmounts, SharedBlock, Sharer};
use crate::workflows::validated_values::WorkloadState;

pub(super) struct Fitted {
    pub choice: Choice,
    /// The proposed values that it writes.
    pub values: ContainerResources,
}

impl Chooser<'_> {
    /// Places the proposed `values`, beside the others of `all`.
    pub(super) async fn place_fitted(
        &self,
        present: &WorkloadState,
        proposed: &Proposed,
        all: &ContainerResources,
        mut values: ContainerResources,
        evidence: &CommitEvidence,
    ) -> CommandResult<Fitted> {
        let mut beside = all.clone();
        let mut sharers = BTreeSet::new();
        // The workload's own containers get the values in `values`, so that a render checks each of their keys.
        let mut unchecked = BTreeSet::new();
        let mut left_out = Vec::new();
        let mut allow_shared = false;
        // Each round leaves out a container, raises an amount, adds a sharer, or is the last.
        let mut choice = loop {
            let planner = self.planner.sharing(unchecked.clone(), allow_shared);
            let all = beside.settings().chain(values.settings()).collect();
            let choice = Chooser { planner: &planner, ..*self }.place(present, all, evidence.clone()).await?;
            let Choice::Refused(_, refusal) = &choice else { break choice };

            if let Some(container) = refusal.error.container_without_key()
                && !planner.options().naming.values_paths.contains_key(container)
                && values.len() > 1
                && values.remove(container).is_some()
            {
                beside.remove(container);
                left_out.push(refusal.error.clone());
            } else if let PlacementError::SideEffect { shared: Some(shared), .. } = &refusal.error
                && let Some(listed) = self.share(present, proposed, shared, &mut values).await?
            {
                for name in values.keys() {
                    beside.remove(name);
                }
                let others = listed.iter().filter(|sharer| !is_checked(sharer, shared, &present.reference));
                unchecked.extend(others.cloned());
                sharers.extend(listed);
            } else if self.args.allow_shared && !allow_shared {
                allow_shared = true;
            } else if let PlacementError::SideEffect { shared: Some(shared), .. } = &refusal.error
                && shared.sharers.keys().all(|sharer| is_in(sharer, &present.reference))
                && values.len() > 1
                && values.remove(&shared.container).is_some()
            {
                beside.remove(&shared.container);
                left_out.push(refusal.error.clone());
            } else {
                break choice;
            }
        };

        if let Choice::Placed(item) = &mut choice {
            item.left_out = left_out;
            self.describe_sharers(item, &sharers, proposed, &values).await?;
        }
        Ok(Fitted { choice, values })
    }

    /// Names the sharers, and says what the merge does to those that have no proposal.
    async fn describe_sharers(
        &self,
        item: &mut CommitItem,
        sharers: &BTreeSet<Sharer>,
        proposed: &Proposed,
        values: &ContainerResources,
    ) -> CommandResult<()> {
        if sharers.is_empty() {
            return Ok(());
        }
        let workload = &item.recommendation.workload;
        let others = name_list(sharers.iter().map(ToString::to_string), usize::MAX);
        item.sharing_notes
            .push(format!("{workload} shares its resources with {others}: all get {}", format_values(values)).into());

        let of_others = sharers.iter().filter(|sharer| !is_in(sharer, workload));
        for (sharer, other) in of_others.filter_map(|sharer| Some((sharer, sharer.workload(&workload.namespace)?))) {
            let present = WorkloadState::find(self.session, &other).await?;
            let Some(live) = present.workload.filter(|_| proposed.of(&other).is_none()) else { continue };
            let own: ContainerResources = values.values().map(|values| (sharer.container.clone(), *values)).collect();
            let disregarded = live.annotations.disregarded_by(&live.template, &own);
            item.sharing_notes.extend(disregarded.iter().map(|warning| format!("{other}: {warning}").into()));
            if live.template.gives_all(&own) {
                continue;
            }

            let effect = NewPods::of(&live, &present.pods, &own).map_or_else(
                || "a merge without the canary and `adopt` restarts its pods".into(),
                |effect| hint!["no canary; ", effect.message()],
            );
            item.sharing_notes.push(hint![format!("{other} has no proposal, and gets them too: "), effect]);
        }
        Ok(())
    }

    /// Gives the container the highest values that the sharers need, and returns those. `None` if there are none, or if no
    /// change would be left.
    async fn share(
        &self,
        present: &WorkloadState,
        proposed: &Proposed,
        block @ SharedBlock { container, sharers }: &SharedBlock,
        values: &mut ContainerResources,
    ) -> CommandResult<Option<BTreeSet<Sharer>>> {
        let live = present.workload.as_ref().and_then(|workload| workload.template.get(container));
        let Some(own) = values.get(container) else { return Ok(None) };

        let namespace = &present.reference.namespace;
        let mut proposals = BTreeMap::new();
        for sharer in sharers.keys() {
            let mut proposal = self.wanted_by(proposed, namespace, sharer).await?;
            if is_checked(sharer, block, &present.reference) {
                let wanted = values.get(&sharer.container);
                proposal = wanted.map(|wanted| with_keys(&Resources::default(), wanted, &sharers[sharer].keys));
            }
            if proposal.is_some() || !self.args.allow_shared {
                proposals.insert(sharer, proposal.unwrap_or_default());
            }
        }

        let mut wanted = vec![*own];
        for (sharer, proposal) in &proposals {
            let amounts = &sharers[*sharer];
            let current = self.current_amounts(namespace, sharer, amounts).await?;
            let mut needed = *proposal;
            for key in ResourceKey::ALL {
                let is_added = own.get(key).is_none() && proposals.values().any(|other| other.get(key).is_some());
                let is_shared = own.get(key).is_some() && amounts.keys.contains(&key);
                if is_shared || is_added {
                    needed.set(key, proposal.get(key).or(current.get(key)));
                }
            }
            let has_other_keys = is_checked(sharer, block, &present.reference);
            wanted.push(if has_other_keys { with_keys(own, &needed, &amounts.keys) } else { needed });
        }

        let listed = proposals.into_keys().cloned().collect::<BTreeSet<_>>();
        let shared = highest(&live.copied().unwrap_or_default(), &wanted);
        if listed.is_empty() || shared.is_empty() {
            return Ok(None);
        }

        let before = values.clone();
        values.insert(container.clone(), shared);
        for sharer in listed.iter().filter(|sharer| is_in(sharer, &present.reference)) {
            let own = values.entry(sharer.container.clone()).or_default();
            *own = with_keys(own, &shared, &sharers[sharer].keys);
        }
        values.retain(|_, own| !own.is_empty());

        let has_progress =
            *values != before || !listed.iter().all(|sharer| is_checked(sharer, block, &present.reference));
        Ok(has_progress.then_some(listed))
    }

    /// The highest of a sharer's amounts in git, in the cluster and of its validated runs.
    async fn current_amounts(
        &self,
        namespace: &str,
        sharer: &Sharer,
        in_git: &SharedAmounts,
    ) -> CommandResult<Resources> {
        let mut current = in_git.current;
        let Some(workload) = sharer.workload(namespace) else { return Ok(current) };

        let present = WorkloadState::find(self.session, &workload).await?;
        let validated = present.standing.values_with(None);
        let in_cluster = present.current_values();
        for values in [&in_cluster, &validated].into_iter().filter_map(|all| all.get(&sharer.container)) {
            for (key, amount) in values.present() {
                current.set(key, current.get(key).max(Some(amount)));
            }
        }
        Ok(current)
    }

    /// The values that the files have for a sharer, unless they have failed.
    async fn wanted_by(
        &self,
        proposed: &Proposed,
        namespace: &str,
        sharer: &Sharer,
    ) -> CommandResult<Option<Resources>> {
        let mut listed = proposed.loaded.iter().map(|loaded| &loaded.recommendation);
        let Some(found) = listed.find(|one| one.workload.namespace == namespace && is_in(sharer, &one.workload)) else {
            return Ok(None);
        };
        let present = WorkloadState::find(self.session, &found.workload).await?;
        let verdict = present.workload.map(|live| present.standing.verdict(&live.template, found.containers()));
        if matches!(verdict, Some(ProposalVerdict::Failed(_))) {
            return Ok(None);
        }
        Ok(found.containers().get(&sharer.container).copied())
    }
}

/// Whether it is a container of the workload that may share only some of its keys.
fn is_checked(sharer: &Sharer, block: &SharedBlock, workload: &WorkloadRef) -> bool {
    is_in(sharer, workload) && block.sharers[sharer].keys.len() < ResourceKey::ALL.len()
}

/// `base` with the amounts that `other` has, or lacks, for these keys.
fn with_keys(base: &Resources, other: &Resources, keys: &BTreeSet<ResourceKey>) -> Resources {
    let mut values = *base;
    for key in keys {
        values.set(*key, other.get(*key));
    }
    values
}

fn is_in(sharer: &Sharer, workload: &WorkloadRef) -> bool {
    sharer.kind == workload.kind.name() && sharer.name == workload.name
}
