//! Values that no canary can test, because only new pods get them.

use std::fmt;

use serde::Serialize;

use super::pod::PodView;
use super::resources::{ContainerResources, ResourceKey, Setting, Slot};
use super::workload::{WorkloadKind, WorkloadView};

/// How pods get values that no resize applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub(crate) enum NewPods {
    Replaced,
    ByOperator,
    NextJob,
    AfterScaleUp,
}

impl NewPods {
    /// `None` if a canary can test some of the values.
    pub(crate) fn of(workload: &WorkloadView, pods: &[PodView], values: &ContainerResources) -> Option<Self> {
        let kind = workload.reference.kind;
        if kind == WorkloadKind::CronJob {
            Some(Self::NextJob)
        } else if kind.is_custom() {
            Some(Self::ByOperator)
        } else if workload.replicas == 0 {
            Some(Self::AfterScaleUp)
        } else {
            (!values.is_empty() && added_requests(values, pods) == *values).then_some(Self::Replaced)
        }
    }

    pub(crate) const fn replaces_pods(self) -> bool {
        matches!(self, Self::Replaced | Self::ByOperator)
    }
}

impl fmt::Display for NewPods {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Replaced => "the merge replaces the pods",
            Self::ByOperator => "the operator may replace the pods after the merge",
            Self::NextJob => "the next Job gets the values",
            Self::AfterScaleUp => "the pods get the values when it scales up",
        })
    }
}

/// The requests that a pod lacks, and that come without their limit. No rollback could take them from a running pod.
pub(crate) fn added_requests(values: &ContainerResources, pods: &[PodView]) -> ContainerResources {
    let is_added = |Setting { slot, .. }: &Setting| {
        let Some((_, limit)) = ResourceKey::PAIRS.into_iter().find(|(request, _)| *request == slot.key) else {
            return false;
        };
        let has_limit = values.amount(&Slot { key: limit, ..slot.clone() }).is_some();
        let mut containers = pods.iter().filter_map(|pod| pod.containers.get(slot.container.as_str()));
        !has_limit && containers.any(|view| view.desired.get(slot.key).is_none())
    };
    values.settings().filter(is_added).collect()
}
