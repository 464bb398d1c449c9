//! The requested capacity before and after, and how much of it was not examined.

use super::WorkloadRecommendation;
use super::candidate::is_running;
use crate::core::fleet::RequestsDelta;
use crate::core::model::pod::PodView;
use crate::core::model::resources::{Amounts, ResourceKey, Resources};
use crate::core::report::RequestsChange;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Totals {
    /// The requests of all running pods, and what they are after a rollout of the recommendations.
    pub change: RequestsChange,
    /// The part of `change.before` that has no verdict.
    pub not_examined: Amounts,
    /// The further change from the values that cannot be applied in place.
    pub not_resizable: RequestsDelta,
    /// The further change that `--lower-limits` would bring.
    pub lower_limits: RequestsDelta,
}

impl Totals {
    /// `other_pods` are the requests of the pods in scope that belong to none of the workloads.
    pub(crate) fn of(workloads: &[WorkloadRecommendation], other_pods: Amounts) -> Self {
        let (mut before, mut not_examined) = (other_pods, other_pods);
        let sum = |delta: fn(&WorkloadRecommendation) -> RequestsDelta| {
            workloads.iter().map(delta).fold(RequestsDelta::default(), RequestsDelta::plus)
        };
        let delta = sum(|workload| workload.requests_delta);
        for workload in workloads {
            before = before.combine(workload.requested, u64::saturating_add);
            not_examined = not_examined.combine(workload.not_examined, u64::saturating_add);
        }
        let mut after = Resources::default();
        for (key, delta) in [(ResourceKey::RequestsCpu, delta.millicores), (ResourceKey::RequestsMemory, delta.bytes)] {
            after.set(key, before.get(key).map(|before| before.saturating_add_signed(delta)));
        }
        let pods = workloads.iter().map(|workload| workload.pods).sum();
        Self {
            change: RequestsChange { pods, added_pods: 0, before, after: after.requests },
            not_examined,
            not_resizable: sum(|workload| workload.not_resizable_delta),
            lower_limits: sum(|workload| workload.lower_limits_delta),
        }
    }
}

/// What the scheduler counts for those of the pods that are running.
pub(crate) fn requests_of<'a>(pods: impl IntoIterator<Item = &'a PodView>) -> Amounts {
    pods.into_iter().filter(|pod| is_running(pod)).fold(Amounts::default(), |total, pod| {
        let effective = pod.effective_container_resources(|_, view| view.desired).overlaid(&pod.pod_level);
        total.combine(effective.requests, u64::saturating_add)
    })
}
