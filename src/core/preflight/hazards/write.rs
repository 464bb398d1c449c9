//! The values that a command is about to write, and the direction of each.

use std::collections::BTreeSet;

use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, ResourceKey, restrict_to_keys};
use crate::core::preflight::taken_back::TakenBack;
use crate::core::record::journal::{PodDisposition, Run};
use crate::core::record::standing::{lowered, raised};

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Write {
    pub values: ContainerResources,
    /// Those that go down on any pod, in the template or in git.
    pub lowered: ContainerResources,
    /// Those that go down on a running pod.
    pub lowered_in_place: ContainerResources,
    /// Those that go to the template or to git, whether or not they go down there.
    pub for_template: ContainerResources,
    /// Those that an undo raises in the template. Admission may reject them by now.
    pub raised_in_template: ContainerResources,
    /// The highest amounts that the lowered values replace.
    pub replaced: ContainerResources,
    /// A value goes up on the pods or, if none goes down there, anywhere else.
    pub has_increase: bool,
    /// Those of the values that return to their amounts from before a superseded run.
    pub taken_back: ContainerResources,
    /// Only a selector has chosen the workload.
    pub is_by_selector: bool,
}

impl Write {
    /// `resized` are the pods that get the values in place. `others` have whatever else the values replace.
    pub(crate) fn new<'a>(
        values: &ContainerResources,
        resized: impl IntoIterator<Item = &'a PodView>,
        others: &[ContainerResources],
    ) -> Self {
        let mut on_pods = BTreeSet::new();
        on_pods.extend(resized.into_iter().map(|pod| pod.accepted_of(values.keys())));

        let lowered_in_place = lowered(values, &on_pods);
        let lowered = lowered(values, on_pods.iter().chain(others));
        let replaced = restrict_to_keys(&ContainerResources::highest(on_pods.iter().chain(others)), &lowered);
        let raises_others = lowered_in_place.is_empty() && !raised(values, others).is_empty();
        let has_increase = raises_others || !raised(values, &on_pods).is_empty();
        let for_template = if others.is_empty() { ContainerResources::new() } else { values.clone() };
        Self {
            values: values.clone(),
            lowered,
            lowered_in_place,
            for_template,
            replaced,
            has_increase,
            ..Self::default()
        }
    }

    /// The steps of a recorded run, including those that are done.
    pub(crate) fn of_steps(run: &Run, replicas: &[&PodView]) -> Self {
        let is_left_alone = |pod: &PodView| {
            run.raised_by_hand(pod).is_some()
                || run.pods.get(&pod.uid).is_some_and(|pod| pod.disposition == PodDisposition::Foreign)
        };
        let resized = replicas.iter().copied().filter(|pod| !is_left_alone(pod));
        let taken_back = TakenBack::by(&run.started.target, run, replicas);
        let write = Self::new(&taken_back.with(&run.started.target), resized, &run.distinct_baselines());
        Self { for_template: ContainerResources::new(), taken_back: taken_back.values, ..write }
    }

    /// Adds the decreases of a write of other values to the template.
    pub(crate) fn extend(&mut self, other: &Self) {
        for value in other.lowered.settings() {
            self.values.set(value.clone());
            self.for_template.set(value.clone());
            self.lowered.set(value);
        }
        other.replaced.settings().for_each(|value| self.replaced.set(value));
    }

    /// Whether no fact that takes a request can speak against it.
    pub(crate) fn is_harmless(&self) -> bool {
        self.lowered.is_empty() && self.raised_in_template.is_empty()
    }

    pub(crate) fn lowered_in_template(&self) -> ContainerResources {
        self.for_template.settings().filter(|value| self.lowered.amount(&value.slot).is_some()).collect()
    }

    pub(crate) fn lowered_memory_limits(&self) -> ContainerResources {
        self.lowered.settings().filter(|value| value.slot.key == ResourceKey::LimitsMemory).collect()
    }
}
