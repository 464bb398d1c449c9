//! Which values of a merge `commit --revert` writes back.

use std::collections::BTreeSet;

use jiff::Timestamp;

use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting, Slot};
use crate::core::model::workload::WorkloadView;
use crate::core::record::journal::Record;
use crate::core::record::standing::Direction;
use crate::core::status::reports::Reports;
use crate::core::status::trouble::{Subject, Trouble, TroubleKind};

/// What a workload's source renders.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct MergedValues {
    pub before: ContainerResources,
    pub merged: ContainerResources,
    pub now: ContainerResources,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Health {
    /// A decrease would need a canary, which the pods cannot pass now.
    pub is_unwell: bool,
    /// The amounts for which pods cannot be scheduled or created.
    pub too_high: BTreeSet<ResourceKey>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Revert {
    /// The amounts from before the merge.
    pub restored: ContainerResources,
    /// The merged amounts that go. One that `restored` lacks is removed.
    pub rejected: ContainerResources,
    /// The slots that a later commit has changed again.
    pub changed_since: Vec<Slot>,
    /// The increases that stay, because the workload is unwell.
    pub kept: Vec<Slot>,
}

impl Health {
    pub(crate) fn of(workload: &WorkloadView, pods: &[PodView], record: &Record, now: Timestamp) -> Self {
        let own = pods.iter().collect::<Vec<_>>();
        let subject = Subject { workload: Some(workload), pods: &own, reports: &Reports::default(), now };
        let troubles = subject.troubles(record, &[]);

        let has_unready_pod = pods.iter().any(|pod| pod.is_live() && !pod.is_ready());
        let obstacles = troubles.iter().filter_map(obstacle_to_new_pods).collect::<Vec<_>>();
        let is_named = |key: &ResourceKey| {
            let resource = if key.is_cpu() { "cpu" } else { "memory" };
            obstacles.iter().any(|message| message.contains(resource))
        };
        Self {
            is_unwell: has_unready_pod || troubles.iter().any(|trouble| trouble.kind.is_trouble()),
            too_high: ResourceKey::ALL.into_iter().filter(is_named).collect(),
        }
    }
}

/// The message of the scheduler or of admission.
fn obstacle_to_new_pods(trouble: &Trouble) -> Option<&str> {
    if let TroubleKind::Unschedulable { reason } = &trouble.kind {
        return Some(reason);
    }
    let lacks_pods = matches!(trouble.kind, TroubleKind::NoPods | TroubleKind::MissingPods { .. });
    trouble.cause.message.as_deref().filter(|_| lacks_pods)
}

impl MergedValues {
    /// The slots that the merge has changed, in the containers that the source has had all along.
    pub(crate) fn changed_slots(&self) -> BTreeSet<Slot> {
        let Self { before, merged, now } = self;
        let slots = before.settings().chain(merged.settings()).map(|setting| setting.slot);
        let is_lasting = |slot: &Slot| [before, merged, now].iter().all(|one| one.contains_key(&slot.container));
        slots.filter(|slot| is_lasting(slot) && before.amount(slot) != merged.amount(slot)).collect()
    }

    pub(crate) fn revert(&self, health: &Health) -> Revert {
        let mut revert = Revert::default();
        for slot in self.changed_slots() {
            let old = self.before.amount(&slot);
            let merged = self.merged.amount(&slot);
            let now = self.now.amount(&slot);
            let is_raise = Direction::of(slot.key, old, merged) == Direction::Raise;

            if now == old {
                continue;
            }
            if now != merged {
                revert.changed_since.push(slot);
            } else if is_raise && health.is_unwell && !health.too_high.contains(&slot.key) {
                revert.kept.push(slot);
            } else {
                for (values, amount) in [(&mut revert.restored, old), (&mut revert.rejected, merged)] {
                    if let Some(amount) = amount {
                        values.set(Setting { slot: slot.clone(), amount });
                    }
                }
            }
        }
        revert
    }
}

impl Revert {
    pub(crate) fn is_empty(&self) -> bool {
        self.restored.is_empty() && self.rejected.is_empty()
    }

    /// The slots that the merge has added.
    pub(crate) fn removed(&self) -> Vec<Slot> {
        let slots = self.rejected.settings().map(|one| one.slot);
        slots.filter(|slot| self.restored.amount(slot).is_none()).collect()
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::containers;

    const WELL: (bool, &[ResourceKey]) = (false, &[]);
    const UNWELL: (bool, &[ResourceKey]) = (true, &[]);
    const NO_ROOM: (bool, &[ResourceKey]) = (true, &[ResourceKey::RequestsCpu]);
    const NO_OTHER_ROOM: (bool, &[ResourceKey]) = (true, &[ResourceKey::RequestsMemory]);

    fn cpu(millicores: Option<u64>) -> ContainerResources {
        let request = millicores.map_or_else(String::new, |amount| format!(",requests.cpu={amount}m"));
        containers(&[("app", &format!("limits.memory=1Gi{request}"))])
    }

    #[rstest]
    #[case::decrease([Some(300), Some(200), Some(200)], WELL, "restored")]
    #[case::decrease_of_an_unwell_workload([Some(300), Some(200), Some(200)], UNWELL, "restored")]
    #[case::increase([Some(300), Some(400), Some(400)], WELL, "restored")]
    #[case::increase_of_an_unwell_workload([Some(300), Some(400), Some(400)], UNWELL, "kept")]
    #[case::increase_without_room([Some(300), Some(400), Some(400)], NO_ROOM, "restored")]
    #[case::increase_beside_one_without_room([Some(300), Some(400), Some(400)], NO_OTHER_ROOM, "kept")]
    #[case::added([None, Some(400), Some(400)], WELL, "removed")]
    #[case::removed([Some(300), None, None], UNWELL, "restored")]
    #[case::hotfix([Some(300), Some(200), Some(500)], WELL, "changed since")]
    #[case::reverted([Some(300), Some(200), Some(300)], WELL, "nothing")]
    #[case::later_change([Some(300), Some(300), Some(200)], WELL, "nothing")]
    fn each_value_is_decided_by_itself(
        #[case] amounts: [Option<u64>; 3],
        #[case] health: (bool, &[ResourceKey]),
        #[case] want: &str,
    ) {
        let [before, merged, now] = amounts.map(cpu);
        let health = Health { is_unwell: health.0, too_high: health.1.iter().copied().collect() };
        let revert = MergedValues { before: before.clone(), merged, now }.revert(&health);

        let results = [
            ("restored", !revert.restored.is_empty() && revert.restored.settings().all(|one| before.has(&one))),
            ("removed", revert.restored.is_empty() && !revert.rejected.is_empty()),
            ("kept", !revert.kept.is_empty()),
            ("changed since", !revert.changed_since.is_empty()),
            ("nothing", revert == Revert::default()),
        ];
        assert_eq!(results.iter().filter(|(_, holds)| *holds).map(|(name, _)| *name).collect::<Vec<_>>(), [want]);
    }
}
