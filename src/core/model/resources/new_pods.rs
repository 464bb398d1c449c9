//! Values that no canary can test, because only new pods get them.

use serde::Serialize;

use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting, Slot};
use crate::core::model::suggestion::{Hint, Suggestion, hint};
use crate::core::model::workload::{UpdateScope, WorkloadKind, WorkloadView};

/// How pods get values that no resize applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize)]
pub enum NewPods {
    #[default]
    Replaced,
    ReplacedFromPartition,
    ByOperator,
    NextJob,
    AfterScaleUp,
    AfterDeletion,
    AfterResume,
    AfterLowerPartition,
    NextHook,
    AfterRecreation,
}

impl NewPods {
    /// `None` if a canary can test some of the values.
    pub(crate) fn of(workload: &WorkloadView, pods: &[PodView], values: &ContainerResources) -> Option<Self> {
        let new_pods = Self::after_update(workload.reference.kind, workload.update_scope, workload.replicas);
        let only_adds_requests = !values.is_empty() && added_requests(values, pods) == *values;
        (!new_pods.has_pods() || new_pods == Self::ByOperator || only_adds_requests).then_some(new_pods)
    }

    /// What a new template does to the pods.
    pub(crate) fn after_update(kind: WorkloadKind, scope: UpdateScope, replicas: u64) -> Self {
        match (kind, scope) {
            (WorkloadKind::CronJob, _) => Self::NextJob,
            (WorkloadKind::Custom(_), _) => Self::ByOperator,
            _ if replicas == 0 => Self::AfterScaleUp,
            (WorkloadKind::Deployment, UpdateScope::None) => Self::AfterResume,
            (WorkloadKind::StatefulSet | WorkloadKind::DaemonSet, UpdateScope::None) => Self::AfterDeletion,
            (_, UpdateScope::FromOrdinal(first)) if u64::from(first) >= replicas => Self::AfterLowerPartition,
            (_, UpdateScope::FromOrdinal(_)) => Self::ReplacedFromPartition,
            // The scope of an Argo Rollout is that of its current update.
            (_, UpdateScope::All | UpdateScope::None) => Self::Replaced,
        }
    }

    pub(crate) const fn replaces_pods(self) -> bool {
        matches!(self, Self::Replaced | Self::ReplacedFromPartition | Self::ByOperator)
    }

    /// Whether pods keep running until something replaces them.
    pub(crate) const fn has_pods(self) -> bool {
        !matches!(self, Self::NextJob | Self::NextHook | Self::AfterScaleUp)
    }

    pub(crate) fn message(self) -> Hint {
        let text = match self {
            Self::Replaced => "the merge replaces the pods",
            Self::ReplacedFromPartition => {
                "the merge replaces the pods from the partition up, and the others get the values when you lower it"
            }
            Self::AfterDeletion => {
                "the merge reaches no running pod: each gets the values when you delete it (OnDelete)"
            }
            Self::AfterResume => {
                let resume = Suggestion::kubectl("rollout").operand("resume");
                return hint!["the Deployment is paused, so the merge reaches no running pod until `", resume, "`"];
            }
            Self::AfterLowerPartition => {
                "the merge reaches no running pod: they get the values when you lower the partition"
            }
            Self::ByOperator => "the operator may replace the pods after the merge",
            Self::NextHook => "the next run of this hook gets the values",
            Self::AfterRecreation => "its containers cannot change, so the deploy fails unless it is deleted first",
            Self::NextJob => "the next Job gets the values",
            Self::AfterScaleUp => "the pods get the values when it scales up",
        };
        text.into()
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
