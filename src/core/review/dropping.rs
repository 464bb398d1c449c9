//! Which values may be left out of a branch, so that the other workloads can be merged.

use super::facts::BranchFacts;
use super::{Review, Untested};
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, Slot};
use crate::core::model::workload::{WorkloadKind, WorkloadView};
use crate::core::preflight::branch::values::BranchValues;
use crate::core::record::journal::Record;
use crate::core::record::standing::{Direction, WorkloadFacts, lowered};

/// What taking a workload out of its branch means.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Droppable {
    /// Those of HEAD, and those of the merge base that HEAD removes.
    pub values: ContainerResources,
    /// Another of its values undoes a decrease, and stays. The pods may be unwell until that is merged.
    pub keeps_undo: bool,
}

impl Droppable {
    /// For an object whose past is unknown, so that any increase may undo a decrease. An increase is included only if the
    /// deployed branch has replaced that value.
    pub(crate) fn cuts_of(branch: &BranchValues) -> Self {
        let all = Self::all_of(branch).values;
        let cuts = all.settings().filter(|one| {
            let old = branch.base.given(&one.slot);
            let new = branch.head.given(&one.slot);
            let is_replaced = ![old, new].contains(&branch.deployed.given(&one.slot));
            is_replaced || Direction::of(one.slot.key, old, new) == Direction::Cut
        });
        Self { values: cuts.collect(), keeps_undo: false }
    }

    /// Every value that the branch changes.
    pub(crate) fn all_of(branch: &BranchValues) -> Self {
        let changed = branch.changed_slots();
        let all = branch.base.settings().chain(branch.head.settings());
        Self { values: all.filter(|one| changed.contains(&one.slot)).collect(), keeps_undo: false }
    }
}

impl BranchFacts<'_> {
    pub(super) fn droppable(&self, written: &BranchValues, pods: &[PodView]) -> Droppable {
        if self.workload.reference.kind == WorkloadKind::CronJob {
            return Droppable::cuts_of(written);
        }

        let is_unwell = self.is_unwell(pods);
        let all = Droppable::all_of(written).values;
        Droppable {
            values: all.settings().filter(|one| !self.undoes_decrease(&one.slot, is_unwell)).collect(),
            keeps_undo: all.settings().any(|one| self.undoes_decrease(&one.slot, is_unwell)),
        }
    }

    /// A new pod that is not ready beside ready ones may only be starting.
    fn is_unwell(&self, pods: &[PodView]) -> bool {
        let own = pods.iter().filter(|pod| self.workload.owns(pod) && pod.is_live()).collect::<Vec<_>>();
        let has_ready_pod = own.iter().any(|pod| pod.is_ready());
        own.iter().any(|pod| !pod.is_ready() && (pod.is_resized_by_kapr() || !has_ready_pod))
    }

    /// Whether the branch returns to at least the amount before a decrease, which no hotfix has replaced. If the pods are
    /// unwell, a part of the way counts too.
    fn undoes_decrease(&self, slot: &Slot, is_unwell: bool) -> bool {
        let old = self.branch.base.amount(slot);
        let new = self.branch.head.amount(slot);
        if Direction::of(slot.key, old, new) != Direction::Raise || self.is_stale(slot) {
            return false;
        }

        let is_restored =
            self.standing.all_restored().is_some_and(|restored| new.is_some() && restored.values.amount(slot) == new);
        let timeline = self.standing.timelines.iter().find(|timeline| timeline.slot == *slot);
        let cuts = timeline.zip(old).map_or_default(|(timeline, amount)| timeline.cuts_to(amount));
        is_restored || cuts.iter().any(|cut| is_unwell || Direction::of(slot.key, cut.old, new) != Direction::Cut)
    }
}

/// The reason to take a workload out, if the deployed branch has changed one of the same values, or another one where
/// the merge has a conflict. Git cannot merge changes of neighboring lines.
pub(crate) fn overtaking(written: &BranchValues) -> Option<String> {
    let branch = written.defaulted();
    let changed = &branch.changed_slots() | &written.changed_slots();
    let BranchValues { base, head, deployed, merged, deployed_branch, .. } = &branch;

    let slots = base.settings().chain(deployed.settings()).map(|setting| setting.slot);
    let mut of_team = slots.filter(|slot| ![base.amount(slot), head.amount(slot)].contains(&deployed.amount(slot)));
    let is_overtaken = !changed.is_empty() && of_team.any(|slot| changed.contains(&slot) || merged.is_none());
    is_overtaken.then(|| format!("its resources have changed on {deployed_branch}"))
}

/// The decreases among proposed `values` for which `--require-canary` would refuse a branch.
pub(crate) fn untestable_cuts(
    values: &ContainerResources,
    workload: &WorkloadView,
    pods: &[PodView],
    record: &Record,
) -> ContainerResources {
    let template = &workload.template;
    if !workload.reference.kind.rolls_out_template() || workload.owner().is_some() {
        return lowered(values, [template]);
    }

    let head = template.settings().chain(values.settings()).collect();
    let branch = BranchValues { base: template.clone(), deployed: template.clone(), head, ..BranchValues::default() };
    let mut cuts = ContainerResources::new();
    for untested in
        Review::of(&branch, &WorkloadFacts::of(workload, pods, record)).into_iter().flat_map(|review| review.untested)
    {
        if let Untested::NoPods(some) | Untested::NotInPlace { values: some, .. } = untested {
            lowered(&some, [template]).settings().filter(|cut| values.has(cut)).for_each(|cut| cuts.set(cut));
        }
    }
    cuts
}
