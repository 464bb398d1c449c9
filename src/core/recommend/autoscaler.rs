//! How far a request that an HPA measures can be lowered: until the highest total usage would reach the target at
//! `minReplicas`. The HPA then adds no pod at any load that the history has seen. And how far it must be raised if
//! the HPA misses its target even at `maxReplicas`.

use std::collections::BTreeMap;

use super::demand::Demand;
use super::proposal::Proposal;
use crate::core::model::hpa::{Hpa, TOLERANCE_PERCENT, UtilizationTarget};
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::usage::UsageSummary;

/// The lowest request of each container that `hpa` measures. It is `u64::MAX` if the request must not be lowered.
/// `requests` has every container of a pod, with the values that it gets if none is lowered.
pub(super) fn floors(
    hpa: &Hpa,
    requests: &ContainerResources,
    usage: &BTreeMap<String, UsageSummary>,
    margin: u32,
) -> Vec<(String, ResourceKey, Proposal)> {
    let of_target = |target: &UtilizationTarget| {
        let (key, replicas) = (target.key, hpa.min_replicas.max(1));
        let needed = |name: &str| {
            let usage = usage.get(name)?;
            let total = if key.is_cpu() { usage.cpu_total_peak } else { usage.memory_total_peak }?;
            Some(total.saturating_mul(100 + u64::from(margin)).div_ceil(replicas.saturating_mul(target.percent.max(1))))
        };
        let measured = || requests.iter().filter(|(name, _)| target.applies_to(name));
        // The HPA divides the sums of a pod, so the other containers make up for one that requests too little.
        let shortfall = measured().try_fold(0_u64, |sum, (name, values)| {
            Some(sum.saturating_add(needed(name)?.saturating_sub(values.get(key).unwrap_or(0))))
        });
        let floor = |name: &str| {
            let Some((needed, shortfall)) = needed(name).zip(shortfall) else {
                return Proposal::new(
                    u64::MAX,
                    format!("not lowered: {hpa} scales on it, and the total usage is unknown"),
                );
            };
            let reason =
                format!("keeps the peak below the {}% target of {hpa} at minReplicas {replicas}", target.percent);
            let floor = Proposal::rounded(key, needed.saturating_add(shortfall).max(1), reason);
            if requests[name].get(key).is_some_and(|request| floor.value > request) {
                return Proposal { reason: format!("not lowered: {hpa} would add pods sooner"), ..floor };
            }
            floor
        };
        measured().map(|(name, _)| (name.clone(), key, floor(name))).collect::<Vec<_>>()
    };
    hpa.targets.iter().flat_map(of_target).collect()
}

/// The request of each container with which `hpa` meets its target at `maxReplicas`, if it does not with `requests`.
pub(super) fn minimums(
    hpa: &Hpa,
    requests: &ContainerResources,
    usage: &BTreeMap<String, UsageSummary>,
    margin: u32,
) -> Vec<(String, ResourceKey, Proposal)> {
    let replicas = hpa.max_replicas.max(hpa.min_replicas).max(1);
    let mut minimums = Vec::new();
    for target in &hpa.targets {
        let key = target.key;
        let is_measured = |name: &&String| target.applies_to(name);
        let needed = |name: &String| {
            let usage = usage.get(name)?;
            let demand = Demand::of(key, usage)?;
            let total = if key.is_cpu() { usage.cpu_total_peak } else { usage.memory_total_peak }?;
            // The total shows that the load was reached, and the level of the pods that it was no burst.
            let per_pod = total.div_ceil(replicas).min(demand.steady.value);
            Some(per_pod.saturating_mul(100).div_ceil(target.percent.max(1)))
        };
        let names = || requests.keys().filter(is_measured);
        let all_needed = names().filter_map(needed).fold(0, u64::saturating_add);
        let requested = names().filter_map(|name| requests[name].get(key)).fold(0, u64::saturating_add);
        if all_needed.saturating_mul(100) <= requested.saturating_mul(100 + TOLERANCE_PERCENT) {
            continue;
        }
        let label = format!("{hpa} misses its {}% target at maxReplicas {replicas} below", target.percent);
        for name in names() {
            if let Some(needed) = needed(name)
                && requests[name].get(key).is_some_and(|request| request < needed)
            {
                minimums.push((name.clone(), key, Proposal::with_margin(key, &label, needed, margin)));
            }
        }
    }
    minimums
}
