//! What git has for one workload.

use std::collections::BTreeSet;

use super::checkout::Checkout;
use super::comparison::Lowering;
use super::objection::Objection;
use super::resource_change::ResourceChange;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::resources::{ContainerResources, Setting, Slot};
use crate::core::model::workload::hpa::Hpa;
use crate::core::record::standing::lowered;
use crate::core::record::standing::timeline::ValueTimelines;

/// The requests and limits that a workload's source renders at each commit.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about the branch")]
pub struct BranchValues {
    /// At the merge base of HEAD and the deployed branch.
    pub base: ContainerResources,
    pub head: ContainerResources,
    /// At the tip of the deployed branch.
    pub deployed: ContainerResources,
    /// After a merge, if the deployed branch is ahead. A patch of the branch can hide a newer value without a conflict.
    pub merged: Option<ContainerResources>,
    /// What the commits of `commit -f` say that they replace. After a rebase, that is older than `base`.
    pub replaced: ContainerResources,
    /// The values of the last of those commits.
    pub proposed: ContainerResources,
    /// Set if the pushed branch has commits that HEAD lacks.
    pub upstream: Option<UpstreamValues>,
    pub checkout: Checkout,
    /// Such as `origin/main`.
    pub deployed_branch: String,
    /// The tag or commit that the workload's owner syncs instead of a branch.
    pub pinned: Option<String>,
    /// The other fields of the pod template that the branch changes.
    pub other_changes: Vec<OtherChange>,
    /// At the level of the pod, and in renamed containers.
    pub outside_containers: Vec<ResourceChange>,
    /// HEAD is not part of the deployed branch.
    pub has_own_commits: bool,
    /// A commit of `commit --revert` changes the workload's files.
    pub has_revert: bool,
    /// Set if the branch changes the number of replicas.
    pub new_replicas: Option<u64>,
    /// Set if the branch changes the HPAs. They have no status.
    pub new_autoscalers: Option<Vec<Hpa>>,
    /// What a new template does to the pods, with the update strategy after the merge.
    pub new_pods: NewPods,
    /// `--allow-one-way` lets a canary add a request.
    pub may_add_requests: bool,
    /// The increases that git never had, and that the merge would take away. Set once the pods are read.
    pub lost: Vec<Lowering>,
    /// Its canary has passed, and a repeated `rollout --keep-going` need not look at it again. Set once the pods are read.
    pub is_finished: bool,
}

/// A field of the pod template that is no request or limit of a container.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OtherChange {
    /// Such as `spec.containers[0].env[2].value`.
    pub field: String,
    /// Such as `GOMEMLIMIT of container app`, for a setting that may be derived from the resources.
    pub name: Option<String>,
}

