//! The values of an unfinished run that return to their old amounts, because the run that supersedes it lacks them.

use std::collections::BTreeSet;

use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, Setting};
use crate::core::record::journal::{PodDisposition, Run};

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TakenBack {
    /// The lowest amounts to which pods return.
    pub values: ContainerResources,
    /// The distinct amounts that those pods have now.
    pub before: BTreeSet<ContainerResources>,
}

impl TakenBack {
    /// What a run of `target` takes off the pods that `run` has recorded. It is that run, or supersedes it.
    pub(crate) fn by(target: &ContainerResources, run: &Run, replicas: &[&PodView]) -> Self {
        let tried = run.superseded_targets.iter().chain([&run.started.target]).flat_map(ContainerResources::settings);
        let dropped = tried.filter(|value| target.amount(&value.slot).is_none()).collect::<BTreeSet<_>>();

        let mut taken_back = Self::default();
        for pod in replicas.iter().filter(|_| !dropped.is_empty()) {
            let recorded = run.pods.get(&pod.uid).filter(|recorded| recorded.disposition != PodDisposition::Foreign);
            let Some(recorded) = recorded else { continue };

            let current = pod.desired_of(recorded.baseline.keys());
            let mut before = ContainerResources::new();
            for value in dropped.iter().filter(|value| current.has(value)) {
                let Some(old) = recorded.baseline.amount(&value.slot).filter(|old| *old != value.amount) else {
                    continue;
                };
                let amount = taken_back.values.amount(&value.slot).map_or(old, |lowest| lowest.min(old));
                taken_back.values.set(Setting { slot: value.slot.clone(), amount });
                before.set(value.clone());
            }
            taken_back.before.extend(Some(before).filter(|before| !before.is_empty()));
        }
        taken_back
    }

    /// All that a run of `target` writes.
    pub(crate) fn with(&self, target: &ContainerResources) -> ContainerResources {
        self.values.settings().chain(target.settings()).collect()
    }

    /// Those of the values that go down.
    pub(crate) fn lowered(&self) -> ContainerResources {
        let goes_down =
            |value: &Setting| self.before.iter().any(|before| before.amount(&value.slot) > Some(value.amount));
        self.values.settings().filter(goes_down).collect()
    }

    pub(crate) fn warning(&self, run: u32) -> Option<String> {
        let before: ContainerResources = self.before.iter().flat_map(ContainerResources::settings).collect();
        let changes = self.values.settings().map(|Setting { slot, amount }| {
            let (old, new) = slot.key.display_pair(before.amount(&slot).unwrap_or(amount), amount);
            format!("{} of container {} from {old} to {new}", slot.key, slot.container)
        });
        let changes = changes.collect::<Vec<_>>().join(", and ");
        (!changes.is_empty()).then(|| format!("run {run} has not passed, so this run takes back {changes}"))
    }
}
