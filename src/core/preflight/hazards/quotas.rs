//! Whether the quotas of a namespace can ever admit all replicas of a template.
//!
//! Only the hard limits count. What other pods use now may be free by the time that a pod is replaced.

use super::Objection;
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::capacity::QuotaUsage;
use crate::core::preflight::next_pod::{AdmissionObjection, Object};

/// Against a template that gets the `values`.
pub(crate) fn quota_objections(
    workload: &WorkloadView,
    values: &ContainerResources,
    quotas: &[QuotaUsage],
) -> Vec<Objection> {
    let template: ContainerResources = workload.template.settings().chain(values.settings()).collect();

    let objection = |key: ResourceKey| {
        let amounts = template.values().filter_map(|container| container.with_implied_requests().get(key));
        let of_pod = workload.pod_level.get(key).unwrap_or_else(|| amounts.fold(0, u64::saturating_add));
        let needed = of_pod.saturating_mul(workload.replicas);
        let limits = quotas.iter().filter_map(|quota| Some((quota.hard.get(key)?, &quota.name)));
        let (hard, name) = limits.min().filter(|(hard, _)| needed > *hard)?;

        let (needed, hard) = key.display_pair(needed, hard);
        let reason = format!("all replicas need {key} {needed}, and quota {name} allows {hard}");
        let values: ContainerResources = values.settings().filter(|value| value.slot.key == key).collect();
        (!values.is_empty())
            .then_some(Objection { values, objection: AdmissionObjection::Rejected { object: Object::Pod, reason } })
    };
    ResourceKey::ALL.into_iter().filter_map(objection).collect()
}