impl From<&str> for OtherChange {
    fn from(field: &str) -> Self {
        Self { field: field.to_owned(), name: None }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UpstreamValues {
    /// Such as `origin/resize`.
    pub name: String,
    /// At the last of its commits that HEAD has.
    pub at_fork: ContainerResources,
    pub tip: ContainerResources,
}

impl BranchValues {
    pub(crate) fn defaulted(&self) -> Self {
        Self {
            base: defaulted(&self.base),
            head: defaulted(&self.head),
            deployed: defaulted(&self.deployed),
            merged: self.merged.as_ref().map(defaulted),
            ..self.clone()
        }
    }

    /// Objects if the pushed branch has since changed some of `target` to other amounts.
    pub(crate) fn replacement_upstream(&self, target: &ContainerResources) -> Option<Objection> {
        let upstream = self.upstream.as_ref()?;
        let at_fork = defaulted(&upstream.at_fork);
        let tip = defaulted(&upstream.tip);
        let is_replaced = |one: &Setting| !tip.has(one) && tip.amount(&one.slot) != at_fork.amount(&one.slot);
        let values: ContainerResources = target.settings().filter(is_replaced).collect();
        (!values.is_empty()).then(|| Objection::ReplacedUpstream { upstream: upstream.name.clone(), values })
    }

    /// The proposed values that a reviewer has raised. Those that a run has rejected were taken out by kapr.
    pub(crate) fn overruled(&self, timelines: &ValueTimelines) -> ContainerResources {
        let is_rejected = |setting: &Setting| timelines.rejections().iter().any(|one| one.values.has(setting));
        lowered(&self.proposed, [&self.head]).settings().filter(|setting| !is_rejected(setting)).collect()
    }

    /// Treats those of `values` that are merged as changes of the branch, so that the review judges them. The merge
    /// base has them too, so it gets the amounts of the live template in their place.
    pub(crate) fn count_as_changed(&mut self, values: &[Setting], template: &ContainerResources) {
        for value in values.iter().filter(|value| self.head.has(value) && self.deployed.has(value)) {
            if let Some(base) = self.base.get_mut(&value.slot.container) {
                base.set(value.slot.key, template.amount(&value.slot));
            }
        }
    }

    /// Announces the values in which HEAD differs from the live template, and that count as no change. They get no
    /// canary, because the deploy may override them, as `helm --set` does.
    pub(crate) fn add_drift(&mut self, template: &ContainerResources) {
        let drift = self.head.settings().filter(|value| self.base.has(value) && !template.gives(value));
        for Setting { slot, .. } in drift {
            self.other_changes.push(format!("{} of container {}", slot.key, slot.container).as_str().into());
        }
    }

    /// The slots that differ between the merge base and HEAD.
    pub(crate) fn changed_slots(&self) -> BTreeSet<Slot> {
        let slots = self.base.settings().chain(self.head.settings()).map(|setting| setting.slot);
        slots.filter(|slot| self.base.amount(slot) != self.head.amount(slot)).collect()
    }

    /// The slots that HEAD has not changed, but that a merge would: the two branches have edited different layers.
    pub(crate) fn shadowed_slots(&self) -> BTreeSet<Slot> {
        let Some(merged) = &self.merged else { return BTreeSet::new() };
        let slots = self.deployed.settings().chain(merged.settings()).map(|setting| setting.slot);
        let is_unchanged = |slot: &Slot| self.base.amount(slot) == self.head.amount(slot);
        slots.filter(|slot| is_unchanged(slot) && merged.amount(slot) != self.deployed.amount(slot)).collect()
    }

    pub(crate) fn invalidity(&self) -> Option<Objection> {
        self.after_merge().iter().find_map(|(container, resources)| {
            let (request, limit) = resources.request_above_limit()?;
            Some(Objection::RequestAboveLimit { container: container.clone(), request, limit })
        })
    }

    pub(crate) fn after_merge(&self) -> &ContainerResources {
        self.merged.as_ref().unwrap_or(&self.head)
    }

    /// Whether a deploy of the branch changes the pod template, in any field.
    pub(crate) fn changes_template(&self) -> bool {
        let merges_nothing = matches!(self.checkout, Checkout::Merged { .. });
        (self.has_changes() || !self.other_changes.is_empty()) && self.pinned.is_none() && !merges_nothing
    }

    /// Whether the merge has another template than the deployed branch, which may have got the same values by itself.
    pub(crate) fn changes_deployed_template(&self) -> bool {
        self.changes_template() && (*self.after_merge() != self.deployed || !self.other_changes.is_empty())
    }

    pub(crate) fn lost_increase(&self) -> Option<Objection> {
        (!self.lost.is_empty()).then(|| Objection::LostIncrease(self.lost.clone()))
    }

    /// Whether a merge changes a request or limit.
    pub(crate) fn has_changes(&self) -> bool {
        !self.changed_slots().is_empty() || !self.shadowed_slots().is_empty()
    }
}

/// A missing request follows its limit, as it does in a pod.
pub(crate) fn defaulted(values: &ContainerResources) -> ContainerResources {
    values.iter().map(|(name, resources)| (name.clone(), resources.with_implied_requests())).collect()
}
