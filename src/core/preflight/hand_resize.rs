//! A run on pods that another client has resized. A value below the template's is checked like any decrease, although
//! the pods already have it.

use std::borrow::Cow;

use jiff::Timestamp;

use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, Setting};
use crate::core::record::journal::Reference;
use crate::core::record::standing::{Standing, lowered};

#[derive(Debug, Default)]
pub struct HandResize {
    /// Those that no canary has tested.
    pub(crate) values: ContainerResources,
    /// Those of them that the run has too, and that are below the template's.
    pub(crate) cuts: ContainerResources,
    since: Option<Timestamp>,
}

impl HandResize {
    pub(crate) fn of(
        standing: &Standing,
        template: &ContainerResources,
        target: &ContainerResources,
        pods: &[PodView],
    ) -> Self {
        let values = standing.untested_by_hand();
        let cuts = lowered(target, [template]).settings().filter(|cut| values.has(cut)).collect();
        let since = pods.iter().filter(|pod| pod.is_resized_by_hand).filter_map(|pod| pod.resized_at).min();
        Self { values, cuts, since }
    }

    /// An analysis compares the pods with the time before the resize.
    pub(super) fn reference(&self) -> Option<Reference> {
        let at = self.since.filter(|_| !self.cuts.is_empty())?;
        let set_memory_limit = self.cuts.values().any(|cuts| cuts.limits.memory.is_some());
        Some(Reference { at, unvalidated: vec![self.cuts.clone()], set_memory_limit })
    }

    /// The pods with the template's values in place of the cuts.
    pub(crate) fn pods_before<'a>(&self, pods: &'a [PodView], template: &ContainerResources) -> Cow<'a, [PodView]> {
        let mut pods = Cow::Borrowed(pods);
        for Setting { slot, .. } in self.cuts.settings() {
            for container in pods.to_mut().iter_mut().filter_map(|pod| pod.containers.get_mut(&slot.container)) {
                container.desired.set(slot.key, template.given(&slot));
            }
        }
        pods
    }
}
